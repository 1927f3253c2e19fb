//! A nameserver that is stopped again and again blames no node for it, and still detects real failures.

use std::fmt::Write;
use std::net::{SocketAddr, TcpListener};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::support::served::{PATIENCE, Served, until};
use crate::support::site::{SERVICES, World, verdicts};
use crate::support::web::{Asked, ok, web};

/// How long a healthy node takes to respond, so that every stall interrupts some probes.
const RESPONSE_TIME: Duration = Duration::from_millis(300);

/// Serves a node in Singapore for each address, with a check that combines these layers.
fn serve(world: &World, layers: &[(&str, &str)], nodes: &[SocketAddr]) -> Served {
    let names: Vec<_> = layers.iter().map(|(name, _)| name).collect();
    let mut text = format!("[check.edge]\nkind = \"all\"\nof = {names:?}\n");
    for (name, keys) in layers {
        writeln!(text, "[check.{name}]\n{keys}\ninterval = \"200ms\"\ntimeout = \"1.5s\"\nfall = 2").unwrap();
    }
    text += "[policy.everywhere]\n[cluster.sin]\nplace = [1.35, 103.82]\n";
    for (number, at) in (1..).zip(nodes) {
        writeln!(text, "node.sin-{number} = {{ addresses = [\"192.0.2.1{number}\"], probe = [\"{at}\"] }}")
            .unwrap();
    }
    world.write("zones/clusters.toml", &text);
    world.write("zones/live.example.com.toml", &SERVICES.replace("5s", "20s"));
    world.serve_warm()
}

/// A web server whose every response is a live playlist that advances each 100 ms.
async fn healthy_node() -> SocketAddr {
    let started = Instant::now();
    web(None, move |_: Asked| async move {
        tokio::time::sleep(RESPONSE_TIME).await;
        let sequence = started.elapsed().as_millis() / 100;
        ok(format!("#EXTM3U\n#EXT-X-TARGETDURATION:1\n#EXT-X-MEDIA-SEQUENCE:{sequence}\n#EXTINF:1,\na.ts\n"))
    })
    .await
}

fn stall(served: &Served, stopped: Duration, running: Duration) {
    served.signal("STOP");
    sleep(stopped);
    served.signal("CONT");
    sleep(running);
}

#[tokio::test(flavor = "multi_thread")]
async fn stalls_of_the_nameserver_are_neither_failures_nor_latencies_of_its_nodes() {
    let layers = [
        ("web", "kind = \"http\""),
        ("playlist", "kind = \"hls\"\npath = \"/live.m3u8\"\nmax_age = \"1s\""),
        ("command", "kind = \"exec\"\ncommand = [\"/bin/sleep\", \"0.3\"]"),
    ];
    let world = World::new();
    let served = serve(&world, &layers, &[healthy_node().await, healthy_node().await]);
    let successes = || served.total_of("steerdns_probes_total", "outcome=\"success\"");
    for _ in 0..3 {
        stall(&served, Duration::from_millis(1700), Duration::from_millis(80));
    }
    let before = successes();
    until("probes go on, and the delay is reported", || {
        successes() > before + 12.0 && served.metric("steerdns_probes_behind_seconds") > 1.0
    });
    assert_eq!(
        served.total_of("steerdns_health_transitions_total", "\"down\""),
        0.0,
        "{:#?}",
        served.messages()
    );
    let untimed = successes() - served.total("steerdns_probe_duration_seconds_count");
    assert!(untimed > 0.0, "interrupted probes have no duration");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nameserver_that_is_always_late_still_detects_a_node_that_hangs() {
    let (world, hanging) = (World::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let layers = [("web", "kind = \"http\"")];
    let healthy = healthy_node().await;
    let served = serve(&world, &layers, &[healthy]);
    let clusters = std::fs::read_to_string(world.path("zones/clusters.toml")).unwrap();
    let added = format!(
        "node.sin-2 = {{ addresses = [\"192.0.2.12\"], probe = [\"{}\"] }}\n",
        hanging.local_addr().unwrap()
    );
    world.write("zones/clusters.toml", &(clusters + &added));
    served.signal("HUP");
    let is_down =
        |name: &str| verdicts(&served).iter().any(|(node, verdict, _)| node == name && verdict == "down");
    let started = Instant::now();
    while !is_down("sin-2") {
        assert!(started.elapsed() < PATIENCE, "{:?}", verdicts(&served));
        stall(&served, Duration::from_millis(100), Duration::from_millis(100));
    }
    assert!(!is_down("sin-1"));
}
