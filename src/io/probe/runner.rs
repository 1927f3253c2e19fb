//! The prober task: executes the actions of [`ProbeScheduler`] and reports to the publisher. It never blocks
//! on the publisher: while the channel is full, changes accumulate for the next report.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};

use super::check_state::SharedCheckState;
use super::resolve::LookupState;
use super::stall_clock::StallClock;
use super::target_state::TargetProbeState;
use super::{ProbeOutput, run_until_result};
use crate::subprocess::wait_for_spawns;
use steerdns_core::health::check::HealthCheck;
use steerdns_core::health::drill::DrilledNodes;
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::scheduler::{
    HealthReport, ProbeId, ProbeList, ProbeScheduler, SchedulerAction, TargetResult,
};
use steerdns_core::health::stalls::HEARTBEAT_INTERVAL;
use steerdns_core::health::target::{NamedHost, ProbeSpec};
use steerdns_core::health::verdict::ProbeResult;

/// The default limit on probes in flight, each of which uses a file descriptor. It is enough for 4096 down
/// targets, which each have one probe in flight, and for as many healthy targets as a machine can probe.
pub const DEFAULT_MAX_IN_FLIGHT: usize = 4096;
/// Delay before retrying a report when the publisher's channel is full.
const REPORT_RETRY_DELAY: Duration = Duration::from_millis(10);
/// How often the prober reports its lag.
const LAG_REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How long probe results may wait, so that the publisher wakes up once for many. A change of state never
/// waits.
const MAX_OBSERVATION_DELAY: Duration = Duration::from_millis(100);
/// Maximum number of probe results processed before the next report.
const MAX_RESULTS_PER_BATCH: usize = 256;
/// Maximum number of probes that start together. The next ones wait until the runtime has run these, so a prober
/// that is short of CPU time probes less often. Otherwise probes would time out in its own run queue.
const MAX_STARTS_PER_BATCH: u16 = 32;

/// Watches the nodes of the current drill, if there is one.
pub type DrillReceiver = watch::Receiver<Option<Arc<DrilledNodes>>>;

/// A message from the prober to the publisher.
#[derive(Clone, Debug)]
pub enum ProberMessage {
    /// Targets whose state has changed.
    StateReport(HealthReport),
    /// A probe result, for metrics and measurements. Dropped if the channel is full.
    Observation(TargetResult),
    /// A detail that a probe collected. Dropped if the channel is full, since the next probe collects it
    /// again.
    Detail(Arc<ProbeSpec>, ProbeDetail),
    /// A liveness signal, sent once per second.
    Heartbeat {
        sent_at: Instant,
        /// The longest delay of a due probe or verdict since the previous message of this kind.
        max_lag: Duration,
    },
}

/// Probes the targets in `lists`. Switches to each new list immediately; targets that remain keep their
/// probes in flight. When either channel is closed, cancels all probes and returns.
///
/// A probe over `max_in_flight` is a local error. During a `drill`, probes of the affected nodes fail without
/// being sent.
pub async fn run_prober(
    mut lists: watch::Receiver<Arc<ProbeList>>,
    drill: DrillReceiver,
    publisher: mpsc::Sender<ProberMessage>,
    max_in_flight: usize,
) {
    let now = Instant::now();
    let mut prober = ProbeRunner {
        scheduler: ProbeScheduler::new(now),
        check_states: HashMap::new(),
        target_states: HashMap::new(),
        lookups: HashMap::new(),
        tasks: JoinSet::new(),
        load_reads: JoinSet::new(),
        start_permits: Arc::new(Semaphore::new(MAX_STARTS_PER_BATCH.into())),
        probe_by_task: HashMap::new(),
        in_flight: HashMap::new(),
        max_in_flight,
        drill,
        observations: Vec::new(),
        retry_report_at: None,
        next_lag_report: now + LAG_REPORT_INTERVAL,
        max_lag: Duration::ZERO,
        clock: StallClock::default(),
        last_heartbeat: now,
        total_stalled: Duration::ZERO,
    };

    let first = lists.borrow_and_update().clone();
    let mut work = prober.load_targets(&first);
    loop {
        if prober.execute_work(work, &publisher).and_then(|()| prober.send_report(&publisher)).is_err() {
            break;
        }
        if prober.in_flight.is_empty() {
            prober.clock.suspend();
        }

        let wakeup = prober.next_wakeup();
        work = tokio::select! {
            changed = lists.changed() => match changed {
                Ok(()) => {
                    let list = lists.borrow_and_update().clone();
                    prober.load_targets(&list)
                }
                Err(_) => break,
            },
            Some(joined) = prober.tasks.join_next_with_id() => prober.collect_finished(joined),
            Some(details) = prober.load_reads.join_next() => {
                PendingWork { details: details.unwrap_or_default(), ..PendingWork::default() }
            }
            () = wait_for_next_batch(wakeup, &prober.start_permits) => prober.handle_timer(),
        };
    }

    prober.tasks.shutdown().await;
    wait_for_spawns().await;
}

