use super::*;
use crate::health::check::{CheckKind, HealthCheck};
use crate::health::isolation_detector::TargetFraction;
use crate::health::verdict::{FailureCause, FailureTimeline};
use crate::topology::cluster::IpFamily;

fn make_spec(node: &str, address: &str, kind: CheckKind, interval_secs: u64) -> Arc<ProbeSpec> {
    let second = Duration::from_secs(1);
    let interval = second * u32::try_from(interval_secs).unwrap();
    let check =
        HealthCheck { interval, timeout: second, fall: 2, rise: 2, ..HealthCheck::new("c", kind, 80) };
    let address = address.parse().unwrap();
    let key = TargetKey { cluster: "sin".into(), node: node.into(), address, check: "c".into() };
    Arc::new(ProbeSpec {
        key,
        probe_addr: (address, 80).into(),
        check: Arc::new(check),
        named_host: None,
        site: None,
        full_load: None,
    })
}

fn tcp_spec(node: &str, address: &str) -> Arc<ProbeSpec> {
    make_spec(node, address, CheckKind::Tcp, 1)
}

fn make_list(specs: &[Arc<ProbeSpec>], now: Instant) -> ProbeList {
    let entry = |spec: &Arc<ProbeSpec>| ProbeListEntry {
        spec: spec.clone(),
        status: TargetVerdict::unknown(now),
        is_withdrawn: false,
    };
    ProbeList { targets: specs.iter().map(entry).collect(), isolation_config: IsolationConfig::default() }
}

fn started_probes(actions: &[SchedulerAction]) -> Vec<ProbeId> {
    let starts = actions.iter().filter_map(|action| match action {
        SchedulerAction::Start { probe, .. } => Some(*probe),
        _ => None,
    });
    starts.collect()
}

/// A scheduler that is fed results at given seconds, without running probes.
struct ReplayFixture {
    scheduler: ProbeScheduler,
    start: Instant,
}

impl ReplayFixture {
    fn new(specs: &[Arc<ProbeSpec>]) -> ReplayFixture {
        let start = Instant::now();
        let mut scheduler = ProbeScheduler::new(start);
        scheduler.set_targets(&make_list(specs, start), start, &mut Vec::new());
        scheduler.take_report(start);
        ReplayFixture { scheduler, start }
    }

    fn instant_at(&self, second: u64) -> Instant {
        self.start + Duration::from_secs(second)
    }

    fn feed_result(&mut self, spec: &Arc<ProbeSpec>, result: ProbeResult, second: u64) {
        let timestamp = self.instant_at(second);
        let started = timestamp.checked_sub(Duration::from_millis(10)).unwrap();
        let timed = TimedProbeResult {
            result,
            started,
            timestamp,
            decision_deadline: timestamp + Duration::from_secs(3),
        };
        self.scheduler.replay_result(&TargetResult { spec: spec.clone(), timed }, &mut Vec::new());
    }

    fn effective_verdict(&self, spec: &ProbeSpec) -> Verdict {
        self.scheduler.targets[&self.scheduler.by_key[&spec.key]].effective_verdict()
    }
}

fn connect_failure() -> ProbeResult {
    ProbeResult::Failed(FailureCause::refused("connect"))
}

const SUCCESS: ProbeResult = ProbeResult::Succeeded(Duration::from_millis(10));

