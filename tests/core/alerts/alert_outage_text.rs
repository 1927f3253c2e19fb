//! Tests that messages state an outage once, however many alerts it raises.

use std::time::Duration;

use steerdns_core::health::verdict::{DRILL_LAYER, FailureCause, ProbeResult};
use steerdns_core::observability::alert::condition::evaluate::health_conditions;
use steerdns_core::observability::alert::condition::recovery::has_recovered;
use steerdns_core::observability::alert::condition::{AlertCondition, AlertKey, AlertKind};
use steerdns_core::observability::alert::manager::AlertManager;
use steerdns_core::observability::alert::notification::Notification;
use steerdns_core::observability::alert::subject::AlertSubject;
use steerdns_core::observability::alert::text::message::{
    MessageContext, format_bot_message, placeholder_value,
};
use steerdns_core::observability::alert::text::runbook::RunbookLink;

use crate::support::sim_server::{MemoryFiles, SimServer};

const CLUSTERS: &str = r#"
check = { ingest = { kind = "tcp", port = 1935 }, play = { kind = "tcp", port = 80 } }
cluster.sin = { place = "Singapore", node.a = ["192.0.2.11", "2001:db8:1::11"] }
cluster.fra = { place = "Frankfurt", node.a = ["192.0.2.21", "2001:db8:2::21"] }
"#;

/// Returns the firing and the resolution after the targets of `sin` fail, given their check and whether they are IPv4.
fn notify(fails: fn(&str, bool) -> bool) -> [Notification; 2] {
    let sim = start_with_failures(fails);
    let (mut manager, mut times) = (AlertManager::default(), (0..1000).map(Duration::from_secs));
    [health_conditions(&sim.snapshot, sim.now, Duration::ZERO).unwrap(), Vec::new()].map(|conditions| {
        manager.update_conditions(conditions, times.next().unwrap());
        times.find_map(|now| manager.tick(now).pop()).unwrap()
    })
}

