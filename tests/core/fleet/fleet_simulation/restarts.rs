//! Single members that restart or join at a bad moment.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::base::time::CurrentTime;
use steerdns_core::fleet::commands::SignedCommand;
use steerdns_core::fleet::lifecycle::Lifecycle;
use steerdns_core::fleet::notifications::{AlertDeduplicator, NotifierQueues, PeerReports};
use steerdns_core::health::overrides::{NodeSelector, OverrideChange, RuntimeOverride};
use steerdns_core::observability::alert::condition::AlertKind;
use steerdns_core::observability::alert::notification::Notification;
use steerdns_core::observability::alert::text::message::test_notifications;
use steerdns_core::observability::eviction::manager::EvictionStep;
use steerdns_core::topology::cluster::OverrideKind;
use steerdns_core::topology::node_list::InventoryEntry;

use super::config::{CONFIGS, NODES, SITE_TTL_SECS};
use super::process::{Disk, Process};
use super::receivers::{SimulatedQueues, incident_key};

fn time_at(unix_secs: u64) -> CurrentTime {
    CurrentTime { instant: Instant::now(), unix_time: Duration::from_secs(unix_secs) }
}

fn start_member(disk: &Disk, time: CurrentTime) -> Process {
    let mut process = Process::start(&"ns0".into(), disk, &CONFIGS[0], 2, 1, time);
    process.join("east", time);
    process
}

/// Returns the firing and the resolution of a fleet-wide alert.
fn node_notifications() -> [Notification; 2] {
    test_notifications(Duration::ZERO).map(|mut test| {
        test.alerts[0].identity.kind = AlertKind::NodeDown;
        Notification { kind: AlertKind::NodeDown, ..test }
    })
}

fn pager_keys(queues: &SimulatedQueues) -> Vec<String> {
    queues.undelivered()["pager"].iter().map(|notification| incident_key("ns0", notification)).collect()
}

#[test]
fn incident_from_before_the_join_is_resolved_under_its_own_key() {
    let ([fired, resolved], time) = (node_notifications(), time_at(1000));
    let (mut dedup, queues) =
        (AlertDeduplicator::new(Arc::default(), Vec::new(), time), SimulatedQueues::default());
    let [own_key, fleet_key] = ["ns0", "fleet"].map(|prefix| format!("{prefix}/{}", fired.group.name));
    dedup.dispatch(vec![fired.clone()], None, &queues, time.instant);
    dedup.dispatch(vec![resolved], Some(PeerReports::default()), &queues, time.instant);
    assert_eq!(pager_keys(&queues), [own_key.as_str(); 2]);
    let queues = SimulatedQueues::default();
    dedup.dispatch(vec![fired], Some(PeerReports::default()), &queues, time.instant);
    assert_eq!(pager_keys(&queues), [fleet_key]);
}

#[test]
fn incident_of_a_standalone_server_keeps_its_key_across_restarts_into_a_fleet() {
    for is_from_earlier_release in [false, true] {
        let (start, mut disk, mut keys) = (time_at(1_800_000_000), Disk::default(), BTreeSet::new());
        // The first run has no fleet, and the node recovers in the third.
        for run in 0..3_u64 {
            let at = |second: u64| {
                let elapsed = Duration::from_secs(20 * run + second);
                CurrentTime { instant: start.instant + elapsed, unix_time: start.unix_time + elapsed }
            };
            let mut process = Process::start(&"ns0".into(), &disk, &CONFIGS[0], 1, 1, at(0));
            match run {
                0 => process.lifecycle = Lifecycle::default(),
                _ => process.join("east", at(0)),
            }
            for time in (1..20).map(at) {
                process.probe(|address| (run == 2 || address != NODES[0].1).then_some(0), time);
                process.run_member(false, time);
                process.evaluate_alerts(time);
                process.perform_actions();
            }
            keys.extend(
                process.queues.undelivered()["pager"]
                    .iter()
                    .map(|sent| (incident_key("ns0", sent), sent.firing)),
            );
            disk = process.files;
            if is_from_earlier_release && run == 0 {
                Arc::make_mut(&mut disk.alerts).standalone.clear();
            }
        }
        let key = keys.first().unwrap().0.clone();
        assert!(key.starts_with("ns0/NodeDown"), "{key}");
        assert_eq!(keys, [(key.clone(), 0), (key, 1)].into());
    }
}

