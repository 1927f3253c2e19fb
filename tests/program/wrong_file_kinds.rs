//! Tests that commands say what to do about an input file of the wrong kind.

use std::fs;
use std::process::Command;

const ZONE: &str = "$TTL 1h\n@ SOA ns1 hostmaster 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n";

/// Files of the wrong kind, each with a part of the advice that it must get.
const WRONG_FILES: [(&[u8], &str); 2] = [
    (b"version https://git-lfs.github.com/spec/v1\noid sha256:50d858e0\nsize 61000000\n", "`git lfs pull`"),
    (b"\x1f\x8b\x08\0\xff\xff", "`gunzip`"),
];

/// Asserts that `steerdns` fails with the right advice if each of [`WRONG_FILES`] follows `args`.
fn assert_wrong_files_get_advice(args: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    for directory in ["zones", "state"] {
        fs::create_dir(dir.path().join(directory)).unwrap();
    }
    fs::write(dir.path().join("steerdns.toml"), "listen = [\"127.0.0.1:0\"]\nstate = \"state\"\n").unwrap();
    fs::write(dir.path().join("zones/example.com.zone"), ZONE).unwrap();
    for (bytes, advice) in WRONG_FILES {
        fs::write(dir.path().join("input"), bytes).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_steerdns"));
        let run = command.current_dir(dir.path()).args(args).arg("input").output().unwrap();
        let output = String::from_utf8([run.stdout, run.stderr].concat()).unwrap();
        assert!(!run.status.success() && output.contains(advice), "{args:?}, {advice}: {output}");
    }
}

#[test]
fn every_importer_reports_a_file_of_the_wrong_kind() {
    for format in ["bind", "dnscontrol", "gdnsd", "knot", "nsd", "octodns", "pdns", "route53", "terraform"] {
        assert_wrong_files_get_advice(&["import", "--into", "imported", format]);
    }
}

#[test]
fn key_import_reports_a_file_of_the_wrong_kind() {
    assert_wrong_files_get_advice(&["key", "import"]);
}

#[test]
fn report_rejects_a_history_file_of_the_wrong_kind() {
    assert_wrong_files_get_advice(&["report", "--with"]);
}
