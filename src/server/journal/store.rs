//! Stores the journal of dynamic records in the state directory.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use crate::disk_thread::{DiskThread, WRITE_TIMEOUT};
use crate::stats::ServerStats;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::time::duration_to_millis;
use steerdns_core::dns::dynamic::delta::JournalDelta;
use steerdns_core::dns::dynamic::draft::{JournalDraft, build_deletion_delta, find_obsolete_dots};
use steerdns_core::dns::dynamic::journal::RecordJournal;
use steerdns_core::dns::dynamic::replica::DotIssuer;
use steerdns_core::dns::dynamic::rrset_write::{ChallengeLease, ChangeAuthor, RrsetWrite};
use steerdns_io::clock::unix_now;
use steerdns_io::state::{self, JOURNAL_FILE, LegacyChallenge, StoredJournal};

/// The file is compacted once it has this many entries more than twice the journal's last size, so that each
/// entry pays for at most two copies.
const COMPACTION_SLACK: usize = 20_000;
/// A large write gets another second for this many entries.
const ENTRIES_PER_EXTRA_SECOND: usize = 5000;
/// How often garbage is collected while there are few changes.
const GC_INTERVAL: Duration = Duration::from_hours(1);
/// How far the stored limit is ahead of the journal's head, so that the limit is rarely written.
const HEAD_RESERVE: u64 = 1 << 16;
/// How many audit log entries are searched for evidence of a journal written by an earlier release.
const MAX_AUDIT_ENTRIES: usize = 1000;

/// The journal and its file.
#[derive(Debug)]
pub(crate) struct JournalStore {
    pub(crate) journal: Arc<Mutex<RecordJournal>>,
    /// Whether the journal has every dot that any server of the fleet had after this one started.
    pub(super) has_all_dots: Arc<AtomicBool>,
    directory: PathBuf,
    disk: DiskThread,
    /// This server's name in its fleet, or empty outside a fleet.
    server_name: String,
    stats: Arc<ServerStats>,
    /// The replica identity of this run, set by its first change.
    replica: Option<DotIssuer>,
    /// The replica identity stored in the file, if it may be reused.
    stored_replica: Option<DotIssuer>,
    /// The stored upper bound of the journal's head.
    head_limit: Option<u64>,
    /// How many more entries may be appended before the file is compacted.
    entries_until_compaction: usize,
    /// Set while the file must be rewritten before any append. Holds the earliest time to try.
    rewrite_at: Option<Instant>,
    /// When garbage was last collected, as an instant and in Unix milliseconds.
    last_gc: (Instant, u64),
}

impl JournalStore {
    /// Migrates a legacy journal. Reports a missing or corrupt file, and serves the valid lines of a corrupt
    /// one.
    pub(crate) fn open(directory: &Path, fleet_name: Option<&str>, stats: &Arc<ServerStats>) -> JournalStore {
        let StoredJournal {
            mut journal,
            exists,
            entry_count: stored,
            corruption: damage,
            needs_rewrite,
            is_legacy,
            creator,
            replica,
        } = state::read_journal(directory);
        let server = fleet_name.unwrap_or_default();
        let head_limit = state::read_head_limit(directory);
        let is_missing = !exists && (head_limit.is_some() || has_audited_update(directory));

        if let Some(message) = &damage {
            let (Ok(preserved) | Err(preserved)) =
                state::preserve_corrupt_file(&directory.join(JOURNAL_FILE));
            tracing::error!("{message}; {preserved}");
            report_loss(stats, "corrupt");
        } else if is_missing {
            tracing::error!(
                "{} is missing; if no other nameserver in the fleet has the dynamic records, restore the \
                 file from a backup",
                directory.join(JOURNAL_FILE).display()
            );
            report_loss(stats, "missing");
        } else if is_legacy {
            match state::back_up_legacy_journal(directory) {
                Ok(name) => {
                    tracing::info!(
                        "migrating `{JOURNAL_FILE}` to a new format; saved the old file as `{name}`"
                    )
                }
                Err(error) => {
                    tracing::warn!(
                        "migrating `{JOURNAL_FILE}` to a new format; failed to back up the old file: {error}"
                    )
                }
            }
        }

        let is_intact = damage.is_none() && creator.as_deref() == Some(server);
        if !is_intact {
            // The file may be older than serials that were served from this directory.
            journal.raise_head(head_limit.unwrap_or_default());
        }
        let has_imported = import_legacy_challenges(directory, &mut journal);

        let now = Instant::now();
        let needs_rewrite =
            needs_rewrite || is_missing || has_imported || (exists || damage.is_some()) && !is_intact;
        let mut store = JournalStore {
            entries_until_compaction: (2 * journal.entry_count() + COMPACTION_SLACK).saturating_sub(stored),
            journal: Arc::new(Mutex::new(journal)),
            has_all_dots: Arc::new(fleet_name.is_none().into()),
            directory: directory.to_owned(),
            disk: DiskThread::start(),
            server_name: server.to_owned(),
            stats: Arc::clone(stats),
            replica: None,
            stored_replica: if is_intact { replica } else { None },
            head_limit,
            rewrite_at: needs_rewrite.then_some(now),
            last_gc: (now, 0),
        };
        store.persist(&[]);
        store
    }