fn start_with_failures(fails: fn(&str, bool) -> bool) -> SimServer {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = [\"127.0.0.1:0\"]\ngeoip.builtin = 'countries'\ngeoip.databases = [\"countries.mmdb\"]\n",
    );
    files.insert("zones/clusters.toml", CLUSTERS);
    files
        .insert("zones/example.com.toml", "service = { play.check = \"play\", ingest.check = \"ingest\" }\n");
    files.insert(
        "zones/example.com.zone",
        "$TTL 1h\n@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    let mut sim = SimServer::start(&files).unwrap();
    sim.bring_all_up();
    for target in sim.select_targets("sin", None) {
        if fails(&target.spec.key.check, target.spec.key.address.is_ipv4()) {
            sim.bring_down(&target);
        }
    }
    sim
}

#[test]
fn cluster_outage_is_stated_once() {
    let context = MessageContext { server: "ns1", key_prefix: "ns1", runbook: &RunbookLink::default() };
    let outage = "cluster sin is down for IPv4 and IPv6: 0/1 nodes healthy (health checks \"ingest\", \"play\", \
                  connect: refused); traffic has failed over to fra";
    let [fired, resolved] = notify(|_, _| true);
    let recovery = format!(
        "resolved: cluster sin is back up for IPv4 and IPv6 after {}",
        resolved.summary.rsplit("after ").next().unwrap()
    );
    for (notification, expected, label) in [(&fired, outage, "critical: "), (&resolved, &*recovery, "")] {
        assert_eq!((notification.count, notification.alerts.len()), (4, 4));
        assert_eq!(placeholder_value("chat", notification, context, None).unwrap(), expected);
        let message = format_bot_message(notification, context, 4000);
        assert_eq!(message.lines().next().unwrap(), format!("steerdns ns1: {label}{expected}"));
        assert_eq!(message.lines().count(), 2, "{message}");
    }
}

#[test]
fn checks_that_fail_in_different_families_are_not_merged() {
    let [fired, _] = notify(|check, is_ipv4| (check == "play") == is_ipv4);
    assert!(fired.summary.contains(" IPv4:") && fired.summary.ends_with("(and 1 more)"), "{}", fired.summary);
}

fn next_message(sim: &mut SimServer, manager: &mut AlertManager) -> String {
    next_message_of_kind(sim, manager, AlertKind::ClusterDown)
}

/// Returns the chat message of the next notification.
fn next_message_of_kind(sim: &mut SimServer, manager: &mut AlertManager, kind: AlertKind) -> String {
    let context = MessageContext { server: "ns1", key_prefix: "ns1", runbook: &RunbookLink::default() };
    let notification = (0..200).find_map(|_| {
        sim.advance(Duration::from_secs(1));
        let now = Duration::from_secs(1_800_000_000) + sim.uptime();
        manager.update_conditions(health_conditions(&sim.snapshot, sim.now, now).unwrap(), now);
        manager.check_recoveries(|key| has_recovered(&sim.snapshot, key));
        manager.tick(now).into_iter().find(|notification| notification.kind == kind)
    });
    placeholder_value("message", &notification.unwrap(), context, None).unwrap()
}

fn fail_with(sim: &mut SimServer, check: Option<&str>, cause: FailureCause) {
    let targets = sim.select_targets("sin", check);
    (0..10).for_each(|_| sim.record_result_for_all(&targets, &ProbeResult::Failed(cause.clone())));
}

#[test]
fn each_cause_follows_its_own_check() {
    let mut sim = start_with_failures(|check, _| check == "ingest");
    fail_with(&mut sim, Some("play"), FailureCause::http_status(503, "503"));
    let message = next_message(&mut sim, &mut AlertManager::default());
    assert!(
        message.contains("(health check \"ingest\", connect: refused; health check \"play\", status: 503)"),
        "{message}"
    );
}

#[test]
fn drill_comes_first_until_the_outage_is_real() {
    let (mut sim, mut manager) = (start_with_failures(|_, _| false), AlertManager::default());
    fail_with(&mut sim, None, FailureCause::new(DRILL_LAYER, "simulated by ana"));
    let message = next_message(&mut sim, &mut manager);
    assert!(message.starts_with("this is a drill: cluster sin is down for "), "{message}");
    fail_with(&mut sim, None, FailureCause::http_status(503, "503"));
    let message = next_message(&mut sim, &mut manager);
    assert!(
        message.starts_with("critical: cluster sin is down for ") && !message.contains("drill"),
        "{message}"
    );
}

#[test]
fn resolution_says_that_a_cluster_is_back_only_if_it_is() {
    let (back, not_back) = ("is back up for IPv4 after ", "is no longer alerting for IPv4 after ");
    for (verdict, expected) in
        [(None, back), (Some("drain"), not_back), (Some("hold-up"), not_back), (Some("hold-up"), back)]
    {
        let (mut sim, mut manager) =
            (start_with_failures(|check, is_ipv4| check == "ingest" && is_ipv4), AlertManager::default());
        next_message(&mut sim, &mut manager);
        if let Some(verdict) = verdict {
            sim.apply_override(verdict, "sin", None).unwrap();
        }
        if expected == back {
            sim.bring_all_up();
        }
        let message = next_message(&mut sim, &mut manager);
        assert!(
            message.starts_with(&format!("resolved: cluster sin {expected}"))
                && message.contains(" s (health check \"ingest\")"),
            "{message}"
        );
    }
}

#[test]
fn overrides_are_no_recovery_for_nodes_clusters_or_services() {
    for verdict in ["hold-up", "drain"] {
        let mut sim = start_with_failures(|_, _| true);
        sim.select_targets("fra", None).iter().for_each(|target| sim.bring_down(target));
        let conditions = health_conditions(&sim.snapshot, sim.now, Duration::ZERO).unwrap();
        let recovered = |sim: &SimServer| {
            let keys = conditions.iter().map(|condition| &condition.identity);
            let mut kinds: Vec<_> =
                keys.filter(|key| has_recovered(&sim.snapshot, key)).map(|key| key.kind.name()).collect();
            kinds.dedup();
            kinds
        };
        sim.apply_override(verdict, "*", None).unwrap();
        assert_eq!(recovered(&sim), [""; 0], "{verdict}");
        sim.bring_all_up();
        let expected: &[&str] =
            if verdict == "hold-up" { &["AllDown", "ClusterDown", "NodeDown"] } else { &["NodeDown"] };
        assert_eq!(recovered(&sim), expected);
    }
}

#[test]
fn drill_is_recognized_by_its_field_or_by_the_summary_of_an_earlier_release() {
    let context = MessageContext { server: "ns1", key_prefix: "ns1", runbook: &RunbookLink::default() };
    let text = "this is a drill: down";
    for (summary, is_drill, expected) in
        [("down", Some(true), true), (text, Some(false), false), (text, None, true), ("down", None, false)]
    {
        let key = AlertKey { kind: AlertKind::NodeDown, labels: Vec::new() };
        let real = AlertCondition::new(key, summary.into(), Duration::ZERO);
        let (mut manager, mut times) =
            (AlertManager::default(), (1_800_000_000..1_800_000_200).map(Duration::from_secs));
        let [fired, reminder] = [AlertCondition { is_drill, ..real.clone() }, real].map(|condition| {
            manager.update_conditions(vec![condition], times.next().unwrap());
            times.find_map(|now| manager.tick(now).pop())
        });
        let fired = fired.unwrap();
        assert_eq!(AlertSubject::from_alert(&fired.alerts[0]).is_drill, expected);
        let message = placeholder_value("message", &fired, context, None).unwrap();
        assert_eq!((message == summary, reminder.is_some()), (expected, expected), "{summary} {is_drill:?}");
    }
}

#[test]
fn intermittently_failing_node_that_dies_is_not_announced_as_recovered() {
    for dies in [true, false] {
        let mut sim = start_with_failures(|_, _| false);
        let mut manager = AlertManager::default();
        let targets = sim.select_targets("sin", Some("play"));
        targets.iter().for_each(|target| sim.simulate_partial_failure(target, 1));
        next_message_of_kind(&mut sim, &mut manager, AlertKind::NodePartlyFailing);

        for target in &targets {
            if dies {
                sim.bring_down(target);
            } else {
                sim.simulate_partial_failure(target, 0);
            }
        }
        let message = next_message_of_kind(&mut sim, &mut manager, AlertKind::NodePartlyFailing);
        assert!(
            message.starts_with("resolved: ") && message.contains("1 node recovered") != dies,
            "{message}"
        );
    }
}
