//! Applies record changes in order, each on top of the previous ones.
//!
//! All queued changes share one disk write (group commit), and take effect only after it.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;
use tokio::sync::{mpsc, oneshot};

use super::audit::UpdateAuditor;
use super::store::JournalStore;
use crate::audit_log::AuditLog;
use crate::error;
use crate::requests::{PublisherRequest, PublisherSender};
use steerdns_core::authority::answer::worker::UpdateResponse;
use steerdns_core::authority::snapshot::{Snapshot, SnapshotCell};
use steerdns_core::authority::update::acme_journal;
use steerdns_core::authority::update::limits::UpdateRejection;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::time::duration_to_millis;
use steerdns_core::dns::dynamic::delta::JournalDelta;
use steerdns_core::dns::dynamic::draft::{JournalDraft, RrSetEdit};
use steerdns_core::dns::dynamic::journal::{AppliedDelta, RecordJournal};
use steerdns_core::dns::dynamic::rrset_write::{ChangeAuthor, RrsetWrite};
use steerdns_core::dns::wire::edns::{EDE_OTHER, ExtendedError};
use steerdns_core::dns::wire::query::rcode;
use steerdns_io::admin::backend::AuditActor;
use steerdns_io::clock::unix_now;

/// The maximum number of queued changes, and of changes that share one disk write.
const MAX_BATCH_SIZE: usize = 256;
/// How often the journal file is maintained while no changes arrive.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(5);

/// The response while the server is shutting down.
const SHUTTING_DOWN: UpdateResponse = UpdateResponse {
    rcode: rcode::SERVFAIL,
    error: Some(&ExtendedError { code: EDE_OTHER, text: error::SHUTTING_DOWN }),
};
/// The response when the disk write fails. Nothing is changed in that case (RFC 2136 §3.5).
pub(crate) const PERSIST_FAILED: UpdateResponse = UpdateResponse {
    rcode: rcode::SERVFAIL,
    error: Some(&ExtendedError {
        code: EDE_OTHER,
        text: "cannot write the change to disk; see the server log",
    }),
};

/// Validates a change against the current records, and returns its edits.
type DeriveEditsFn = Box<dyn FnOnce(&Snapshot) -> Result<Vec<RrSetEdit>, UpdateRejection> + Send>;
type CommitReplySender = oneshot::Sender<Result<CommittedChange, UpdateRejection>>;

/// A change to commit, by where it came from.
enum ChangeSource {
    /// A client or an operator requested the change from this server.
    Local(DeriveEditsFn),
    /// A peer sent these deltas.
    Remote(Vec<JournalDelta>),
    /// Whole RRsets, such as the ACME challenges that a peer gossiped.
    Legacy(Vec<RrsetWrite>),
}

/// The result of a change that has taken effect.
#[derive(Clone, Debug, Default)]
pub(crate) struct CommittedChange {
    /// The delta of a local change, for replication to peers.
    pub(crate) delta: Arc<JournalDelta>,
    /// The resulting RRsets.
    pub(crate) writes: Vec<Arc<RrsetWrite>>,
    /// The subset of `writes` whose records actually changed.
    pub(crate) changed: Vec<Arc<RrsetWrite>>,
}

/// A handle that submits changes to the commit task.
#[derive(Clone, Debug)]
pub(crate) struct UpdateCommitter {
    jobs: mpsc::Sender<(ChangeSource, CommitReplySender)>,
    /// The journal, which only the commit task modifies.
    pub(crate) journal: Arc<Mutex<RecordJournal>>,
    /// See [`JournalStore::has_all_dots`].
    pub(crate) has_all_dots: Arc<AtomicBool>,
    pub(crate) auditor: Arc<UpdateAuditor>,
}

impl CommittedChange {
    /// Adds the RRsets that `applied` affected. Returns the part of the delta that the journal did not have
    /// yet.
    fn absorb_delta(&mut self, applied: AppliedDelta) -> JournalDelta {
        self.writes.extend(applied.writes);
        self.changed.extend(applied.changed);
        applied.delta
    }
}

