//! The audit log: records who changed what, from where, and with what result.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use crate::history::HistoryWriter;
use crate::removal_guard::OperatorConfirmation;
use crate::requests::{PublisherRequest, PublisherSender};
use crate::state_writer::StateWriter;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::observability::history::entry::TABLE_PARAMETER;
use steerdns_io::admin::backend::{AuditActor, AuditContext};
use steerdns_io::admin::error::AdminError;
use steerdns_io::admin::responses::ChangeOutcome;
use steerdns_io::admin::token_auth::AuthFailureReport;
use steerdns_io::clock::unix_now;
use steerdns_io::state::{self, AUDIT_FILE};

/// Maximum number of entries buffered while the disk is unwritable. Beyond that, the oldest are dropped.
const MAX_PENDING_ENTRIES: usize = 10_000;

/// Writes audit log entries in the order of the changes.
#[derive(Debug)]
pub(crate) struct AuditLog {
    state_dir: PathBuf,
    state_writer: Arc<StateWriter>,
    history_writer: Arc<HistoryWriter>,
    pending: Arc<PendingAuditEntries>,
}

/// The queue of audit log entries that are not on disk yet.
#[derive(Debug, Default)]
struct PendingAuditEntries {
    entries: Mutex<VecDeque<Value>>,
    /// Held while writing, so that two threads do not write the same entry.
    write_lock: Mutex<()>,
}

impl AuditLog {
    /// Each entry is also copied to `history_writer`, for `steerdns report`.
    pub(crate) fn new(
        state_dir: PathBuf,
        state_writer: Arc<StateWriter>,
        history_writer: Arc<HistoryWriter>,
    ) -> AuditLog {
        AuditLog { state_dir, state_writer, history_writer, pending: Arc::default() }
    }

    /// Appends an entry and blocks until the first write attempt completes. A failed write is logged and
    /// retried, unless the server is stopping.
    pub(crate) fn record_blocking(
        &self,
        action: &str,
        actor: &AuditActor,
        request: &Value,
        result: &Result<String, String>,
    ) {
        self.append_blocking(&actor.audit_entry(unix_now(), action, request, result));
    }

    /// Like [`AuditLog::record_blocking`], but does not wait for the disk.
    pub(crate) fn record_in_background(
        &self,
        action: &str,
        actor: &AuditActor,
        request: &Value,
        result: &Result<String, String>,
    ) {
        let entry = actor.audit_entry(unix_now(), action, request, result);
        self.state_writer.enqueue_with_callback(AUDIT_FILE, self.queue_entry(&entry), move |result| {
            if result.is_err() {
                log_unwritten_entry(&entry);
            }
        });
    }

    /// Returns the function that writes the queue.
    fn queue_entry(&self, entry: &Value) -> impl FnMut(&Path) -> io::Result<()> + Send + use<> {
        self.history_writer.record_audit_entry(entry);

        let mut entries = lock_ignore_poison(&self.pending.entries);
        entries.push_back(entry.clone());
        let excess = entries.len().saturating_sub(MAX_PENDING_ENTRIES);
        entries.drain(..excess);

        let pending = Arc::clone(&self.pending);
        move |state_dir: &Path| pending.append_to_log(state_dir)
    }

    fn append_blocking(&self, entry: &Value) {
        if self.state_writer.write_blocking(AUDIT_FILE, self.queue_entry(entry)).is_ok() {
            return;
        }
        if !self.state_writer.has_exited() {
            return log_unwritten_entry(entry);
        }
        // During a handover, the old process still rejects dynamic updates. It can write this one file next to
        // the new process, because each append locks it.
        if let Err(error) = self.pending.append_to_log(&self.state_dir) {
            tracing::error!("failed to write an audit log entry ({error}): {entry}");
        }
    }

    /// The async version of [`AuditLog::record_blocking`].
    pub(crate) async fn record(
        self: &Arc<AuditLog>,
        action: &'static str,
        actor: AuditActor,
        request: Value,
        result: Result<String, String>,
    ) {
        let audit_log = Arc::clone(self);
        let _ =
            tokio::task::spawn_blocking(move || audit_log.record_blocking(action, &actor, &request, &result))
                .await;
    }

    /// Records a change request under the name `action`, and returns `result` unchanged.
    pub(crate) async fn record_change(
        self: &Arc<AuditLog>,
        action: &'static str,
        audit: AuditContext,
        result: Result<String, AdminError>,
    ) -> Result<String, AdminError> {
        self.record(action, audit.actor, audit.params, result.clone().map_err(|error| error.message)).await;
        result
    }

