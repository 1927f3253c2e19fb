//! Tests that a running server reports nodes that list different HLS segments.

use std::net::SocketAddr;
use std::time::Instant;

use tokio::runtime::Runtime;

use crate::support::fixture::{SERVER_TOML, ServerFixture, fetch_status, wait_for_verdict};
use crate::support::server_process::wait_until;
use crate::support::web::{ok_response, start_web_server};

const SERVICE: &str = "[service.play]\ncheck = \"stream\"\n";

/// Starts a node that adds a segment every second since `start`, and names its segments with `prefix`.
fn start_packager(runtime: &Runtime, prefix: &'static str, start: Instant) -> SocketAddr {
    runtime.block_on(start_web_server(None, move |_| async move {
        let first = start.elapsed().as_secs();
        let segments: Vec<String> =
            (first..first + 6).map(|sequence| format!("#EXTINF:1.0,\n{prefix}_seg{sequence}.ts\n")).collect();
        let segments = segments.concat();
        ok_response(format!("#EXTM3U\n#EXT-X-TARGETDURATION:1\n#EXT-X-MEDIA-SEQUENCE:{first}\n{segments}"))
    }))
}

#[test]
fn different_segment_names_appear_in_status_nodes_and_the_log_until_the_nodes_share_a_packager() {
    let (runtime, start) = (Runtime::new().unwrap(), Instant::now());
    let [first, second] = ["4f1c9a", "b7e203"].map(|prefix| start_packager(&runtime, prefix, start));
    let clusters = format!(
        "[check.stream]\nkind = \"hls\"\npath = \"/show/index.m3u8\"\ninterval = \"500ms\"\nmax_age = \"10s\"\n\
         [cluster.sin]\nplace = [1.35, 103.82]\n[cluster.sin.node]\n\
         sin-1 = {{ addresses = [\"192.0.2.11\"], probe = [\"{first}\"] }}\n\
         sin-2 = {{ addresses = [\"192.0.2.12\"], probe = [\"{second}\"] }}\n"
    );
    let fixture = ServerFixture::new();
    fixture
        .write_file("steerdns.toml", &format!("{SERVER_TOML}[alert]\nhold = \"0s\"\ngroup_wait = \"0s\"\n"));
    fixture.write_file("zones/clusters.toml", &clusters);
    fixture.write_file("zones/live.example.com.toml", SERVICE);
    let server = fixture.start_warm_server();
    let is_listed = || {
        let status = fetch_status(&server);
        status["wrong"].as_array().unwrap().iter().any(|problem| problem["alert"] == "SegmentsDiffer")
    };
    let has_warning = || server.cli_stdout(&["nodes"]).contains("caches of one packager");
    server.wait_for_log(0, "alert firing: nodes sin/sin-1 and sin/sin-2 list different HLS segments");
    wait_until("`status` lists the problem", is_listed);
    wait_until("`nodes` shows the fix", has_warning);
    for node in ["sin-1", "sin-2"] {
        wait_for_verdict(&server, node, "up");
    }
    fixture.write_file("zones/clusters.toml", &clusters.replace(&second.to_string(), &first.to_string()));
    server.cli_stdout(&["reload"]);
    wait_until("the problem clears", || !is_listed() && !has_warning());
}
