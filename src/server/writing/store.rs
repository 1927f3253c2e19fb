//! The journal of written records, and its file in the state directory.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use crate::base::lock::lock_ignore_poison;
use crate::dns::dynamic::delta::JournalDelta;
use crate::dns::dynamic::draft::{JournalDraft, MergeRules, build_deletion_delta, find_obsolete_dots};
use crate::dns::dynamic::journal::RecordJournal;
use crate::dns::dynamic::replica::DotIssuer;
use crate::dns::dynamic::rrset_write::{ChallengeLease, ChangeAuthor, RrsetWrite};
use crate::io::clock::{duration_to_millis, unix_now};
use crate::io::state::{self, JOURNAL_FILE, LegacyChallenge, StoredJournal};
use crate::server::stats::Stats;

/// The file is compacted once it has this many entries more than twice the journal's last count, so that each entry pays for at most two
/// copies.
const OUTDATED_MAX: usize = 20_000;
/// How often garbage is collected while few changes come.
const TIDY_EVERY: Duration = Duration::from_secs(3600);
/// How far the stored limit of the journal's head is ahead of it, so that it is rarely written.
const HEAD_RESERVE: u64 = 1 << 16;
/// How many entries of the audit log are searched for evidence of a journal that an earlier release wrote.
const AUDIT_ENTRIES_MAX: usize = 1000;

/// What the fleet permits for local changes.
#[derive(Clone, Copy, Debug)]
pub(in crate::server) struct ReplicationPolicy {
    /// The rules that all servers of the fleet understand.
    pub(in crate::server) rules: MergeRules,
    /// Whether the journal has every dot that any server of the fleet had after this one started.
    pub(in crate::server) has_all_dots: bool,
}

impl Default for ReplicationPolicy {
    fn default() -> ReplicationPolicy {
        ReplicationPolicy { rules: MergeRules::ObservedRemove, has_all_dots: false }
    }
}

/// The journal and its file.
#[derive(Debug)]
pub(in crate::server) struct Store {
    pub(in crate::server) journal: Arc<Mutex<RecordJournal>>,
    pub(super) policy: Arc<Mutex<ReplicationPolicy>>,
    directory: PathBuf,
    /// This server's name in its fleet; empty outside one.
    server: String,
    stats: Arc<Stats>,
    /// The identity of this run, from its first change on.
    replica: Option<DotIssuer>,
    /// The identity that the file names, if it may be continued.
    stored_replica: Option<DotIssuer>,
    /// The upper bound of the journal's head that is on the disk.
    head_limit: Option<u64>,
    /// How many more entries the file may get before it is compacted.
    room: usize,
    /// Set while the file must be replaced before it is appended to: when that may be tried.
    stale: Option<Instant>,
    /// When garbage was last collected, also in milliseconds since 1970.
    tidied: (Instant, u64),
}

impl Store {
    /// Reads the journal, and migrates a legacy one. A missing or damaged file is reported; the valid lines of a damaged one are served.
    pub(in crate::server) fn open(directory: &Path, fleet_name: Option<&str>, stats: &Arc<Stats>) -> Store {
        let StoredJournal {
            mut journal,
            exists,
            entry_count: stored,
            corruption: damage,
            is_torn,
            is_legacy,
            creator,
            replica,
        } = state::read_journal(directory);
        let (server, head_limit) = (fleet_name.unwrap_or_default(), state::read_head_limit(directory));
        let is_missing = !exists && (head_limit.is_some() || has_audited_update(directory));
        if let Some(what) = &damage {
            let (Ok(place) | Err(place)) = state::preserve_corrupt_file(&directory.join(JOURNAL_FILE));
            tracing::error!("{what}; {place}");
            report_loss(stats, "damaged");
        } else if is_missing {
            tracing::error!(
                "{} is missing; restore it from a backup, unless another server of the fleet has the records",
                directory.join(JOURNAL_FILE).display()
            );
            report_loss(stats, "missing");
        } else if is_legacy {
            match state::back_up_legacy_journal(directory) {
                Ok(name) => {
                    tracing::info!(
                        "migrating `{JOURNAL_FILE}` to a new format; the old file is kept as `{name}`"
                    )
                }
                Err(error) => {
                    tracing::warn!(
                        "migrating `{JOURNAL_FILE}` to a new format; cannot keep the old file: {error}"
                    )
                }
            }
        }
        let is_intact = damage.is_none() && creator.as_deref() == Some(server);
        if !is_intact {
            // The file may be older than serials that were served from this directory.
            journal.raise_head(head_limit.unwrap_or_default());
        }
        let (has_imported, now) = (import_earlier_proofs(directory, &mut journal), Instant::now());
        let needs_rewrite =
            is_missing || is_torn || has_imported || (exists || damage.is_some()) && !is_intact;
        let mut store = Store {
            room: (2 * journal.entry_count() + OUTDATED_MAX).saturating_sub(stored),
            journal: Arc::new(Mutex::new(journal)),
            policy: Arc::new(Mutex::new(ReplicationPolicy {
                has_all_dots: fleet_name.is_none(),
                ..Default::default()
            })),
            directory: directory.to_owned(),
            server: server.to_owned(),
            stats: Arc::clone(stats),
            replica: None,
            stored_replica: replica.filter(|_| is_intact),
            head_limit,
            stale: needs_rewrite.then_some(now),
            tidied: (now, 0),
        };
        store.add(&[]);
        store
    }