    /// Like [`AuditLog::record_change`], but also records the resolved parameters.
    pub(crate) async fn record_outcome(
        self: &Arc<AuditLog>,
        action: &'static str,
        audit: AuditContext,
        result: Result<ChangeOutcome, AdminError>,
    ) -> Result<ChangeOutcome, AdminError> {
        let message = result.as_ref().map(|change| change.outcome.clone()).map_err(ToString::to_string);
        let mut entry = audit.actor.audit_entry(unix_now(), action, &audit.params, &message);
        if let Ok(ChangeOutcome { resolved: Some(resolved), .. }) = &result {
            entry["resolved"] = json!(resolved);
        }
        let audit_log = Arc::clone(self);
        let _ = tokio::task::spawn_blocking(move || audit_log.append_blocking(&entry)).await;
        result
    }

    pub(crate) fn record_invalid_tokens(&self, misuse: AuthFailureReport) {
        let AuthFailureReport { client: from, required_role, count, is_rate_limited } = misuse;
        let role = required_role.as_str();
        let mut message = match count {
            1 => format!("rejected an invalid admin token (the request required role `{role}`)"),
            _ => format!("rejected {count} invalid admin tokens (the last request required role `{role}`)"),
        };
        if is_rate_limited {
            message += "; further attempts from this address are logged at most once every 6 seconds";
        }
        tracing::warn!(%from, "{message}");
        let actor = AuditActor::new("unknown".into(), from.to_canonical().to_string());
        self.record_in_background("token", &actor, &Value::Null, &Err(message));
    }

    pub(crate) fn read_recent(&self, count: usize) -> Result<Vec<Value>, AdminError> {
        let entries = state::read_audit_entries(&self.state_dir, count);
        entries.map_err(|error| AdminError::storage(format!("cannot read the audit log: {error}")))
    }

    /// Runs a reload because files have changed, waits for the result, and records it. `table` is as in
    /// [`ReloadJob`](crate::requests::ReloadJob). Returns `None` if the server is shutting down.
    pub(crate) fn reload_and_record(&self, requests: &PublisherSender, table: Option<String>) -> Option<()> {
        let parameters = table.as_ref().map_or(Value::Null, |table| json!({ TABLE_PARAMETER: table }));
        let result = requests.try_call_blocking(|reply| {
            PublisherRequest::reload_from_disk(OperatorConfirmation::Unconfirmed, table, reply)
        })?;
        let result = result.map(|report| report.message).map_err(|failure| failure.error.message);
        self.record_blocking("reload", &AuditActor::system("files"), &parameters, &result);
        Some(())
    }
}

impl PendingAuditEntries {
    /// Appends the queued entries, oldest first. After an error, they stay queued.
    fn append_to_log(&self, state_dir: &Path) -> io::Result<()> {
        let _write_guard = lock_ignore_poison(&self.write_lock);
        let mut batch = std::mem::take(&mut *lock_ignore_poison(&self.entries));
        if batch.is_empty() {
            return Ok(());
        }

        let result = state::append_audit_entries(state_dir, batch.make_contiguous());
        if result.is_err() {
            let mut entries = lock_ignore_poison(&self.entries);
            batch.append(&mut entries);
            *entries = batch;
        }
        result
    }
}

fn log_unwritten_entry(entry: &Value) {
    tracing::error!("failed to write an audit log entry (will retry): {entry}");
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::process::threads::spawn_named;
    use crate::stats::ServerStats;

    #[test]
    fn entries_are_written_once_after_the_state_directory_is_released() {
        let directory = tempfile::tempdir().unwrap();
        let stats = Arc::new(ServerStats::new(Instant::now()));
        let writer =
            Arc::new(StateWriter::start(directory.path(), &stats, |body| Some(spawn_named("test", body))));
        let audit_log = AuditLog::new(directory.path().to_owned(), Arc::clone(&writer), Arc::default());
        let actor = AuditActor::system("test");
        let rejection = Err("rejected".to_owned());
        let record = || audit_log.record_blocking("update", &actor, &Value::Null, &rejection);
        record();
        writer.shutdown();
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(record);
            }
        });
        assert_eq!(state::read_audit_entries(directory.path(), 100).unwrap().len(), 5);
    }
}
