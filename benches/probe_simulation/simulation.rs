//! Simulates packet loss and server failures in virtual time, and feeds the probe results to
//! `ProbeScheduler`.
//!
//! The model includes TCP retransmissions: a SYN after 1 s, 3 s and 7 s, and data after RTT + max(200 ms, 2
//! RTT), doubling each time. Packets are lost either independently, with the same probability in each
//! direction, or according to a recorded trace.

#![allow(dead_code, reason = "the benchmark and the tests each use a subset")]

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use steerdns_core::health::check::{CheckKind, HealthCheck, HoldDown};
use steerdns_core::health::isolation_detector::IsolationConfig;
use steerdns_core::health::quality::QualityMonitor;
use steerdns_core::health::scheduler::{ProbeId, ProbeList, ProbeListEntry, ProbeScheduler, SchedulerAction};
use steerdns_core::health::state_machine::VerdictTracker;
use steerdns_core::health::target::{ProbeSpec, TargetKey};
use steerdns_core::health::target_status::TargetVerdict;
use steerdns_core::health::verdict::{FailureCause, FailureTimeline, ProbeResult, Verdict};

/// A deterministic random number generator (SplitMix64).
pub(crate) struct SimRng(pub u64);

impl SimRng {
    pub(crate) fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a random number in `0.0..1.0`.
    pub(crate) fn next_f64(&mut self) -> f64 {
        (self.next_u64() >> 11) as f64 / (1u64 << 53) as f64
    }

    /// Returns a random duration that is shorter than `duration`.
    fn duration_below(&mut self, duration: Duration) -> Duration {
        duration.mul_f64(self.next_f64())
    }
}

/// How packets are lost, in each direction.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LossModel {
    /// Each packet is lost independently with this probability (`0.0..=1.0`).
    Uniform(f64),
    /// Losses follow a recorded trace (tests/data/loss) with one bit per [`TRACE_INTERVAL`], set if the
    /// packet arrived. Each server's path starts at a different offset in the trace.
    Recorded(&'static [u8]),
}

/// The time between two bits of a loss trace.
pub(crate) const TRACE_INTERVAL: Duration = Duration::from_millis(2);

impl fmt::Display for LossModel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LossModel::Uniform(probability) => probability.fmt(f),
            LossModel::Recorded(_) => f.pad("rec"),
        }
    }
}

/// The network path to the servers, and the exchanges that a probe makes over it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SimPath {
    pub(crate) loss: LossModel,
    pub(crate) rtt: Duration,
    /// Each round trip takes up to this fraction longer than `rtt`.
    pub(crate) jitter: f64,
    /// The number of response segments in each exchange after the TCP handshake. Empty for a TCP check.
    pub(crate) response_segments: &'static [u32],
}

pub(crate) const TCP_SEGMENTS: &[u32] = &[];
pub(crate) const HTTP_SEGMENTS: &[u32] = &[1];
/// The server's part of a TLS 1.3 handshake takes three segments, and the HTTP response takes one.
pub(crate) const HTTPS_SEGMENTS: &[u32] = &[3, 1];
/// An RTMP check with `connect = false` ends after S0, S1 and S2.
pub(crate) const RTMP_HANDSHAKE_SEGMENTS: &[u32] = &[3];
/// S0, S1 and S2 take three segments, and the result of `connect` takes one.
pub(crate) const RTMP_SEGMENTS: &[u32] = &[3, 1];

impl SimPath {
    /// Simulates a probe that starts at `start` on the path's own clock. Returns the time that it takes to
    /// connect, or `None` if every attempt within `timeout` is lost.
    fn connect_duration(&self, rng: &mut SimRng, start: Duration, timeout: Duration) -> Option<Duration> {
        self.exchange_duration(rng, start, Duration::from_secs(1), 1, timeout)
    }

    /// Simulates the rest of a probe that started at `start` and connected after `elapsed`. Returns the whole
    /// probe's duration, or `None` if it exceeds `timeout`.
    fn probe_duration(
        &self,
        rng: &mut SimRng,
        start: Duration,
        mut elapsed: Duration,
        timeout: Duration,
    ) -> Option<Duration> {
        for segments in self.response_segments {
            let first_wait = self.rtt + (self.rtt * 2).max(Duration::from_millis(200));
            elapsed += self.exchange_duration(rng, start + elapsed, first_wait, *segments, timeout)?;
        }
        (elapsed <= timeout).then_some(elapsed)
    }

