//! Follows docs/production.md on three nameservers. The scenario is in `production.py`.

use std::process::Command;

use crate::support::programs::{are_installed, assert_succeeds};
use crate::support::report_skipped;

const SCENARIO: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/peers/deployment/production.py");
/// The scenario has its own network and mounts. Its PID namespace ends all of its processes when it exits.
const UNSHARE_ARGS: [&str; 5] = ["--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc"];

#[test]
fn checklist_leads_to_a_fleet_that_fails_over_and_pages_once_per_outage() {
    let programs = [
        "/usr/sbin/knotd",
        "/usr/sbin/unbound",
        "/usr/sbin/nginx",
        "/usr/bin/dig",
        "/usr/bin/git",
        "/usr/bin/openssl",
        "/usr/bin/prometheus-node-exporter",
        "/usr/bin/ssh-keygen",
        "/bin/ip",
    ];
    if !are_installed(&programs) {
        return;
    }
    if !Command::new("unshare").args(UNSHARE_ARGS).arg("true").status().is_ok_and(|status| status.success()) {
        return report_skipped("namespaces cannot be created here");
    }
    assert_succeeds(Command::new("unshare").args(UNSHARE_ARGS).args([
        "python3",
        "-B",
        SCENARIO,
        env!("CARGO_BIN_EXE_steerdns"),
    ]));
}