    /// Calls `build_delta` with the issuer of dots. On first use, resumes the stored replica ID if that is
    /// safe, or else creates one.
    pub(super) fn with_replica(
        &mut self,
        build_delta: impl FnOnce(&RecordJournal, &mut DotIssuer) -> JournalDelta,
    ) -> JournalDelta {
        let has_all_dots = self.has_all_dots.load(Ordering::Relaxed);
        let journal = lock_ignore_poison(&self.journal);
        let previous = if has_all_dots { self.stored_replica } else { None };
        let choose =
            || DotIssuer::resume_or_create(previous, journal.context(), state::random_replica_seed());
        let mut replica = self.replica.unwrap_or_else(choose);
        let delta = build_delta(&journal, &mut replica);
        if !delta.is_empty() {
            self.replica = Some(replica);
        }
        delta
    }

    /// Returns whether `deltas` and the rest of the journal are now durable.
    pub(super) fn persist(&mut self, deltas: &[&JournalDelta]) -> bool {
        let started_at = Instant::now();
        let result = match self.rewrite_at {
            None if deltas.is_empty() => return true,
            None => match self.append_deltas(deltas) {
                Err(error)
                    if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData) =>
                {
                    self.rewrite_file(deltas)
                }
                added => added,
            },
            Some(retry_at) if started_at < retry_at => {
                self.handle_failed_write();
                return false;
            }
            Some(_) => self.rewrite_file(deltas),
        };

        match result {
            Ok(()) => self.reserve_head(deltas),
            Err(_) => self.handle_failed_write(),
        }
        self.entries_until_compaction = self
            .entries_until_compaction
            .saturating_sub(deltas.iter().map(|delta| delta.storage_weight()).sum());
        // A disk that fails slowly takes at most half of the commit task's time.
        self.rewrite_at = result.is_err().then(|| Instant::now() + started_at.elapsed());

