//! The scribe: makes changes of records one after the other, each on the result of those before it. All changes that wait share one write
//! to the disk, and come into force only after it.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;
use tokio::sync::{mpsc, oneshot};

use super::store::{ReplicationPolicy, Store};
use super::telling::Telling;
use crate::base::lock::lock_ignore_poison;
use crate::dns::dynamic::delta::JournalDelta;
use crate::dns::dynamic::draft::{JournalDraft, RrSetEdit};
use crate::dns::dynamic::journal::{AppliedDelta, RecordJournal};
use crate::dns::dynamic::rrset_write::{ChangeAuthor, RrsetWrite};
use crate::dns::wire::edns::{EDE_OTHER, ExtendedError};
use crate::dns::wire::query::rcode;
use crate::io::admin::backend::AuditActor;
use crate::io::clock::{duration_to_millis, unix_now};
use crate::server::clerk::Clerk;
use crate::server::requests::{self, Request, Requests};
use crate::serving::answer::worker::UpdateResponse;
use crate::serving::snapshot::{Snapshot, SnapshotCell};
use crate::serving::update::acme_journal;
use crate::serving::update::limits::UpdateRejection;

/// The most changes that wait, and that share a write to the disk.
const WAITING_MAX: usize = 256;
/// How often the scribe looks after the journal's file while no change comes.
const UPKEEP: Duration = Duration::from_secs(5);

/// The reply while the server ends.
const ENDING: UpdateResponse = UpdateResponse {
    rcode: rcode::SERVFAIL,
    error: Some(&ExtendedError { code: EDE_OTHER, text: requests::ENDING }),
};
/// The reply if the disk fails; then nothing changes (RFC 2136 §3.5).
const UNKEPT: UpdateResponse = UpdateResponse {
    rcode: rcode::SERVFAIL,
    error: Some(&ExtendedError {
        code: EDE_OTHER,
        text: "it cannot be kept on the disk: the server's log says why",
    }),
};

/// Derives the edits of a change from the records before it.
type Judge = Box<dyn FnOnce(&Snapshot) -> Result<Vec<RrSetEdit>, UpdateRejection> + Send>;
type Reply = oneshot::Sender<Result<Made, UpdateRejection>>;

/// Where writes come from.
enum Source {
    /// A client or an operator asks this server for a change.
    Own(Judge),
    /// Another nameserver has sent changes.
    Remote(Vec<JournalDelta>),
    /// Another nameserver has sent whole RRsets, as legacy releases do.
    Legacy(Vec<RrsetWrite>),
}

/// The writes of a change that are in force.
#[derive(Clone, Debug, Default)]
pub(in crate::server) struct Made {
    /// The delta of a local change, for the other nameservers.
    pub(in crate::server) delta: Arc<JournalDelta>,
    /// The resulting RRsets.
    pub(in crate::server) writes: Vec<Arc<RrsetWrite>>,
    /// Those of them that leave other records than before.
    pub(in crate::server) changed: Vec<Arc<RrsetWrite>>,
    /// Whether the disk has the whole journal. Another nameserver's writes come into force without it.
    pub(in crate::server) is_kept: bool,
}

/// Hands changes to the scribe.
#[derive(Clone, Debug)]
pub(in crate::server) struct Scribe {
    jobs: mpsc::Sender<(Source, Reply)>,
    /// The journal, which only the scribe changes.
    pub(in crate::server) journal: Arc<Mutex<RecordJournal>>,
    /// What the fleet permits for local changes.
    pub(in crate::server) policy: Arc<Mutex<ReplicationPolicy>>,
    pub(super) telling: Arc<Telling>,
}

impl Made {
    /// Adds the RRsets that a delta changed, and returns the part of the delta that was new.
    fn add(&mut self, applied: AppliedDelta) -> JournalDelta {
        self.writes.extend(applied.writes);
        self.changed.extend(applied.changed);
        applied.delta
    }
}

