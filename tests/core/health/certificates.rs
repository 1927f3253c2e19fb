//! Tests that an expiring certificate is reported once, appears in the status while it is in use, and is
//! reported again when it is renewed.

use std::sync::Arc;
use std::time::Duration;

use crate::support::sim_server::{MemoryFiles, SimServer};
use serde_json::{Value, json};
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::publisher::changes::CertificateExpiryEvent;
use steerdns_core::health::certificate::CertificateValidity;
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_server::stats::ServerStats;

const DAY: Duration = Duration::from_secs(86_400);

const CLUSTERS: &str = r#"
[check.edge]
kind = "https"
expires_within = "10d"
[cluster.fra]
place = [50.11, 8.68]
check = "edge"
[cluster.fra.node]
fra-1 = ["198.51.100.21"]
[policy.everywhere]
"#;

fn start_sim() -> SimServer {
    let mut files = MemoryFiles::default();
    files.insert("steerdns.toml", "listen = [\"127.0.0.1:5300\"]\n");
    files.insert("zones/clusters.toml", CLUSTERS);
    files.insert(
        "zones/live.example.com.zone",
        "$TTL 1h\n@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    files.insert(
        "zones/live.example.com.toml",
        "[service.play]\npolicy = \"everywhere\"\ncheck = \"edge\"\nttl = \"20s\"\n",
    );
    SimServer::start(&files).unwrap()
}

/// Simulates a probe that sees a certificate expiring in `remaining`, and returns the resulting events.
fn observe_certificate(sim: &mut SimServer, remaining: Duration) -> Vec<CertificateExpiryEvent> {
    sim.changes.clear();
    let spec = sim.select_targets("fra", None)[0].spec.clone();
    sim.handle_event(PublisherEvent::ProbeDetail(
        spec,
        ProbeDetail::Certificate(CertificateValidity::expiring_in(remaining)),
    ));
    sim.changes.iter().flat_map(|changes| changes.certificates.clone()).collect()
}

/// Returns the certificate's days left and "ends soon" flag from the status, and its expiry metric.
fn certificate_status(sim: &SimServer) -> (Value, Value, Option<String>) {
    let stats = ServerStats::new(sim.now);
    let status = json!(stats.build_status(&sim.snapshot, sim.now));
    let target = &status["clusters"][0]["targets"][0];
    let text = stats.render_metrics(&sim.snapshot, sim.now).into_text();
    let metric = text.lines().find_map(|line| line.strip_prefix("steerdns_certificate_expiry_seconds{"));
    (
        target["certificate_days_left"].clone(),
        target["certificate_ends_soon"].clone(),
        metric.map(ToOwned::to_owned),
    )
}

fn expected_metric(seconds: u64) -> Option<String> {
    Some(format!(r#"cluster="fra",node="fra-1",address="198.51.100.21",check="edge"}} {seconds}"#))
}

#[test]
fn upcoming_expiry_and_renewal_are_each_reported_once() {
    let mut sim = start_sim();
    assert_eq!(certificate_status(&sim), (Value::Null, Value::Null, None), "no certificate seen yet");

    assert_eq!(observe_certificate(&mut sim, DAY * 11), []);
    assert_eq!(certificate_status(&sim), (json!(11), json!(false), expected_metric(11 * 86_400)));

    sim.advance(DAY + DAY / 2);
    let spec = sim.select_targets("fra", None)[0].spec.clone();
    let expiring = CertificateExpiryEvent {
        spec: Arc::clone(&spec),
        remaining: DAY * 9 + DAY / 2,
        profile: Default::default(),
        renewed: false,
    };
    assert_eq!(observe_certificate(&mut sim, DAY * 9 + DAY / 2), [expiring]);
    assert_eq!(certificate_status(&sim), (json!(9), json!(true), expected_metric(9 * 86_400 + 43_200)));
    assert_eq!(observe_certificate(&mut sim, DAY * 9 + DAY / 2), [], "reported only once");

    sim.advance(DAY);
    assert_eq!(observe_certificate(&mut sim, DAY * 8 + DAY / 2), [], "reported only once");
    assert_eq!(certificate_status(&sim).0, json!(8), "the remaining days keep decreasing");

    let renewed =
        CertificateExpiryEvent { spec, remaining: DAY * 90, profile: Default::default(), renewed: true };
    assert_eq!(observe_certificate(&mut sim, DAY * 90), [renewed]);
    assert_eq!(certificate_status(&sim), (json!(90), json!(false), expected_metric(90 * 86_400)));
}

#[test]
fn unchanged_certificate_does_not_rebuild_pools() {
    let mut sim = start_sim();
    observe_certificate(&mut sim, DAY * 30);
    let before = sim.snapshot.pools[0].clone();
    sim.advance(Duration::from_secs(1));
    observe_certificate(&mut sim, DAY * 30 - Duration::from_secs(1));
    assert!(Arc::ptr_eq(&before, &sim.snapshot.pools[0]));
}

#[test]
fn certificate_expiry_does_not_change_the_verdict() {
    let mut sim = start_sim();
    let target = sim.select_targets("fra", None)[0].clone();
    sim.bring_up(&target);
    sim.changes.clear();
    observe_certificate(&mut sim, Duration::ZERO);
    assert!(sim.changes.iter().all(|changes| changes.verdicts.is_empty()));
    assert_eq!(certificate_status(&sim).1, json!(true));
}

#[test]
fn status_distinguishes_the_last_hours_from_an_expired_certificate() {
    let mut sim = start_sim();
    for (remaining, expected) in [(DAY / 4, "expires in 6 h"), (Duration::ZERO, "has expired")] {
        observe_certificate(&mut sim, remaining);
        let status = ServerStats::new(sim.now).build_status(&sim.snapshot, sim.now);
        assert_eq!(status.clusters[0].targets[0].certificate_notice().as_deref(), Some(expected));
    }
}
