//! The thread that compares each Snapshot with the one before, and writes outages and moves to the history.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Instant;

use super::countries::Locator;
use super::{Historian, Written};
use crate::base::lock::lock_ignore_poison;
use crate::files::server::ServerConfig;
use crate::health::target::ProbeSpec;
use crate::health::verdict::FailureTimeline;
use crate::insight::history::entry::{CHECKPOINT_INTERVAL, HISTORY_HEARTBEAT_INTERVAL, HistoryEvent};
use crate::insight::history::outages::OutageTracker;
use crate::insight::history::period::ClockReading;
use crate::insight::history::traffic_shifts::{TrafficShiftChange, TrafficShiftTracker};
use crate::io::clock::{duration_to_millis, unix_now};
use crate::io::state::MAX_HISTORY_BYTES;
use crate::server::shared::Shared;
use crate::server::threads::{courteous, named};
use crate::serving::publisher::changes::StateChanges;
use crate::serving::snapshot::Snapshot;

/// The most Snapshots that wait; each keeps the pools that changed with it in memory. Beyond that the newest replaces the one before.
const SNAPSHOTS_MAX: usize = 256;
/// The most deaths that wait with one Snapshot. Beyond that, outages lack the time of their last good probe.
const DEATHS_MAX: usize = 100_000;
/// All that goes on is written again after so many octets, so that it is still in the history when older files are deleted.
const RESTATED_OCTETS: u64 = MAX_HISTORY_BYTES / 2;

/// Hands Snapshots to the thread that records them.
#[derive(Debug)]
pub(in crate::server) struct Recording {
    inbox: Arc<Inbox>,
    historian: Arc<Historian>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Debug, Default)]
struct Inbox {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Waiting {
    turns: VecDeque<Turn>,
    is_ending: bool,
}

/// What a turn of the publisher brought.
#[derive(Debug)]
struct Turn {
    snapshot: Arc<Snapshot>,
    at: ClockReading,
    deaths: Vec<(Arc<ProbeSpec>, FailureTimeline)>,
    /// When the first Snapshot came that this one replaced in the queue.
    skipped_ms: Option<u64>,
}

fn now() -> ClockReading {
    ClockReading { instant: Instant::now(), unix_ms: duration_to_millis(unix_now()) }
}

impl Recording {
    /// Starts to write the history, and the thread, which begins with the Snapshot in force.
    pub(in crate::server) fn start(
        Shared { live, stats, historian, state, .. }: &Shared,
        server: &ServerConfig,
    ) -> Recording {
        historian.open(server, stats);
        let inbox = Arc::<Inbox>::default();
        let recorder = Recorder {
            historian: Arc::clone(historian),
            locator: Locator::start(historian, stats, state.clone()),
            outages: OutageTracker::default(),
            moves: TrafficShiftTracker::default(),
            alive: Instant::now(),
            restated: (Instant::now(), Written::default()),
        };
        let own = Arc::clone(&inbox);
        let thread = Mutex::new(Some(named("recording", move || recorder.run(&own))));
        let recording = Recording { inbox, historian: Arc::clone(historian), thread };
        recording.published(Arc::clone(&live.load()), &StateChanges::default());
        recording
    }

    /// Takes the Snapshot in force, and the News that came with it. Never waits for the thread's work.
    pub(in crate::server) fn published(&self, snapshot: Arc<Snapshot>, news: &StateChanges) {
        let deaths =
            news.verdicts.iter().filter_map(|turned| Some((Arc::clone(&turned.spec), turned.failure?)));
        let mut turn = Turn { snapshot, at: now(), deaths: deaths.collect(), skipped_ms: None };
        let mut waiting = lock_ignore_poison(&self.inbox.waiting);
        let is_full = waiting.turns.len() >= SNAPSHOTS_MAX;
        if let Some(skipped) = is_full.then(|| waiting.turns.pop_back()).flatten() {
            let newer = std::mem::replace(&mut turn.deaths, skipped.deaths);
            let room = DEATHS_MAX.saturating_sub(turn.deaths.len());
            turn.deaths.extend(newer.into_iter().take(room));
            turn.skipped_ms = skipped.skipped_ms.or(Some(skipped.at.unix_ms));
        }
        waiting.turns.push_back(turn);
        self.inbox.changed.notify_one();
    }