    /// Returns whether a packet sent at this time is lost.
    fn is_lost(&self, rng: &mut SimRng, sent_at: Duration) -> bool {
        match self.loss {
            LossModel::Uniform(probability) => rng.next_f64() < probability,
            LossModel::Recorded(bits) => {
                let bit = (sent_at.as_micros() / TRACE_INTERVAL.as_micros()) as usize % (bits.len() * 8);
                bits[bit / 8] >> (bit % 8) & 1 == 0
            }
        }
    }

    /// Simulates one request and its response of `segments` packets, retransmitting after `wait` with
    /// exponential backoff. Returns the time taken, or `None` if every attempt within `timeout` is lost.
    fn exchange_duration(
        &self,
        rng: &mut SimRng,
        start: Duration,
        wait: Duration,
        segments: u32,
        timeout: Duration,
    ) -> Option<Duration> {
        let (mut sent, mut wait) = (Duration::ZERO, wait);
        while sent <= timeout {
            // The request is sent now and the response segments half a round trip later. Each packet uses its
            // own bit of the trace.
            let lost = (0..=segments).any(|packet| {
                let one_way_delay = if packet == 0 { Duration::ZERO } else { self.rtt / 2 };
                self.is_lost(rng, start + sent + one_way_delay + TRACE_INTERVAL * packet)
            });
            if !lost {
                return Some(sent + self.rtt.mul_f64(1.0 + self.jitter * rng.next_f64()));
            }
            sent += wait;
            wait *= 2;
        }
        None
    }
}

/// How a failed server behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailureMode {
    /// It does not respond.
    Silent,
    /// It responds to connections with a TCP reset.
    Refusing,
    /// It accepts connections but does not respond to requests.
    Hung,
    /// It responds to requests with an error.
    Erroring,
}

/// Which requests a partially failing server fails.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum PartialFault {
    /// Each request gets an error with this probability.
    RandomErrors(f64),
    /// Requests go round robin to this many workers, and the last one returns errors.
    BrokenWorker(u32),
    /// Requests go round robin to this many workers, and the last one hangs.
    HungWorker(u32),
}

/// Simulated servers and the prober that tracks their health.
pub(crate) struct ProbeSimulation {
    pub(crate) now: Instant,
    /// The probe spec of each server.
    pub(crate) specs: Vec<Arc<ProbeSpec>>,
    /// Each detected failure, with the index of its server.
    pub(crate) failures: Vec<(u32, FailureTimeline)>,
    /// The number of probes started.
    pub(crate) probes_started: u64,
    /// The number of transitions from up to suspect.
    pub(crate) suspect_count: u64,
    /// The number of times that a server in rotation was marked down, including for partial failure.
    pub(crate) removal_count: u64,
    /// How long the servers take to respond to a request, in addition to the time on the network.
    pub(crate) response_delay: Duration,
    /// The longest time that a server stayed suspect past its announced deadline.
    pub(crate) max_overdue: Duration,
    /// The path quality that the publisher would compute, if it is tracked.
    pub(crate) quality: Option<QualityMonitor>,
    check: Arc<HealthCheck>,
    start_time: Instant,
    path: SimPath,
    outages: Vec<Option<(Instant, FailureMode)>>,
    faults: Vec<Option<PartialFault>>,
    /// The number of requests that each server has received.
    request_counts: Vec<u32>,
    /// When each server last left the down state.
    recovered_at: Vec<Option<Instant>>,
    scheduler: ProbeScheduler,
    rng: SimRng,
    completions: BinaryHeap<Reverse<ProbeCompletion>>,
}

/// When and how a probe will complete, unless its server fails first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ProbeCompletion {
    time: Instant,
    probe: ProbeId,
    result: SimResult,
    server: u32,
    /// When the probe times out unless it has connected.
    deadline: Instant,
    /// When the probe connects, if it does.
    connected_at: Option<Instant>,
    /// When the probe times out once it has connected.
    connected_deadline: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SimResult {
    Succeeded(Duration),
    Refused,
    Unanswered,
    Error,
    Hung,
}

