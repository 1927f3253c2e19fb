//! The cold lane: steered questions that wait for the first probes, answers that lack a signature, explanations (`_why`), and UPDATE.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::auth_log::log_auth_failures;
use super::writing::Writing;
use crate::dns::wire::edns::{EDE_OTHER, ExtendedError};
use crate::dns::wire::name::Name;
use crate::dns::wire::query::rcode;
use crate::insight::why_txt::answer_why_query;

use crate::io::net::deferred::SlowPathJob;
use crate::io::net::handler::CachedClock;
use crate::places::cluster::IpFamily;
use crate::server::stats::Stats;
use crate::serving::answer::counters::{QueryCounters, QueryEvent};
use crate::serving::answer::query_tap::QueryOutcome;
use crate::serving::answer::respond::respond;
use crate::serving::answer::worker::{
    QueryTime, ReplyAction, Transport, UpdateResponse, WhyExplanation, Worker,
};
use crate::serving::publisher::WARMUP_MAX;
use crate::serving::snapshot::{Snapshot, SnapshotCell};

/// Questions that may wait. The answering threads count further ones, and drop them or, over TCP, answer SERVFAIL.
pub(super) const ERRANDS: usize = 4096;
/// How often the lane checks whether the first probes have ended.
const LOOK: Duration = Duration::from_millis(10);
/// How many explanations run at a time. Questions that lack only a signature do not wait for them.
const EXPLAINING_MAX: usize = 4;
/// How many explanations wait for their turn. Further ones are dropped.
const WAITING_MAX: usize = 64;
/// How many UPDATEs run at a time: each waits for the disk, and for the fleet's other servers.
const UPDATING_MAX: usize = 512;
/// The answer to an UPDATE beyond [`UPDATING_MAX`].
const BUSY: UpdateResponse = UpdateResponse {
    rcode: rcode::SERVFAIL,
    error: Some(&ExtendedError { code: EDE_OTHER, text: "too many UPDATEs are under way: try again" }),
};
/// The longest DNS message.
const MESSAGE: usize = 65_535;

/// Answers questions one after the other. Explanations and UPDATEs need the disk: they run beside that.
pub(super) async fn serve(
    mut errands: mpsc::Receiver<SlowPathJob>,
    live: Arc<SnapshotCell>,
    stats: Arc<Stats>,
    writing: Writing,
    worker: Worker,
) {
    tokio::spawn(log_auth_failures(Arc::clone(stats.auth_failures())));
    let tallies = Tallies { stats: Arc::clone(&stats), of: HashMap::new() };
    let (found, mut all_found) = mpsc::channel::<Found>(EXPLAINING_MAX + UPDATING_MAX);
    let explaining = Arc::new(Semaphore::new(EXPLAINING_MAX));
    let beginning = Beginning { stats, writing, found, updating: Arc::new(Semaphore::new(UPDATING_MAX)) };
    let worker = Worker { may_sign: true, ..worker };
    let mut desk = Desk { worker, buf: vec![0; MESSAGE], tallies };
    let mut clocks = CachedClock::start();
    let mut waiting = VecDeque::new();
    loop {
        tokio::select! {
            Some(Found { errand, snapshot, what }) = all_found.recv() => {
                match what {
                    What::Why(why) => desk.worker.explanation = Some(why.into()),
                    What::Updated(updated) => desk.worker.update_response = Some(updated),
                }
                desk.answer(&snapshot, errand, clocks.now());
                (desk.worker.explanation, desk.worker.update_response) = (None, None);
            }
            // The end of an explanation frees a place, even if it panicked and has no outcome.
            Ok(seat) = Arc::clone(&explaining).acquire_owned(), if !waiting.is_empty() => {
                let Some(errand) = waiting.pop_front() else { continue };
                let snapshot = arc_swap::Guard::into_inner(live.load());
                beginning.begin(errand, snapshot, clocks.now(), seat);
            }
            errand = errands.recv() => {
                let Some(errand) = errand else { return };
                let until = Instant::now() + WARMUP_MAX * 2;
                while live.load().is_warming_up && Instant::now() < until {
                    tokio::time::sleep(LOOK).await;
                }
                let snapshot = arc_swap::Guard::into_inner(live.load());
                match desk.answer(&snapshot, errand, clocks.now()) {
                    Some(errand) if errand.query.key.is_some() => beginning.update(errand, snapshot),
                    Some(errand) if waiting.len() >= WAITING_MAX => desk.tallies.drop(errand),
                    errand => waiting.extend(errand),
                }
            }
        }
    }
}

