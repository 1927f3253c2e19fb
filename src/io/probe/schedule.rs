//! The prober: carries out the actions of [`ProbeScheduler`] and reports to the publisher. It never waits for
//! the publisher: while the channel is full, changes accumulate for the next report.
#![allow(clippy::disallowed_methods, reason = "a shell knows the time")]

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};

use super::clock::StallClock;
use super::memory::Memory;
use super::once;
use super::prepared::Prepared;
use crate::health::check::HealthCheck;
use crate::health::drill::DrilledNodes;
use crate::health::probe_details::ProbeDetail;
use crate::health::scheduler::{
    HealthReport, ProbeId, ProbeList, ProbeScheduler, SchedulerAction, TargetResult,
};
use crate::health::stalls::HEARTBEAT_INTERVAL;
use crate::health::target::ProbeSpec;
use crate::health::verdict::ProbeResult;

/// The default limit of probes in flight: each holds a descriptor. It is enough for 4096 targets that are down, which
/// have one probe in flight each, and for any number of living ones that a machine can probe.
pub const AT_ONCE_DEFAULT: usize = 4096;
/// How soon a report is retried if the publisher's channel is full.
const TELL_AGAIN: Duration = Duration::from_millis(10);
/// How often the prober reports its lag.
const PULSE: Duration = Duration::from_secs(1);
/// The most outcomes that are processed before the next report.
const ENDED_MAX: usize = 256;

/// The current drill, if any.
pub type Drill = watch::Receiver<Option<Arc<DrilledNodes>>>;

/// A message from the prober to the publisher.
#[derive(Clone, Debug)]
pub enum ProberMessage {
    /// Targets whose state has changed.
    Reported(HealthReport),
    /// An outcome, for metrics and measurements; dropped if the channel is full.
    Seen(TargetResult),
    /// A detail that a probe learned; dropped if the channel is full, since the next probe learns it again.
    Noted(Arc<ProbeSpec>, ProbeDetail),
    /// A sign of life, once a second.
    Pulse {
        /// When it was sent.
        at: Instant,
        /// The longest delay of a due probe or verdict since the last pulse.
        behind: Duration,
    },
}

/// Probes the targets in `lists`, and switches to each new list at once; targets that stay keep their probes. Ends when
/// either channel is closed.
///
/// `at_once` limits the probes in flight; a probe beyond it is a local failure. In a drill, the probes of its nodes
/// fail without being made.
pub async fn run(
    mut lists: watch::Receiver<Arc<ProbeList>>,
    drill: Drill,
    publisher: mpsc::Sender<ProberMessage>,
    at_once: usize,
) {
    let now = Instant::now();
    let mut prober = Prober {
        rounds: ProbeScheduler::new(now),
        prepared: HashMap::new(),
        memories: HashMap::new(),
        tasks: JoinSet::new(),
        probes: HashMap::new(),
        out: HashMap::new(),
        at_once,
        drill,
        again: None,
        pulse: now + PULSE,
        behind: Duration::ZERO,
        clock: StallClock::default(),
        last_beat: now,
        stalled: Duration::ZERO,
    };
    let first = lists.borrow_and_update().clone();
    let mut next = prober.load(&first);
    loop {
        if prober.act(next, &publisher).and_then(|()| prober.report(&publisher)).is_err() {
            return;
        }
        if prober.out.is_empty() {
            prober.clock.suspend();
        }
        let wake = prober.wake();
        next = tokio::select! {
            changed = lists.changed() => match changed {
                Ok(()) => {
                    let list = lists.borrow_and_update().clone();
                    prober.load(&list)
                }
                Err(_) => return,
            },
            Some(ended) = prober.tasks.join_next_with_id() => prober.ended(ended),
            () = tokio::time::sleep_until(wake.into()) => prober.tick(),
        };
    }
}