/// Returns a TCP health check on port 80 with the given timing and thresholds.
pub(crate) fn tcp_check(interval_ms: u64, timeout_ms: u64, fall: u32, rise: u32) -> HealthCheck {
    let (interval, timeout) = (Duration::from_millis(interval_ms), Duration::from_millis(timeout_ms));
    HealthCheck {
        node_zones: Default::default(),
        key: "edge".into(),
        kind: CheckKind::Tcp,
        port: 80,
        interval,
        timeout,
        fall,
        rise,
        hold_down: HoldDown::default(),
        proxy_protocol: None,
        secrets: Default::default(),
        request_digest: 0,
    }
}

impl ProbeSimulation {
    /// Creates `servers` healthy servers and schedules their first probes.
    pub(crate) fn new(servers: u32, check: HealthCheck, path: SimPath, seed: u64) -> ProbeSimulation {
        let now = Instant::now();
        let check = Arc::new(check);
        let specs = (0..servers).map(|n| {
            let address = IpAddr::V4(Ipv4Addr::from(0x0a00_0000 + n));
            let node = format!("node-{n}").into();
            let key = TargetKey { cluster: "sin".into(), node, address, check: check.key.clone() };
            Arc::new(ProbeSpec {
                key,
                probe_addr: SocketAddr::new(address, 80),
                check: check.clone(),
                named_host: None,
                site: None,
                full_load: None,
            })
        });
        let specs: Vec<_> = specs.collect();
        let mut sim = ProbeSimulation {
            now,
            specs,
            failures: Vec::new(),
            probes_started: 0,
            suspect_count: 0,
            removal_count: 0,
            response_delay: Duration::ZERO,
            max_overdue: Duration::ZERO,
            quality: None,
            check,
            start_time: now,
            path,
            outages: vec![None; servers as usize],
            faults: vec![None; servers as usize],
            request_counts: vec![0; servers as usize],
            recovered_at: vec![None; servers as usize],
            scheduler: ProbeScheduler::new(now),
            rng: SimRng(seed),
            completions: BinaryHeap::new(),
        };
        let mut actions = Vec::new();
        let to_entry = |spec: &Arc<ProbeSpec>| ProbeListEntry {
            spec: spec.clone(),
            status: TargetVerdict::unknown(now),
            is_withdrawn: false,
        };
        let targets = sim.specs.iter().map(to_entry).collect();
        sim.scheduler.set_targets(
            &ProbeList { targets, isolation_config: IsolationConfig::default() },
            now,
            &mut actions,
        );
        sim.apply_actions(actions);
        sim
    }

    /// Advances virtual time by `duration`, processing all probe events.
    pub(crate) fn run_for(&mut self, duration: Duration) {
        let until = self.now + duration;
        loop {
            let next_completion =
                self.completions.peek().map(|Reverse(next_completion)| next_completion.time);
            let next = [next_completion, self.scheduler.next_wakeup()].into_iter().flatten().min();
            let Some(next) = next.filter(|next| *next <= until) else { break };
            self.now = next.max(self.now);
            let mut actions = Vec::new();
            if next_completion == Some(next) {
                let Reverse(completion) = self.completions.pop().expect("peeked");
                self.update_max_overdue(completion.server);
                self.scheduler.complete_probe(
                    completion.probe,
                    self.to_probe_result(completion.result),
                    self.now,
                    &mut actions,
                );
            } else {
                self.scheduler.tick(self.now, &mut actions);
            }
            self.apply_actions(actions);
        }
        self.now = until;
        for server in 0..self.specs.len() {
            self.update_max_overdue(server as u32);
        }
    }

    /// Replaces the network path for all later probes.
    pub(crate) fn set_path(&mut self, path: SimPath) {
        self.path = path;
    }

    /// Makes a server fail now.
    pub(crate) fn kill(&mut self, server: u32, failure_mode: FailureMode) {
        self.kill_at(server, self.now, failure_mode);
    }

    /// Makes a server fail at a random time within the next check interval.
    pub(crate) fn kill_at_random_time(&mut self, server: u32, failure_mode: FailureMode) {
        let time = self.now + self.rng.duration_below(self.check.interval);
        self.kill_at(server, time, failure_mode);
    }