impl UpdateCommitter {
    /// Starts the commit task, which runs until `runtime` shuts down.
    pub(crate) fn start(
        runtime: &Runtime,
        store: JournalStore,
        snapshot_cell: &Arc<SnapshotCell>,
        requests: &PublisherSender,
        audit_log: &Arc<AuditLog>,
    ) -> UpdateCommitter {
        let (jobs, job_rx) = mpsc::channel(MAX_BATCH_SIZE);
        let journal = Arc::clone(&store.journal);
        let has_all_dots = Arc::clone(&store.has_all_dots);
        runtime.spawn(run_commit_loop(job_rx, store, Arc::clone(snapshot_cell), requests.clone()));
        UpdateCommitter { jobs, journal, has_all_dots, auditor: Arc::new(UpdateAuditor::new(audit_log)) }
    }

    /// Creates a handle that rejects every change, as if its commit task had shut down.
    #[cfg(test)]
    pub(crate) fn new_stopped(audit_log: &Arc<AuditLog>) -> UpdateCommitter {
        UpdateCommitter {
            jobs: mpsc::channel(1).0,
            journal: Arc::default(),
            has_all_dots: Arc::default(),
            auditor: Arc::new(UpdateAuditor::new(audit_log)),
        }
    }

    /// `derive_edits` computes the edits from a snapshot that includes all earlier changes, or rejects the
    /// change.
    pub(crate) async fn commit_local(
        &self,
        derive_edits: impl FnOnce(&Snapshot) -> Result<Vec<RrSetEdit>, UpdateRejection> + Send + 'static,
    ) -> Result<CommittedChange, UpdateRejection> {
        self.submit(ChangeSource::Local(Box::new(derive_edits))).await
    }

    /// Returns `None` if the server is shutting down.
    pub(crate) async fn commit_remote(&self, deltas: Vec<JournalDelta>) -> Option<CommittedChange> {
        self.submit(ChangeSource::Remote(deltas)).await.ok()
    }

    /// Skips the RRsets that do not supersede the current ones. Returns `None` if the server is shutting
    /// down.
    pub(crate) async fn commit_legacy(&self, writes: Vec<RrsetWrite>) -> Option<CommittedChange> {
        self.submit(ChangeSource::Legacy(writes)).await.ok()
    }

    /// Writes the dynamic RRsets that fleet peers changed to the audit log, each with its author.
    pub(crate) async fn audit_remote_changes(self, changed: Vec<Arc<RrsetWrite>>) {
        for change in changed.chunk_by(|a, b| a.author == b.author) {
            let ChangeAuthor { who, server, .. } = &*change[0].author;
            let actor = AuditActor::on_peer(who, server);
            let action = if acme_journal::is_acme_challenge(&change[0]) { "challenge" } else { "update" };
            self.auditor.audit_change(action, &actor, &serde_json::Value::Null, change).await;
        }
    }

    /// Queues a change to dynamic records, and waits until it has been committed or rejected.
    async fn submit(&self, source: ChangeSource) -> Result<CommittedChange, UpdateRejection> {
        let (reply, outcome) = oneshot::channel();
        let _ = self.jobs.send((source, reply)).await;
        outcome.await.unwrap_or(Err(SHUTTING_DOWN.into()))
    }
}

/// Commits queued changes in batches, sends them to the publisher, and maintains the journal file. Runs until
/// shutdown.
async fn run_commit_loop(
    mut job_rx: mpsc::Receiver<(ChangeSource, CommitReplySender)>,
    store: JournalStore,
    snapshot_cell: Arc<SnapshotCell>,
    requests: PublisherSender,
) {
    let store = Arc::new(Mutex::new(store));
    loop {
        let mut jobs = Vec::new();
        if tokio::time::timeout(MAINTENANCE_INTERVAL, job_rx.recv_many(&mut jobs, MAX_BATCH_SIZE)).await
            == Ok(0)
        {
            return;
        }

        // `commit_batch` needs the changes from peers first.
        jobs.sort_by_key(|(source, _)| matches!(source, ChangeSource::Local(_)));
        let (sources, replies): (Vec<ChangeSource>, Vec<CommitReplySender>) = jobs.into_iter().unzip();
        let snapshot = Snapshot::clone(&snapshot_cell.load());
        let shared_store = Arc::clone(&store);
        // After a panic, the clients of this batch get SERVFAIL, and the next batch proceeds.
        let Ok((outcomes, head)) = tokio::task::spawn_blocking(move || {
            commit_batch(sources, snapshot, &mut lock_ignore_poison(&shared_store))
        })
        .await
        else {
            continue;
        };

        let writes: Vec<Arc<RrsetWrite>> =
            outcomes.iter().flatten().flat_map(|committed| &committed.writes).cloned().collect();
        if !writes.is_empty()
            && requests.try_call(|reply| PublisherRequest::ApplyWrites(writes, head, reply)).await.is_none()
        {
            return;
        }
        replies.into_iter().zip(outcomes).for_each(|(reply, outcome)| _ = reply.send(outcome));

        let shared_store = Arc::clone(&store);
        let _ =
            tokio::task::spawn_blocking(move || lock_ignore_poison(&shared_store).run_maintenance()).await;
    }
}