impl Scribe {
    /// Starts the scribe, which ends with the runtime.
    pub(in crate::server) fn start(
        control: &Runtime,
        store: Store,
        live: &Arc<SnapshotCell>,
        requests: &Requests,
        clerk: &Arc<Clerk>,
    ) -> Scribe {
        let ((jobs, waiting), journal) = (mpsc::channel(WAITING_MAX), Arc::clone(&store.journal));
        let policy = Arc::clone(&store.policy);
        control.spawn(run(waiting, store, Arc::clone(live), requests.clone()));
        Scribe { jobs, journal, policy, telling: Arc::new(Telling::new(clerk)) }
    }

    /// A scribe that takes no changes.
    #[cfg(test)]
    pub(in crate::server) fn ended(clerk: &Arc<Clerk>) -> Scribe {
        Scribe {
            jobs: mpsc::channel(1).0,
            journal: Arc::default(),
            policy: Arc::default(),
            telling: Arc::new(Telling::new(clerk)),
        }
    }

    /// Makes a change that is asked of this server.
    pub(super) async fn make(
        &self,
        judge: impl FnOnce(&Snapshot) -> Result<Vec<RrSetEdit>, UpdateRejection> + Send + 'static,
    ) -> Result<Made, UpdateRejection> {
        self.ask(Source::Own(Box::new(judge))).await
    }

    /// Applies deltas of another nameserver. `None`: the server is shutting down.
    pub(in crate::server) async fn apply(&self, deltas: Vec<JournalDelta>) -> Option<Made> {
        self.ask(Source::Remote(deltas)).await.ok()
    }

    /// Applies those legacy writes of another nameserver that outrank the current RRsets. `None`: the server is shutting down.
    pub(in crate::server) async fn import(&self, writes: Vec<RrsetWrite>) -> Option<Made> {
        self.ask(Source::Legacy(writes)).await.ok()
    }

    /// Writes changes of other nameservers to the audit log, each with its author.
    pub(in crate::server) async fn tell_heard(self, changed: Vec<Arc<RrsetWrite>>) {
        for change in changed.chunk_by(|one, other| one.author == other.author) {
            let ChangeAuthor { who, server, .. } = &*change[0].author;
            let by =
                AuditActor { name: who.to_string(), origin: format!("server {server}"), token_name: None };
            let what = if acme_journal::is_acme_challenge(&change[0]) { "challenge" } else { "update" };
            self.telling.changed(what, &by, &serde_json::Value::Null, change).await;
        }
    }

    async fn ask(&self, source: Source) -> Result<Made, UpdateRejection> {
        let (reply, outcome) = oneshot::channel();
        let _ = self.jobs.send((source, reply)).await;
        outcome.await.unwrap_or(Err(ENDING.into()))
    }
}

async fn run(
    mut waiting: mpsc::Receiver<(Source, Reply)>,
    store: Store,
    live: Arc<SnapshotCell>,
    requests: Requests,
) {
    let store = Arc::new(Mutex::new(store));
    loop {
        let mut jobs = Vec::new();
        if tokio::time::timeout(UPKEEP, waiting.recv_many(&mut jobs, WAITING_MAX)).await == Ok(0) {
            return;
        }
        // `settle` needs the changes of other servers first.
        jobs.sort_by_key(|(source, _)| matches!(source, Source::Own(_)));
        let (sources, replies): (Vec<Source>, Vec<Reply>) = jobs.into_iter().unzip();
        let (snapshot, storing) = (Snapshot::clone(&live.load()), Arc::clone(&store));
        // After a panic, the clients of these changes get SERVFAIL, and the next ones their turn.
        let Ok((outcomes, head)) =
            tokio::task::spawn_blocking(move || settle(sources, snapshot, &mut lock_ignore_poison(&storing)))
                .await
        else {
            continue;
        };
        let writes: Vec<Arc<RrsetWrite>> =
            outcomes.iter().flatten().flat_map(|made| &made.writes).cloned().collect();
        if !writes.is_empty() && requests.reply(|reply| Request::Write(writes, head, reply)).await.is_none() {
            return;
        }
        replies.into_iter().zip(outcomes).for_each(|(reply, outcome)| _ = reply.send(outcome));
        let storing = Arc::clone(&store);
        let _ = tokio::task::spawn_blocking(move || lock_ignore_poison(&storing).keep_up()).await;
    }
}

