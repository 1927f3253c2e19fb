//! Injects faults into real servers that the real prober monitors, and repairs them.

use std::thread;
use std::time::{Duration, Instant};

use steerdns_core::health::verdict::Verdict;

use super::backends::{MediaBackends, MediaProcess};
use super::fault::{FaultKind, ProbeCase, probe_cases};
use super::observer::{ProberObserver, default_check};
use super::relay::{FaultRelay, RelayMode};
use super::report::{DetectionReport, FaultMeasurement};
use crate::support::seeded_rng::SeededRng;
use crate::support::stall_detector::StallDetector;

/// The maximum time to wait for a verdict.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(60);
/// The relay mode with a round-trip time of 40 to 80 ms.
const HIGH_LATENCY: RelayMode =
    RelayMode::Delayed { min: Duration::from_millis(20), jitter: Duration::from_millis(20) };
/// The time that the prober needs to learn a new typical probe duration (12 successes plus a margin).
const LATENCY_SETTLE_TIME: Duration = Duration::from_secs(15);

/// If the machine stalls this long during one fault, the servers may have been late too.
const STALL_THRESHOLD: Duration = Duration::from_millis(500);

/// Injects faults and measures their detection. Each probe case has two targets: one direct and one through a
/// relay.
pub(crate) struct FaultInjector {
    backends: MediaBackends,
    cases: Vec<ProbeCase>,
    relays: Vec<FaultRelay>,
    observer: ProberObserver,
    stall_detector: StallDetector,
    rng: SeededRng,
    /// The expected number of transitions to down, per target.
    expected_downs: Vec<u64>,
    pub(crate) report: DetectionReport,
    _relay_runtime: tokio::runtime::Runtime,
}

/// The component that a fault breaks: a process, a relay, or the network link.
#[derive(Clone, Copy, Debug)]
enum FaultSite {
    Process(MediaProcess),
    Relay(usize),
    Link,
}

impl FaultInjector {
    pub(crate) fn new(backends: MediaBackends, rng: SeededRng) -> FaultInjector {
        let relay_runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let cases = probe_cases(&backends.addrs);
        let relays: Vec<_> = cases
            .iter()
            .map(|case| relay_runtime.block_on(FaultRelay::start(case.transport, case.addr)))
            .collect();
        let checks = cases.iter().map(|case| default_check(case.label, case.kind.clone()));
        let checks: Vec<_> = checks.collect();
        let direct = checks.iter().cloned().zip(cases.iter().map(|case| case.addr));
        let via_relay = checks.iter().cloned().zip(relays.iter().map(|relay| relay.addr));
        let targets: Vec<_> = direct.chain(via_relay).collect();
        let report = DetectionReport {
            probes: cases.iter().map(|case| case.label).collect(),
            ..DetectionReport::default()
        };
        let observer = ProberObserver::start(&targets);
        let expected_downs = vec![0; targets.len()];
        FaultInjector {
            backends,
            cases,
            relays,
            observer,
            stall_detector: StallDetector::start(),
            rng,
            expected_downs,
            report,
            _relay_runtime: relay_runtime,
        }
    }

    /// Waits until all targets are up for the first time, and records the baseline counts.
    pub(crate) fn wait_for_baseline(&mut self) {
        self.wait_until_up(Instant::now());
        self.expected_downs = (0..self.expected_downs.len())
            .map(|target| self.observer.transition_counts(target).down)
            .collect();
    }

