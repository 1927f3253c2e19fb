//! Runs `check --delegation` on correct and wrong setups. The table is in `delegation.py`.

use std::process::Command;

use crate::support::programs::{are_installed, assert_succeeds};
use crate::support::report_skipped;

const SCENARIO: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/peers/dns/delegation.py");
/// The scenario uses port 53. Its PID namespace ends its nameserver when it exits.
const UNSHARE_ARGS: [&str; 5] = ["--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc"];

#[test]
fn correct_delegations_pass_and_each_error_is_named() {
    if !are_installed(&["/usr/lib/python3/dist-packages/dns/zone.py", "/bin/ip"]) {
        return;
    }
    if !Command::new("unshare").args(UNSHARE_ARGS).arg("true").status().is_ok_and(|status| status.success()) {
        return report_skipped("namespaces cannot be created here");
    }
    let scenario = ["/usr/bin/python3", "-B", SCENARIO, env!("CARGO_BIN_EXE_steerdns")];
    assert_succeeds(Command::new("unshare").args(UNSHARE_ARGS).args(scenario));
}