#[test]
fn a_reload_does_not_restart_the_probes_of_targets_that_stay() {
    let now = Instant::now();
    let mut scheduler = ProbeScheduler::new(now);
    let mut actions = Vec::new();
    let a = tcp_spec("a", "192.0.2.1");
    let b = tcp_spec("b", "192.0.2.2");
    let c = tcp_spec("c", "192.0.2.3");
    scheduler.set_targets(&make_list(&[a, b.clone(), c], now), now, &mut actions);
    let later = now + Duration::from_millis(300);
    scheduler.tick(later, &mut actions);
    let in_flight = started_probes(&actions);
    assert_eq!(in_flight.len(), 3);

    actions.clear();
    // One target is renamed, and one gets a different kind of check.
    let renamed = tcp_spec("edge-1", "192.0.2.1");
    let other = make_spec("c", "192.0.2.3", CheckKind::Stun, 1);
    scheduler.set_targets(&make_list(&[b, renamed.clone(), other], now), later, &mut actions);
    assert!(
        matches!(actions[..], [SchedulerAction::Cancel(_)]),
        "only the probe of the target whose check changed is canceled"
    );
    actions.clear();
    for probe in in_flight {
        scheduler.complete_probe(probe, SUCCESS, later, &mut actions);
    }
    let reports: Vec<_> =
        actions.iter().filter(|action| matches!(action, SchedulerAction::Report(_))).collect();
    assert_eq!(reports.len(), 2, "the result of a canceled probe is ignored");
    assert_eq!(scheduler.tracker(&renamed).unwrap().verdict(), Verdict::Up);
}

#[test]
fn no_wakeup_without_targets() {
    let now = Instant::now();
    let mut scheduler = ProbeScheduler::new(now);
    let mut actions = Vec::new();
    scheduler.set_targets(&make_list(&[tcp_spec("a", "192.0.2.1")], now), now, &mut actions);
    assert!(scheduler.next_wakeup().is_some());
    scheduler.set_targets(&ProbeList::default(), now, &mut actions);
    assert_eq!(scheduler.next_wakeup(), None);
}

#[test]
fn new_target_starts_from_the_publishers_status() {
    let now = Instant::now();
    let spec = tcp_spec("a", "192.0.2.1");
    let status = TargetVerdict::from_tracker(VerdictTracker::from_verdict(Verdict::Down, now, None));
    let entry = ProbeListEntry { spec: spec.clone(), status, is_withdrawn: false };
    let mut scheduler = ProbeScheduler::new(now);
    scheduler.set_targets(&ProbeList { targets: vec![entry], ..ProbeList::default() }, now, &mut Vec::new());
    assert!(scheduler.take_report(now).is_none(), "the publisher already has this status");
    assert_eq!(scheduler.tracker(&spec).unwrap().verdict(), Verdict::Down);
}

#[test]
fn failure_is_reported_with_its_detection_times() {
    let spec = tcp_spec("a", "192.0.2.1");
    let mut replay = ReplayFixture::new(std::slice::from_ref(&spec));
    replay.feed_result(&spec, SUCCESS, 0);
    replay.feed_result(&spec, ProbeResult::Late, 1);
    replay.feed_result(&spec, connect_failure(), 2);
    replay.feed_result(&spec, connect_failure(), 3);
    let report = replay.scheduler.take_report(replay.instant_at(3)).unwrap();
    let names: Vec<_> = report.verdict_changes.iter().map(|change| change.to.as_str()).collect();
    assert_eq!(names, ["up", "suspect", "down"]);
    let first_failure = replay.instant_at(1) - Duration::from_millis(10);
    let failure = FailureTimeline {
        last_success: Some(replay.instant_at(0)),
        first_failure,
        detected_at: replay.instant_at(3),
    };
    assert_eq!(report.verdict_changes[2].failure, Some(failure));
    assert_eq!(report.statuses.len(), 1, "the current status is reported once");
}

#[test]
fn target_that_was_never_up_has_no_failure_timeline() {
    let spec = tcp_spec("a", "192.0.2.1");
    let mut replay = ReplayFixture::new(std::slice::from_ref(&spec));
    replay.feed_result(&spec, connect_failure(), 0);
    let report = replay.scheduler.take_report(replay.instant_at(0)).unwrap();
    assert_eq!((report.verdict_changes[0].to, report.verdict_changes[0].failure), (Verdict::Down, None));
}

