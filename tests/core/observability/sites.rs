//! Tests that alerts and views treat a site or machine with several roles as one, and name the role if only that fails.

use std::time::Duration;

use super::history::RecordedServer;
use crate::support::sim_server::{MemoryFiles, SimServer, mark_down, mark_up};
use steerdns_core::observability::alert::condition::evaluate::health_conditions;
use steerdns_core::observability::alert::condition::recovery::has_recovered;
use steerdns_core::observability::alert::manager::AlertManager;
use steerdns_core::observability::alert::notification::Notification;
use steerdns_core::observability::alert::subject::AlertSubject;
use steerdns_core::observability::history::report_text::build_report_document;
use steerdns_core::observability::status::ServerStatus;
use steerdns_server::stats::ServerStats;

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

/// Returns the notifications of the next two minutes.
fn collect_notifications(sim: &mut SimServer, manager: &mut AlertManager) -> Vec<Notification> {
    let mut notifications = Vec::new();
    for _ in 0..24 {
        sim.advance(Duration::from_secs(5));
        let now = Duration::from_secs(1_800_000_000) + sim.uptime();
        manager.update_conditions(health_conditions(&sim.snapshot, sim.now, now).unwrap(), now);
        manager.check_recoveries(|key| has_recovered(&sim.snapshot, key));
        notifications.extend(manager.tick(now));
    }
    notifications
}

/// Asserts that there is one notification, with a summary that starts with `expected` and omits nothing.
#[track_caller]
fn expect_notification(sim: &mut SimServer, manager: &mut AlertManager, expected: &str) -> Notification {
    let mut notifications = collect_notifications(sim, manager);
    let summaries: Vec<&str> = notifications.iter().map(|notification| &*notification.summary).collect();
    assert!(
        matches!(summaries[..], [only] if only.starts_with(expected) && !only.ends_with("more)")),
        "expected `{expected}`: {summaries:?}"
    );
    notifications.remove(0)
}

fn fail_all(sim: &mut SimServer, selectors: &str) {
    selectors.split(' ').for_each(|selector| mark_down(sim, selector));
}

#[test]
fn one_notification_names_exactly_what_failed() {
    for (selectors, scope, expected) in [
        ("sin-edge sin-ingest", "sin", "cluster sin is down for IPv4: 0/2 nodes healthy (health checks "),
        ("sin-ingest", "sin-ingest", "cluster sin-ingest is down for IPv4: 0/2 nodes healthy"),
        ("fra-edge/fra-1 fra-ingest/fra-1", "fra", "fra: 1 of 4 nodes down"),
        ("fra-ingest/fra-1", "fra-ingest", "node fra-1 (203.0.113.11) in cluster fra-ingest is down"),
        ("fra-ingest/fra-1 fra-ingest/fra-2", "fra-ingest", "cluster fra-ingest has too few healthy nodes"),
        (
            "sin-edge sin-ingest jkt-edge jkt-ingest",
            "asia",
            "asia: clusters jkt, sin are down for IPv4 (connect: refused); traffic has failed over to fra",
        ),
        ("sin-edge sin-ingest jkt-ingest", "asia", "asia: clusters jkt-ingest, sin are down for IPv4"),
    ] {
        let mut sim = start_sim();
        fail_all(&mut sim, selectors);
        let notification = expect_notification(&mut sim, &mut AlertManager::default(), expected);
        assert_eq!(AlertSubject::from_notification(&notification).scope, scope);
    }
}

#[test]
fn site_is_back_only_if_all_of_its_roles_are() {
    for (parts, expected) in [
        (&["sin-edge", "sin-ingest"][..], "resolved: cluster sin is back up"),
        (&["sin-edge"][..], "resolved: cluster sin-edge is back up"),
    ] {
        let mut sim = start_sim();
        let mut manager = AlertManager::default();
        fail_all(&mut sim, "sin-edge sin-ingest");
        expect_notification(&mut sim, &mut manager, "cluster sin is down");

        parts.iter().for_each(|part| mark_up(&mut sim, part));
        expect_notification(&mut sim, &mut manager, expected);
    }
}

#[test]
fn role_with_ipv6_does_not_take_down_a_site_whose_other_role_has_none() {
    let clusters = CLUSTERS.replace(r#"["192.0.2.12"]"#, r#"["192.0.2.12", "2001:db8::12"]"#);
    let services = SERVICES.replace(r#"role = "ingest""#, r#"role = "ingest", ipv6 = "far""#);
    let mut sim = start_sim_with(&clusters, &services);
    fail_all(&mut sim, "sin-ingest");

    let conditions = health_conditions(&sim.snapshot, sim.now, Duration::ZERO).unwrap();
    let summaries: Vec<&str> = conditions.iter().map(|condition| &*condition.summary).collect();
    assert!(
        summaries.iter().any(|summary| summary.starts_with("cluster sin-ingest is down for IPv6")),
        "{summaries:?}"
    );
    assert!(summaries.iter().all(|summary| !summary.starts_with("cluster sin is")), "{summaries:?}");
}

#[test]
fn alert_names_the_service_if_the_cluster_still_works_for_another() {
    let clusters = "check = { web = { kind = 'tcp', port = 80 }, push = { kind = 'tcp', port = 1935 } }
        cluster.gru = { place = [-23.5, -46.6], node.gru-1 = ['192.0.2.1'] }
        cluster.fra = { place = 'Frankfurt', node.fra-1 = ['192.0.2.2'] }";
    for (check, expected) in [
        (Some("push"), "cluster gru is down for service ingest.example.com over IPv4: 0/1 nodes healthy"),
        (None, "cluster gru is down for IPv4: 0/1 nodes healthy"),
    ] {
        let mut sim = start_sim_with(clusters, "service = { play.check = 'web', ingest.check = 'push' }");
        for target in sim.select_targets("gru", check) {
            sim.bring_down(&target);
        }
        expect_notification(&mut sim, &mut AlertManager::default(), expected);
    }
}

#[test]
fn status_has_one_problem_for_a_lost_site_or_machine() {
    for (selectors, problems, expected) in [
        ("sin-edge sin-ingest", 1, "Cluster sin is down: 0/2 nodes healthy"),
        ("sin-ingest", 1, "Cluster sin-ingest is down: 0/2 nodes healthy"),
        ("sin-edge sin-ingest jkt-edge jkt-ingest", 2, "2 clusters are down or partially down"),
        ("fra-edge/fra-1 fra-ingest/fra-1", 1, "Node fra/fra-1 is down"),
        ("fra-ingest/fra-1", 1, "Node fra-ingest/fra-1 is down"),
    ] {
        let mut sim = start_sim();
        fail_all(&mut sim, selectors);
        let summary = build_status(&sim).account;
        assert!(summary.headline.starts_with(expected), "{}", summary.headline);
        assert_eq!(summary.problem_count(), problems, "{selectors}");
    }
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