async fn wait_for_next_batch(due: Instant, start_permits: &Semaphore) {
    tokio::time::sleep_until(due.into()).await;
    drop(start_permits.acquire_many(MAX_STARTS_PER_BATCH.into()).await);
}

struct ProbeRunner {
    scheduler: ProbeScheduler,
    /// The shared state of each check, by check key.
    check_states: HashMap<Arc<str>, (Arc<HealthCheck>, Arc<SharedCheckState>)>,
    /// The state of each target, by target number.
    target_states: HashMap<u64, Arc<TargetProbeState>>,
    /// The lookups of each hostname, which outlive a change of its check.
    lookups: HashMap<NamedHost, Arc<Mutex<LookupState>>>,
    tasks: JoinSet<FinishedProbe>,
    /// Tasks that read the load from the response to a finished probe. They may use half of `max_in_flight`.
    load_reads: JoinSet<Vec<(Arc<ProbeSpec>, ProbeDetail)>>,
    /// A probe holds one of these until it first runs.
    start_permits: Arc<Semaphore>,
    /// The probe that each task runs.
    probe_by_task: HashMap<Id, ProbeId>,
    /// The task of each probe in flight.
    in_flight: HashMap<ProbeId, AbortHandle>,
    max_in_flight: usize,
    drill: DrillReceiver,
    /// The probe results that have not been sent yet, oldest first.
    observations: Vec<TargetResult>,
    /// When to retry a report, or `None` if the publisher is up to date.
    retry_report_at: Option<Instant>,
    next_lag_report: Instant,
    max_lag: Duration,
    clock: StallClock,
    /// The time of the last heartbeat, which `scheduler` treats as the current time.
    last_heartbeat: Instant,
    /// The total stall time as of the last heartbeat.
    total_stalled: Duration,
}

struct FinishedProbe {
    spec: Arc<ProbeSpec>,
    target_state: Arc<TargetProbeState>,
    output: ProbeOutput,
}

/// Actions to execute and details to forward.
#[derive(Default)]
struct PendingWork {
    actions: Vec<SchedulerAction>,
    /// Details that probes collected, each with its target.
    details: Vec<(Arc<ProbeSpec>, ProbeDetail)>,
}

struct ChannelClosedError;

impl ProbeRunner {
    /// Switches to a new list. Reuses the state of unchanged checks, and drops the state of removed targets.
    fn load_targets(&mut self, list: &ProbeList) -> PendingWork {
        let now = self.record_heartbeat();
        let mut old = std::mem::take(&mut self.check_states);
        for entry in &list.targets {
            let spec = &entry.spec;
            let key = &spec.check.key;
            if !self.check_states.contains_key(key) {
                let check_state = match old.remove(key) {
                    Some((check, check_state))
                        if check.kind == spec.check.kind && check.secrets == spec.check.secrets =>
                    {
                        check_state
                    }
                    _ => Arc::new(SharedCheckState::new(&spec.check)),
                };
                self.check_states.insert(key.clone(), (spec.check.clone(), check_state));
            }
            self.check_states[key].1.lock_stream_monitor().add_target(entry, now);
        }
        let mut work = PendingWork::default();
        let now = self.record_heartbeat();
        self.scheduler.set_targets(list, now, &mut work.actions);
        self.target_states.retain(|target, _| self.scheduler.has_target(*target));

        let hostnames: HashSet<&NamedHost> =
            list.targets.iter().filter_map(|entry| entry.spec.named_host.as_deref()).collect();
        self.lookups.retain(|hostname, _| hostnames.contains(hostname));
        work
    }