#[test]
fn target_that_failed_during_isolation_recovers_without_slow_start() {
    let spec = tcp_spec("a", "192.0.2.1");
    let mut replay = ReplayFixture::new(std::slice::from_ref(&spec));
    replay.feed_result(&spec, SUCCESS, 0);
    for second in [1, 2] {
        replay.feed_result(&spec, connect_failure(), second);
    }
    let now = replay.instant_at(3);
    replay.scheduler.freeze_verdicts(IpFamily::V4, now);
    assert_eq!(replay.effective_verdict(&spec), Verdict::Up);
    let masked_failures =
        |replay: &ReplayFixture| replay.scheduler.count_masked_failures(IpFamily::V4, replay.instant_at(5));
    assert_eq!(masked_failures(&replay), TargetFraction { count: 1, total: 1 });
    for second in [4, 5] {
        replay.feed_result(&spec, SUCCESS, second);
    }
    assert_eq!(masked_failures(&replay), TargetFraction { count: 0, total: 1 });
    assert_eq!(
        (replay.effective_verdict(&spec), replay.scheduler.tracker(&spec).unwrap().recovered_at()),
        (Verdict::Up, None)
    );
}

#[test]
fn target_with_a_long_interval_gets_time_to_recover_after_the_canaries() {
    let spec = make_spec("a", "192.0.2.1", CheckKind::Tcp, 20);
    let mut replay = ReplayFixture::new(std::slice::from_ref(&spec));
    replay.feed_result(&spec, SUCCESS, 0);
    for second in [20, 40] {
        replay.feed_result(&spec, connect_failure(), second);
    }
    let now = replay.instant_at(70);
    assert_eq!(
        replay.scheduler.count_recently_failed(IpFamily::V4, now),
        TargetFraction { count: 1, total: 1 }
    );
    replay.scheduler.freeze_verdicts(IpFamily::V4, now);
    // Two successes take two intervals, plus up to one more until the first probe starts.
    assert!(replay.scheduler.thaw_verdicts(IpFamily::V4, Duration::from_secs(60)));
    assert_eq!(replay.effective_verdict(&spec), Verdict::Up);
    assert!(!replay.scheduler.thaw_verdicts(IpFamily::V4, Duration::from_secs(61)));
    assert_eq!(replay.effective_verdict(&spec), Verdict::Down);
    assert_eq!(replay.scheduler.take_report(now).unwrap().deferred_failures.len(), 1);
}

#[test]
fn verdicts_on_targets_that_cannot_be_probed_expire() {
    let healthy = tcp_spec("a", "192.0.2.1");
    let suspect = tcp_spec("b", "192.0.2.2");
    let unprobed = tcp_spec("c", "192.0.2.3");
    let mut replay = ReplayFixture::new(&[healthy.clone(), suspect.clone()]);
    replay.feed_result(&healthy, SUCCESS, 0);
    replay.feed_result(&suspect, SUCCESS, 0);
    replay.feed_result(&suspect, connect_failure(), 1);
    // An address that was previously probed differently has a provisional verdict.
    let now = replay.instant_at(1);
    let mut probe_list = make_list(&[healthy.clone(), suspect.clone(), unprobed.clone()], now);
    probe_list.targets[2].status.effective = Verdict::Up;
    replay.scheduler.set_targets(&probe_list, now, &mut Vec::new());
    replay.scheduler.take_report(now);
    let mut expired = |second| {
        let now = replay.instant_at(second);
        let changes = replay.scheduler.take_report(now).map_or(0, |report| report.verdict_changes.len());
        (changes, [&healthy, &suspect, &unprobed].map(|spec| replay.effective_verdict(spec).as_str()))
    };
    // The suspect verdict was due at the fourth second, and expires an interval and a timeout later.
    assert_eq!(expired(6), (0, ["up", "suspect", "up"]));
    assert_eq!(expired(7), (1, ["up", "up", "up"]));
    assert_eq!(expired(30), (0, ["up", "up", "up"]));
    assert_eq!(expired(31), (1, ["up", "up", "unknown"]));
    assert_eq!(expired(600), (0, ["up", "up", "unknown"]));
    assert_eq!(expired(601), (1, ["unknown", "up", "unknown"]));
    assert_eq!(expired(602), (1, ["unknown"; 3]));
}

