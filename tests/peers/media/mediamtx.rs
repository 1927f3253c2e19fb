//! Tests the files in packaging/mediamtx. The scenarios are in the Python scripts next to this file.

use std::path::Path;
use std::process::Command;

use super::viewer_failover::can_run_deployment;
use crate::support::programs::assert_succeeds;
use crate::support::report_skipped;

/// Runs `script` with the path of MediaMTX, followed by `args`.
fn run_scenario(script: &str, args: &[&str]) {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mediamtx = repository.join("target/peers/conda/bin/mediamtx");
    if !mediamtx.exists() {
        return report_skipped("MediaMTX is not installed (`./check peers --install`, with micromamba)");
    }
    if !can_run_deployment() {
        return;
    }

    let mut command = Command::new("/usr/bin/python3");
    command.arg("-B").arg(repository.join("tests/peers/media").join(script)).arg(mediamtx).args(args);
    assert_succeeds(command.env("PYTHONPATH", repository.join("packaging/reference")));
}

#[test]
fn relay_carries_a_stream_when_its_ingest_node_fails() {
    run_scenario("mediamtx_relay.py", &[]);
}

#[test]
fn hls_plays_through_a_dual_stack_resolver_and_a_node_crash() {
    run_scenario("hls_caches.py", &[env!("CARGO_BIN_EXE_steerdns")]);
}