#[test]
fn notification_that_waited_for_its_turn_is_sent_after_a_restart() {
    let ([fired, _], time) = (node_notifications(), time_at(1000));
    let stored = serde_json::json!([{ "notification": fired, "notifiers": ["pager"] }]);
    let mut dedup =
        AlertDeduplicator::new(Arc::default(), serde_json::from_value(stored.clone()).unwrap(), time);
    assert_eq!(serde_json::to_value(dedup.deferred()).unwrap(), stored);
    let queues = SimulatedQueues::default();
    dedup.dispatch(Vec::new(), Some(PeerReports::default()), &queues, time.instant);
    assert_eq!(pager_keys(&queues), [format!("fleet/{}", fired.group.name)]);
    assert_eq!(queues.undelivered().len(), 1, "a peer has notified the other receiver");
    assert_eq!(dedup.deferred(), []);
}

#[test]
fn runs_that_start_behind_the_same_stored_clock_have_different_generations() {
    let mut disk = Disk::default();
    disk.fleet.clock = 5_000_000_000;
    let [first, second] = [1000, 1007].map(|secs| start_member(&disk, time_at(secs)).member().clock());
    assert!(first != second && first.min(second) > disk.fleet.clock, "{first} and {second}");
}

#[test]
fn override_whose_command_was_not_saved_is_issued_again() {
    let time = time_at(1_800_000_000);
    let mut process = start_member(&Disk::default(), time);
    let mut change = OverrideChange::Set(RuntimeOverride {
        coverage: Default::default(),
        target: NodeSelector::parse("sin/sin-1").unwrap(),
        kind: OverrideKind::Drain,
        reason: "kernel update".into(),
        operator: "ana".into(),
        since: time.instant,
        scheduled_start: None,
        until: None,
        stamp: None,
        addresses: Vec::new(),
    });
    process.member().stamp_override(&mut change, time);
    process.handle_event(PublisherEvent::Override(change), time.instant);
    assert!(process.files.commands.is_empty());
    let mut restarted = start_member(&process.files, time);
    let commands = restarted.member().commands_to_store(time);
    assert_eq!(commands.len(), 1);
    let signed =
        SignedCommand::parse_and_verify(&commands[0], &restarted.credentials, time.unix_time).unwrap();
    assert_eq!((&*signed.envelope.who, &*signed.envelope.why), ("ana", "kernel update"));
    assert_eq!(restarted.snapshot.overrides.len(), 1);
}

#[test]
fn eviction_waits_for_the_old_process_of_a_handover() {
    let start = time_at(1_800_000_000);
    let mut process = start_member(&Disk::default(), start);
    process.lifecycle.start_takeover();
    let step = |process: &mut Process, second| {
        let elapsed = Duration::from_secs(second);
        let time = CurrentTime { instant: start.instant + elapsed, unix_time: start.unix_time + elapsed };
        process.apply_list(Some(&[InventoryEntry::new([192, 0, 2, 129].into(), None)]), time.instant);
        process.probe(|address| (address != NODES[2].1).then_some(0), time);
        let events = process.evaluate_evictions(time);
        events.iter().any(|event| matches!(event.step, EvictionStep::Attempt(_)))
    };
    assert_eq!((1..20).find(|second| step(&mut process, *second)), None);
    process.handle_event(PublisherEvent::CatchingUp(false), start.instant + Duration::from_secs(19));
    assert!(process.lifecycle.may_answer(&process.snapshot, start.instant));
    let evicted_at = (20..40).find(|second| step(&mut process, *second));
    assert!(evicted_at >= Some(20 + SITE_TTL_SECS), "{evicted_at:?}");
}