    /// Makes a server fail at `time`, which also affects its probes in flight.
    fn kill_at(&mut self, server: u32, time: Instant, failure_mode: FailureMode) {
        self.outages[server as usize] = Some((time, failure_mode));
        let completions = std::mem::take(&mut self.completions);
        self.completions = completions
            .into_iter()
            .map(|Reverse(completion)| Reverse(self.apply_outage(completion)))
            .collect();
    }

    /// Makes a server fail some of its requests from now on. `None` clears the fault.
    pub(crate) fn set_partial_fault(&mut self, server: u32, fault: Option<PartialFault>) {
        self.faults[server as usize] = fault;
    }

    /// Makes a failed server respond again.
    pub(crate) fn revive(&mut self, server: u32) {
        self.outages[server as usize] = None;
    }

    /// Returns the time from a server's failure until it was last marked down (a response in flight may bring
    /// it up once more). Returns `None` if it has not been marked down since the failure, for example because
    /// it was already down.
    pub(crate) fn detection_time(&self, server: u32) -> Option<Duration> {
        let (failed_at, _) = self.outages[server as usize]?;
        let detected = self
            .failures
            .iter()
            .rfind(|(index, failure)| *index == server && failure.detected_at >= failed_at);
        detected.map(|(_, failure)| failure.detected_at - failed_at)
    }

    /// Returns whether a response that was in flight when the server failed brought it out of the down state.
    pub(crate) fn has_recovered_after_failure(&self, server: u32) -> bool {
        let server = server as usize;
        self.outages[server].is_some_and(|(failed_at, _)| self.recovered_at[server] >= Some(failed_at))
    }

    /// Returns the health status of every server.
    pub(crate) fn verdicts(&self) -> HashMap<TargetKey, Verdict> {
        let on_path = |server| self.tracker(server).dated_verdict().verdict_for_path_stats();
        (0..).zip(&self.specs).map(|(server, spec)| (spec.key.clone(), on_path(server))).collect()
    }

    /// Returns the health state machine of a server.
    pub(crate) fn tracker(&self, server: u32) -> &VerdictTracker {
        self.scheduler.tracker(&self.specs[server as usize]).expect("it is probed")
    }

    /// Returns the health status of a server.
    fn verdict(&self, server: u32) -> Verdict {
        self.tracker(server).verdict()
    }

    /// Records how long a server has been suspect past its announced deadline, if that is a new maximum.
    fn update_max_overdue(&mut self, server: u32) {
        if let Verdict::Suspect { until } = self.verdict(server) {
            self.max_overdue = self.max_overdue.max(self.now.saturating_duration_since(until));
        }
    }

    /// Returns the index of the server that `spec` probes.
    fn server_index(spec: &ProbeSpec) -> u32 {
        let IpAddr::V4(address) = spec.key.address else { unreachable!("all are IPv4") };
        u32::from(address) - 0x0a00_0000
    }

    /// Returns whether a server is marked down.
    pub(crate) fn is_down(&self, server: u32) -> bool {
        self.verdict(server) == Verdict::Down
    }

    fn to_probe_result(&self, result: SimResult) -> ProbeResult {
        match result {
            SimResult::Succeeded(elapsed) => ProbeResult::Succeeded(elapsed),
            SimResult::Refused => ProbeResult::Failed(FailureCause::refused("connect")),
            SimResult::Unanswered => ProbeResult::Failed(FailureCause::new("connect", "no answer")),
            SimResult::Error => ProbeResult::Failed(FailureCause::new("status", "503")),
            SimResult::Hung => ProbeResult::Failed(FailureCause::new("request", "no answer")),
        }
    }