    /// Injects `fault` at all its sites at random times within one second. Once all affected targets are
    /// down, repairs it and waits for their recovery.
    pub(crate) fn run_fault_cycle(&mut self, fault: FaultKind) {
        if fault == FaultKind::HungWithLatency {
            self.add_relay_latency();
        }
        let mut affected: Vec<(usize, Instant)> = Vec::new();
        let mut schedule: Vec<_> = self
            .fault_sites(fault)
            .into_iter()
            .map(|site| (self.rng.next_u64_below(1_000_000), site))
            .collect();
        schedule.sort_unstable_by_key(|(delay_us, _)| *delay_us);
        let start = Instant::now();
        for (delay_us, site) in &schedule {
            thread::sleep(
                (start + Duration::from_micros(*delay_us)).saturating_duration_since(Instant::now()),
            );
            let time = Instant::now();
            self.inject(fault, *site);
            affected.extend(self.affected_targets(fault, *site).into_iter().map(|target| (target, time)));
        }
        let detections: Vec<_> =
            affected.iter().map(|(target, time)| self.wait_until_down(fault, *target, *time)).collect();
        let mut repaired = Vec::new();
        for (_, site) in &schedule {
            let time = Instant::now();
            self.repair(fault, *site);
            repaired.extend(self.affected_targets(fault, *site).into_iter().map(|target| (target, time)));
        }
        // All three lists are in injection order.
        for (((target, injected_at), down_at), (_, time)) in affected.iter().zip(&detections).zip(&repaired) {
            self.wait_until_recovered(fault, *target, *injected_at, down_at, *time);
        }
        self.wait_until_up(Instant::now());
        for (target, _) in &affected {
            self.expected_downs[*target] += 1;
        }
        if fault == FaultKind::HungWithLatency {
            self.relays.iter().for_each(|relay| relay.set_mode(RelayMode::Forward));
        }
        self.assert_no_unexpected_failures(fault, start);
    }

    /// Adds latency to the relays, and waits until the prober has adapted.
    fn add_relay_latency(&mut self) {
        let relayed = self.cases.len()..2 * self.cases.len();
        let count_suspects =
            || relayed.clone().map(|target| self.observer.transition_counts(target).suspect).sum::<u64>();
        let before = count_suspects();
        self.relays.iter().for_each(|relay| relay.set_mode(HIGH_LATENCY));
        thread::sleep(LATENCY_SETTLE_TIME);
        let note = format!(
            "sudden RTT increase of 40 to 80 ms, {} targets for {}s: {} transitions to suspect",
            self.cases.len(),
            LATENCY_SETTLE_TIME.as_secs(),
            count_suspects() - before,
        );
        self.report.notes.push(note);
        self.wait_until_up(Instant::now());
    }

    fn fault_sites(&self, fault: FaultKind) -> Vec<FaultSite> {
        match fault {
            FaultKind::Killed | FaultKind::Frozen => MediaProcess::SERVERS.map(FaultSite::Process).into(),
            FaultKind::PublisherFrozen | FaultKind::PublisherKilled => {
                MediaProcess::PUBLISHERS.map(FaultSite::Process).into()
            }
            FaultKind::Dropped => vec![FaultSite::Link],
            FaultKind::Hung | FaultKind::HungWithLatency | FaultKind::ErrorResponse => {
                (0..self.relays.len()).map(FaultSite::Relay).collect()
            }
        }
    }

    /// Returns the targets that must go down when `fault` is injected at `site`.
    fn affected_targets(&self, fault: FaultKind, site: FaultSite) -> Vec<usize> {
        let count = self.cases.len();
        let is_affected = |case: &ProbeCase| match site {
            FaultSite::Process(role) if fault.affects_publishers() => {
                case.checks_stream && case.server.publisher() == Some(role)
            }
            FaultSite::Process(role) => case.server == role,
            FaultSite::Link | FaultSite::Relay(_) => true,
        };
        match site {
            FaultSite::Relay(relay) => vec![count + relay],
            _ => (0..2 * count).filter(|target| is_affected(&self.cases[target % count])).collect(),
        }
    }

    fn inject(&mut self, fault: FaultKind, site: FaultSite) {
        match (fault, site) {
            (FaultKind::Killed | FaultKind::PublisherKilled, FaultSite::Process(role)) => {
                self.backends.kill(role)
            }
            (FaultKind::Frozen | FaultKind::PublisherFrozen, FaultSite::Process(role)) => {
                self.backends.send_signal(role, "STOP")
            }
            (FaultKind::ErrorResponse, FaultSite::Relay(relay)) => {
                self.relays[relay].set_mode(RelayMode::Respond(self.cases[relay].error_response));
            }
            (_, FaultSite::Relay(relay)) => self.relays[relay].set_mode(RelayMode::Silent),
            (_, FaultSite::Link | FaultSite::Process(_)) => {
                self.backends.netns.as_ref().expect("link faults require a namespace").drop_all_packets();
            }
        }
    }

