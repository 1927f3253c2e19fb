//! Example and property tests of alert notifications, for conditions of any duration and across restarts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use steerdns_core::observability::alert::condition::{
    AffectedCluster, AffectedRegion, AlertCondition, AlertKey, AlertKind, AlertLabel,
};
use steerdns_core::observability::alert::manager::{AlertManager, AlertStage};
use steerdns_core::observability::alert::notification::{AlertEvent, Notification};
use steerdns_core::observability::alert::timing::AlertTiming;

/// The Unix time at which every test starts.
const START: Duration = Duration::from_secs(1_800_000_000);

const TIMING: AlertTiming = AlertTiming {
    hold: Duration::from_secs(30),
    resolve_after: Duration::from_secs(60),
    group_wait: Duration::from_secs(10),
    repeat: Duration::from_secs(3600),
};

/// Returns the Unix time `seconds` after [`START`].
fn time_at(seconds: u64) -> Duration {
    START + Duration::from_secs(seconds)
}

/// Returns the location of a four-node cluster in a region of three clusters.
fn cluster_location(cluster: &str) -> AffectedCluster {
    let region = AffectedRegion { key: "north".into(), clusters: 3, nodes: 12 };
    AffectedCluster { cluster: cluster.into(), nodes: 4, site: None, region: Some(region) }
}

fn node_down(cluster: &str, number: usize) -> AlertCondition {
    let name = format!("{cluster}-{number}");
    let labels = vec![(AlertLabel::Cluster, Arc::from(cluster)), (AlertLabel::Node, Arc::from(&*name))];
    AlertCondition {
        place: Some(cluster_location(cluster)),
        ..AlertCondition::new(
            AlertKey { kind: AlertKind::NodeDown, labels },
            format!("{name} is down"),
            START,
        )
    }
}

fn cluster_down(key: &str) -> AlertCondition {
    let identity = AlertKey { kind: AlertKind::ClusterDown, labels: vec![(AlertLabel::Cluster, key.into())] };
    let summary = format!("{key} has no IPv4 address up");
    AlertCondition { place: Some(cluster_location(key)), ..AlertCondition::new(identity, summary, START) }
}

fn all_down(service: &str) -> AlertCondition {
    let identity = AlertKey { kind: AlertKind::AllDown, labels: vec![(AlertLabel::Service, service.into())] };
    AlertCondition::new(identity, format!("{service} is down"), START)
}

/// Returns a condition of the given kind for an expiring or expired override.
fn override_condition(kind: AlertKind) -> AlertCondition {
    let labels = vec![(AlertLabel::Target, Arc::from("sin")), (AlertLabel::Verdict, Arc::from("drain"))];
    let identity = AlertKey { kind, labels };
    AlertCondition::new(identity, "the override".into(), START)
}

/// Drives an alert manager in virtual time, one second at a time.
struct AlertSimulation {
    manager: AlertManager,
    now_secs: u64,
    /// The notifications sent so far, each with its time in seconds.
    notifications: Vec<(u64, Notification)>,
}

impl AlertSimulation {
    fn new() -> AlertSimulation {
        AlertSimulation { manager: AlertManager::new(TIMING), now_secs: 0, notifications: Vec::new() }
    }

    /// Advances by `seconds` with `conditions` active, and records the notifications.
    fn run_for(&mut self, seconds: u64, conditions: &[AlertCondition]) {
        for _ in 0..seconds {
            self.manager.update_conditions(conditions.to_vec(), time_at(self.now_secs));
            let notifications = self.manager.tick(time_at(self.now_secs));
            self.notifications
                .extend(notifications.into_iter().map(|notification| (self.now_secs, notification)));
            self.now_secs += 1;
        }
    }

    /// Simulates a restart with `seconds` of downtime.
    fn restart(&mut self, seconds: u64) {
        let saved = self.manager.alerts_to_store();
        self.now_secs += seconds;
        self.manager = AlertManager::new(TIMING);
        self.manager.restore(saved, time_at(self.now_secs));
    }

    /// Returns the time and summary of each notification.
    fn summaries(&self) -> Vec<(u64, &str)> {
        self.notifications.iter().map(|(time, notification)| (*time, &*notification.summary)).collect()
    }
}

