//! Tests that alerts and views treat a site or machine with several roles as one, and name the role if only that fails.

use steerdns_server::stats::ServerStats;

use super::history::RecordedServer;
use crate::support::sim_server::{MemoryFiles, SimServer};
use steerdns_core::observability::history::report_text::build_report_document;
use steerdns_core::observability::status::ServerStatus;

const CLUSTERS: &str = r#"
check = { web = { kind = "tcp", port = 80 }, push = { kind = "tcp", port = 1935 } }
[cluster.fra]
place = "Frankfurt"
region = "europe"
roles = ["edge", "ingest"]
node.fra-1 = ["203.0.113.11"]
node.fra-2 = ["203.0.113.12"]
node.fra-3 = ["203.0.113.13"]
node.fra-4 = { addresses = ["203.0.113.14"], roles = ["edge"] }
[cluster.sin]
place = "Singapore"
region = "asia"
roles = ["edge", "ingest"]
node.sin-1 = ["192.0.2.11"]
node.sin-2 = { addresses = ["192.0.2.12"], roles = ["ingest"] }
[cluster.jkt]
place = "Jakarta"
region = "asia"
roles = ["edge", "ingest"]
node.jkt-1 = ["192.0.2.21"]
"#;

const SERVICES: &str = r#"
service.play = { check = "web", role = "edge" }
service.ingest = { check = "push", role = "ingest" }
"#;

fn start_sim_with(clusters: &str, services: &str) -> SimServer {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = [\"127.0.0.1:0\"]\ngeoip.builtin = 'countries'\ngeoip.databases = [\"countries.mmdb\"]\n",
    );
    files.insert("zones/clusters.toml", clusters);
    files.insert("zones/example.com.toml", services);
    files.insert(
        "zones/example.com.zone",
        "$TTL 1h\n@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );

    let mut sim = SimServer::start(&files).unwrap();
    sim.bring_all_up();
    sim
}

fn start_sim() -> SimServer {
    start_sim_with(CLUSTERS, SERVICES)
}

fn build_status(sim: &SimServer) -> ServerStatus {
    ServerStats::new(sim.now).build_status(&sim.snapshot, sim.now)
}

#[test]
fn status_counts_a_machine_with_two_roles_once() {
    let mut sim = start_sim();
    assert_eq!(build_status(&sim).account.headline, "No problems: 7 nodes, 0 down");

    sim.apply_override("drain", "fra/fra-1", None).unwrap();
    let status = build_status(&sim);
    assert_eq!(status.account.headline, "No problems: 7 nodes, 0 down, 1 drained or forced down");
    assert_eq!((status.overrides[0].nodes.len(), status.overrides[0].machines), (2, Some(1)));

    let sites: Vec<&str> = status.clusters.iter().map(|cluster| &*cluster.site).collect();
    assert_eq!(sites, ["fra", "fra", "sin", "sin", "jkt", "jkt"]);
}

#[test]
fn nodes_of_two_clusters_are_one_machine_only_with_the_same_address() {
    for (address, expected) in [("192.0.2.1", "1 node"), ("192.0.2.2", "2 nodes")] {
        let clusters = format!(
            "check.web = {{ kind = 'tcp', port = 80 }}
            cluster.a = {{ place = 'Frankfurt', node.edge = ['192.0.2.1'] }}
            cluster.b = {{ place = 'Frankfurt', node.edge = ['{address}'] }}"
        );
        let sim = start_sim_with(&clusters, "service.play.check = 'web'");
        assert_eq!(build_status(&sim).account.headline, format!("No problems: {expected}, 0 down"));
    }
}

#[test]
fn report_counts_sites_and_machines() {
    for (selectors, nodes, expected) in [
        (&["fra-edge/fra-1", "fra-ingest/fra-1"][..], 1, "1 node in cluster fra was down"),
        (&["fra-ingest/fra-1"][..], 1, "1 node in cluster fra-ingest was down"),
        (
            &["fra-edge", "fra-ingest"][..],
            4,
            "The whole cluster fra (fra-edge, fra-ingest) was down: 4 nodes",
        ),
        (&["fra-ingest"][..], 3, "The whole cluster fra-ingest was down: 3 nodes"),
    ] {
        let mut server = RecordedServer::from_sim(start_sim());
        server.advance_secs(5);
        for selector in selectors {
            server.apply_to_targets(selector, SimServer::bring_down);
        }
        server.advance_secs(20);

        let report = server.build_report();
        assert_eq!(report.summary.nodes, nodes, "{selectors:?}");
        let failure = build_report_document(&report, 0).summary[0].1.replace(" (IPv4)", "");
        assert!(failure.starts_with(expected), "{failure}");
    }
}
