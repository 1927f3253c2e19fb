//! Runs packaging/rtt/steerdns-rtt with real rsync, logrotate and Git. The scenarios are in `rtt_job.py`.

use std::process::Command;

use crate::support::programs::{are_installed, assert_succeeds};

const SCENARIOS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/peers/deployment/rtt_job.py");

#[test]
fn job_delivers_a_table_and_names_each_host_that_fails() {
    if are_installed(&["/usr/bin/rsync", "/usr/sbin/logrotate", "/usr/bin/git"]) {
        assert_succeeds(Command::new("python3").args(["-B", SCENARIOS, env!("CARGO_BIN_EXE_steerdns")]));
    }
}