#[test]
fn down_node_fires_once_and_resolves_once() {
    let mut sim = AlertSimulation::new();
    sim.run_for(300, &[node_down("a", 1)]);
    sim.run_for(300, &[]);
    assert_eq!(sim.summaries(), [(40, "a-1 is down"), (370 - 10, "resolved: a-1 is down")]);
    let [fired, resolved] = [&sim.notifications[0].1, &sim.notifications[1].1];
    assert_eq!(
        (fired.event, fired.firing, resolved.event, resolved.firing),
        (AlertEvent::Fired, 1, AlertEvent::Resolved, 0)
    );
    assert_eq!(fired.group, resolved.group);
    assert!(sim.manager.alerts_to_store().is_empty());
}

#[test]
fn brief_failure_does_not_fire() {
    let mut sim = AlertSimulation::new();
    for _ in 0..10 {
        sim.run_for(30, &[node_down("a", 1)]);
        sim.run_for(1, &[]);
    }
    assert_eq!(sim.summaries(), []);
}

#[test]
fn flapping_condition_is_one_alert() {
    let mut sim = AlertSimulation::new();
    for _ in 0..20 {
        sim.run_for(50, &[node_down("a", 1)]);
        sim.run_for(50, &[]);
    }
    sim.run_for(100, &[]);
    assert_eq!(sim.summaries(), [(40, "a-1 is down"), (50 + 19 * 100 + 60, "resolved: a-1 is down")]);
}

#[test]
fn nodes_of_a_cluster_are_grouped_in_one_notification() {
    let mut sim = AlertSimulation::new();
    let nodes = [1, 2, 3].map(|number| node_down("a", number));
    sim.run_for(3, &nodes[..1]);
    sim.run_for(3, &nodes[..2]);
    sim.run_for(100, &nodes);
    sim.run_for(100, &nodes[..1]);
    sim.run_for(100, &[]);
    let expected = [
        (40, "a: 3 of 4 nodes down"),
        (106 + 60 + 10, "resolved: a: 2 nodes recovered, 1 of 4 still down"),
        (206 + 60, "resolved: a-1 is down"),
    ];
    assert_eq!(sim.summaries(), expected);
    assert_eq!(
        sim.notifications
            .iter()
            .map(|(_, notification)| (notification.count, notification.firing))
            .collect::<Vec<_>>(),
        [(3, 3), (2, 1), (1, 0)]
    );
}

#[test]
fn later_failure_is_reported_with_the_total_down() {
    let mut sim = AlertSimulation::new();
    sim.run_for(100, &[node_down("a", 1)]);
    sim.run_for(100, &[node_down("a", 1), node_down("a", 2)]);
    assert_eq!(sim.summaries(), [(40, "a-1 is down"), (140, "a-2 is down; a: 2 of 4 nodes down")]);
}

#[test]
fn failures_across_a_region_are_grouped_in_one_notification() {
    let mut sim = AlertSimulation::new();
    sim.run_for(100, &[cluster_down("a"), cluster_down("b")]);
    sim.run_for(100, &[]);
    assert_eq!(
        sim.summaries(),
        [(40, "north: clusters a, b are down"), (160, "resolved: north: 2 clusters recovered")]
    );
    let mut sim = AlertSimulation::new();
    sim.run_for(100, &[node_down("a", 1), node_down("b", 1), node_down("b", 2), node_down("c", 4)]);
    assert_eq!(sim.summaries(), [(40, "north: 4 of 12 nodes down")]);
}

#[test]
fn title_for_a_large_region_stays_short_and_counts_earlier_outages() {
    let region = Some(AffectedRegion { key: "north".into(), clusters: 8, nodes: 32 });
    let conditions = ["a", "b", "c", "d", "e", "f", "g"].map(|key| AlertCondition {
        place: Some(AffectedCluster { region: region.clone(), ..cluster_location(key) }),
        ..cluster_down(key)
    });
    let mut sim = AlertSimulation::new();
    sim.run_for(100, &conditions[..5]);
    sim.run_for(100, &conditions);
    let expected = [
        (40, "north: clusters a, b, c and 2 more are down"),
        (140, "north: clusters f, g are down; in total, 7 of 8 clusters down"),
    ];
    assert_eq!(sim.summaries(), expected);
}

