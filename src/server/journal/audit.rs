//! Writes record changes and rejections to the log and the audit log, with rate limits.
//!
//! Automated clients send hundreds of updates a second, which must not push operators' changes out of the
//! audit log.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::audit_log::AuditLog;
use crate::stats::ServerStats;
use crate::stats::updates::UpdateAttempt;
use steerdns_config::zonefile::rdata::{format_wire_rdata, type_mnemonic};
use steerdns_core::authority::update::limits::UpdateRejection;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::text::format_count;
use steerdns_core::dns::dynamic::rrset_write::{RrsetWrite, RrsetWriter};
use steerdns_core::dns::wire::query::rcode;
use steerdns_io::admin::backend::AuditActor;
use steerdns_io::clock::unix_now;

/// How often rejections of one client for one cause are logged. Also the window for [`MAX_ENTRIES_PER_KEY`].
const LOG_INTERVAL: Duration = Duration::from_mins(10);
/// How many combinations of client and cause are counted separately. All others share one counter.
const MAX_TRACKED_REJECTIONS: usize = 1000;
/// How many updates from one key get their own audit log entry in each window. One more entry counts the
/// rest.
const MAX_ENTRIES_PER_KEY: u64 = 100;
/// The maximum number of RRsets listed in the entry for one change.
const MAX_LISTED_RRSETS: usize = 10;

#[derive(Debug)]
pub(crate) struct UpdateAuditor {
    audit_log: Arc<AuditLog>,
    rejections: Mutex<RejectionLogLimiter>,
    /// How many updates each key has made in its current window of [`LOG_INTERVAL`].
    updates: Mutex<BTreeMap<String, u64>>,
}

/// Rate-limits the logging of rejections by client and cause.
#[derive(Debug, Default)]
pub(crate) struct RejectionLogLimiter(BTreeMap<String, (Instant, u64)>);

impl RejectionLogLimiter {
    /// Returns 0 if the rejection should not be logged, or else the number since the last logged one,
    /// including this one.
    pub(crate) fn count_rejection(&mut self, key: &str, now: Instant) -> u64 {
        if self.0.len() >= MAX_TRACKED_REJECTIONS {
            self.0.retain(|_, (logged_at, _)| now.saturating_duration_since(*logged_at) < LOG_INTERVAL);
        }
        // Once the table is full, further clients share a counter.
        let key = if self.0.len() < MAX_TRACKED_REJECTIONS || self.0.contains_key(key) { key } else { "" };
        let Some((logged_at, suppressed)) = self.0.get_mut(key) else {
            self.0.insert(key.to_owned(), (now, 0));
            return 1;
        };
        *suppressed += 1;
        if now.saturating_duration_since(*logged_at) < LOG_INTERVAL {
            return 0;
        }
        *logged_at = now;
        std::mem::take(suppressed)
    }
}

impl UpdateAuditor {
    pub(crate) fn new(audit_log: &Arc<AuditLog>) -> UpdateAuditor {
        UpdateAuditor {
            audit_log: Arc::clone(audit_log),
            rejections: Mutex::default(),
            updates: Mutex::default(),
        }
    }

    /// Audit entries for DNS UPDATEs are rate limited. Does nothing if `changed` is empty.
    pub(crate) async fn audit_change(
        self: &Arc<UpdateAuditor>,
        action: &'static str,
        actor: &AuditActor,
        request: &Value,
        changed: &[Arc<RrsetWrite>],
    ) {
        if changed.is_empty() {
            return;
        }
        let mut message = changed
            .iter()
            .take(MAX_LISTED_RRSETS)
            .map(|write| format_write(write))
            .collect::<Vec<_>>()
            .join("; ");
        if changed.len() > MAX_LISTED_RRSETS {
            message += &format!("; and {} more", changed.len() - MAX_LISTED_RRSETS);
        }
        log_change(true, actor, &format!("{action}: {message}"));
        if action != "update" || self.consume_audit_quota(actor) {
            self.audit_log.record(action, actor.clone(), request.clone(), Ok(message)).await;
        }
    }

    /// Counts an update, and returns whether it is within `actor`'s quota. When the window ends, one entry
    /// summarizes those over the quota.
    fn consume_audit_quota(self: &Arc<UpdateAuditor>, actor: &AuditActor) -> bool {
        let mut updates = lock_ignore_poison(&self.updates);
        let count = updates.entry(actor.name.clone()).or_default();
        *count += 1;
        if *count == 1 {
            let auditor = Arc::clone(self);
            let actor = actor.clone();
            tokio::spawn(async move {
                tokio::time::sleep(LOG_INTERVAL).await;
                let count = lock_ignore_poison(&auditor.updates).remove(&actor.name).unwrap_or_default();
                if count > MAX_ENTRIES_PER_KEY {
                    let message = format!(
                        "{} in the last 10 minutes; see the server log for details",
                        format_count((count - MAX_ENTRIES_PER_KEY) as usize, "more update")
                    );
                    auditor.audit_log.record("update", actor, Value::Null, Ok(message)).await;
                }
            });
        }
        *count <= MAX_ENTRIES_PER_KEY
    }

