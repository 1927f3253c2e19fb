//! Simulates paths that lose packets and servers that die, in virtual time, and what `ProbeScheduler` makes
//! of them.
//!
//! The model includes the kernel's retransmissions: a SYN after 1 s, 3 s and 7 s, data after RTT + max(200
//! ms, 2 RTT), then after twice as long each time. Packets are lost independently, with the same probability
//! each way, or as in a recording.

#![allow(dead_code, reason = "the example and the tests each use their part")]
#![allow(clippy::disallowed_methods, reason = "virtual time begins somewhere")]

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use steerdns::health::check::{CheckKind, HealthCheck, HoldDown};
use steerdns::health::isolation_detector::IsolationConfig;
use steerdns::health::quality::QualityMonitor;
use steerdns::health::scheduler::{
    HealthReport, ProbeId, ProbeList, ProbeListEntry, ProbeScheduler, SchedulerAction,
};
use steerdns::health::state_machine::VerdictTracker;
use steerdns::health::target::{ProbeSpec, TargetKey};
use steerdns::health::target_status::TargetVerdict;
use steerdns::health::verdict::{FailureCause, FailureTimeline, ProbeResult, Verdict};

/// A fixed sequence of random numbers (splitmix64).
pub(crate) struct Dice(pub u64);

impl Dice {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// 0.0 ..< 1.0
    pub(crate) fn unit(&mut self) -> f64 {
        (self.next() >> 11) as f64 / (1u64 << 53) as f64
    }

    fn within(&mut self, span: Duration) -> Duration {
        span.mul_f64(self.unit())
    }
}

/// How packets are lost, each way.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Loss {
    /// Independently, with this probability: 0.0 ..= 1.0.
    Even(f64),
    /// As in a recording (tests/data/loss) with one bit for each [`RECORDED_EVERY`], set if a packet arrived. Each server's path begins
    /// at another point of it.
    Recorded(&'static [u8]),
}

/// The time between two bits of a recording.
pub(crate) const RECORDED_EVERY: Duration = Duration::from_millis(2);

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Loss::Even(chance) => chance.fmt(f),
            Loss::Recorded(_) => f.pad("rec"),
        }
    }
}

/// The path to the servers, and what a probe exchanges over it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Path {
    pub(crate) loss: Loss,
    pub(crate) rtt: Duration,
    /// The jitter: each round trip takes up to this share longer.
    pub(crate) jitter: f64,
    /// The segments of the answer in each exchange after the handshake of TCP: none for a tcp check.
    pub(crate) answers: &'static [u32],
}

pub(crate) const TCP: &[u32] = &[];
pub(crate) const HTTP: &[u32] = &[1];
/// S0, S1 and S2 are three segments; then `connect` and its result.
pub(crate) const RTMP: &[u32] = &[3, 1];

impl Path {
    /// The duration of a probe that starts at `start` on the path's own clock; `None`: more than `longest`.
    fn probe(&self, dice: &mut Dice, start: Duration, longest: Duration) -> Option<Duration> {
        let mut took = self.exchange(dice, start, Duration::from_secs(1), 1, longest)?;
        for segments in self.answers {
            let first_wait = self.rtt + (self.rtt * 2).max(Duration::from_millis(200));
            took += self.exchange(dice, start + took, first_wait, *segments, longest)?;
        }
        (took <= longest).then_some(took)
    }

    /// Whether a packet sent at this time is lost.
    fn lost(&self, dice: &mut Dice, at: Duration) -> bool {
        match self.loss {
            Loss::Even(chance) => dice.unit() < chance,
            Loss::Recorded(bits) => {
                let bit = (at.as_micros() / RECORDED_EVERY.as_micros()) as usize % (bits.len() * 8);
                bits[bit / 8] >> (bit % 8) & 1 == 0
            }
        }
    }