#[test]
fn inhibited_alert_is_silent_and_its_hold_starts_when_inhibition_ends() {
    let inhibited = AlertCondition { is_inhibited: true, ..node_down("a", 1) };
    let mut sim = AlertSimulation::new();
    sim.run_for(100, &[cluster_down("a"), inhibited.clone()]);
    assert_eq!(sim.summaries(), [(40, "a has no IPv4 address up")]);
    assert_eq!(
        sim.manager.stages().iter().map(|(_, stage)| *stage).collect::<Vec<_>>(),
        [AlertStage::Firing, AlertStage::Inhibited]
    );
    sim.run_for(100, &[node_down("a", 1)]);
    let expected = [
        (40, "a has no IPv4 address up"),
        (99 + 30 + 10, "a-1 is down"),
        (160, "resolved: a has no IPv4 address up"),
    ];
    assert_eq!(sim.summaries(), expected);
}

#[test]
fn alert_inhibited_after_firing_resolves_but_does_not_repeat() {
    let mut sim = AlertSimulation::new();
    sim.run_for(100, &[node_down("a", 1)]);
    let inhibited = AlertCondition { is_inhibited: true, ..node_down("a", 1) };
    sim.run_for(2 * 3600, &[inhibited]);
    sim.run_for(100, &[]);
    assert_eq!(sim.summaries(), [(40, "a-1 is down"), (7300 + 60, "resolved: a-1 is down")]);
}

#[test]
fn all_down_fires_immediately() {
    let mut sim = AlertSimulation::new();
    sim.run_for(20, &[all_down("play"), all_down("ingest")]);
    assert_eq!(sim.summaries(), [(1, "ingest is down (and 1 more)")]);
}

#[test]
fn override_expiry_fires_immediately_and_only_once() {
    for kind in [AlertKind::OverrideExpiring, AlertKind::OverrideExpired] {
        let mut sim = AlertSimulation::new();
        sim.run_for(300, &[override_condition(kind)]);
        sim.restart(20);
        // The conditions are not yet known right after a restart.
        for _ in 0..5 {
            assert!(sim.manager.tick(time_at(sim.now_secs)).is_empty());
            sim.now_secs += 1;
        }
        sim.run_for(300, &[override_condition(kind)]);
        sim.run_for(100, &[]);
        assert_eq!(sim.summaries(), [(1, "the override"), (625, "resolved: the override")]);
    }
}

#[test]
fn renewed_override_fires_again_when_it_expires_again() {
    for kind in [AlertKind::OverrideExpiring, AlertKind::OverrideExpired] {
        let mut sim = AlertSimulation::new();
        sim.run_for(30, &[override_condition(kind)]);
        sim.run_for(10, &[]);
        sim.run_for(30, &[override_condition(kind)]);
        assert_eq!(
            sim.summaries(),
            [(1, "the override"), (30, "resolved: the override"), (41, "the override")]
        );
    }
}

#[test]
fn group_summary_uses_the_wording_of_the_alert_kind() {
    let certificate = |number| {
        let AlertCondition { identity: AlertKey { labels, .. }, .. } = node_down("a", number);
        let identity = AlertKey { kind: AlertKind::CertificateExpiring, labels };
        AlertCondition { identity, ..node_down("a", number) }
    };
    let mut sim = AlertSimulation::new();
    sim.run_for(100, &[1, 2].map(certificate));
    sim.run_for(100, &[certificate(2)]);
    let expected = [
        (40, "a: 2 of 4 nodes close to certificate expiry"),
        (170, "resolved: a: 1 node renewed, 1 of 4 still close to certificate expiry"),
    ];
    assert_eq!(sim.summaries(), expected);
    let short = |key| {
        let AlertCondition { identity: AlertKey { labels, .. }, .. } = cluster_down(key);
        AlertCondition { identity: AlertKey { kind: AlertKind::ClusterShort, labels }, ..cluster_down(key) }
    };
    let mut sim = AlertSimulation::new();
    sim.run_for(100, &[short("a"), short("b")]);
    sim.run_for(100, &[]);
    let expected =
        [(40, "north: clusters a, b are below min_nodes"), (160, "resolved: north: 2 clusters recovered")];
    assert_eq!(sim.summaries(), expected);
}