    /// Does nothing if the same client was recently rejected for the same cause.
    pub(crate) async fn audit_rejection(
        &self,
        action: &'static str,
        actor: AuditActor,
        request: Value,
        rejection: &UpdateRejection,
    ) {
        let cause = format!("{} {:?}", client_key(&actor, &request), rejection.response);
        let count = lock_ignore_poison(&self.rejections).count_rejection(&cause, Instant::now());
        let message = match count {
            0 => return,
            1 => format_rejection(rejection),
            count => format!(
                "{count} rejections since the last log entry; most recent: {}",
                format_rejection(rejection)
            ),
        };
        let outcome = if rejection.response.rcode == rcode::SERVFAIL { "failed" } else { "rejected" };
        log_change(false, &actor, &format!("{} {outcome}: {message}", describe_action(action)));
        self.audit_log.record(action, actor, request, Err(message)).await;
    }
}

/// Records the result of an UPDATE for metrics and alerts. `rejection` is `None` if it was applied.
pub(crate) fn record_update_result(
    stats: &ServerStats,
    attempt: UpdateAttempt,
    rejection: Option<&UpdateRejection>,
) {
    let Some(rejection) = rejection else { return stats.metrics.updates.record_success(&attempt) };
    stats.metrics.updates.record_error(
        attempt,
        rejection.response.rcode,
        format_rejection(rejection),
        Instant::now(),
        unix_now(),
    );
}

/// Returns a rate limiting key that the client cannot choose freely: its admin token, its TSIG key for an
/// UPDATE, or else its address.
fn client_key<'b>(actor: &'b AuditActor, request: &Value) -> &'b str {
    match &actor.token_name {
        Some(token) => token,
        None if request.is_null() => &actor.name,
        None => &actor.origin,
    }
}

/// Starts with the name and type of the offending record, if known.
pub(crate) fn format_rejection(UpdateRejection { response: updated, record }: &UpdateRejection) -> String {
    let cause = match (updated.error, updated.rcode) {
        (Some(error), _) => error.text.to_owned(),
        (None, rcode::NXDOMAIN) => "prerequisite failed (the name does not exist)".into(),
        (None, rcode::YXDOMAIN) => "prerequisite failed (the name already exists)".into(),
        (None, rcode::NXRRSET) => {
            "prerequisite failed (the RRset is missing or has different records)".into()
        }
        (None, rcode::YXRRSET) => "prerequisite failed (the RRset already exists)".into(),
        (None, rcode::FORMERR) => "malformed UPDATE message".into(),
        (None, other) => format!("rcode {other}"),
    };
    record
        .as_ref()
        .map_or(cause.clone(), |(owner, rtype)| format!("{owner} {}: {cause}", type_mnemonic(*rtype)))
}

/// Formats a line such as `set www.example.com. A to 192.0.2.1 and 2 more`.
fn format_write(RrsetWrite { key: subject, rdatas, .. }: &RrsetWrite) -> String {
    let owner = &subject.owner;
    let rtype = subject.rtype;
    if let RrsetWriter::AcmeChallenge(rdata) = &subject.writer {
        let text = rdata.get(1..).unwrap_or_default().escape_ascii();
        let verb = if rdatas.is_empty() { "removed" } else { "added" };
        return format!("{verb} ACME challenge `{text}` at {owner}");
    }
    match &rdatas[..] {
        [] => format!("deleted {owner} {}", type_mnemonic(rtype)),
        [only] => format!("set {owner} {} to {}", type_mnemonic(rtype), format_wire_rdata(rtype, only)),
        [first, others @ ..] => {
            format!(
                "set {owner} {} to {} and {} more",
                type_mnemonic(rtype),
                format_wire_rdata(rtype, first),
                others.len()
            )
        }
    }
}

/// Returns a phrase for log messages, such as "record deletion" for `records`.
pub(crate) fn describe_action(action: &str) -> &'static str {
    match action {
        "challenge" => "ACME challenge update",
        "records" => "record deletion",
        _ => "dynamic update",
    }
}

/// Logs a change, or its rejection if `done` is false.
fn log_change(done: bool, AuditActor { name: who, origin: from, .. }: &AuditActor, message: &str) {
    tracing::info!(done, who, from, "{message}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_rejections_are_logged_once_per_interval() {
        let mut limiter = RejectionLogLimiter::default();
        let start = Instant::now();
        let mut count = |key: &str, second| limiter.count_rejection(key, start + Duration::from_secs(second));
        assert_eq!(
            [count("key a", 0), count("key a", 1), count("key b", 2), count("key a", 599)],
            [1, 0, 1, 0]
        );
        assert_eq!([count("key a", 600), count("key a", 601)], [3, 0]);
    }
}