    fn exchange(
        &self,
        dice: &mut Dice,
        start: Duration,
        wait: Duration,
        answer: u32,
        longest: Duration,
    ) -> Option<Duration> {
        let (mut sent, mut wait) = (Duration::ZERO, wait);
        while sent <= longest {
            // The request is sent now, the segments of the answer half a round trip later: each uses its own bit.
            let lost = (0..=answer).any(|packet| {
                let way = if packet == 0 { Duration::ZERO } else { self.rtt / 2 };
                self.lost(dice, start + sent + way + RECORDED_EVERY * packet)
            });
            if !lost {
                return Some(sent + self.rtt.mul_f64(1.0 + self.jitter * dice.unit()));
            }
            sent += wait;
            wait *= 2;
        }
        None
    }
}

/// How a server dies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dying {
    /// It does not answer.
    Silent,
    /// Its port answers with a reset.
    Refusing,
}

/// Which requests a server fails, while it answers the others.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Faulty {
    /// Each one with this probability, by an error.
    Chance(f64),
    /// Those that come to the last of so many workers, who take turns, by an error.
    Worker(u32),
    /// Those that come to the last of so many workers, who take turns: that one hangs.
    Hanging(u32),
}

/// The servers, and the verdicts about them.
pub(crate) struct World {
    pub(crate) now: Instant,
    /// The targets, with their checks.
    pub(crate) aims: Vec<Arc<ProbeSpec>>,
    pub(crate) deaths: Vec<(u32, FailureTimeline)>,
    /// The number of probes started.
    pub(crate) started: u64,
    /// The number of doubts.
    pub(crate) doubts: u64,
    /// The longest time by which a doubt exceeded its announced end.
    pub(crate) overdue: Duration,
    /// Whether reports for the publisher are collected, and those reports.
    pub(crate) is_told: bool,
    pub(crate) reports: Vec<HealthReport>,
    /// The state that the publisher would have.
    pub(crate) quality: Option<QualityMonitor>,
    check: Arc<HealthCheck>,
    began: Instant,
    path: Path,
    died: Vec<Option<(Instant, Dying)>>,
    faulty: Vec<Option<Faulty>>,
    /// How many requests each server has had.
    asked: Vec<u32>,
    /// When each server last came up from down.
    raised: Vec<Option<Instant>>,
    rounds: ProbeScheduler,
    dice: Dice,
    ends: BinaryHeap<Reverse<End>>,
}

/// How a probe ends, unless its server dies first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct End {
    at: Instant,
    probe: ProbeId,
    ended: Ended,
    server: u32,
    deadline: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Ended {
    Well(Duration),
    Refused,
    Unanswered,
    Error,
    Hung,
}

pub(crate) fn check(interval_ms: u64, timeout_ms: u64, fall: u32, rise: u32) -> HealthCheck {
    let (interval, timeout) = (Duration::from_millis(interval_ms), Duration::from_millis(timeout_ms));
    HealthCheck {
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
    }
}

impl World {
    /// A number of servers that are all up, with their first probes from `now` on.
    pub(crate) fn new(servers: u32, check: HealthCheck, path: Path, seed: u64) -> World {
        let now = Instant::now();
        let check = Arc::new(check);
        let aims = (0..servers).map(|n| {
            let address = IpAddr::V4(Ipv4Addr::from(0x0a00_0000 + n));
            let node = format!("node-{n}").into();
            let key = TargetKey { cluster: "sin".into(), node, address, check: check.key.clone() };
            Arc::new(ProbeSpec {
                key,
                probe_addr: SocketAddr::new(address, 80),
                check: check.clone(),
                named_host: None,
            })
        });
        let aims: Vec<_> = aims.collect();
        let mut world = World {
            now,
            aims,
            deaths: Vec::new(),
            started: 0,
            doubts: 0,
            overdue: Duration::ZERO,
            is_told: false,
            reports: Vec::new(),
            quality: None,
            check,
            began: now,
            path,
            died: vec![None; servers as usize],
            faulty: vec![None; servers as usize],
            asked: vec![0; servers as usize],
            raised: vec![None; servers as usize],
            rounds: ProbeScheduler::new(now),
            dice: Dice(seed),
            ends: BinaryHeap::new(),
        };
        let mut actions = Vec::new();
        let listed = |aim: &Arc<ProbeSpec>| ProbeListEntry {
            spec: aim.clone(),
            status: TargetVerdict::unknown(now),
            is_withdrawn: false,
        };
        let targets = world.aims.iter().map(listed).collect();
        world.rounds.set_targets(
            &ProbeList { targets, isolation_config: IsolationConfig::default() },
            now,
            &mut actions,
        );
        world.act(actions);
        world
    }