#[test]
fn long_running_alert_is_repeated() {
    let mut sim = AlertSimulation::new();
    sim.run_for(8000, &[node_down("a", 1)]);
    assert_eq!(
        sim.notifications.iter().map(|(time, notification)| (*time, notification.event)).collect::<Vec<_>>(),
        [(40, AlertEvent::Fired), (3640, AlertEvent::Repeated), (7240, AlertEvent::Repeated)]
    );
}

#[test]
fn restart_neither_repeats_nor_loses_alerts() {
    let mut sim = AlertSimulation::new();
    sim.run_for(100, &[node_down("a", 1), node_down("b", 1)]);
    assert_eq!(sim.summaries(), [(40, "north: 2 of 12 nodes down")]);
    sim.restart(20);
    sim.run_for(200, &[node_down("a", 1)]);
    assert_eq!(
        sim.summaries()[1..],
        [(120 + 60 + 10, "resolved: north: 1 node recovered, 1 of 12 still down")]
    );
    assert_eq!(sim.notifications[0].1.group, sim.notifications[1].1.group, "same incident as before");
}

#[test]
fn clock_jump_neither_fires_nor_resolves_alerts() {
    for offset_secs in [-100_000_000_i64, 100_000_000] {
        let shifted_time = |seconds: u64| {
            time_at(seconds).as_secs().checked_add_signed(offset_secs).map(Duration::from_secs).unwrap()
        };
        let mut manager = AlertManager::new(TIMING);
        for second in 0..100 {
            manager.update_conditions(vec![node_down("a", 1)], time_at(second));
            let notifications = manager.tick(time_at(second));
            assert_eq!(notifications.len(), usize::from(second == 40));
        }
        // A second condition has just started, and the first has just cleared.
        for second in 100..105 {
            manager.update_conditions(vec![node_down("b", 1)], time_at(second));
            assert!(manager.tick(time_at(second)).is_empty());
        }
        for second in 105..128 {
            manager.update_conditions(vec![node_down("b", 1)], shifted_time(second));
            assert!(manager.tick(shifted_time(second)).is_empty(), "{offset_secs}: {second}");
        }
        let mut events = Vec::new();
        for second in 128..250 {
            manager.update_conditions(vec![node_down("b", 1)], shifted_time(second));
            events.extend(
                manager.tick(shifted_time(second)).into_iter().map(|notification| notification.event),
            );
        }
        assert_eq!(events, [AlertEvent::Fired, AlertEvent::Resolved]);
    }
}

/// A period with a fixed set of conditions. Each bit of the masks refers to one of eight conditions.
#[derive(Clone, Debug)]
struct ConditionPhase {
    /// Bit mask of the active conditions.
    active: u8,
    /// Bit mask of the conditions that a more severe one inhibits.
    inhibited: u8,
    seconds: u64,
    /// The downtime of the restart that follows, if any. After a restart, unreported conditions start their
    /// hold again.
    restart_secs: Option<u64>,
}

fn arb_phases() -> impl Strategy<Value = Vec<ConditionPhase>> {
    let phase = (
        any::<u8>(),
        prop_oneof![3 => Just(0u8), 1 => any::<u8>()],
        1..150u64,
        prop::option::weighted(0.1, 1..500u64),
    );
    let phase = phase.prop_map(|(active, inhibited, seconds, restart_secs)| ConditionPhase {
        active,
        inhibited,
        seconds,
        restart_secs,
    });
    prop::collection::vec(phase, 1..25)
}

fn eight_conditions() -> [AlertCondition; 8] {
    let nodes_in = |cluster| [1, 2].map(|number| node_down(cluster, number));
    let ([a1, a2], [b1, b2]) = (nodes_in("a"), nodes_in("b"));
    [a1, a2, b1, b2, cluster_down("a"), cluster_down("b"), cluster_down("c"), all_down("play")]
}