    /// Carries out the scheduler's actions, then records the status changes that it reports.
    fn apply_actions(&mut self, actions: Vec<SchedulerAction>) {
        for action in actions {
            match action {
                SchedulerAction::Start { probe, spec, timeout: allowed, .. } => {
                    self.probes_started += 1;
                    let server = ProbeSimulation::server_index(&spec);
                    let completion = self.simulate_probe(probe, server, allowed);
                    self.completions.push(Reverse(self.apply_outage(completion)));
                }
                SchedulerAction::Cancel(_) => {}
                SchedulerAction::Report(observation) => {
                    if let Some(quality) = &mut self.quality {
                        quality.record_result(&observation);
                    }
                }
            }
        }
        let Some(report) = self.scheduler.take_report(self.now) else { return };
        for change in &report.verdict_changes {
            let server = ProbeSimulation::server_index(&change.spec);
            self.suspect_count +=
                u64::from(matches!((change.from, change.to), (Verdict::Up, Verdict::Suspect { .. })));
            self.removal_count += u64::from(matches!(
                (change.from, change.to),
                (Verdict::Up | Verdict::Suspect { .. }, Verdict::Down)
            ));
            if change.from == Verdict::Down {
                self.recovered_at[server as usize] = Some(self.now);
            }
            self.failures.extend(change.failure.map(|failure| (server, failure)));
        }
    }

    /// Returns when and how a probe that starts now will complete if its server stays up.
    fn simulate_probe(&mut self, probe: ProbeId, server: u32, timeout: Duration) -> ProbeCompletion {
        let connected_timeout = self.check.extended_timeout(timeout);
        let (deadline, connected_deadline) = (self.now + timeout, self.now + connected_timeout);
        // Offset the servers widely, so that their paths do not lose the same packets.
        let start = self.now - self.start_time + Duration::from_millis(7919) * server;
        let connect_time = self.path.connect_duration(&mut self.rng, start, timeout);
        let elapsed = connect_time
            .and_then(|time| self.path.probe_duration(&mut self.rng, start, time, connected_timeout));
        let connected_at = connect_time.filter(|time| *time <= timeout).map(|time| self.now + time);
        let elapsed = elapsed
            .map(|elapsed| elapsed + self.response_delay)
            .filter(|elapsed| connected_at.is_some() && *elapsed <= connected_timeout);
        let request_count = &mut self.request_counts[server as usize];
        *request_count += 1;
        let (time, result) = match (elapsed, self.faults[server as usize]) {
            // The prober cannot distinguish packet loss after connecting from a hung server.
            (None, _) if connected_at.is_some() && self.check.kind != CheckKind::Tcp => {
                (connected_deadline, SimResult::Hung)
            }
            (None, _) => (deadline, SimResult::Unanswered),
            (Some(elapsed), Some(PartialFault::RandomErrors(probability)))
                if self.rng.next_f64() < probability =>
            {
                (self.now + elapsed, SimResult::Error)
            }
            (Some(elapsed), Some(PartialFault::BrokenWorker(workers)))
                if request_count.is_multiple_of(workers) =>
            {
                (self.now + elapsed, SimResult::Error)
            }
            (Some(_), Some(PartialFault::HungWorker(workers))) if request_count.is_multiple_of(workers) => {
                (connected_deadline, SimResult::Hung)
            }
            (Some(elapsed), _) => (self.now + elapsed, SimResult::Succeeded(elapsed)),
        };
        ProbeCompletion { time, probe, result, server, deadline, connected_at, connected_deadline }
    }

    /// Adjusts a probe's completion if its server fails in the meantime. A response sent before the failure
    /// still arrives.
    fn apply_outage(&self, completion: ProbeCompletion) -> ProbeCompletion {
        let (SimResult::Succeeded(_), Some((failed_at, failure_mode))) =
            (completion.result, self.outages[completion.server as usize])
        else {
            return completion;
        };
        let was_sent_before_failure = |arrival: Instant| arrival - self.path.rtt / 2 < failed_at;
        let (time, result) = match failure_mode {
            _ if was_sent_before_failure(completion.time) => return completion,
            FailureMode::Silent if completion.connected_at.is_some_and(was_sent_before_failure) => {
                (completion.connected_deadline, SimResult::Unanswered)
            }
            FailureMode::Silent => (completion.deadline, SimResult::Unanswered),
            FailureMode::Refusing => (completion.time, SimResult::Refused),
            FailureMode::Hung => (completion.connected_deadline, SimResult::Hung),
            FailureMode::Erroring => (completion.time, SimResult::Error),
        };
        ProbeCompletion { time, result, ..completion }
    }
}
