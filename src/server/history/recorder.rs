//! A thread that compares each snapshot with the previous one, and records outages, traffic moves and troubled
//! paths in the history.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::countries::MoveLocator;
use super::{HistoryCounters, HistoryWriter};
use crate::process::threads::{lower_thread_priority, spawn_named};
use crate::stats::ServerStats;
use steerdns_config::server::ServerConfig;
use steerdns_core::authority::publisher::changes::StateChanges;
use steerdns_core::authority::snapshot::{Snapshot, SnapshotCell};
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::time::duration_to_millis;
use steerdns_core::health::target::ProbeSpec;
use steerdns_core::health::verdict::FailureTimeline;
use steerdns_core::observability::history::entry::{
    CHECKPOINT_INTERVAL, HISTORY_HEARTBEAT_INTERVAL, HistoryEvent,
};
use steerdns_core::observability::history::outages::OutageTracker;
use steerdns_core::observability::history::path_incidents::PathIncidentTracker;
use steerdns_core::observability::history::period::ClockReading;
use steerdns_core::observability::history::traffic_shifts::{TrafficShiftChange, TrafficShiftTracker};
use steerdns_io::clock::unix_now;
use steerdns_io::state::MAX_HISTORY_BYTES;

/// The maximum number of queued snapshots, each of which keeps its changed pools in memory. Beyond that, a
/// new snapshot replaces the last one queued.
const MAX_QUEUED_SNAPSHOTS: usize = 256;
/// The maximum number of failures queued with one snapshot. Beyond that, outages lack the time of their last
/// successful probe.
const MAX_QUEUED_FAILURES: usize = 100_000;
/// Ongoing outages and moves are recorded again after this many bytes, so that they survive the deletion of
/// older files.
const CHECKPOINT_INTERVAL_BYTES: u64 = MAX_HISTORY_BYTES / 2;
/// The minimum time between two readings of the answer counters, each of which sums those of all threads.
const MIN_COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// A handle that sends snapshots to the recorder thread.
#[derive(Debug)]
pub(crate) struct RecorderHandle {
    inbox: Arc<RecorderInbox>,
    history: Arc<HistoryWriter>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Debug, Default)]
struct RecorderInbox {
    queue: Mutex<RecorderQueue>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct RecorderQueue {
    updates: VecDeque<SnapshotUpdate>,
    is_stopping: bool,
}

/// One snapshot from the publisher, with the failures that came with it.
#[derive(Debug)]
struct SnapshotUpdate {
    snapshot: Arc<Snapshot>,
    time: ClockReading,
    failures: Vec<(Arc<ProbeSpec>, FailureTimeline)>,
    /// When the first snapshot that this one replaced in the queue arrived.
    skipped_since_ms: Option<u64>,
}

fn read_clocks() -> ClockReading {
    ClockReading { instant: Instant::now(), unix_ms: duration_to_millis(unix_now()) }
}

impl RecorderHandle {
    /// Starts writing the history to disk, and starts the recorder thread with the current snapshot.
    pub(crate) fn start(
        snapshot_cell: &Arc<SnapshotCell>,
        stats: &Arc<ServerStats>,
        history: &Arc<HistoryWriter>,
        server: &ServerConfig,
    ) -> RecorderHandle {
        history.start_writing(server, stats);
        let inbox = Arc::<RecorderInbox>::default();
        let recorder = HistoryRecorder {
            history: Arc::clone(history),
            stats: Arc::clone(stats),
            last_count: None,
            locator: MoveLocator::start(history, stats),
            outages: OutageTracker::default(),
            moves: TrafficShiftTracker::default(),
            paths: PathIncidentTracker::default(),
            last_heartbeat: Instant::now(),
            last_checkpoint: (Instant::now(), HistoryCounters::default()),
        };
        let thread_inbox = Arc::clone(&inbox);
        let thread = Mutex::new(Some(spawn_named("recording", move || recorder.run(&thread_inbox))));
        let handle = RecorderHandle { inbox, history: Arc::clone(history), thread };
        handle.queue_snapshot(Arc::clone(&snapshot_cell.load()), &StateChanges::default());
        handle
    }

    /// Also queues the node failures in `changes`. Never waits for the recorder thread.
    pub(crate) fn queue_snapshot(&self, snapshot: Arc<Snapshot>, changes: &StateChanges) {
        let failures =
            changes.verdicts.iter().filter_map(|change| Some((Arc::clone(&change.spec), change.failure?)));
        let mut update = SnapshotUpdate {
            snapshot,
            time: read_clocks(),
            failures: failures.collect(),
            skipped_since_ms: None,
        };
        let mut queue = lock_ignore_poison(&self.inbox.queue);
        let is_full = queue.updates.len() >= MAX_QUEUED_SNAPSHOTS;
        if let Some(skipped) = is_full.then(|| queue.updates.pop_back()).flatten() {
            let newer = std::mem::replace(&mut update.failures, skipped.failures);
            let space = MAX_QUEUED_FAILURES.saturating_sub(update.failures.len());
            update.failures.extend(newer.into_iter().take(space));
            update.skipped_since_ms = skipped.skipped_since_ms.or(Some(skipped.time.unix_ms));
        }
        queue.updates.push_back(update);
        self.inbox.changed.notify_one();
    }

