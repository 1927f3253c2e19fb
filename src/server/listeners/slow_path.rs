//! The slow path: handles steered queries that wait for the first probes, responses that need a new
//! signature, explanations (`_why`), and UPDATE.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::tsig_log::log_auth_failures;
use crate::dynamic_update::UpdateService;
use steerdns_core::dns::wire::edns::{EDE_OTHER, ExtendedError};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::wire::query::rcode;
use steerdns_core::observability::why_txt::answer_why_query;

use crate::stats::ServerStats;
use steerdns_core::authority::answer::counters::{QueryCounters, QueryEvent};
use steerdns_core::authority::answer::query_tap::QueryOutcome;
use steerdns_core::authority::answer::respond::respond;
use steerdns_core::authority::answer::worker::{
    QueryTime, ReplyAction, Transport, UpdateResponse, WhyExplanation, Worker,
};
use steerdns_core::authority::publisher::WARMUP_MAX;
use steerdns_core::authority::snapshot::{Snapshot, SnapshotCell};
use steerdns_core::topology::cluster::IpFamily;
use steerdns_net::deferred::{SlowPathJob, SlowPathReceiver};
use steerdns_net::handler::CachedClock;

/// Maximum number of queued queries over UDP, and again over the other transports. Any excess is counted and dropped over
/// UDP, and otherwise waits.
pub(crate) const QUEUE_CAPACITY: usize = 4096;
/// How often the slow path checks whether the first probes have finished.
const WARMUP_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum number of concurrent explanations. Queries that only need a signature do not wait for them.
const MAX_CONCURRENT_EXPLAINS: usize = 4;
/// Maximum number of queued explanations over UDP, and again over the other transports. Any excess is dropped.
const MAX_QUEUED_EXPLAINS: usize = 64;
/// Maximum number of concurrent UPDATEs over UDP, and again over the other transports. Each waits for the disk and for
/// the other servers in the fleet.
const MAX_CONCURRENT_UPDATES: usize = 512;
/// The response to an UPDATE that exceeds [`MAX_CONCURRENT_UPDATES`].
const UPDATE_BUSY: UpdateResponse = UpdateResponse {
    rcode: rcode::SERVFAIL,
    error: Some(&ExtendedError { code: EDE_OTHER, text: "too many concurrent updates; try again" }),
};
/// Maximum size of a DNS message, in bytes.
const MAX_MESSAGE_LEN: usize = 65_535;