#[test]
fn node_that_failed_before_connectivity_was_lost_stays_down() {
    let specs = [tcp_spec("a", "192.0.2.1"), tcp_spec("b", "192.0.2.2"), tcp_spec("c", "192.0.2.3")];
    let mut replay = ReplayFixture::new(&specs);
    let no_route = || ProbeResult::NoRoute("no route".into());
    specs.iter().for_each(|spec| replay.feed_result(spec, SUCCESS, 0));
    for second in [1, 2] {
        replay.feed_result(&specs[0], connect_failure(), second);
    }
    replay.feed_result(&specs[1], SUCCESS, 2);
    // The last probe in flight is lost with the network, and later ones cannot be sent.
    for second in [3, 4] {
        replay.feed_result(&specs[2], connect_failure(), second);
    }
    for second in [4, 5] {
        specs.iter().for_each(|spec| replay.feed_result(spec, no_route(), second));
    }
    let report = replay.scheduler.take_report(replay.instant_at(6)).unwrap();
    assert_eq!(
        (report.isolated_since, &*report.connectivity_loss.unwrap().last_error),
        (Some(replay.instant_at(6)), "no route")
    );
    let verdicts =
        |replay: &ReplayFixture| [0, 1, 2].map(|index| replay.effective_verdict(&specs[index]).as_str());
    assert_eq!(verdicts(&replay), ["down", "up", "up"]);
    // One response ends the isolation. Nodes that are down by now are removed as quickly as usual.
    replay.feed_result(&specs[1], SUCCESS, 60);
    let report = replay.scheduler.take_report(replay.instant_at(61)).unwrap();
    assert_eq!((report.isolated_since, report.connectivity_loss), (None, None));
    assert_eq!(verdicts(&replay), ["down", "up", "up"]);
    for second in [61, 62] {
        replay.feed_result(&specs[2], connect_failure(), second);
    }
    assert_eq!(verdicts(&replay), ["down", "up", "down"]);
}

#[test]
fn running_out_of_descriptors_means_isolation_only_if_no_probe_is_sent() {
    let specs = [tcp_spec("a", "192.0.2.1"), tcp_spec("b", "192.0.2.2"), tcp_spec("c", "192.0.2.3")];
    let mut replay = ReplayFixture::new(&specs);
    specs.iter().for_each(|spec| replay.feed_result(spec, SUCCESS, 0));
    let mut is_isolated = |failing_count: usize, second| {
        for spec in &specs[..failing_count] {
            replay.feed_result(spec, ProbeResult::Local("too many open files".into()), second);
        }
        replay
            .scheduler
            .take_report(replay.instant_at(second + 1))
            .and_then(|report| report.isolated_since)
            .is_some()
    };
    assert_eq!([is_isolated(2, 1), is_isolated(3, 3)], [false, true]);
}

#[test]
fn prober_that_cannot_keep_up_starts_with_suspects_and_skips_no_target() {
    let specs: Vec<_> =
        (0..10).map(|host| tcp_spec(&format!("n{host}"), &format!("192.0.2.{host}"))).collect();
    let mut replay = ReplayFixture::new(&specs);
    replay.feed_result(&specs[7], ProbeResult::SucceededUntimed, 1);
    replay.feed_result(&specs[7], connect_failure(), 2);
    let now = replay.instant_at(5);
    let mut actions = Vec::new();
    for count in [2, 4, 6, 8, 10, 10] {
        replay.scheduler.tick_at_most(2, now, &mut actions);
        let targets: BTreeSet<u64> = started_probes(&actions).iter().map(|probe| probe.target).collect();
        assert_eq!((actions.len(), targets.len()), (count, count));
    }
    assert_eq!(started_probes(&actions)[0].target, 7);
}