/// Returns the result of each change, and the journal's head. Changes from peers must come first, and take
/// effect even if the disk write fails. Local changes take effect only once they are on disk.
fn commit_batch(
    sources: Vec<ChangeSource>,
    mut snapshot: Snapshot,
    store: &mut JournalStore,
) -> (Vec<Result<CommittedChange, UpdateRejection>>, u64) {
    let journal = Arc::clone(&store.journal);
    let has_local = sources.iter().any(|source| matches!(source, ChangeSource::Local(_)));

    let mut draft = JournalDraft::default();
    let mut remote = Vec::new();
    let mut outcomes = Vec::new();
    for source in sources {
        let deltas = match source {
            ChangeSource::Remote(deltas) => deltas,
            ChangeSource::Legacy(writes) => {
                vec![store.with_replica(|journal, replica| {
                    JournalDraft::default().stage_legacy_writes(journal, replica, writes)
                })]
            }
            ChangeSource::Local(derive_edits) => {
                outcomes.push(derive_edits(&snapshot).map(|edits| {
                    let subjects: Vec<_> = edits.iter().map(|edit| edit.result.key.clone()).collect();
                    let delta =
                        store.with_replica(|journal, replica| draft.stage_edits(journal, replica, edits));
                    let journal = lock_ignore_poison(&journal);
                    let results = subjects.into_iter().map(|subject| {
                        draft
                            .current_rrset(&journal, &subject)
                            .unwrap_or_else(|| Arc::new(RrsetWrite::new_deletion(subject, &delta.author)))
                    });
                    stage_writes(&mut snapshot, results, journal.head() + 1);
                    CommittedChange { delta: Arc::new(delta), ..CommittedChange::default() }
                }));
                continue;
            }
        };

        let mut committed = CommittedChange::default();
        let mut journal = lock_ignore_poison(&journal);
        remote.extend(deltas.iter().map(|delta| committed.absorb_delta(journal.apply(delta))));
        if has_local {
            stage_writes(&mut snapshot, committed.writes.iter().cloned(), journal.head());
        }
        outcomes.push(Ok(committed));
    }

    let local = outcomes.iter().flatten().map(|committed| &*committed.delta);
    let deltas: Vec<&JournalDelta> = remote.iter().chain(local).filter(|delta| !delta.is_empty()).collect();
    let is_durable = store.persist(&deltas);

    let mut journal = lock_ignore_poison(&journal);
    // A no-op change may depend on an earlier one that could not be persisted.
    let mut has_failed = false;
    for outcome in &mut outcomes {
        let Ok(committed) = outcome else { continue };
        has_failed |= !is_durable && !committed.delta.is_empty();
        if has_failed {
            *outcome = Err(PERSIST_FAILED.into());
        } else if !committed.delta.is_empty() {
            committed.absorb_delta(journal.apply(&committed.delta));
        }
    }
    (outcomes, journal.head())
}

/// Applies uncommitted `writes`, under `head`, to the scratch snapshot that the next change in the batch is
/// validated against.
fn stage_writes(snapshot: &mut Snapshot, writes: impl Iterator<Item = Arc<RrsetWrite>>, head: u64) {
    let now = Instant::now();
    let now_ms = duration_to_millis(unix_now());
    for write in writes {
        match acme_journal::write_to_change(&write, now, now_ms) {
            Some((owner, step)) => {
                _ = Arc::make_mut(&mut snapshot.acme_challenges).apply_change(&owner, &step, now)
            }
            None => _ = Arc::make_mut(&mut snapshot.dynamic).apply_write(&write, head),
        }
    }
}