/// Begins explanations and UPDATEs, which run beside the lane.
struct Beginning {
    stats: Arc<Stats>,
    writing: Writing,
    found: mpsc::Sender<Found>,
    updating: Arc<Semaphore>,
}

impl Beginning {
    /// Begins an UPDATE.
    fn update(&self, errand: SlowPathJob, snapshot: Arc<Snapshot>) {
        let (writing, found) = (self.writing.clone(), self.found.clone());
        let Ok(seat) = Arc::clone(&self.updating).try_acquire_owned() else {
            let _ = found.try_send(Found { errand, snapshot, what: What::Updated(BUSY) });
            return;
        };
        tokio::spawn(async move {
            let (key, from) = (
                errand.query.key.clone().unwrap_or_else(Name::root),
                errand.endpoints.peer.ip().to_canonical(),
            );
            let updated = writing.update(errand.query.query.clone(), key, from).await;
            let _ = found.send(Found { errand, snapshot, what: What::Updated(updated) }).await;
            drop(seat);
        });
    }

    /// Begins the explanation that a question asks for. `seat` is free again when that ends.
    fn begin(
        &self,
        errand: SlowPathJob,
        snapshot: Arc<Snapshot>,
        now: QueryTime,
        seat: OwnedSemaphorePermit,
    ) {
        let found = self.found.clone();
        let (ways, sources) = (self.stats.ways(&snapshot.plan), self.stats.sources());
        tokio::task::spawn_blocking(move || {
            let (query, peer) = (&errand.query.query, errand.endpoints.peer.ip());
            if let Some(why) = answer_why_query(&snapshot, query, peer, now.instant, &ways, |address| {
                sources.lookup_vicinity(address)
            }) {
                let _ = found.blocking_send(Found { errand, snapshot, what: What::Why(why) });
            }
            drop(seat);
        });
    }
}

/// An explanation or an UPDATE that is done, with its question.
struct Found {
    errand: SlowPathJob,
    snapshot: Arc<Snapshot>,
    what: What,
}

enum What {
    Why(WhyExplanation),
    Updated(UpdateResponse),
}

/// The worker of this lane, and its buffer.
struct Desk {
    worker: Worker,
    buf: Vec<u8>,
    tallies: Tallies,
}

impl Desk {
    /// Answers and counts a question, or gives it back if its explanation or UPDATE must be made first. A panic loses only this answer.
    fn answer(&mut self, snapshot: &Snapshot, errand: SlowPathJob, now: QueryTime) -> Option<SlowPathJob> {
        let Desk { worker, buf, tallies } = self;
        let (query, ends) = (&errand.query.query, errand.endpoints);
        buf[..query.len()].copy_from_slice(query);
        let (peer, transport) = (ends.peer.ip(), ends.transport);
        let tally = tallies.of(transport, peer);
        let is_watched = worker.tap.as_mut().is_some_and(|witness| witness.capture_query(query));
        let made = || respond(snapshot, worker, now, buf, query.len(), peer, transport);
        match catch_unwind(AssertUnwindSafe(made)) {
            Ok(ReplyAction::Send(len, fact)) => {
                tally.record_response(&fact);
                if let Some(witness) = worker.tap.as_mut().filter(|_| is_watched) {
                    witness.submit(
                        ends,
                        now.instant,
                        Instant::now(),
                        QueryOutcome::Answered(fact),
                        &buf[..len],
                    );
                }
                errand.respond(&buf[..len]);
            }
            Ok(ReplyAction::Defer(_)) => return Some(errand),
            Ok(ReplyAction::RateLimited) => tally.counts[QueryEvent::RateLimited].increment(),
            Ok(ReplyAction::Drop | ReplyAction::Stream(_)) => {}
            Err(_) => tally.record_panic(),
        }
        None
    }
}

/// Counters of late answers, which only this task writes.
struct Tallies {
    stats: Arc<Stats>,
    /// Made with the first answer by a transport, since few servers have all.
    of: HashMap<(Transport, IpFamily), Arc<QueryCounters>>,
}

impl Tallies {
    /// Drops a question that needs an explanation, since too many wait. Questions that lack only a
    /// signature must not wait for them.
    fn drop(&mut self, errand: SlowPathJob) {
        self.of(errand.endpoints.transport, errand.endpoints.peer.ip()).counts[QueryEvent::DeferredDropped]
            .increment();
    }

    fn of(&mut self, transport: Transport, peer: IpAddr) -> &QueryCounters {
        let key = (transport, IpFamily::from_address(peer));
        self.of.entry(key).or_insert_with(|| self.stats.tally(key.0, key.1))
    }
}