    fn repair(&mut self, fault: FaultKind, site: FaultSite) {
        match (fault, site) {
            (FaultKind::Killed | FaultKind::PublisherKilled, FaultSite::Process(role)) => {
                self.backends.restart(role)
            }
            (FaultKind::Frozen | FaultKind::PublisherFrozen, FaultSite::Process(role)) => {
                self.backends.send_signal(role, "CONT")
            }
            (FaultKind::HungWithLatency, FaultSite::Relay(relay)) => {
                self.relays[relay].set_mode(HIGH_LATENCY)
            }
            (_, FaultSite::Relay(relay)) => self.relays[relay].set_mode(RelayMode::Forward),
            (_, FaultSite::Link | FaultSite::Process(_)) => {
                self.backends.netns.as_ref().expect("link faults require a namespace").stop_dropping();
            }
        }
    }

    /// Waits until `target` goes down after `since`. Returns the time and the cause.
    fn wait_until_down(&self, fault: FaultKind, target: usize, since: Instant) -> (Instant, String) {
        loop {
            let changes = self.observer.changes_since(target, since);
            if let Some(change) = changes.iter().find(|change| change.to == Verdict::Down) {
                return (change.time, change.cause.clone());
            }
            let describe = || {
                format!("{fault:?}, {}: {}", self.target_label(target), self.observer.describe_target(target))
            };
            assert!(since.elapsed() < VERDICT_TIMEOUT, "not down: {}", describe());
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Waits until `target` is up after the repair, and records its removal and recovery times.
    fn wait_until_recovered(
        &mut self,
        fault: FaultKind,
        target: usize,
        injected_at: Instant,
        (down_at, cause): &(Instant, String),
        repaired: Instant,
    ) {
        let up_at = loop {
            let changes = self.observer.changes_since(target, repaired);
            if let Some(change) = changes.iter().find(|change| change.to == Verdict::Up) {
                break change.time;
            }
            let describe = || {
                format!("{fault:?}, {}: {}", self.target_label(target), self.observer.describe_target(target))
            };
            assert!(repaired.elapsed() < VERDICT_TIMEOUT, "not recovered: {}", describe());
            thread::sleep(Duration::from_millis(5));
        };
        let count = self.cases.len();
        if (target >= count) != fault.affects_relays() {
            // The target is down only because its server is, and a relay reports that differently.
            return;
        }
        let case = &self.cases[target % count];
        self.report.measurements.push(FaultMeasurement {
            fault,
            probe: case.label,
            extra_delay: case.extra_delay,
            removal: *down_at - injected_at,
            recovery: up_at - repaired,
            stalled: [
                self.stall_detector.stall_time(injected_at, *down_at),
                self.stall_detector.stall_time(repaired, up_at),
            ],
            cause: cause.clone(),
        });
    }

    /// Waits until all targets are up and none is suspect.
    fn wait_until_up(&self, since: Instant) {
        for target in 0..self.expected_downs.len() {
            while !self.observer.is_up(target) {
                let describe =
                    || format!("{}: {}", self.target_label(target), self.observer.describe_target(target));
                assert!(since.elapsed() < VERDICT_TIMEOUT, "not up: {}", describe());
                thread::sleep(Duration::from_millis(5));
            }
        }
    }

    /// Asserts that only affected targets went down, and only once. If the machine stalled, adds a note to
    /// the report instead.
    fn assert_no_unexpected_failures(&mut self, fault: FaultKind, start: Instant) {
        let stalled = self.stall_detector.stall_time(start, Instant::now());
        for target in 0..self.expected_downs.len() {
            let downs = self.observer.transition_counts(target).down;
            if downs == self.expected_downs[target] {
                continue;
            }
            let message = format!(
                "{} went down unexpectedly during {fault:?}: {}",
                self.target_label(target),
                self.observer.describe_target(target)
            );
            assert!(stalled > STALL_THRESHOLD, "{message}; the machine stalled for {stalled:?}");
            self.report.notes.push(format!("{message}; the machine stalled for {stalled:.2?}"));
            self.expected_downs[target] = downs;
        }
    }

    fn target_label(&self, target: usize) -> String {
        let count = self.cases.len();
        let via_relay = if target < count { "" } else { " through a relay" };
        format!("{}{via_relay}", self.cases[target % count].label)
    }
}
