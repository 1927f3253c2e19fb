//! Tests a health check in both directions, against nginx and MediaMTX. The lists of nodes are in `check_table.py`.

use std::process::Command;

use crate::support::netns::find_unshare_command;
use crate::support::programs::{are_installed, assert_succeeds, find_conda_programs};
use crate::support::report_missing;

const TABLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/peers/health/check_table.py");
const REFERENCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/reference");

#[test]
fn healthy_nodes_stay_up_and_broken_nodes_go_down_in_time() {
    let Some([mediamtx]) = find_conda_programs(["mediamtx"]) else { return };
    if !are_installed(&["/usr/sbin/nginx", "/usr/bin/ffmpeg", "/usr/bin/openssl", "/usr/bin/python3"]) {
        return;
    }
    if find_unshare_command().is_none() {
        report_missing("network namespace support (needed to simulate distant nodes)");
        return;
    }
    let mut command = Command::new("/usr/bin/python3");
    command.args(["-B", TABLE, env!("CARGO_BIN_EXE_steerdns")]).arg(mediamtx);
    print!("{}", assert_succeeds(command.env("PYTHONPATH", REFERENCE).env_remove("RUST_LOG")));
}