/// Applies changes to the journal, and returns the outcome of each and the journal's head. Those of other servers come first, and take effect
/// even if the disk fails. Local ones take effect only once they are on the disk.
fn settle(
    sources: Vec<Source>,
    mut snapshot: Snapshot,
    store: &mut Store,
) -> (Vec<Result<Made, UpdateRejection>>, u64) {
    let (journal, rules) = (Arc::clone(&store.journal), lock_ignore_poison(&store.policy).rules);
    let has_local = sources.iter().any(|source| matches!(source, Source::Own(_)));
    let (mut draft, mut remote, mut outcomes) = (JournalDraft::default(), Vec::new(), Vec::new());
    for source in sources {
        let deltas = match source {
            Source::Remote(deltas) => deltas,
            Source::Legacy(writes) => {
                vec![store.with_replica(|journal, replica| {
                    JournalDraft::default().stage_legacy_writes(journal, replica, writes)
                })]
            }
            Source::Own(judge) => {
                outcomes.push(judge(&snapshot).map(|edits| {
                    let subjects: Vec<_> = edits.iter().map(|edit| edit.result.key.clone()).collect();
                    let delta = store
                        .with_replica(|journal, replica| draft.stage_edits(journal, replica, edits, rules));
                    let journal = lock_ignore_poison(&journal);
                    let results = subjects.into_iter().map(|subject| {
                        draft
                            .current_rrset(&journal, &subject)
                            .unwrap_or_else(|| Arc::new(RrsetWrite::new_deletion(subject, &delta.author)))
                    });
                    preview(&mut snapshot, results, journal.head() + 1);
                    Made { delta: Arc::new(delta), ..Made::default() }
                }));
                continue;
            }
        };
        let (mut made, mut journal) = (Made::default(), lock_ignore_poison(&journal));
        remote.extend(deltas.iter().map(|delta| made.add(journal.apply(delta))));
        if has_local {
            preview(&mut snapshot, made.writes.iter().cloned(), journal.head());
        }
        outcomes.push(Ok(made));
    }
    let local = outcomes.iter().flatten().map(|made| &*made.delta);
    let deltas: Vec<&JournalDelta> = remote.iter().chain(local).filter(|delta| !delta.is_empty()).collect();
    let is_kept = store.add(&deltas);
    let mut journal = lock_ignore_poison(&journal);
    // A change without effect may rest on an earlier one that the disk did not take.
    let mut has_failed = false;
    for outcome in &mut outcomes {
        let Ok(made) = outcome else { continue };
        has_failed |= !is_kept && !made.delta.is_empty();
        made.is_kept = is_kept;
        if has_failed {
            *outcome = Err(UNKEPT.into());
        } else if !made.delta.is_empty() {
            made.add(journal.apply(&made.delta));
        }
    }
    (outcomes, journal.head())
}

/// Puts writes into the snapshot against which the next change is checked.
fn preview(snapshot: &mut Snapshot, writes: impl Iterator<Item = Arc<RrsetWrite>>, head: u64) {
    let (now, now_ms) = (Instant::now(), duration_to_millis(unix_now()));
    for write in writes {
        match acme_journal::write_to_change(&write, now, now_ms) {
            Some((owner, step)) => {
                _ = Arc::make_mut(&mut snapshot.acme_challenges).apply_change(&owner, &step, now)
            }
            None => _ = Arc::make_mut(&mut snapshot.dynamic).apply_write(&write, head),
        }
    }
}