/// Answers deferred queries one at a time until the queue has closed and all are answered. UPDATEs and `_why`
/// queries need the disk, so they run as background jobs.
pub(crate) async fn run_slow_path(
    mut queue: SlowPathReceiver,
    snapshot_cell: Arc<SnapshotCell>,
    stats: Arc<ServerStats>,
    updates: UpdateService,
    worker: Worker,
) {
    tokio::spawn(log_auth_failures(Arc::clone(&stats.metrics.auth_failures)));

    let counters = SlowPathCounters { stats: Arc::clone(&stats), by_transport: HashMap::new() };
    let (completed_tx, mut completed_rx) =
        mpsc::channel::<CompletedJob>(MAX_CONCURRENT_EXPLAINS + 2 * MAX_CONCURRENT_UPDATES);
    let explain_permits = Arc::new(Semaphore::new(MAX_CONCURRENT_EXPLAINS));
    let spawner = SlowJobSpawner {
        stats,
        updates,
        completed_tx,
        update_permits: [(); 2].map(|()| Arc::new(Semaphore::new(MAX_CONCURRENT_UPDATES))),
    };

    let worker = Worker { may_sign: true, ..worker };
    let mut responder = SlowPathResponder { worker, buf: vec![0; MAX_MESSAGE_LEN], counters };
    let mut clocks = CachedClock::start();
    let mut explain_queue = VecDeque::new();

    loop {
        tokio::select! {
            Some(job) = completed_rx.recv() => responder.answer_completed(job, clocks.now()),
            // A finished explanation releases its permit, even if it panicked and produced no result.
            Ok(permit) = Arc::clone(&explain_permits).acquire_owned(), if !explain_queue.is_empty() => {
                let Some(deferred) = explain_queue.pop_front() else { continue };
                let snapshot = arc_swap::Guard::into_inner(snapshot_cell.load());
                spawner.spawn_explain(deferred, snapshot, clocks.now(), permit);
            }
            deferred = queue.recv() => {
                let Some(deferred) = deferred else { break };
                let deadline = Instant::now() + WARMUP_MAX * 2;
                while snapshot_cell.load().is_warming_up && Instant::now() < deadline {
                    tokio::time::sleep(WARMUP_POLL_INTERVAL).await;
                }
                let snapshot = arc_swap::Guard::into_inner(snapshot_cell.load());
                match responder.try_answer(&snapshot, deferred, clocks.now()) {
                    Some(deferred) if deferred.query.key.is_some() => spawner.spawn_update(deferred, snapshot),
                    Some(deferred) if is_explain_quota_used(&explain_queue, &deferred) => responder.counters.drop_query(deferred),
                    deferred => explain_queue.extend(deferred),
                }
            }
        }
    }

    // The server is stopping. No other process can answer the queries that this one has read.
    for deferred in explain_queue {
        let Ok(permit) = Arc::clone(&explain_permits).acquire_owned().await else { break };
        let snapshot = arc_swap::Guard::into_inner(snapshot_cell.load());
        spawner.spawn_explain(deferred, snapshot, clocks.now(), permit);
    }
    drop(spawner);
    while let Some(job) = completed_rx.recv().await {
        responder.answer_completed(job, clocks.now());
    }
}

fn is_datagram(job: &SlowPathJob) -> bool {
    job.endpoints.transport == Transport::Udp
}

fn is_explain_quota_used(queue: &VecDeque<SlowPathJob>, job: &SlowPathJob) -> bool {
    queue.iter().filter(|queued| is_datagram(queued) == is_datagram(job)).count() >= MAX_QUEUED_EXPLAINS
}

/// Spawns explanations and UPDATEs as background jobs.
struct SlowJobSpawner {
    stats: Arc<ServerStats>,
    updates: UpdateService,
    completed_tx: mpsc::Sender<CompletedJob>,
    /// Indexed by [`is_datagram`].
    update_permits: [Arc<Semaphore>; 2],
}

impl SlowJobSpawner {
    /// Processes an UPDATE in a new task, or rejects it if too many are in progress.
    fn spawn_update(&self, deferred: SlowPathJob, snapshot: Arc<Snapshot>) {
        let updates = self.updates.clone();
        let completed_tx = self.completed_tx.clone();
        let Ok(permit) =
            Arc::clone(&self.update_permits[usize::from(is_datagram(&deferred))]).try_acquire_owned()
        else {
            let _ = completed_tx.try_send(CompletedJob {
                deferred,
                snapshot,
                output: SlowJobOutput::Update(UPDATE_BUSY),
            });
            return;
        };
        tokio::spawn(async move {
            let key = deferred.query.key.clone().unwrap_or_else(Name::root);
            let client_ip = deferred.endpoints.peer.ip().to_canonical();
            let result = updates.handle_update(deferred.query.query.clone(), key, client_ip).await;
            let _ = completed_tx
                .send(CompletedJob { deferred, snapshot, output: SlowJobOutput::Update(result) })
                .await;
            drop(permit);
        });
    }

    /// Computes the answer to a `_why` query on a blocking thread, and sends it back to the slow path loop.
    /// Releases `permit` when done.
    fn spawn_explain(
        &self,
        deferred: SlowPathJob,
        snapshot: Arc<Snapshot>,
        now: QueryTime,
        permit: OwnedSemaphorePermit,
    ) {
        let completed_tx = self.completed_tx.clone();
        let paths = self.stats.state.cluster_paths(&snapshot.plan);
        let sources = self.stats.state.geo_sources();
        tokio::task::spawn_blocking(move || {
            let query = &deferred.query.query;
            let peer = deferred.endpoints.peer.ip();
            if let Some(explanation) =
                answer_why_query(&snapshot, query, peer, now.instant, &paths, |address| {
                    sources.lookup_vicinity(address)
                })
            {
                let _ = completed_tx.blocking_send(CompletedJob {
                    deferred,
                    snapshot,
                    output: SlowJobOutput::Explanation(explanation),
                });
            }
            drop(permit);
        });
    }
}

