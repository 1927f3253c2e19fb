//! The audit log: who changed what, from where, and with which outcome.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use serde_json::Value;

use super::alerting::unix_now;
use super::history::Historian;
use super::keeping::Keeper;
use super::requests::{Request, Requests, Word};
use crate::base::lock::lock_ignore_poison;
use crate::io::admin::backend::AuditActor;
use crate::io::admin::token_auth::AuthFailureReport;
use crate::io::state::{self, AUDIT};

/// How many entries wait for a disk that cannot be written; beyond that the oldest are lost.
const WAITING_MAX: usize = 10_000;

/// Writes the audit log, in the order of the changes.
#[derive(Debug)]
pub(super) struct Clerk {
    /// The state directory.
    directory: PathBuf,
    keeper: Arc<Keeper>,
    historian: Arc<Historian>,
    /// Entries that are not written yet.
    waiting: Arc<Mutex<VecDeque<Value>>>,
}

impl Clerk {
    pub(super) fn new(directory: PathBuf, keeper: Arc<Keeper>, historian: Arc<Historian>) -> Clerk {
        Clerk { directory, keeper, historian, waiting: Arc::default() }
    }

    /// Writes an entry, and waits for the disk.
    pub(super) fn write(&self, what: &str, by: &AuditActor, asked: &Value, outcome: &Result<String, String>) {
        let change = by.audit_entry(unix_now(), what, asked, outcome);
        self.historian.changed(&change);
        {
            let mut waiting = lock_ignore_poison(&self.waiting);
            waiting.push_back(change.clone());
            let beyond = waiting.len().saturating_sub(WAITING_MAX);
            waiting.drain(..beyond);
        }
        let (directory, waiting) = (self.directory.clone(), Arc::clone(&self.waiting));
        let write = move || {
            loop {
                // The lock is not held while the disk is written.
                let next = lock_ignore_poison(&waiting).front().cloned();
                let Some(next) = next else { return Ok(()) };
                state::append_audit_entry(&directory, &next).map_err(|error| error.to_string())?;
                lock_ignore_poison(&waiting).pop_front();
            }
        };
        if self.keeper.wait(AUDIT, write).is_err() {
            tracing::error!("the audit log cannot be written, and lacks a change until then: {change}");
        }
    }

    /// [`Clerk::write`] for a task; gives the outcome back.
    pub(super) async fn written(
        self: &Arc<Clerk>,
        what: &'static str,
        by: AuditActor,
        asked: Value,
        outcome: Result<String, String>,
    ) -> Result<String, String> {
        let (clerk, kept) = (Arc::clone(self), outcome.clone());
        let _ = tokio::task::spawn_blocking(move || clerk.write(what, &by, &asked, &kept)).await;
        outcome
    }

    /// Logs wrong tokens.
    pub(super) fn misused(self: &Arc<Clerk>, misuse: AuthFailureReport) {
        let AuthFailureReport { client: from, required_role: wanted, count: times, is_rate_limited: is_out } =
            misuse;
        let mut what = match times {
            1 => format!("a wrong token for `{}`", wanted.as_str()),
            _ => format!("{times} wrong tokens, the last for `{}`", wanted.as_str()),
        };
        if is_out {
            what += "; further ones from this address are logged every 6 s at most";
        }
        tracing::warn!(%from, "{what}");
        let by =
            AuditActor { name: "unknown".into(), origin: from.to_canonical().to_string(), token_name: None };
        let clerk = Arc::clone(self);
        tokio::task::spawn_blocking(move || clerk.write("token", &by, &Value::Null, &Err(what)));
    }

    /// The newest entries, the oldest first.
    pub(super) fn newest(&self, count: usize) -> Result<Value, String> {
        let changes = state::read_audit_entries(&self.directory, count);
        changes.map(Value::Array).map_err(|error| format!("the audit log cannot be read: {error}"))
    }

    /// Reloads the files for the server itself, and waits for the outcome; `from` names the cause. `None`: the server is ending.
    pub(super) fn reload(&self, requests: &Requests, from: &str) -> Option<()> {
        let outcome = requests.reply_blocking(|reply| Request::reload(Word::Unsaid, reply))?;
        self.write("reload", &AuditActor::system(from), &Value::Null, &outcome);
        Some(())
    }
}