    /// Lets time pass.
    pub(crate) fn run(&mut self, span: Duration) {
        let until = self.now + span;
        loop {
            let end = self.ends.peek().map(|Reverse(end)| end.at);
            let next = [end, self.rounds.next_wakeup()].into_iter().flatten().min();
            let Some(next) = next.filter(|next| *next <= until) else { break };
            self.now = next.max(self.now);
            let mut actions = Vec::new();
            if end == Some(next) {
                let Reverse(end) = self.ends.pop().expect("peeked");
                self.look_for_overdue(end.server);
                self.rounds.complete_probe(end.probe, self.outcome(end.ended), self.now, &mut actions);
            } else {
                self.rounds.tick(self.now, &mut actions);
            }
            self.act(actions);
        }
        self.now = until;
        for server in 0..self.aims.len() {
            self.look_for_overdue(server as u32);
        }
    }

    /// Replaces the path from now on.
    pub(crate) fn reroute(&mut self, path: Path) {
        self.path = path;
    }

    /// Kills a server now.
    pub(crate) fn kill(&mut self, server: u32, dying: Dying) {
        self.kill_at(server, self.now, dying);
    }

    /// Kills a server within the next interval.
    pub(crate) fn kill_at_random(&mut self, server: u32, dying: Dying) {
        let at = self.now + self.dice.within(self.check.interval);
        self.kill_at(server, at, dying);
    }

    /// Its unanswered probes will never be answered.
    fn kill_at(&mut self, server: u32, at: Instant, dying: Dying) {
        self.died[server as usize] = Some((at, dying));
        let ends = std::mem::take(&mut self.ends);
        self.ends = ends.into_iter().map(|Reverse(end)| Reverse(self.fate(end))).collect();
    }

    /// Lets a server fail some requests from now on; `None`: it is well.
    pub(crate) fn fault(&mut self, server: u32, faulty: Option<Faulty>) {
        self.faulty[server as usize] = faulty;
    }

    pub(crate) fn revive(&mut self, server: u32) {
        self.died[server as usize] = None;
    }

    /// The time from a server's death to its last verdict, since an answer still under way may raise it once more.
    /// `None`: it was down before.
    pub(crate) fn unseen(&self, server: u32) -> Option<Duration> {
        let (died, _) = self.died[server as usize]?;
        let seen = self.deaths.iter().rfind(|(of, death)| *of == server && death.detected_at >= died);
        seen.map(|(_, death)| death.detected_at - died)
    }

    /// Whether an answer that was under way when a server died raised it from down.
    pub(crate) fn raised_dead(&self, server: u32) -> bool {
        let server = server as usize;
        self.died[server].is_some_and(|(died, _)| self.raised[server] >= Some(died))
    }

    /// The verdicts of all servers.
    pub(crate) fn verdicts(&self) -> HashMap<TargetKey, Verdict> {
        let on_path = |server| self.tracker(server).dated_verdict().verdict_for_path_stats();
        (0..).zip(&self.aims).map(|(server, aim)| (aim.key.clone(), on_path(server))).collect()
    }

    /// The state of a server's verdict.
    pub(crate) fn tracker(&self, server: u32) -> &VerdictTracker {
        self.rounds.tracker(&self.aims[server as usize]).expect("it is probed")
    }

    /// The verdict of a server.
    fn verdict(&self, server: u32) -> Verdict {
        self.tracker(server).verdict()
    }