    /// Waits until the queued snapshots are recorded, then records the server's stop and closes the history.
    pub(crate) fn shutdown(&self) {
        lock_ignore_poison(&self.inbox.queue).is_stopping = true;
        self.inbox.changed.notify_one();
        let thread = lock_ignore_poison(&self.thread).take();
        if let Some(thread) = thread {
            let _ = thread.join();
        }
        self.history.shutdown();
    }
}

struct HistoryRecorder {
    history: Arc<HistoryWriter>,
    stats: Arc<ServerStats>,
    /// When the answer counters were last read.
    last_count: Option<Instant>,
    locator: MoveLocator,
    outages: OutageTracker,
    moves: TrafficShiftTracker,
    paths: PathIncidentTracker,
    /// When [`HistoryEvent::Alive`] was last written.
    last_heartbeat: Instant,
    /// When ongoing outages and moves were last recorded, and the history's counters right after that.
    last_checkpoint: (Instant, HistoryCounters),
}

impl HistoryRecorder {
    /// Runs at reduced thread priority. Returns once a stop is requested and `inbox` is empty.
    fn run(mut self, inbox: &RecorderInbox) {
        lower_thread_priority();
        loop {
            let next_heartbeat = self.last_heartbeat + HISTORY_HEARTBEAT_INTERVAL;
            let timeout = self
                .moves
                .next_scan_at()
                .map_or(next_heartbeat, |due| due.min(next_heartbeat))
                .saturating_duration_since(Instant::now());
            let is_idle = |queue: &mut RecorderQueue| queue.updates.is_empty() && !queue.is_stopping;
            let waited = inbox.changed.wait_timeout_while(lock_ignore_poison(&inbox.queue), timeout, is_idle);
            let (mut queue, _) = waited.unwrap_or_else(PoisonError::into_inner);
            let update = queue.updates.pop_front();
            let is_stopping = queue.is_stopping;
            drop(queue);
            match update {
                Some(update) => self.process_update(update),
                None if is_stopping => return,
                None => self.record_due_moves(read_clocks()),
            }
            self.write_periodic_entries(Instant::now());
        }
    }

    fn process_update(
        &mut self,
        SnapshotUpdate { snapshot, time, failures, skipped_since_ms }: SnapshotUpdate,
    ) {
        self.history.record_all(skipped_since_ms.map(|since_ms| HistoryEvent::Skipped { since_ms }));
        // Deferred moves belong to the previous snapshot.
        self.record_due_moves(time);
        self.moves.observe_snapshot(&snapshot, time);
        self.outages.record_failures(failures, time.instant);
        let outages = self.outages.observe_snapshot(&snapshot, self.moves.fail_open_pools(), time);
        self.history.record_all(outages.into_iter().map(|outage| HistoryEvent::Outage(outage.into())));
        self.record_due_moves(time);

        let changes = self.paths.observe_plan(&snapshot.plan, time.unix_ms);
        self.history
            .record_all(changes.incidents.into_iter().map(|incident| HistoryEvent::Path(incident.into())));
        for event in &changes.events {
            self.stats.events().publish(unix_now(), event);
        }
    }

    /// Records the moves whose start, change or end is due at `now`, and queues a lookup of their clients'
    /// countries.
    fn record_due_moves(&mut self, now: ClockReading) {
        if self.moves.next_scan_at().is_some_and(|due| due <= now.instant) {
            self.count_answers(Instant::now());
            self.moves.recent_networks = self.stats.metrics.recent_client_networks(now.unix_ms / 1000);
        }
        for TrafficShiftChange { state, clients } in self.moves.poll_changes(now) {
            self.history.record(HistoryEvent::Move(state.clone().into()));
            if let Some(clients) = clients {
                self.locator.queue_move(state, clients);
            }
        }
    }

    /// Samples the answer counters, so that a later move has a share of queries. Also records the query rate
    /// when it is due.
    fn count_answers(&mut self, now: Instant) {
        if self.last_count.is_some_and(|last| now < last + MIN_COUNT_INTERVAL) {
            return;
        }
        self.last_count = Some(now);
        let rate = self.moves.record_answer_counts(self.stats.metrics.steered_answers_with_reasons(), now);
        self.history.record_all(rate.map(|queries_per_s| HistoryEvent::Traffic { queries_per_s }));
    }

    /// Writes a heartbeat when one is due. Also repeats all ongoing outages, moves and paths if their entries are
    /// old or may have been lost.
    fn write_periodic_entries(&mut self, now: Instant) {
        if now >= self.last_heartbeat + HISTORY_HEARTBEAT_INTERVAL {
            self.last_heartbeat = now;
            self.history.record(HistoryEvent::Alive);
            self.count_answers(now);
        }
        let (checkpoint_at, before) = self.last_checkpoint;
        let counters = self.history.counters();
        let has_lost = counters.gaps > before.gaps;
        if !has_lost
            && now < checkpoint_at + CHECKPOINT_INTERVAL
            && counters.bytes < before.bytes + CHECKPOINT_INTERVAL_BYTES
        {
            return;
        }
        let outages =
            self.outages.ongoing_outages().map(|outage| HistoryEvent::Outage(outage.clone().into()));
        let moves = self.moves.ongoing_shifts().map(|state| HistoryEvent::Move(state.clone().into()));
        let paths =
            self.paths.ongoing_incidents().map(|incident| HistoryEvent::Path(incident.clone().into()));
        self.history
            .record_all([HistoryEvent::Checkpoint].into_iter().chain(moves).chain(paths).chain(outages));
        // If this checkpoint itself overflows the queue, the resulting gap must not trigger another one.
        let overflowed = u64::from(lock_ignore_poison(&self.history.queue).dropped.is_some());
        let counters = self.history.counters();
        self.last_checkpoint = (now, HistoryCounters { gaps: counters.gaps + overflowed, ..counters });
    }
}