    /// Makes a local delta under this run's identity.
    pub(super) fn with_replica(
        &mut self,
        make: impl FnOnce(&RecordJournal, &mut DotIssuer) -> JournalDelta,
    ) -> JournalDelta {
        let has_all_dots = lock_ignore_poison(&self.policy).has_all_dots;
        let (journal, previous) =
            (lock_ignore_poison(&self.journal), self.stored_replica.filter(|_| has_all_dots));
        let chosen =
            || DotIssuer::resume_or_create(previous, journal.context(), state::random_replica_seed());
        let mut replica = self.replica.unwrap_or_else(chosen);
        let delta = make(&journal, &mut replica);
        if !delta.is_empty() {
            self.replica = Some(replica);
        }
        delta
    }

    /// Writes deltas to the disk. Returns whether the disk then has them and the whole journal.
    pub(super) fn add(&mut self, deltas: &[&JournalDelta]) -> bool {
        let began = Instant::now();
        let written = match self.stale {
            None if deltas.is_empty() => return true,
            None => match self.append(deltas) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => self.rewrite(deltas),
                added => added,
            },
            Some(again) if began < again => {
                self.abandon_replica();
                return false;
            }
            Some(_) => self.rewrite(deltas),
        };
        match written {
            Ok(()) => self.reserve_head(deltas),
            Err(_) => self.abandon_replica(),
        }
        self.room = self.room.saturating_sub(deltas.iter().map(|delta| delta.storage_weight()).sum());
        // A disk that fails slowly gets half of the scribe's time at most.
        self.stale = written.is_err().then(|| Instant::now() + began.elapsed());
        match &written {
            Ok(()) if self.stats.unwritten().written(JOURNAL_FILE, Instant::now()) => {
                tracing::info!("`{JOURNAL_FILE}` is written again")
            }
            Err(error) if self.stats.unwritten().failed(JOURNAL_FILE, &error.to_string(), unix_now()) => {
                tracing::error!(
                    "`{JOURNAL_FILE}` cannot be written: {error}; until it can, changes of records are refused"
                );
            }
            _ => {}
        }
        written.is_ok()
    }

    /// Collects garbage, compacts the file once most of it is outdated, and replaces it if it was deleted.
    pub(super) fn keep_up(&mut self) {
        if self.room == 0 || self.tidied.0.elapsed() >= TIDY_EVERY {
            // The time of the last collection, so that a clock that has just jumped ahead removes no challenge in use.
            let (_, then_ms) =
                std::mem::replace(&mut self.tidied, (Instant::now(), duration_to_millis(unix_now())));
            let rules = lock_ignore_poison(&self.policy).rules;
            let delta = self.with_replica(|journal, replica| {
                build_deletion_delta(replica, find_obsolete_dots(journal, rules, then_ms))
            });
            if !delta.is_empty() && self.add(&[&delta]) {
                lock_ignore_poison(&self.journal).apply(&delta);
            }
        }
        if self.stale.is_some() {
            return;
        }
        if self.head_limit.is_some() && !self.directory.join(JOURNAL_FILE).exists() {
            tracing::warn!("`{JOURNAL_FILE}` was deleted while the server runs; writing it again");
            self.stale = Some(Instant::now());
            self.add(&[]);
        } else if self.room == 0
            && let Err(error) = self.rewrite(&[])
        {
            tracing::warn!("`{JOURNAL_FILE}` cannot be compacted, and keeps growing: {error}");
            self.room = OUTDATED_MAX;
        }
    }

    fn append(&mut self, deltas: &[&JournalDelta]) -> io::Result<()> {
        let new = self
            .replica
            .filter(|replica| self.stored_replica.is_none_or(|stored| !stored.has_same_identity(replica)));
        state::append_to_journal(&self.directory, new, deltas)?;
        self.stored_replica = new.or(self.stored_replica);
        Ok(())
    }

    /// Replaces the file by one with the journal and `deltas`.
    fn rewrite(&mut self, deltas: &[&JournalDelta]) -> io::Result<()> {
        let (snapshot, replica) =
            (lock_ignore_poison(&self.journal).snapshot(), self.replica.or(self.stored_replica));
        state::rewrite_journal(&self.directory, &self.server, replica, &snapshot, deltas)?;
        (self.room, self.stored_replica) = (snapshot.storage_weight() + OUTDATED_MAX, replica);
        Ok(())
    }

    /// Takes a new identity for the next change if this one has issued dots that the journal will not get. They may have reached the disk,
    /// so they cannot be issued again, and skipping them would leave a gap in every causal context.
    fn abandon_replica(&mut self) {
        let Some(replica) = self.replica else { return };
        if DotIssuer::resume(replica.peek_dot(), lock_ignore_poison(&self.journal).context()) != Some(replica)
        {
            (self.replica, self.stored_replica) = (None, None);
        }
    }

    /// Keeps the stored limit above the head that the journal has with `deltas`.
    fn reserve_head(&mut self, deltas: &[&JournalDelta]) {
        let dots: u64 = deltas.iter().map(|delta| delta.added.len() as u64 + 1).sum();
        let head = lock_ignore_poison(&self.journal).head().saturating_add(dots);
        let limit = head.saturating_add(HEAD_RESERVE);
        // The limit matters only once the journal is lost, so a failure merely leaves it to the next change.
        if self.head_limit.is_none_or(|limit| limit <= head)
            && state::write_head_limit(&self.directory, limit).is_ok()
        {
            self.head_limit = Some(limit);
        }
    }
}