    /// Returns the earliest of the scheduler's next timer, the next report and the next stall check.
    fn next_wakeup(&self) -> Instant {
        let heartbeat = (!self.in_flight.is_empty()).then_some(self.last_heartbeat + HEARTBEAT_INTERVAL);
        [self.scheduler.next_wakeup(), self.retry_report_at, heartbeat, self.observations_due_at()]
            .into_iter()
            .flatten()
            .fold(self.next_lag_report, Instant::min)
    }

    fn observations_due_at(&self) -> Option<Instant> {
        self.observations.first().map(|oldest| oldest.timed.timestamp + MAX_OBSERVATION_DELAY)
    }

    /// Returns the current time. If a gap since the last call shows a stall, extends the deadlines of the
    /// probes in flight by that time. Call this before the scheduler can mark any of them as late.
    fn record_heartbeat(&mut self) -> Instant {
        let now = self.clock.record_heartbeat();
        let stall =
            now.total_stalled.saturating_sub(std::mem::replace(&mut self.total_stalled, now.total_stalled));
        if !stall.is_zero() {
            self.max_lag = self.max_lag.max(stall);
            for probe in self.in_flight.keys() {
                self.scheduler.extend_deadline(*probe, stall);
            }
        }
        self.last_heartbeat = now.time;
        now.time
    }

    /// Advances the scheduler to the current time. Also records how late the timer fired.
    fn handle_timer(&mut self) -> PendingWork {
        let mut work = PendingWork::default();
        let now = self.record_heartbeat();
        let due = self.scheduler.next_wakeup().unwrap_or(now);
        self.max_lag = self.max_lag.max(now.saturating_duration_since(due));
        self.scheduler.tick_at_most(MAX_STARTS_PER_BATCH.into(), now, &mut work.actions);
        work
    }

    /// Passes `first` and any other ready results to the scheduler, up to [`MAX_RESULTS_PER_BATCH`] in total.
    fn collect_finished(&mut self, first: Result<(Id, FinishedProbe), JoinError>) -> PendingWork {
        let mut work = PendingWork::default();
        let now = self.record_heartbeat();
        self.record_finished(first, now, &mut work);
        for _ in 1..MAX_RESULTS_PER_BATCH {
            let Some(joined) = self.tasks.try_join_next_with_id() else { break };
            self.record_finished(joined, now, &mut work);
        }
        work
    }

    /// A panic counts as a local error. Adds the scheduler's follow-up actions and the probe's details to
    /// `work`.
    fn record_finished(
        &mut self,
        joined: Result<(Id, FinishedProbe), JoinError>,
        now: Instant,
        work: &mut PendingWork,
    ) {
        let (task, result) = match joined {
            Ok((task, finished)) => {
                if let Some(count) = finished.output.address_count
                    && let Some(probe) = self.probe_by_task.get(&task)
                {
                    self.scheduler.set_address_count(*probe, count);
                }
                (task, self.collect_details(finished, work))
            }
            // The result of a canceled probe is ignored. Any other error here is a bug in a probe and reveals
            // nothing about the target.
            Err(error) => {
                (error.id(), ProbeResult::Local("probe panicked; this is a bug in steerdns".into()))
            }
        };
        if let Some(probe) = self.probe_by_task.remove(&task) {
            self.in_flight.remove(&probe);
            self.scheduler.complete_probe(probe, result, now, &mut work.actions);
        }
    }

    /// Adds the probe's details to `work`, starts to read any pending load, and returns the probe's result.
    fn collect_details(&mut self, finished: FinishedProbe, work: &mut PendingWork) -> ProbeResult {
        let FinishedProbe { spec, target_state, mut output } = finished;
        match output.pending_load {
            Some(load) if 2 * self.load_reads.len() >= self.max_in_flight => {
                output.details.extend(load.fail("too many response bodies are being read"));
            }
            Some(load) => {
                let spec = Arc::clone(&spec);
                self.load_reads.spawn(async move {
                    let details = load.read(&target_state).await;
                    details.into_iter().map(|detail| (Arc::clone(&spec), detail)).collect()
                });
            }
            None => {}
        }

        work.details.extend(output.details.into_iter().map(|detail| (Arc::clone(&spec), detail)));
        output.result
    }