        match &result {
            Ok(()) if self.stats.state.write_errors.record_success(JOURNAL_FILE, Instant::now()) => {
                tracing::info!("`{JOURNAL_FILE}` is writable again")
            }
            Err(error)
                if self.stats.state.write_errors.record_failure(
                    JOURNAL_FILE,
                    &error.to_string(),
                    unix_now(),
                ) =>
            {
                tracing::error!(
                    "failed to write `{JOURNAL_FILE}`: {error}; this nameserver rejects updates until writes succeed"
                );
            }
            _ => {}
        }
        result.is_ok()
    }

    /// Removes obsolete journal entries such as expired ACME challenges, compacts the journal file once most
    /// of it is outdated, and rewrites it if it was deleted.
    pub(super) fn run_maintenance(&mut self) {
        if self.entries_until_compaction == 0 || self.last_gc.0.elapsed() >= GC_INTERVAL {
            // Use the time of the previous collection, so that a clock that has just jumped ahead does not
            // remove challenges in use.
            let (_, previous_gc_ms) =
                std::mem::replace(&mut self.last_gc, (Instant::now(), duration_to_millis(unix_now())));
            let delta = self.with_replica(|journal, replica| {
                build_deletion_delta(replica, find_obsolete_dots(journal, previous_gc_ms))
            });
            if !delta.is_empty() && self.persist(&[&delta]) {
                lock_ignore_poison(&self.journal).apply(&delta);
            }
        }
        if self.rewrite_at.is_some() {
            return;
        }

        let is_missing = |directory: &Path| Ok(!directory.join(JOURNAL_FILE).exists());
        if self.head_limit.is_some() && self.access_disk(0, is_missing).unwrap_or(false) {
            tracing::warn!("`{JOURNAL_FILE}` was deleted while the server was running; recreating it");
            self.rewrite_at = Some(Instant::now());
            self.persist(&[]);
        } else if self.entries_until_compaction == 0
            && let Err(error) = self.rewrite_file(&[])
        {
            tracing::warn!("failed to compact `{JOURNAL_FILE}`: {error}; the file will keep growing");
            self.entries_until_compaction = COMPACTION_SLACK;
        }
    }

    /// Calls `operation` with the state directory, and fails if it takes too long for `entry_count` entries.
    fn access_disk<T: Send + 'static>(
        &mut self,
        entry_count: usize,
        operation: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let directory = self.directory.clone();
        let timeout = WRITE_TIMEOUT + Duration::from_secs((entry_count / ENTRIES_PER_EXTRA_SECOND) as u64);
        self.disk.run(timeout, move || operation(&directory))
    }

    /// Also writes this server's replica ID, if the file does not have it yet.
    fn append_deltas(&mut self, deltas: &[&JournalDelta]) -> io::Result<()> {
        let new = self
            .replica
            .filter(|replica| self.stored_replica.is_none_or(|stored| !stored.has_same_identity(replica)));
        let deltas: Vec<JournalDelta> = deltas.iter().copied().cloned().collect();
        self.access_disk(count_entries(&deltas), move |directory| {
            state::append_to_journal(directory, new, &Vec::from_iter(&deltas))
        })?;
        self.stored_replica = new.or(self.stored_replica);
        Ok(())
    }

    /// Replaces the file with a compacted one: the journal's current content, followed by `deltas`.
    fn rewrite_file(&mut self, deltas: &[&JournalDelta]) -> io::Result<()> {
        self.disk.ensure_idle()?;

        let snapshot = lock_ignore_poison(&self.journal).snapshot();
        let entry_count = snapshot.storage_weight();
        let replica = self.replica.or(self.stored_replica);
        let server_name = self.server_name.clone();
        let deltas: Vec<JournalDelta> = deltas.iter().copied().cloned().collect();
        self.access_disk(entry_count + count_entries(&deltas), move |directory| {
            state::rewrite_journal(directory, &server_name, replica, &snapshot, &Vec::from_iter(&deltas))
        })?;

        self.entries_until_compaction = entry_count + COMPACTION_SLACK;
        self.stored_replica = replica;
        Ok(())
    }

    fn handle_failed_write(&mut self) {
        self.abandon_replica();
        // The peers' changes are served anyway. The caller reports the failure.
        let head = lock_ignore_poison(&self.journal).head();
        let _ = self.access_disk(0, move |directory| state::record_unsaved_head(directory, head));
    }

    /// Switches to a new replica ID if a failed write left the current one with sequence numbers that the
    /// journal will never get. They may have reached the disk, so they cannot be reissued, and skipping them
    /// would leave a gap in every server's record of the changes it has seen.
    fn abandon_replica(&mut self) {
        let Some(replica) = self.replica else { return };
        if DotIssuer::resume(replica.peek_dot(), lock_ignore_poison(&self.journal).context()) != Some(replica)
        {
            self.replica = None;
            self.stored_replica = None;
        }
    }

    /// Keeps the stored limit above the head that the journal will have after `deltas`, so that serials
    /// cannot go backward if it is lost.
    fn reserve_head(&mut self, deltas: &[&JournalDelta]) {
        let dots: u64 = deltas.iter().map(|delta| delta.added.len() as u64 + 1).sum();
        let head = lock_ignore_poison(&self.journal).head().saturating_add(dots);
        let limit = head.saturating_add(HEAD_RESERVE);
        // The limit matters only if the journal is lost, so on failure just retry with the next change.
        if self.head_limit.is_none_or(|limit| limit <= head)
            && self.access_disk(0, move |directory| state::write_head_limit(directory, limit)).is_ok()
        {
            self.head_limit = Some(limit);
        }
    }
}

fn count_entries(deltas: &[JournalDelta]) -> usize {
    deltas.iter().map(JournalDelta::storage_weight).sum()
}

/// Raises the alert that the journal file was lost. `condition` is `corrupt` or `missing`.
fn report_loss(stats: &ServerStats, condition: &str) {
    let consequence =
        "dynamic records may be missing until they are resent by update clients or synced from the fleet";
    stats.state.record_corrupt_file(
        JOURNAL_FILE,
        &format!("{JOURNAL_FILE} was {condition} at startup: {consequence}"),
        unix_now(),
    );
}

/// Returns whether the audit log in the state `directory` shows a successful DNS UPDATE.
fn has_audited_update(directory: &Path) -> bool {
    let audit = state::read_audit_entries(directory, MAX_AUDIT_ENTRIES).unwrap_or_default();
    audit.iter().any(|entry| entry["what"] == "update" && entry["done"] == true)
}

/// Returns whether any challenges were new. Their logical timestamp is 0, so every other write supersedes
/// them.
fn import_legacy_challenges(directory: &Path, journal: &mut RecordJournal) -> bool {
    let now_ms = duration_to_millis(unix_now());
    let stored = state::read_legacy_challenges(directory, SystemTime::now());
    let authorship =
        Arc::new(ChangeAuthor { at_ms: now_ms, who: "an earlier release".into(), ..ChangeAuthor::default() });
    let stored = stored.inspect_err(|error| tracing::warn!("{error}")).unwrap_or_default();
    let write = |LegacyChallenge { owner, rdata, remaining }| {
        let lease =
            ChallengeLease { until_ms: now_ms.saturating_add(duration_to_millis(remaining)), client: None };
        RrsetWrite::from_acme_challenge(owner, &rdata, Some(lease), Arc::clone(&authorship))
    };
    let writes = stored.into_iter().filter(|stored| !stored.remaining.is_zero()).map(write).collect();
    let delta = JournalDraft::default().stage_legacy_writes(
        journal,
        &mut DotIssuer::new(state::random_replica_seed()),
        writes,
    );
    !journal.apply(&delta).delta.is_empty()
}
