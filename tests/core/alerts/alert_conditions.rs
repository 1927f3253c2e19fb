//! Tests the alert conditions that are derived from the state of a snapshot alone.

use std::sync::Arc;
use std::time::Duration;

use crate::support::sim_server::{MemoryFiles, SimServer};
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::rerank::{RerankMeasurements, Reranker};
use steerdns_core::health::certificate::{CertificateProfile, CertificateValidity};
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::quality::ReportedLoad;
use steerdns_core::observability::alert::condition::evaluate::{
    DatabaseBuildDate, health_conditions, stale_database_conditions,
};
use steerdns_core::observability::alert::condition::expiry::expiry_conditions;
use steerdns_core::observability::alert::condition::receiver_failures::ReceiverFailureMonitor;
use steerdns_core::observability::alert::condition::{AlertCondition, AlertKind, AlertLabel};
use steerdns_core::observability::alert::manager::StoredAlert;
use steerdns_core::observability::alert::notification::AlertGroup;
use steerdns_core::steering::balance::output::{BalanceRole, ClusterBalance};
use steerdns_core::steering::rerank::RankAdjustments;

pub(crate) const NOW: Duration = Duration::from_secs(1_800_000_000);

pub(crate) const CLUSTERS: &str = "\
[check.edge]
kind = \"tcp\"
port = 80
interval = \"100ms\"
timeout = \"1s\"
fall = 3
rise = 3
[policy.everywhere]
[cluster.sin]
place = [1.35, 103.82]
region = \"asia\"
check = \"edge\"
[cluster.sin.node]
sin-1 = [\"192.0.2.11\", \"2001:db8:1::11\"]
sin-2 = { addresses = [\"192.0.2.12\", \"2001:db8:1::12\"] }
[cluster.fra]
place = [50.11, 8.68]
check = \"edge\"
[cluster.fra.node]
fra-1 = [\"192.0.2.21\", \"2001:db8:2::21\"]
";

pub(crate) fn config_files(clusters: &str) -> MemoryFiles {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = [\"127.0.0.1:0\"]\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"countries.mmdb\"]\n",
    );
    files.insert("zones/clusters.toml", clusters);
    files.insert("zones/live.example.com.toml", "[service.play]\npolicy = \"everywhere\"\nttl = \"5s\"\n");
    let zone = "$TTL 1h\n@ SOA ns1 hostmaster.example.com. 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n";
    files.insert("zones/live.example.com.zone", zone);
    files
}

/// Starts a simulation with all targets up except those that match `down`, and advances 100 s.
fn start_sim(clusters: &str, down: &[&str]) -> SimServer {
    let mut sim = SimServer::start(&config_files(clusters)).unwrap();
    sim.bring_all_up();
    for selector in down {
        for target in sim.select_targets(selector, None) {
            sim.bring_down(&target);
        }
    }
    sim.advance(Duration::from_secs(100));
    sim
}

pub(crate) fn active_conditions(sim: &SimServer) -> Vec<AlertCondition> {
    health_conditions(&sim.snapshot, sim.now, NOW).expect("all targets have been probed")
}

/// Returns each condition's kind, its most specific label, and whether it is inhibited.
fn condition_keys(conditions: &[AlertCondition]) -> Vec<(AlertKind, &str, bool)> {
    let label =
        |condition: &AlertCondition, label| condition.identity.label(label).map(|value| value.to_string());
    let specific_label = |condition: &AlertCondition| {
        let found =
            [AlertLabel::Address, AlertLabel::Family].into_iter().find_map(|name| label(condition, name));
        found.unwrap_or_default()
    };
    let all = conditions.iter().map(|condition| {
        (condition.identity.kind, &*String::leak(specific_label(condition)), condition.is_inhibited)
    });
    all.collect()
}

#[test]
fn receiver_that_failed_before_a_restart_is_failing_until_a_delivery() {
    let (name, mut before) = ("chat".into(), ReceiverFailureMonitor::default());
    before.record_drop("status 400", NOW);
    let group = Arc::new(AlertGroup { name: "group".into(), scope: None });
    let alert = StoredAlert { condition: before.condition(&name, NOW).unwrap(), group, at: NOW };
    for is_queue_empty in [true, false] {
        let mut restarted = ReceiverFailureMonitor::default();
        restarted.restore(&alert, is_queue_empty);
        if is_queue_empty {
            restarted.record_empty_queue(NOW);
        }
        assert_eq!(restarted.condition(&name, NOW).unwrap().identity, alert.condition.identity);
        restarted.record_success();
        assert_eq!(restarted.condition(&name, NOW), None);
    }
}

#[test]
fn no_conditions_while_health_is_unknown_or_all_is_up() {
    let fresh = SimServer::start(&config_files(CLUSTERS)).unwrap();
    assert_eq!(health_conditions(&fresh.snapshot, fresh.now, NOW), None);
    assert_eq!(active_conditions(&start_sim(CLUSTERS, &[])), []);
}

#[test]
fn node_down_condition_dates_from_the_verdict() {
    let conditions = active_conditions(&start_sim(CLUSTERS, &["sin/sin-1/192.0.2.11"]));
    assert_eq!(condition_keys(&conditions), [(AlertKind::NodeDown, "192.0.2.11", false)]);
    assert_eq!(conditions[0].since, NOW - Duration::from_secs(100));
    assert_eq!(
        conditions[0].summary,
        "node sin-1 (192.0.2.11) in cluster sin is down (health check \"edge\", tcp port 80): connect: refused"
    );
    let location = conditions[0].place.as_ref().unwrap();
    let region = location.region.as_ref().unwrap();
    assert_eq!((&*location.cluster, location.nodes), ("sin", 2));
    assert_eq!((&*region.key, region.clusters, region.nodes), ("asia", 1, 2));
}

#[test]
fn cluster_down_inhibits_node_down_in_the_same_family() {
    let conditions = active_conditions(&start_sim(CLUSTERS, &["sin/sin-1/192.0.2.11", "sin/sin-2"]));
    let expected = [
        (AlertKind::ClusterDown, "ipv4", false),
        (AlertKind::NodeDown, "192.0.2.11", true),
        (AlertKind::NodeDown, "192.0.2.12", true),
        (AlertKind::NodeDown, "2001:db8:1::12", false),
    ];
    assert_eq!(condition_keys(&conditions), expected);
}

#[test]
fn all_down_inhibits_cluster_down_in_the_same_family() {
    let conditions =
        active_conditions(&start_sim(CLUSTERS, &["fra", "sin/sin-1/192.0.2.11", "sin/sin-2/192.0.2.12"]));
    let most_severe = &condition_keys(&conditions)[..4];
    let expected = [
        (AlertKind::AllDown, "ipv4", false),
        (AlertKind::ClusterDown, "ipv4", true),
        (AlertKind::ClusterDown, "ipv4", true),
        (AlertKind::ClusterDown, "ipv6", false),
    ];
    assert_eq!(most_severe, expected);
    assert_eq!(conditions[0].since, NOW - Duration::from_secs(100));
}

#[test]
fn failed_node_alerts_if_forced_up_but_not_if_drained_or_forced_down() {
    let with_override = |verdict: &str| {
        let override_toml = format!(", override = {{ verdict = \"{verdict}\", why = \"a test\" }} }}");
        CLUSTERS.replace("::12\"] }", &format!("::12\"]{override_toml}"))
    };
    for verdict in ["drain", "down"] {
        assert_eq!(
            condition_keys(&active_conditions(&start_sim(&with_override(verdict), &["sin/sin-2"]))),
            [],
            "{verdict}"
        );
        // The remaining node is the whole cluster.
        let conditions = active_conditions(&start_sim(&with_override(verdict), &["sin/sin-1/192.0.2.11"]));
        assert_eq!(
            condition_keys(&conditions),
            [(AlertKind::ClusterDown, "ipv4", false), (AlertKind::NodeDown, "192.0.2.11", true)]
        );
    }
    let conditions = active_conditions(&start_sim(&with_override("up"), &["sin/sin-2/192.0.2.12"]));
    assert!(conditions[0].summary.contains("forced up"), "{conditions:?}");
}

#[test]
fn reload_preserves_active_conditions() {
    let mut sim = start_sim(CLUSTERS, &["sin/sin-1/192.0.2.11"]);
    let before = active_conditions(&sim);
    sim.reload(&config_files(&CLUSTERS.replace("region = \"asia\"\n", ""))).unwrap();
    let after = active_conditions(&sim);
    assert_eq!(before[0].identity, after[0].identity);
    assert_eq!(before[0].since, after[0].since);
}

#[test]
fn stale_database_condition_dates_from_reaching_the_age_limit() {
    let day = Duration::from_secs(86_400);
    let databases = [100, 181]
        .map(|days| DatabaseBuildDate { name: format!("{days}.mmdb").into(), built_at: NOW - day * days });
    let old = stale_database_conditions(&databases, day * 180, NOW);
    assert_eq!(old.len(), 1);
    assert_eq!(
        (&*old[0].summary, old[0].since),
        ("GeoIP database 181.mmdb is out of date: built on 2026-07-18, more than 180 days ago", NOW - day)
    );
    assert_eq!(stale_database_conditions(&databases, day * 181, NOW), []);
}

/// Returns [`CLUSTERS`] with a check that combines two others. `kind` is the TOML that says how they combine.
fn clusters_with_combined_check(kind: &str) -> String {
    let layers = "[check.port]\nkind = \"tcp\"\nport = 80\ninterval = \"100ms\"\ntimeout = \"1s\"\nfall = 3\n[check.media]\nkind = \"rtmp\"\ninterval = \"100ms\"\ntimeout = \"1s\"\nfall = 3\n";
    let combined = format!("[check.works]\n{kind}\nof = [\"port\", \"media\"]\n");
    let tail = &CLUSTERS[CLUSTERS.find("[policy").unwrap()..];
    layers.to_owned() + &combined + &tail.replace("\"edge\"", "\"works\"")
}

/// Returns the conditions after `layers` fail at the first address of sin-1, ten seconds apart.
fn conditions_after_layer_failures(kind: &str, layers: &[&str]) -> Vec<AlertCondition> {
    let mut sim = start_sim(&clusters_with_combined_check(kind), &[]);
    for layer in layers {
        for target in sim.select_targets("sin/sin-1/192.0.2.11", Some(layer)) {
            sim.bring_down(&target);
        }
        sim.advance(Duration::from_secs(10));
    }
    active_conditions(&sim)
}

#[test]
fn layers_of_a_combined_check_raise_one_alert_per_node() {
    let one = conditions_after_layer_failures("kind = \"all\"", &["media"]);
    assert_eq!(condition_keys(&one), [(AlertKind::NodeDown, "192.0.2.11", false)]);
    assert_eq!(&**one[0].identity.label(AlertLabel::Check).unwrap(), "works");
    assert_eq!(
        one[0].summary,
        "node sin-1 (192.0.2.11) in cluster sin is down (health check \"works\"); \
         media (rtmp port 1935): connect: refused"
    );
    let both = conditions_after_layer_failures("kind = \"all\"", &["media", "port"]);
    assert_eq!(
        both[0].summary,
        "node sin-1 (192.0.2.11) in cluster sin is down (health check \"works\"); \
         port (tcp port 80): connect: refused; media (rtmp port 1935): connect: refused"
    );
    assert_eq!((both.len(), both[0].since), (1, NOW - Duration::from_secs(20)), "since the first failure");
}

#[test]
fn layer_failure_that_leaves_the_node_up_raises_no_alert() {
    assert_eq!(conditions_after_layer_failures("kind = \"any\"", &["media"]), []);
    let both = conditions_after_layer_failures("kind = \"at-least\"\nleast = 1", &["media", "port"]);
    assert_eq!((both.len(), both[0].since), (1, NOW - Duration::from_secs(10)), "since the last failure");
}

#[test]
fn cluster_below_min_nodes_is_reported_with_its_node_count() {
    let needs_two = CLUSTERS.replace("region = \"asia\"", "region = \"asia\"\nmin_nodes = 2");
    let conditions = active_conditions(&start_sim(&needs_two, &["sin/sin-1/192.0.2.11"]));
    assert_eq!(
        condition_keys(&conditions),
        [(AlertKind::ClusterShort, "ipv4", false), (AlertKind::NodeDown, "192.0.2.11", true)]
    );
    let summary = "cluster sin has too few healthy nodes for IPv4: 1 available, 2 required (health check \
                   \"edge\", connect: refused); unavailable nodes: sin-1; traffic fails over where possible";
    assert_eq!((&*conditions[0].summary, conditions[0].since), (summary, NOW - Duration::from_secs(100)));
    // When the last node fails, the cluster is down instead of short.
    let conditions =
        active_conditions(&start_sim(&needs_two, &["sin/sin-1/192.0.2.11", "sin/sin-2/192.0.2.12"]));
    assert_eq!(condition_keys(&conditions)[0], (AlertKind::ClusterDown, "ipv4", false));
}

#[test]
fn check_that_cannot_probe_reports_the_number_of_unknown_targets() {
    let mut sim = start_sim(CLUSTERS, &[]);
    let [fra, ..] = &sim.select_targets("fra", None)[..] else { panic!("fra has targets") };
    let (fra, others) = (fra.clone(), sim.select_targets("sin", None));
    sim.advance(Duration::from_secs(450));
    others.iter().for_each(|target| sim.record_success(target));
    // After ten minutes without a probe result, fra is unknown. The alert follows a minute later.
    sim.advance(Duration::from_secs(51));
    assert_eq!(active_conditions(&sim), []);
    sim.advance(Duration::from_secs(61));
    let conditions = active_conditions(&sim);
    let actual: Vec<_> = conditions
        .iter()
        .map(|condition| (condition.identity.kind, &*condition.summary, condition.since))
        .collect();
    let summary = "this nameserver cannot run health check \"edge\" on 2 of 6 targets, including fra/fra-1 \
                   at 192.0.2.21";
    assert_eq!(actual, [(AlertKind::CheckBlind, summary, NOW - Duration::from_secs(61))]);
    sim.record_success(&fra);
    assert!(active_conditions(&sim)[0].summary.contains("on 1 of 6 targets"));
}

#[test]
fn shortage_caused_by_an_override_dates_from_the_override() {
    let needs_two = CLUSTERS.replace("region = \"asia\"", "region = \"asia\"\nmin_nodes = 2");
    let mut sim = start_sim(&needs_two, &[]);
    sim.apply_override("drain", "sin/sin-2", None).unwrap();
    sim.advance(Duration::from_secs(7));
    let conditions = active_conditions(&sim);
    let is_short = |condition: &&AlertCondition| condition.identity.kind == AlertKind::ClusterShort;
    assert_eq!(conditions.iter().filter(is_short).count(), conditions.len());
    assert_eq!((conditions.len(), conditions[0].since), (2, NOW - Duration::from_secs(7)));
}

#[test]
fn runtime_overrides_count_like_configured_ones() {
    let mut sim = start_sim(CLUSTERS, &["sin/sin-2"]);
    assert_eq!(active_conditions(&sim).len(), 2);
    for verdict in ["drain", "hold-down"] {
        sim.apply_override(verdict, "sin/sin-2", None).unwrap();
        assert_eq!(active_conditions(&sim), [], "{verdict}");
    }
    sim.apply_override("hold-up", "sin/sin-2", None).unwrap();
    let conditions = active_conditions(&sim);
    assert_eq!(conditions.len(), 2);
    assert!(conditions[0].summary.contains("forced up"), "{conditions:?}");
    sim.apply_override("clear", "sin/sin-2", None).unwrap();
    assert!(!active_conditions(&sim)[0].summary.contains("forced up"));
}

#[test]
fn capacity_shortage_is_reported_until_demand_fits_again() {
    let mut sim = SimServer::start(&config_files(CLUSTERS)).unwrap();
    sim.bring_all_up();
    let plan = Arc::clone(&sim.snapshot.plan);
    let short = |is_known| {
        let (demand, assigned, capacity) = (140.0, 140.0, 100.0);
        let (price_ms, shed, taken, why) = (0.0, 0, 0, BalanceRole::Overloaded);
        let share = ClusterBalance {
            home_demand: demand,
            confirmed_demand: demand,
            assigned,
            reported: 0.0,
            capacity,
            price_ms,
            shed_slots: shed,
            taken_slots: taken,
            is_load_known: is_known,
            has_shed_recently: false,
            role: why,
        };
        Arc::new(RankAdjustments {
            shortage: 40.0,
            cluster_balances: vec![share; plan.inventory.clusters.len()],
            ..RankAdjustments::default()
        })
    };
    sim.handle_event(PublisherEvent::Reranked(Arc::clone(&plan), short(false)));
    assert_eq!(condition_keys(&active_conditions(&sim)), [], "assumed load must not raise an alert");
    sim.handle_event(PublisherEvent::Reranked(Arc::clone(&plan), short(true)));
    let conditions = active_conditions(&sim);
    assert_eq!(condition_keys(&conditions), [(AlertKind::CapacityShort, "", false)]);
    assert!(conditions[0].summary.contains("load exceeds the total capacity of "), "{conditions:?}");
    sim.handle_event(PublisherEvent::Reranked(plan, Arc::default()));
    assert_eq!(condition_keys(&active_conditions(&sim)), []);
}

#[test]
fn overloaded_cluster_alerts_only_if_its_load_is_reported() {
    let with_capacity =
        CLUSTERS.replace("103.82]", "103.82]\ncapacity = 10").replace("8.68]", "8.68]\ncapacity = 1000");
    for clusters in [CLUSTERS, &with_capacity] {
        let (mut sim, mut reranker) =
            (SimServer::start(&config_files(clusters)).unwrap(), Reranker::default());
        sim.bring_all_up();
        // The load does not follow DNS, so it differs from what the balancer predicts.
        let mut summaries_at = |used: Option<f64>| {
            for _ in 0..60 {
                sim.advance(Duration::from_secs(1));
                let report = |used| ReportedLoad {
                    cluster: "sin".into(),
                    node: "sin-1".into(),
                    check: None,
                    used,
                    reported_at: sim.now,
                };
                let measurements =
                    RerankMeasurements { loads: Vec::from_iter(used.map(report)), ..Default::default() };
                let adjustments = Arc::new(reranker.rerank_lists(&sim.snapshot, &measurements, sim.now));
                sim.handle_event(PublisherEvent::Reranked(Arc::clone(&sim.snapshot.plan), adjustments));
            }
            let mut conditions = active_conditions(&sim);
            conditions.retain(|condition| condition.identity.kind != AlertKind::CheckBlind);
            conditions.into_iter().map(|condition| condition.summary).collect::<Vec<_>>()
        };
        assert_eq!(summaries_at(Some(0.9)), [""; 0]);
        assert_eq!(
            summaries_at(Some(0.99)),
            ["cluster sin is full: its nodes report a load of 99% of capacity"]
        );
        assert_eq!(
            summaries_at(Some(1.5)),
            ["cluster sin is overloaded: its nodes report a load of 150% of capacity"]
        );
        assert_eq!(summaries_at(None), [""; 0], "assumed load must not raise an alert");
    }
}

#[test]
fn isolated_server_reports_isolation_instead_of_node_failures() {
    let mut files = config_files(CLUSTERS);
    files.append("steerdns.toml", "[health]\ncanaries = [\"9.9.9.9:53\", \"1.1.1.1:53\"]\n");
    let mut sim = SimServer::start(&files).unwrap();
    sim.bring_all_up();
    sim.set_canaries_up(true);
    sim.advance(Duration::from_secs(100));
    for target in sim.select_targets("all", None) {
        sim.bring_down(&target);
    }
    sim.set_canaries_up(false);
    sim.advance(Duration::from_secs(3));
    let conditions = active_conditions(&sim);
    assert_eq!(condition_keys(&conditions), [(AlertKind::VantageInDoubt, "", false)]);
    assert_eq!(
        conditions[0].summary,
        "this nameserver may be isolated from the network: 6 of 6 targets are failing, as are most canaries; \
         DNS responses use the last known health status"
    );
    assert_eq!(conditions[0].since, NOW - Duration::from_secs(3));
    sim.set_canaries_up(true);
    for target in sim.select_targets("all", None) {
        sim.bring_up(&target);
    }
    sim.advance(Duration::from_secs(1));
    assert_eq!(active_conditions(&sim), []);
}

/// Returns the conditions for expiring certificates and overrides.
fn current_expiry_conditions(sim: &SimServer) -> Vec<AlertCondition> {
    expiry_conditions(&sim.snapshot, sim.now, NOW)
}

const DAY: Duration = Duration::from_secs(86_400);

/// Starts a simulation with an HTTPS check, in which the certificate of one target expires in `remaining`.
fn start_sim_with_certificate(remaining: Duration) -> SimServer {
    let https = CLUSTERS.replace("kind = \"tcp\"\nport = 80", "kind = \"https\"");
    let mut sim = start_sim(&https, &[]);
    let target = sim.select_targets("sin/sin-1/192.0.2.11", None).remove(0);
    sim.record_detail(&target, ProbeDetail::Certificate(CertificateValidity::expiring_in(remaining)));
    sim
}

#[test]
fn certificate_thresholds_are_capped_by_the_lifetime() {
    let (warning, critical) = (AlertKind::CertificateExpiring, AlertKind::CertificateLastDays);
    let cases = [
        (160, 159 * 60, None),
        (160, 27 * 60, None),
        (160, 26 * 60, Some(warning)),
        (160, 13 * 60, Some(critical)),
        (12, 4 * 60, None),
        (12, 90, Some(warning)),
        (12, 50, Some(critical)),
        (2160, 13 * 24 * 60, Some(warning)),
        (2160, 47 * 60, Some(critical)),
    ];
    for (lifetime_hours, remaining_minutes, expected) in cases {
        let mut sim = start_sim_with_certificate(DAY * 365);
        let target = sim.select_targets("sin/sin-1/192.0.2.11", None).remove(0);
        let profile =
            CertificateProfile { lifetime_secs: Some(lifetime_hours * 3600), is_intermediate: true };
        let remaining = Duration::from_secs(remaining_minutes * 60);
        sim.record_detail(&target, ProbeDetail::Certificate(CertificateValidity { remaining, profile }));
        let conditions = current_expiry_conditions(&sim);
        assert_eq!(
            conditions.first().map(|first| first.identity.kind),
            expected,
            "{profile:?} {remaining:?}"
        );
        assert!(
            conditions
                .iter()
                .all(|condition| condition.summary.starts_with("an intermediate TLS certificate"))
        );
    }
}

#[test]
fn expiring_certificate_warns_and_escalates_in_its_last_days() {
    assert_eq!(
        current_expiry_conditions(&start_sim_with_certificate(DAY * 14)),
        [],
        "by default, 14 days remaining raises no alert"
    );
    let mut sim = start_sim_with_certificate(DAY * 3);
    let conditions = current_expiry_conditions(&sim);
    assert_eq!(condition_keys(&conditions), [(AlertKind::CertificateExpiring, "192.0.2.11", false)]);
    assert_eq!(
        conditions[0].summary,
        "the TLS certificate of node sin-1 (192.0.2.11) in cluster sin expires in 3 days (health check \"edge\")"
    );
    assert_eq!(conditions[0].since, NOW - DAY * 11);
    assert_eq!(conditions[0].place.as_ref().unwrap().nodes, 2);
    // The condition changes over time even without a new probe.
    sim.advance(DAY + Duration::from_secs(60));
    let conditions = current_expiry_conditions(&sim);
    let expected = [
        (AlertKind::CertificateLastDays, "192.0.2.11", false),
        (AlertKind::CertificateExpiring, "192.0.2.11", true),
    ];
    assert_eq!(condition_keys(&conditions), expected);
    assert!(conditions[0].summary.contains(" expires in 1 day 23 h "), "{}", conditions[0].summary);
    assert_eq!(conditions[0].since, NOW - Duration::from_secs(60));
    sim.advance(DAY * 3);
    assert!(
        current_expiry_conditions(&sim)[0].summary.contains(" has expired "),
        "{:?}",
        current_expiry_conditions(&sim)
    );
    let target = sim.select_targets("sin/sin-1/192.0.2.11", None).remove(0);
    sim.record_detail(&target, ProbeDetail::Certificate(CertificateValidity::expiring_in(DAY * 90)));
    assert_eq!(current_expiry_conditions(&sim), []);
}

#[test]
fn override_alerts_from_ten_minutes_before_to_ten_minutes_after_expiry() {
    let minute = Duration::from_secs(60);
    let mut sim = start_sim(CLUSTERS, &[]);
    sim.apply_override("drain", "sin", Some(minute * 30)).unwrap();
    sim.advance(minute * 20 - Duration::from_secs(1));
    assert_eq!(current_expiry_conditions(&sim), []);
    sim.advance(Duration::from_secs(61));
    let conditions = current_expiry_conditions(&sim);
    assert_eq!(condition_keys(&conditions), [(AlertKind::OverrideExpiring, "", false)]);
    let summary = "the `drain` override for sin expires in 9 min (set by nobody: a scenario)";
    assert_eq!((&*conditions[0].summary, conditions[0].since), (summary, NOW - minute));
    let labels = conditions[0].identity.labels.iter().map(|(label, value)| (label.name(), &**value));
    assert_eq!(labels.collect::<Vec<_>>(), [("target", "sin"), ("verdict", "drain")]);
    sim.advance(minute * 10);
    let conditions = current_expiry_conditions(&sim);
    assert_eq!(condition_keys(&conditions), [(AlertKind::OverrideExpired, "", false)]);
    let summary = "the `drain` override for sin has expired (set by nobody: a scenario)";
    assert_eq!((&*conditions[0].summary, conditions[0].since), (summary, NOW - minute));
    sim.advance(minute * 9);
    assert_eq!(current_expiry_conditions(&sim), []);
}

#[test]
fn short_override_gets_no_advance_warning_and_renewal_clears_expiry() {
    let minute = Duration::from_secs(60);
    let mut sim = start_sim(CLUSTERS, &[]);
    sim.apply_override("drain", "sin", Some(minute * 20)).unwrap();
    sim.advance(minute * 19);
    assert_eq!(current_expiry_conditions(&sim), []);
    sim.advance(minute);
    assert_eq!(condition_keys(&current_expiry_conditions(&sim)), [(AlertKind::OverrideExpired, "", false)]);
    sim.apply_override("drain", "sin", None).unwrap();
    assert_eq!(current_expiry_conditions(&sim), []);
    // The expiry of a scheduled override is also ignored once a newer override exists.
    sim.schedule_override("drain", "sin", Some(minute), Some(minute * 30)).unwrap();
    sim.advance(minute * 22);
    assert_eq!(condition_keys(&current_expiry_conditions(&sim)), [(AlertKind::OverrideExpiring, "", false)]);
    sim.apply_override("drain", "sin", None).unwrap();
    assert_eq!(current_expiry_conditions(&sim), []);
    sim.advance(minute * 10);
    assert_eq!(current_expiry_conditions(&sim), []);
    // Clearing an override does not count as expiry.
    sim.apply_override("clear", "sin", None).unwrap();
    assert_eq!(current_expiry_conditions(&sim), []);
}

#[test]
fn site_pages_if_failures_leave_it_under_half_of_its_weight() {
    let nodes: String = (0..10)
        .map(|number| format!("node.n{number} = ['203.0.113.1{number}', '2001:db8:3::{number}']\n"))
        .collect();
    for (keys, failed, drained, is_paged) in [
        ("", 1, 0, false),
        ("", 5, 0, false),
        ("", 8, 0, true),
        ("", 1, 7, false),
        ("min_nodes = '5%'", 8, 0, false),
    ] {
        let clusters = format!("{CLUSTERS}[cluster.iad]\nplace = 'iad'\ncheck = 'edge'\n{keys}\n{nodes}");
        let selectors: Vec<String> = (0..10).map(|number| format!("iad/n{number}")).collect();
        let mut sim = start_sim(&clusters, &Vec::from_iter(selectors[..failed].iter().map(String::as_str)));
        for selector in &selectors[failed..failed + drained] {
            sim.apply_override("drain", selector, None).unwrap();
        }

        let conditions = active_conditions(&sim);
        let page = conditions.iter().find(|condition| condition.identity.kind == AlertKind::ClusterShort);
        assert_eq!(page.is_some(), is_paged, "{keys} with {failed} failed and {drained} drained");
        assert!(
            page.is_none_or(|page| page.summary.contains("all of its clients go to 2 of 10 nodes")),
            "{page:?}"
        );
    }
}