struct Prober {
    rounds: ProbeScheduler,
    /// The state that all probes of a check share, by the check's key.
    prepared: HashMap<Arc<str>, (Arc<HealthCheck>, Arc<Prepared>)>,
    /// The memory of each target, by the target's number.
    memories: HashMap<u64, Arc<Memory>>,
    tasks: JoinSet<Ended>,
    /// The probe of each task.
    probes: HashMap<Id, ProbeId>,
    /// The task of each probe in flight.
    out: HashMap<ProbeId, AbortHandle>,
    at_once: usize,
    drill: Drill,
    /// When to retry a report; `None` if the publisher is up to date.
    again: Option<Instant>,
    /// When to report the lag next.
    pulse: Instant,
    behind: Duration,
    clock: StallClock,
    /// The time of the last heartbeat: the present, as far as `rounds` is concerned.
    last_beat: Instant,
    /// The sum of all stalls at the last heartbeat.
    stalled: Duration,
}

/// The result of a probe's task.
struct Ended {
    aim: Arc<ProbeSpec>,
    outcome: ProbeResult,
    notes: Vec<ProbeDetail>,
}

/// What to do next.
#[derive(Default)]
struct Next {
    actions: Vec<SchedulerAction>,
    /// Details that probes learned, and their targets.
    noted: Vec<(Arc<ProbeSpec>, ProbeDetail)>,
}

/// The publisher has closed its channel.
struct Closed;

impl Prober {
    fn load(&mut self, list: &ProbeList) -> Next {
        let mut old = std::mem::take(&mut self.prepared);
        for aim in list.targets.iter().map(|listed| &listed.spec) {
            let key = &aim.check.key;
            if !self.prepared.contains_key(key) {
                let prepared = match old.remove(key) {
                    Some((check, prepared))
                        if check.kind == aim.check.kind && check.secrets == aim.check.secrets =>
                    {
                        prepared
                    }
                    _ => Arc::new(Prepared::new(&aim.check)),
                };
                self.prepared.insert(key.clone(), (aim.check.clone(), prepared));
            }
        }
        let (mut next, now) = (Next::default(), self.beat());
        self.rounds.set_targets(list, now, &mut next.actions);
        self.memories.retain(|target, _| self.rounds.has_target(*target));
        next
    }

    /// When something is due, unless a probe ends earlier.
    fn wake(&self) -> Instant {
        let heartbeat = (!self.out.is_empty()).then_some(self.last_beat + HEARTBEAT_INTERVAL);
        [self.rounds.next_wakeup(), self.again, heartbeat]
            .into_iter()
            .flatten()
            .fold(self.pulse, Instant::min)
    }

    /// Records a heartbeat, and returns its time. If this server was stalled since the last one, the probes in flight get that time
    /// back, so call this before `rounds` can find one of them late.
    fn beat(&mut self) -> Instant {
        let now = self.clock.beat();
        let stall = now.stalled.saturating_sub(std::mem::replace(&mut self.stalled, now.stalled));
        if !stall.is_zero() {
            self.behind = self.behind.max(stall);
            for probe in self.out.keys() {
                self.rounds.extend_deadline(*probe, stall);
            }
        }
        self.last_beat = now.at;
        now.at
    }

    fn tick(&mut self) -> Next {
        let (mut next, now) = (Next::default(), self.beat());
        let due = self.rounds.next_wakeup().unwrap_or(now);
        self.behind = self.behind.max(now.saturating_duration_since(due));
        self.rounds.tick(now, &mut next.actions);
        next
    }

    fn ended(&mut self, first: Result<(Id, Ended), JoinError>) -> Next {
        let (mut next, now) = (Next::default(), self.beat());
        self.end(first, now, &mut next);
        for _ in 1..ENDED_MAX {
            let Some(ended) = self.tasks.try_join_next_with_id() else { break };
            self.end(ended, now, &mut next);
        }
        next
    }