/// Raises the alert for a journal that is `damaged` or `missing`.
fn report_loss(stats: &Stats, condition: &str) {
    let what = "dynamic records may be missing until clients write them again, or the fleet sends them";
    stats.lose(
        JOURNAL_FILE,
        &format!("{JOURNAL_FILE} was {condition} when this server started: {what}"),
        unix_now(),
    );
}

/// Whether the audit log shows that an UPDATE was stored.
fn has_audited_update(directory: &Path) -> bool {
    let audit = state::read_audit_entries(directory, AUDIT_ENTRIES_MAX).unwrap_or_default();
    audit.iter().any(|entry| entry["what"] == "update" && entry["done"] == true)
}

/// Imports the ACME challenges of releases without a journal, and returns whether any were new. Their clock is 0, so that every write
/// outranks them.
fn import_earlier_proofs(directory: &Path, journal: &mut RecordJournal) -> bool {
    let (now_ms, kept) =
        (duration_to_millis(unix_now()), state::read_legacy_challenges(directory, SystemTime::now()));
    let by =
        Arc::new(ChangeAuthor { at_ms: now_ms, who: "an earlier release".into(), ..ChangeAuthor::default() });
    let kept = kept.inspect_err(|error| tracing::warn!("{error}")).unwrap_or_default();
    let write = |LegacyChallenge { owner, rdata, remaining: left }| {
        let lease =
            ChallengeLease { until_ms: now_ms.saturating_add(duration_to_millis(left)), client: None };
        RrsetWrite::from_acme_challenge(owner, &rdata, Some(lease), Arc::clone(&by))
    };
    let writes = kept.into_iter().filter(|kept| !kept.remaining.is_zero()).map(write).collect();
    let delta = JournalDraft::default().stage_legacy_writes(
        journal,
        &mut DotIssuer::new(state::random_replica_seed()),
        writes,
    );
    !journal.apply(&delta).delta.is_empty()
}
