//! Tests that real players and encoders recover from faults in the reference deployment
//! (packaging/reference). `benches/failover` measures how long that takes.

use std::io::Write;
use std::process::{Command, Stdio};

use crate::support::netns::find_unshare_command;
use crate::support::programs::{are_installed, assert_succeeds, find_node_module};
use crate::support::report_missing;

const BENCHMARK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/failover");
const REFERENCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/reference/run");

/// Returns whether this machine can run the reference deployment, and reports what is missing otherwise.
pub(super) fn can_run_deployment() -> bool {
    if find_unshare_command().is_none() {
        report_missing("network namespace support (needed for the reference deployment)");
        return false;
    }
    let programs = [
        "/usr/sbin/nginx",
        "/usr/share/nginx/modules/ngx_rtmp_module.so",
        "/usr/sbin/unbound",
        "/usr/bin/ffmpeg",
        "/usr/bin/chromium-headless-shell",
        "/bin/nc.openbsd",
        "/usr/bin/openssl",
        "/usr/bin/curl",
        "/usr/bin/jq",
        "/usr/bin/python3",
    ];
    are_installed(&programs) && find_node_module("hls.js").is_some()
}

/// Returns a command that runs `script` with the steerdns binary under test.
fn script_command(script: &str) -> Command {
    let mut command = Command::new(script);
    command.args(["--steerdns", env!("CARGO_BIN_EXE_steerdns")]).env_remove("RUST_LOG");
    command
}

#[test]
fn players_and_encoders_recover_from_a_blackholed_cluster_and_a_frozen_node() {
    if !can_run_deployment() {
        return;
    }
    let mut command = script_command(BENCHMARK);
    command.arg("--short");
    // Only the path delay needs a TUN device, which many containers lack.
    if std::fs::File::options().read(true).write(true).open("/dev/net/tun").is_err() {
        command.args(["--rtt", "0"]);
    }
    let output = assert_succeeds(&mut command);
    assert_eq!(output.matches("the clients recovered").count(), 2, "{output}");
}

#[test]
fn reference_deployment_carries_a_stream_from_the_encoder_to_an_edge() {
    if !can_run_deployment() {
        return;
    }
    let mut command = script_command(REFERENCE);
    let mut prompt = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    // With the nearest cluster killed, the playlist must come from `fra`. curl's own retries would reuse
    // its first DNS answer.
    let curl = "curl -sf -m 5 -w 'from %{remote_ip}' play.live.example.com/hls/show.m3u8";
    let input = format!("kill sin\n!for i in $(seq 60); do {curl} && break; sleep 1; done\nquit\n");
    prompt.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = prompt.wait_with_output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}");
    assert!(text.contains("#EXTINF") && text.contains("from 203.0.113."), "{text}");
}