proptest! {
    #![proptest_config(crate::support::proptest_config(64))]

    // No condition fires before its hold has passed, or while it is inhibited. A firing one is not reported
    // again before `repeat`, and resolves only after it has been clear for `resolve_after`. Each one that
    // fires resolves exactly once. A condition that stays active long enough fires.
    #[test]
    fn alert_fires_once_after_its_hold_and_resolves_once_after_it_clears(phases in arb_phases()) {
        let all_conditions = eight_conditions();
        let mut sim = AlertSimulation::new();
        // For each second, the masks of active and inhibited conditions. `None` while the server was down.
        let mut history: Vec<Option<(u8, u8)>> = Vec::new();
        for phase in &phases {
            let active_bits = (0..8).filter(|bit| phase.active >> bit & 1 == 1);
            let conditions: Vec<AlertCondition> = active_bits
                .map(|bit| AlertCondition { is_inhibited: phase.inhibited >> bit & 1 == 1, ..all_conditions[bit].clone() })
                .collect();
            sim.run_for(phase.seconds, &conditions);
            history.extend((0..phase.seconds).map(|_| Some((phase.active, phase.inhibited))));
            if let Some(gap) = phase.restart_secs {
                sim.restart(gap);
                history.extend((0..gap).map(|_| None));
            }
        }
        sim.run_for(200, &[]);
        history.extend((0..200).map(|_| Some((0, 0))));
        prop_assert!(sim.manager.stages().is_empty(), "all alerts should have resolved");
        for (bit, condition) in all_conditions.iter().enumerate() {
            let has_alert = |notification: &Notification| notification.alerts.iter().any(|alert| alert.identity == condition.identity);
            let events: Vec<(u64, AlertEvent)> =
                sim.notifications.iter().filter(|(_, notification)| has_alert(notification)).map(|(time, notification)| (*time, notification.event)).collect();
            let is_active = |second: u64| history[second as usize].is_some_and(|(active, _)| active >> bit & 1 == 1);
            let is_reportable = |second: u64| {
                history[second as usize].is_some_and(|(active, inhibited)| (active & !inhibited) >> bit & 1 == 1)
            };
            let hold = if condition.identity.kind == AlertKind::AllDown { 0 } else { 30 };
            let mut last: Option<(u64, AlertEvent)> = None;
            for &(time, event) in &events {
                match (event, last) {
                    (AlertEvent::Fired, None | Some((_, AlertEvent::Resolved))) => {
                        // Exact to the second, because the manager ticks once per second.
                        prop_assert!((time + 1 - hold.max(1)..=time).all(is_reportable), "{bit} fired at {time} too early");
                    }
                    (AlertEvent::Repeated, Some((last, AlertEvent::Fired | AlertEvent::Repeated))) => {
                        prop_assert!(time - last >= 3600 && is_reportable(time));
                    }
                    (AlertEvent::Resolved, Some((_, AlertEvent::Fired | AlertEvent::Repeated))) => {
                        prop_assert!((time - 60..=time).all(|second| !is_active(second)), "{bit} resolved too early, at {time}");
                    }
                    _ => prop_assert!(false, "{bit}: {event:?} follows {last:?}"),
                }
                last = Some((time, event));
            }
            prop_assert!(matches!(last, None | Some((_, AlertEvent::Resolved))), "{bit} never resolved: {events:?}");
            // "Long enough" is the hold plus the group wait.
            let mut streak_secs = 0;
            for second in 0..history.len() as u64 {
                streak_secs = if is_reportable(second) { streak_secs + 1 } else { 0 };
                if streak_secs > hold + 11 {
                    let latest = events.iter().rfind(|(time, _)| *time <= second);
                    prop_assert!(matches!(latest, Some((_, AlertEvent::Fired | AlertEvent::Repeated))), "{bit} at {second}: {events:?}");
                }
            }
        }
    }

    // Related alerts share one notification: no two notifications of the same kind and scope fire at the same
    // time.
    #[test]
    fn alerts_of_the_same_kind_and_scope_fire_in_one_notification(phases in arb_phases()) {
        let all_conditions = eight_conditions();
        let mut sim = AlertSimulation::new();
        for phase in &phases {
            let active_bits = all_conditions.iter().enumerate().filter(|(bit, _)| phase.active >> bit & 1 == 1);
            let conditions: Vec<AlertCondition> = active_bits.map(|(_, condition)| condition.clone()).collect();
            sim.run_for(phase.seconds, &conditions);
        }
        let mut fired: BTreeMap<(u64, AlertKind, Option<_>), usize> = BTreeMap::new();
        for (time, notification) in sim.notifications.iter().filter(|(_, notification)| notification.event == AlertEvent::Fired) {
            *fired.entry((*time, notification.kind, notification.group.scope.clone())).or_default() += 1;
        }
        prop_assert!(fired.values().all(|count| *count == 1));
    }
}