    /// Sends the details in `work` to `publisher`, then executes its actions and any that follow from them.
    fn execute_work(
        &mut self,
        work: PendingWork,
        publisher: &mpsc::Sender<ProberMessage>,
    ) -> Result<(), ChannelClosedError> {
        let PendingWork { mut actions, details } = work;
        for (spec, detail) in details {
            send_best_effort(publisher, ProberMessage::Detail(spec, detail))?;
        }
        while !actions.is_empty() {
            for action in std::mem::take(&mut actions) {
                match action {
                    SchedulerAction::Start { probe, spec, timeout, turn } => {
                        self.start_probe(probe, spec, timeout, turn, &mut actions)
                    }
                    SchedulerAction::Cancel(probe) => {
                        if let Some(task) = self.in_flight.get(&probe) {
                            task.abort();
                        }
                    }
                    SchedulerAction::Report(observation) => self.observations.push(observation),
                }
            }
        }
        Ok(())
    }

    /// Sends any health changes and, if it is due, the lag report. If the channel is full, schedules a retry
    /// for the changes.
    fn send_report(&mut self, publisher: &mpsc::Sender<ProberMessage>) -> Result<(), ChannelClosedError> {
        let now = Instant::now();
        if now >= self.next_lag_report {
            send_best_effort(
                publisher,
                ProberMessage::Heartbeat { sent_at: now, max_lag: std::mem::take(&mut self.max_lag) },
            )?;
            self.next_lag_report = now + LAG_REPORT_INTERVAL;
        }
        if self.observations_due_at().is_some_and(|due| due <= now) {
            self.send_observations(publisher)?;
        }
        self.retry_report_at = match publisher.try_reserve() {
            Ok(permit) => {
                if let Some(report) = self.scheduler.take_report(now) {
                    self.send_observations(publisher)?;
                    permit.send(ProberMessage::StateReport(report));
                }
                None
            }
            Err(TrySendError::Full(())) => Some(now + REPORT_RETRY_DELAY),
            Err(TrySendError::Closed(())) => return Err(ChannelClosedError),
        };
        Ok(())
    }

    fn send_observations(
        &mut self,
        publisher: &mpsc::Sender<ProberMessage>,
    ) -> Result<(), ChannelClosedError> {
        let mut messages = self.observations.drain(..).map(ProberMessage::Observation);
        messages.try_for_each(|message| send_best_effort(publisher, message))
    }

    /// If the node is in a drill or too many probes are in flight, reports a result to the scheduler
    /// immediately instead, and adds its follow-up actions to `actions`.
    fn start_probe(
        &mut self,
        probe: ProbeId,
        spec: Arc<ProbeSpec>,
        timeout: Duration,
        turn: usize,
        actions: &mut Vec<SchedulerAction>,
    ) {
        let drilled = self.drill.borrow().clone();
        let now = self.last_heartbeat;
        if let Some(drilled) = drilled.filter(|drilled| drilled.affects_target(&spec.key, now)) {
            return self.scheduler.complete_probe(probe, drilled.probe_result(), now, actions);
        }
        if self.in_flight.len() + self.load_reads.len() >= self.max_in_flight {
            let message = format!("limit of {} concurrent probes reached", self.max_in_flight);
            return self.scheduler.complete_probe(probe, ProbeResult::Local(message.into()), now, actions);
        }
        let check_state = self.check_states.get(&spec.check.key).map(|(_, check_state)| check_state.clone());
        let new_state = || {
            let mut state =
                TargetProbeState::new(self.scheduler.tracker(&spec), spec.check.fall, self.clock.clone());
            if let Some(hostname) = spec.named_host.as_deref() {
                state.lookup = Arc::clone(self.lookups.entry(hostname.clone()).or_default());
            }
            Arc::new(state)
        };
        let target_state = self.target_states.entry(probe.target).or_insert_with(new_state).clone();
        target_state.set_prior_status(self.scheduler.prior_status(probe));
        let permit = Arc::clone(&self.start_permits).try_acquire_owned();
        let task = self.tasks.spawn(async move {
            drop(permit);
            let check_state = check_state.unwrap_or_default();
            let output = run_until_result(&spec, &check_state, &target_state, timeout, turn).await;
            FinishedProbe { spec, target_state, output }
        });
        self.probe_by_task.insert(task.id(), probe);
        self.in_flight.insert(probe, task);
    }
}

/// Drops `message` if the channel is full. Fails only if it is closed.
fn send_best_effort(
    publisher: &mpsc::Sender<ProberMessage>,
    message: ProberMessage,
) -> Result<(), ChannelClosedError> {
    match publisher.try_send(message) {
        Ok(()) | Err(TrySendError::Full(_)) => Ok(()),
        Err(TrySendError::Closed(_)) => Err(ChannelClosedError),
    }
}
