//! Tests docs/anycast.md and packaging/anycast with BIRD. The scenario is in `anycast.py`.

use std::process::Command;

use crate::support::programs::{are_installed, assert_succeeds, find_conda_programs};
use crate::support::report_skipped;

const SCENARIO: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/peers/net/anycast.py");
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/anycast/steerdns-anycast");
const BIRD: &str = "/usr/sbin/bird";
/// The scenario has its own network. Its PID namespace ends all of its processes when it exits.
const UNSHARE_ARGS: [&str; 5] = ["--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc"];

#[test]
fn health_check_script_passes_shellcheck() {
    let Some([shellcheck]) = find_conda_programs(["shellcheck"]) else { return };
    assert_succeeds(Command::new(shellcheck).arg(SCRIPT));
}

#[test]
fn bird_announces_the_addresses_only_while_the_server_is_ready() {
    if !are_installed(&[BIRD, "/usr/bin/curl", "/usr/bin/dig", "/bin/ip"]) {
        return;
    }
    if !Command::new("unshare").args(UNSHARE_ARGS).arg("true").status().is_ok_and(|status| status.success()) {
        return report_skipped("namespaces cannot be created here");
    }
    let mut command = Command::new("unshare");
    command.args(UNSHARE_ARGS).args(["python3", "-B", SCENARIO, env!("CARGO_BIN_EXE_steerdns"), BIRD]);
    assert_succeeds(command.env_remove("RUST_LOG"));
}