    /// Records the Snapshots that wait, and ends the history of this life.
    pub(in crate::server) fn end(&self) {
        lock_ignore_poison(&self.inbox.waiting).is_ending = true;
        self.inbox.changed.notify_one();
        let thread = lock_ignore_poison(&self.thread).take();
        if let Some(thread) = thread {
            let _ = thread.join();
        }
        self.historian.end();
    }
}

/// The state of the thread.
struct Recorder {
    historian: Arc<Historian>,
    locator: Locator,
    outages: OutageTracker,
    moves: TrafficShiftTracker,
    /// When [`HistoryEvent::Alive`] was last written.
    alive: Instant,
    /// When all that goes on was last written, and what the history had taken after that.
    restated: (Instant, Written),
}

impl Recorder {
    fn run(mut self, inbox: &Inbox) {
        courteous();
        loop {
            let alive = self.alive + HISTORY_HEARTBEAT_INTERVAL;
            let left = self
                .moves
                .next_scan_at()
                .map_or(alive, |due| due.min(alive))
                .saturating_duration_since(Instant::now());
            let is_idle = |waiting: &mut Waiting| waiting.turns.is_empty() && !waiting.is_ending;
            let waited = inbox.changed.wait_timeout_while(lock_ignore_poison(&inbox.waiting), left, is_idle);
            let (mut waiting, _) = waited.unwrap_or_else(PoisonError::into_inner);
            let (turn, is_ending) = (waiting.turns.pop_front(), waiting.is_ending);
            drop(waiting);
            match turn {
                Some(turn) => self.see(turn),
                None if is_ending => return,
                None => self.look_at_moves(now()),
            }
            self.keep_up(Instant::now());
        }
    }

    fn see(&mut self, Turn { snapshot, at, deaths, skipped_ms }: Turn) {
        self.historian.add_all(skipped_ms.map(|since_ms| HistoryEvent::Skipped { since_ms }));
        // Moves that had to wait are those of the last Snapshot.
        self.look_at_moves(at);
        self.moves.observe_snapshot(&snapshot, at);
        self.outages.record_failures(deaths, at.instant);
        let outages = self.outages.observe_snapshot(&snapshot, self.moves.fail_open_pools(), at);
        self.historian.add_all(outages.into_iter().map(|outage| HistoryEvent::Outage(outage.into())));
        self.look_at_moves(at);
    }

    fn look_at_moves(&mut self, now: ClockReading) {
        for TrafficShiftChange { state, clients } in self.moves.poll_changes(now) {
            self.historian.add(HistoryEvent::Move(state.clone().into()));
            if let Some(clients) = clients {
                self.locator.locate(state, clients);
            }
        }
    }

    /// Writes that the server lives; and all that goes on, where earlier entries about it are old or may be lost.
    fn keep_up(&mut self, now: Instant) {
        if now >= self.alive + HISTORY_HEARTBEAT_INTERVAL {
            self.alive = now;
            self.historian.add(HistoryEvent::Alive);
        }
        let ((then, before), written) = (self.restated, self.historian.written());
        let has_lost = written.gaps > before.gaps;
        if !has_lost && now < then + CHECKPOINT_INTERVAL && written.octets < before.octets + RESTATED_OCTETS {
            return;
        }
        let outages =
            self.outages.ongoing_outages().map(|outage| HistoryEvent::Outage(outage.clone().into()));
        let moves = self.moves.ongoing_shifts().map(|state| HistoryEvent::Move(state.clone().into()));
        self.historian.add_all([HistoryEvent::Checkpoint].into_iter().chain(moves).chain(outages));
        // If this alone overflows the queue, the gap that it leaves must not cause the next time.
        let overflowed = u64::from(lock_ignore_poison(&self.historian.waiting).dropped.is_some());
        let written = self.historian.written();
        self.restated = (now, Written { gaps: written.gaps + overflowed, ..written });
    }
}
