//! Tests the gauge of nodes in rotation, which Grafana shows as cluster health.

use steerdns_server::stats::ServerStats;

use crate::support::sim_server::{MemoryFiles, SimServer};

/// As in the production checklist, `play` decides and `traffic` is optional. No service uses `spare`.
const CLUSTERS: &str = r#"
[check.play]
kind = "http"
port = 8080
[check.traffic]
kind = "http"
port = 9100
[check.optional-traffic]
kind = "any"
of = ["traffic", "play"]
[check.play-with-load]
kind = "all"
of = ["optional-traffic", "play"]
[cluster.fra]
place = [50.11, 8.68]
node = { fra-1 = ["192.0.2.21"], fra-2 = ["192.0.2.22"] }
[cluster.sin]
place = [1.35, 103.82]
node = { sin-1 = ["192.0.2.11"] }
[cluster.spare]
place = [1.35, 103.82]
node = { spare-1 = ["192.0.2.31"] }
[policy.everywhere]
clusters = ["fra", "sin"]
"#;

/// Returns each sample as `cluster ratio`, sorted by cluster.
fn read_ratios(sim: &SimServer) -> Vec<String> {
    let text = ServerStats::new(sim.now).render_metrics(&sim.snapshot, sim.now).into_text();
    let mut ratios = Vec::new();
    for line in text.lines() {
        let Some(sample) = line.strip_prefix("steerdns_cluster_in_rotation_ratio{cluster=\"") else {
            continue;
        };
        let (cluster, ratio) = sample.split_once("\"} ").unwrap();
        ratios.push(format!("{cluster} {}", ratio.parse::<f64>().unwrap()));
    }
    ratios.sort();
    ratios
}

fn fail_check(sim: &mut SimServer, selector: &str, check: &str) {
    let targets = sim.select_targets(selector, Some(check));
    assert!(!targets.is_empty(), "`{selector}` has no check `{check}`");
    for target in &targets {
        sim.bring_down(target);
    }
}

/// `services` is added to the zone's service `play`.
fn start_server(services: &str) -> SimServer {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = [\"127.0.0.1:5300\"]\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"countries.mmdb\"]\n",
    );
    files.insert("zones/clusters.toml", CLUSTERS);
    files.insert(
        "zones/live.example.com.zone",
        "$TTL 1h\n@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    files.insert(
        "zones/live.example.com.toml",
        "[service.play]\npolicy = \"everywhere\"\ncheck = \"play-with-load\"\nttl = \"20s\"\n",
    );
    files.append("zones/live.example.com.toml", services);
    SimServer::start(&files).unwrap()
}

#[test]
fn dead_cluster_is_out_of_rotation_and_one_without_its_exporter_is_not() {
    let mut sim = start_server("");
    assert_eq!(read_ratios(&sim), Vec::<String>::new(), "a restart is not an outage");

    sim.bring_all_up();
    assert_eq!(read_ratios(&sim), ["fra 1", "sin 1"]);

    fail_check(&mut sim, "sin", "play");
    fail_check(&mut sim, "fra", "traffic");
    assert_eq!(read_ratios(&sim), ["fra 1", "sin 0"]);

    sim.apply_override("drain", "fra/fra-2", None).unwrap();
    assert_eq!(read_ratios(&sim), ["fra 0.5", "sin 0"]);
}

#[test]
fn node_that_is_down_for_one_of_its_services_counts_half() {
    let mut sim = start_server("[service.stats]\nclusters = [\"fra\"]\ncheck = \"traffic\"\n");
    sim.bring_all_up();
    fail_check(&mut sim, "sin", "traffic");
    assert_eq!(read_ratios(&sim), ["fra 1", "sin 1"], "`stats` does not use sin");

    fail_check(&mut sim, "fra/fra-1", "play");
    assert_eq!(read_ratios(&sim), ["fra 0.75", "sin 1"]);

    fail_check(&mut sim, "fra/fra-2", "play");
    assert_eq!(read_ratios(&sim), ["fra 0.5", "sin 1"]);
    let status = ServerStats::new(sim.now).build_status(&sim.snapshot, sim.now);
    assert_eq!(status.clusters[0].count_nodes().in_rotation, 2, "`stats` still uses the nodes");

    fail_check(&mut sim, "fra", "traffic");
    assert_eq!(read_ratios(&sim), ["fra 0", "sin 1"]);
}
