//! Tests that each `cargo install` method installs exactly one program, whose demo runs in any directory.
//!
//! Dependencies are reused from the `cargo test` build, so each method compiles only steerdns.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::UdpSocket;
use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::support::dns_client::{TestQuery, TestResponse};
use crate::support::server_process::TEST_TIMEOUT;

const MANIFEST_DIR: &str = env!("CARGO_MANIFEST_DIR");
const INTERNAL_CRATES: [&str; 6] =
    ["steerdns-config", "steerdns-core", "steerdns-import", "steerdns-io", "steerdns-net", "steerdns-server"];

/// Runs cargo in `directory`, and panics with its output if it fails.
fn run_cargo(directory: &Path, args: &[&str]) {
    let mut command = Command::new(env!("CARGO"));
    command.current_dir(directory).args(args).env("CARGO_TARGET_DIR", format!("{MANIFEST_DIR}/target"));
    // Remove the variables that cargo sets for this test. If they change, the TLS library and all its
    // dependents are rebuilt.
    let is_test_variable =
        |name: &str| ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.starts_with(prefix));
    for (name, _) in std::env::vars().filter(|(name, _)| is_test_variable(name)) {
        command.env_remove(name);
    }
    let output = command.output().unwrap();
    assert!(output.status.success(), "cargo {args:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Runs `cargo install` with `args` from an empty directory, and tests the installed program.
fn assert_installs(args: &[&str]) {
    let dir = TempDir::new().unwrap();
    let root = dir.path().join("root");
    let install_args = ["install", "--locked", "--root", root.to_str().unwrap()];
    run_cargo(dir.path(), &[&install_args, args].concat());
    let programs: Vec<_> =
        fs::read_dir(root.join("bin")).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert_eq!(programs, [root.join("bin/steerdns")], "exactly one program is installed");
    assert_demo_answers(&programs[0], dir.path());
}

/// Asserts that the demo answers queries without the source tree.
fn assert_demo_answers(program: &Path, directory: &Path) {
    let mut command = Command::new(program);
    command.current_dir(directory).args(["demo", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"]);
    let mut demo = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut greeting = String::new();
    BufReader::new(demo.stdout.take().unwrap()).read_line(&mut greeting).unwrap();
    let address = greeting.trim_end().rsplit(' ').next().unwrap();
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    socket.connect(address).unwrap_or_else(|error| panic!("{greeting}: {error}"));
    socket.send(&TestQuery::new("play.live.example.com.", "A").to_bytes()).unwrap();
    let mut buf = [0; 4096];
    let len = socket.recv(&mut buf).unwrap();
    assert!(!TestResponse::parse(&buf[..len], None).addresses().is_empty());
    demo.stdin.take().unwrap().write_all(b"quit\n").unwrap();
    assert!(demo.wait().unwrap().success());
}

#[test]
fn installs_from_a_git_url() {
    let dir = TempDir::new().unwrap();
    let clone = dir.path().join("steerdns");
    // The clone contains only the current commit, without uncommitted edits.
    let cloned = Command::new("git").args(["clone", "--quiet", MANIFEST_DIR]).arg(&clone).status();
    assert!(cloned.unwrap().success());
    // Cargo assumes that a Git checkout never changes, so it would reuse the internal crates that any earlier
    // commit left in the shared build directory. A profile setting that depends on the commit prevents that,
    // also for the crates that depend on core.
    let head = Command::new("git").args(["rev-parse", "HEAD"]).current_dir(&clone).output().unwrap().stdout;
    let units = 256 + u32::from_str_radix(str::from_utf8(&head[..4]).unwrap(), 16).unwrap();
    let profile = format!("profile.dev.package.steerdns-core.codegen-units={units}");
    assert_installs(&["--debug", "--config", &profile, "--git", &format!("file://{}", clone.display())]);
}

#[test]
fn installs_from_a_directory() {
    // With this profile, cargo reuses the build of the tests.
    assert_installs(&["--profile", "test", "--path", MANIFEST_DIR]);
}

#[test]
fn installs_from_the_packaged_crate() {
    // Packages the working tree, including uncommitted edits.
    run_cargo(Path::new(MANIFEST_DIR), &["package", "--locked", "--allow-dirty", "--no-verify", "--quiet"]);
    let version = env!("CARGO_PKG_VERSION");
    let unpacked = TempDir::new().unwrap();
    let unpack = |package: &str| {
        let archive = format!("{MANIFEST_DIR}/target/package/{package}-{version}.crate");
        let status = Command::new("tar").args(["xzf", &archive, "-C"]).arg(unpacked.path()).status();
        assert!(status.unwrap().success());
        unpacked.path().join(format!("{package}-{version}"))
    };
    let program = unpack("steerdns");
    // The internal crates come from their archives instead of the registry.
    let patches = INTERNAL_CRATES.map(|name| format!("{name} = {{ path = {:?} }}\n", unpack(name))).concat();
    let manifest = fs::read_to_string(program.join("Cargo.toml")).unwrap();
    fs::write(program.join("Cargo.toml"), format!("{manifest}\n[patch.crates-io]\n{patches}")).unwrap();
    fs::copy(format!("{MANIFEST_DIR}/Cargo.lock"), program.join("Cargo.lock")).unwrap();
    run_cargo(&program, &["update", "--workspace", "--offline", "--quiet"]);
    assert_installs(&["--debug", "--path", program.to_str().unwrap()]);
}
