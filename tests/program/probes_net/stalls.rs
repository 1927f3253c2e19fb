//! Tests that a nameserver that is repeatedly suspended does not mark healthy nodes down, and still detects
//! real failures.

use std::fmt::Write;
use std::net::{SocketAddr, TcpListener};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::support::fixture::{SERVICES_TOML, ServerFixture, fetch_verdicts};
use crate::support::server_process::{ServerProcess, TEST_TIMEOUT, wait_until};
use crate::support::web::{BufferedRequest, ok_response, start_web_server};

/// How long a healthy node takes to respond, so that every stall interrupts some probes.
const RESPONSE_TIME: Duration = Duration::from_millis(300);

/// Starts a server with one node in Singapore per address, and a check that combines `layers` (each a name
/// and its TOML keys).
fn start_server(fixture: &ServerFixture, layers: &[(&str, &str)], nodes: &[SocketAddr]) -> ServerProcess {
    let names: Vec<_> = layers.iter().map(|(name, _)| name).collect();
    let mut text = format!("[check.edge]\nkind = \"all\"\nof = {names:?}\n");
    for (name, keys) in layers {
        writeln!(text, "[check.{name}]\n{keys}\ninterval = \"200ms\"\ntimeout = \"1.5s\"\nfall = 2").unwrap();
    }
    text += "[policy.everywhere]\n[cluster.sin]\nplace = [1.35, 103.82]\n";
    for (number, address) in (1..).zip(nodes) {
        writeln!(
            text,
            "node.sin-{number} = {{ addresses = [\"192.0.2.1{number}\"], probe = [\"{address}\"] }}"
        )
        .unwrap();
    }
    fixture.write_file("zones/clusters.toml", &text);
    fixture.write_file("zones/live.example.com.toml", &SERVICES_TOML.replace("5s", "20s"));
    fixture.start_warm_server()
}

/// Starts a web server that answers every request with a live playlist that advances every 100 ms.
async fn start_healthy_node() -> SocketAddr {
    let started = Instant::now();
    start_web_server(None, move |_: BufferedRequest| async move {
        tokio::time::sleep(RESPONSE_TIME).await;
        let sequence = started.elapsed().as_millis() / 100;
        ok_response(format!(
            "#EXTM3U\n#EXT-X-TARGETDURATION:1\n#EXT-X-MEDIA-SEQUENCE:{sequence}\n#EXTINF:1,\na.ts\n"
        ))
    })
    .await
}

/// Suspends the server process for `suspend_for`, then lets it run for `run_for`.
fn suspend_and_resume(server: &ServerProcess, suspend_for: Duration, run_for: Duration) {
    server.send_signal("STOP");
    sleep(suspend_for);
    server.send_signal("CONT");
    sleep(run_for);
}

#[tokio::test(flavor = "multi_thread")]
async fn nameserver_stalls_count_as_neither_node_failures_nor_node_latency() {
    let layers = [
        ("web", "kind = \"http\""),
        ("playlist", "kind = \"hls\"\npath = \"/live.m3u8\"\nmax_age = \"1s\""),
        ("command", "kind = \"exec\"\ncommand = [\"/bin/sleep\", \"0.3\"]"),
    ];
    let fixture = ServerFixture::new();
    let server = start_server(&fixture, &layers, &[start_healthy_node().await, start_healthy_node().await]);
    let successes = || server.metric_sum_with_label("steerdns_probes_total", "outcome=\"success\"");
    for _ in 0..3 {
        suspend_and_resume(&server, Duration::from_millis(1700), Duration::from_millis(80));
    }
    let before = successes();
    wait_until("probes resume and the lag is reported", || {
        successes() > before + 12.0 && server.metric("steerdns_probes_behind_seconds") > 1.0
    });
    assert_eq!(
        server.metric_sum_with_label("steerdns_health_transitions_total", "\"down\""),
        0.0,
        "{:#?}",
        server.log_messages()
    );
    let untimed = successes() - server.metric_sum("steerdns_probe_duration_seconds_count");
    assert!(untimed > 0.0, "interrupted probes have no duration");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_constantly_stalling_nameserver_still_detects_a_hung_node() {
    let (fixture, hanging) = (ServerFixture::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let layers = [("web", "kind = \"http\"")];
    let healthy = start_healthy_node().await;
    let server = start_server(&fixture, &layers, &[healthy]);
    let clusters = std::fs::read_to_string(fixture.path("zones/clusters.toml")).unwrap();
    let added = format!(
        "node.sin-2 = {{ addresses = [\"192.0.2.12\"], probe = [\"{}\"] }}\n",
        hanging.local_addr().unwrap()
    );
    fixture.write_file("zones/clusters.toml", &(clusters + &added));
    server.send_signal("HUP");
    let is_down = |name: &str| {
        fetch_verdicts(&server).iter().any(|(node, verdict, _)| node == name && verdict == "down")
    };
    let started = Instant::now();
    while !is_down("sin-2") {
        assert!(started.elapsed() < TEST_TIMEOUT, "{:?}", fetch_verdicts(&server));
        suspend_and_resume(&server, Duration::from_millis(100), Duration::from_millis(100));
    }
    assert!(!is_down("sin-1"));
}