    fn end(&mut self, ended: Result<(Id, Ended), JoinError>, now: Instant, next: &mut Next) {
        let (task, outcome) = match ended {
            Ok((task, Ended { aim, outcome, notes })) => {
                next.noted.extend(notes.into_iter().map(|note| (aim.clone(), note)));
                (task, outcome)
            }
            // The outcome of a withdrawn probe is ignored. Any other error here is a bug in a probe, which tells
            // nothing about the target.
            Err(error) => {
                (error.id(), ProbeResult::LocalError("the probe crashed: a bug of steerdns".into()))
            }
        };
        if let Some(probe) = self.probes.remove(&task) {
            self.out.remove(&probe);
            self.rounds.complete_probe(probe, outcome, now, &mut next.actions);
        }
    }

    fn act(&mut self, next: Next, publisher: &mpsc::Sender<ProberMessage>) -> Result<(), Closed> {
        let Next { mut actions, noted } = next;
        for (aim, note) in noted {
            offer(publisher, ProberMessage::Noted(aim, note))?;
        }
        while !actions.is_empty() {
            for action in std::mem::take(&mut actions) {
                match action {
                    SchedulerAction::Start { probe, spec: aim, timeout: allowed } => {
                        self.start(probe, aim, allowed, &mut actions)
                    }
                    SchedulerAction::Cancel(probe) => {
                        if let Some(task) = self.out.get(&probe) {
                            task.abort();
                        }
                    }
                    SchedulerAction::Report(observation) => {
                        offer(publisher, ProberMessage::Seen(observation))?
                    }
                }
            }
        }
        Ok(())
    }

    /// Reports changes to the publisher if its channel has room.
    fn report(&mut self, publisher: &mpsc::Sender<ProberMessage>) -> Result<(), Closed> {
        let now = Instant::now();
        if now >= self.pulse {
            offer(publisher, ProberMessage::Pulse { at: now, behind: std::mem::take(&mut self.behind) })?;
            self.pulse = now + PULSE;
        }
        self.again = match publisher.try_reserve() {
            Ok(room) => {
                if let Some(report) = self.rounds.take_report(now) {
                    room.send(ProberMessage::Reported(report));
                }
                None
            }
            Err(TrySendError::Full(())) => Some(now + TELL_AGAIN),
            Err(TrySendError::Closed(())) => return Err(Closed),
        };
        Ok(())
    }

    fn start(
        &mut self,
        probe: ProbeId,
        aim: Arc<ProbeSpec>,
        allowed: Duration,
        actions: &mut Vec<SchedulerAction>,
    ) {
        let (drilled, now) = (self.drill.borrow().clone(), self.last_beat);
        if let Some(drilled) = drilled.filter(|drilled| drilled.affects_target(&aim.key, now)) {
            return self.rounds.complete_probe(probe, drilled.probe_result(), now, actions);
        }
        if self.out.len() >= self.at_once {
            let what = format!("{} probes are already in flight", self.at_once);
            return self.rounds.complete_probe(probe, ProbeResult::LocalError(what.into()), now, actions);
        }
        let prepared = self.prepared.get(&aim.check.key).map(|(_, prepared)| prepared.clone());
        let remembered =
            || Arc::new(Memory::of(self.rounds.tracker(&aim), aim.check.fall, self.clock.clone()));
        let memory = self.memories.entry(probe.target).or_insert_with(remembered).clone();
        let task = self.tasks.spawn(async move {
            let prepared = prepared.unwrap_or_default();
            let (outcome, notes) = once(&aim, &prepared, &memory, allowed).await;
            Ended { aim, outcome, notes }
        });
        self.probes.insert(task.id(), probe);
        self.out.insert(probe, task);
    }
}

/// Sends a message that may be dropped.
fn offer(publisher: &mpsc::Sender<ProberMessage>, what: ProberMessage) -> Result<(), Closed> {
    match publisher.try_send(what) {
        Ok(()) | Err(TrySendError::Full(_)) => Ok(()),
        Err(TrySendError::Closed(_)) => Err(Closed),
    }
}