struct CompletedJob {
    deferred: SlowPathJob,
    snapshot: Arc<Snapshot>,
    output: SlowJobOutput,
}

enum SlowJobOutput {
    Explanation(WhyExplanation),
    Update(UpdateResponse),
}

/// The slow path's worker state, response buffer and counters.
struct SlowPathResponder {
    worker: Worker,
    buf: Vec<u8>,
    counters: SlowPathCounters,
}

impl SlowPathResponder {
    fn answer_completed(&mut self, job: CompletedJob, now: QueryTime) {
        let CompletedJob { deferred, snapshot, output } = job;
        match output {
            SlowJobOutput::Explanation(explanation) => self.worker.explanation = Some(explanation.into()),
            SlowJobOutput::Update(result) => self.worker.update_response = Some(result),
        }
        self.try_answer(&snapshot, deferred, now);
        self.worker.explanation = None;
        self.worker.update_response = None;
    }

    /// Returns the query instead if a background job must first run its UPDATE or compute its explanation. A
    /// panic loses only this response.
    fn try_answer(
        &mut self,
        snapshot: &Snapshot,
        deferred: SlowPathJob,
        now: QueryTime,
    ) -> Option<SlowPathJob> {
        let SlowPathResponder { worker, buf, counters: all_counters } = self;
        let query = &deferred.query.query;
        let endpoints = deferred.endpoints;
        buf[..query.len()].copy_from_slice(query);
        let peer = endpoints.peer.ip();
        let transport = endpoints.transport;
        let counters = all_counters.get_or_create(transport, peer);
        let is_tapped = worker.tap.as_mut().is_some_and(|tap| tap.capture_query(query));
        let build_response = || respond(snapshot, worker, now, buf, query.len(), peer, transport);
        match catch_unwind(AssertUnwindSafe(build_response)) {
            Ok(ReplyAction::Send(len, info)) => {
                counters.record_response(&info);
                if is_tapped && let Some(tap) = worker.tap.as_mut() {
                    tap.submit(
                        endpoints,
                        now.instant,
                        Instant::now(),
                        QueryOutcome::Answered(info),
                        &buf[..len],
                    );
                }
                deferred.respond(&buf[..len]);
            }
            Ok(ReplyAction::Defer(_)) => return Some(deferred),
            Ok(ReplyAction::RateLimited) => counters.counts[QueryEvent::RateLimited].increment(),
            Ok(ReplyAction::Drop | ReplyAction::Stream(_)) => {}
            Err(_) => counters.record_panic(),
        }
        None
    }
}

/// Counters for slow-path responses. Only this task writes them.
struct SlowPathCounters {
    stats: Arc<ServerStats>,
    /// Created on the first response over each transport, because few servers use all transports.
    by_transport: HashMap<(Transport, IpFamily), Arc<QueryCounters>>,
}

impl SlowPathCounters {
    /// Drops and counts a `_why` query because too many are queued. Queries that only need a signature must
    /// not wait for them.
    fn drop_query(&mut self, deferred: SlowPathJob) {
        self.get_or_create(deferred.endpoints.transport, deferred.endpoints.peer.ip()).counts
            [QueryEvent::DeferredDropped]
            .increment();
    }

    /// Returns the counters for `transport` and the address family of `peer`, creating them on first use.
    fn get_or_create(&mut self, transport: Transport, peer: IpAddr) -> &QueryCounters {
        let key = (transport, IpFamily::from_address(peer));
        self.by_transport
            .entry(key)
            .or_insert_with(|| self.stats.metrics.register_query_counters(key.0, key.1))
    }
}