    /// Records by how much doubts exceed their announced ends.
    fn look_for_overdue(&mut self, server: u32) {
        if let Verdict::Suspect { until } = self.verdict(server) {
            self.overdue = self.overdue.max(self.now.saturating_duration_since(until));
        }
    }

    /// The number of the server that is probed.
    fn server(aim: &ProbeSpec) -> u32 {
        let IpAddr::V4(address) = aim.key.address else { unreachable!("all are IPv4") };
        u32::from(address) - 0x0a00_0000
    }

    /// Whether a server's verdict is down.
    pub(crate) fn down(&self, server: u32) -> bool {
        self.verdict(server) == Verdict::Down
    }

    fn outcome(&self, ended: Ended) -> ProbeResult {
        match ended {
            Ended::Well(took) => ProbeResult::Succeeded(took),
            Ended::Refused => {
                ProbeResult::Failed(FailureCause { layer: "connect", message: "refused".into() })
            }
            Ended::Unanswered => {
                ProbeResult::Failed(FailureCause { layer: "connect", message: "no answer".into() })
            }
            Ended::Error => ProbeResult::Failed(FailureCause { layer: "status", message: "503".into() }),
            Ended::Hung => {
                ProbeResult::Failed(FailureCause { layer: "request", message: "no answer".into() })
            }
        }
    }

    fn act(&mut self, actions: Vec<SchedulerAction>) {
        for action in actions {
            match action {
                SchedulerAction::Start { probe, spec: aim, timeout: allowed } => {
                    self.started += 1;
                    let server = World::server(&aim);
                    let end = self.end(probe, server, allowed);
                    self.ends.push(Reverse(self.fate(end)));
                }
                SchedulerAction::Cancel(_) => {}
                SchedulerAction::Report(observation) => {
                    if let Some(quality) = &mut self.quality {
                        quality.record_result(&observation);
                    }
                }
            }
        }
        let Some(report) = self.rounds.take_report(self.now) else { return };
        for turned in &report.verdict_changes {
            let server = World::server(&turned.spec);
            self.doubts +=
                u64::from(matches!((turned.from, turned.to), (Verdict::Up, Verdict::Suspect { .. })));
            if turned.from == Verdict::Down {
                self.raised[server as usize] = Some(self.now);
            }
            self.deaths.extend(turned.failure.map(|death| (server, death)));
        }
        if self.is_told {
            self.reports.push(report);
        }
    }

    /// When and how a probe that starts now ends, if its server stays up.
    fn end(&mut self, probe: ProbeId, server: u32, longest: Duration) -> End {
        let deadline = self.now + longest;
        // Far apart, so that paths do not lose the same packets.
        let start = self.now - self.began + Duration::from_millis(7919) * server;
        let took = self.path.probe(&mut self.dice, start, longest);
        let asked = &mut self.asked[server as usize];
        *asked += 1;
        let (at, ended) = match (took, self.faulty[server as usize]) {
            (None, _) => (deadline, Ended::Unanswered),
            (Some(took), Some(Faulty::Chance(chance))) if self.dice.unit() < chance => {
                (self.now + took, Ended::Error)
            }
            (Some(took), Some(Faulty::Worker(of))) if asked.is_multiple_of(of) => {
                (self.now + took, Ended::Error)
            }
            (Some(_), Some(Faulty::Hanging(of))) if asked.is_multiple_of(of) => (deadline, Ended::Hung),
            (Some(took), _) => (self.now + took, Ended::Well(took)),
        };
        End { at, probe, ended, server, deadline }
    }

    /// How a probe ends if its server dies meanwhile: an answer that was sent before still arrives.
    fn fate(&self, end: End) -> End {
        let left = end.at - self.path.rtt / 2;
        match (end.ended, self.died[end.server as usize]) {
            (Ended::Well(_), Some((died, Dying::Silent))) if left >= died => {
                End { at: end.deadline, ended: Ended::Unanswered, ..end }
            }
            (Ended::Well(_), Some((died, Dying::Refusing))) if left >= died => {
                End { ended: Ended::Refused, ..end }
            }
            _ => end,
        }
    }
}
