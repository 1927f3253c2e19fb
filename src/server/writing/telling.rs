//! What the log and the audit log say of changes of records, and of refusals. Machines send hundreds a second, and must not push the
//! operators' changes out of the audit log.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::base::lock::lock_ignore_poison;
use crate::dns::dynamic::rrset_write::{RrsetWrite, RrsetWriter};
use crate::dns::wire::query::rcode;
use crate::files::zonefile::rdata::{format_wire_rdata, type_mnemonic};
use crate::io::admin::backend::AuditActor;
use crate::io::clock::unix_now;
use crate::server::clerk::Clerk;
use crate::server::stats::Stats;
use crate::server::stats::updates::UpdateAttempt;
use crate::serving::update::limits::UpdateRejection;

/// How often refusals of one client for one cause are logged, and the time for which a key has [`ENTRIES_MAX`].
const LOG_EVERY: Duration = Duration::from_secs(600);
/// How many refused clients and causes are counted one by one. All others are counted as one.
const REFUSED_MAX: usize = 1000;
/// How many updates of a key get an entry of their own in the audit log. One further entry counts the others.
const ENTRIES_MAX: u64 = 100;
/// How many RRsets of a change its entry names.
const NAMED_MAX: usize = 10;

/// Writes the log and the audit log.
#[derive(Debug)]
pub(super) struct Telling {
    clerk: Arc<Clerk>,
    refusals: Mutex<Refusals>,
    /// How many updates each key has made since its first one of the last [`LOG_EVERY`].
    updates: Mutex<BTreeMap<String, u64>>,
}

/// Refusals by client and cause.
#[derive(Debug, Default)]
struct Refusals(BTreeMap<String, (Instant, u64)>);

impl Refusals {
    /// Counts a refusal. Returns 0 if it must not be logged; else how many came since the last logged one, with this one.
    fn count(&mut self, who: &str, now: Instant) -> u64 {
        if self.0.len() >= REFUSED_MAX {
            self.0.retain(|_, (told, _)| now.saturating_duration_since(*told) < LOG_EVERY);
        }
        // Further clients share a counter.
        let who = if self.0.len() < REFUSED_MAX || self.0.contains_key(who) { who } else { "" };
        let Some((told, untold)) = self.0.get_mut(who) else {
            self.0.insert(who.to_owned(), (now, 0));
            return 1;
        };
        *untold += 1;
        if now.saturating_duration_since(*told) < LOG_EVERY {
            return 0;
        }
        *told = now;
        std::mem::take(untold)
    }
}

impl Telling {
    pub(super) fn new(clerk: &Arc<Clerk>) -> Telling {
        Telling { clerk: Arc::clone(clerk), refusals: Mutex::default(), updates: Mutex::default() }
    }

    /// Tells of a change that left these RRsets other than they were; of none if there are none.
    pub(super) async fn changed(
        self: &Arc<Telling>,
        what: &'static str,
        by: &AuditActor,
        asked: &Value,
        changed: &[Arc<RrsetWrite>],
    ) {
        if changed.is_empty() {
            return;
        }
        let mut words =
            changed.iter().take(NAMED_MAX).map(|write| shown(write)).collect::<Vec<_>>().join("; ");
        if changed.len() > NAMED_MAX {
            words += &format!("; and {} more", changed.len() - NAMED_MAX);
        }
        log(what, true, by, &words);
        if what != "update" || self.has_room(by) {
            let _ = self.clerk.written(what, by.clone(), asked.clone(), Ok(words)).await;
        }
    }

    /// Counts an update. Returns whether it gets an entry of its own.
    fn has_room(self: &Arc<Telling>, by: &AuditActor) -> bool {
        let mut updates = lock_ignore_poison(&self.updates);
        let count = updates.entry(by.name.clone()).or_default();
        *count += 1;
        if *count == 1 {
            let (own, by) = (Arc::clone(self), by.clone());
            tokio::spawn(async move {
                tokio::time::sleep(LOG_EVERY).await;
                let count = lock_ignore_poison(&own.updates).remove(&by.name).unwrap_or_default();
                if count > ENTRIES_MAX {
                    let words = format!(
                        "{} more updates in 10 minutes: the server's log has each",
                        count - ENTRIES_MAX
                    );
                    let _ = own.clerk.written("update", by, Value::Null, Ok(words)).await;
                }
            });
        }
        *count <= ENTRIES_MAX
    }

    /// Tells of a change that was refused, unless the same client was lately refused for the same cause.
    pub(super) async fn refused(
        &self,
        what: &'static str,
        by: AuditActor,
        asked: Value,
        rejection: &UpdateRejection,
    ) {
        let cause = format!("{} {:?}", whose(&by, &asked), rejection.response);
        let times = lock_ignore_poison(&self.refusals).count(&cause, Instant::now());
        let words = match times {
            0 => return,
            1 => in_words(rejection),
            times => format!("{times} refusals, the last: {}", in_words(rejection)),
        };
        log(what, false, &by, &words);
        let _ = self.clerk.written(what, by, asked, Err(words)).await;
    }
}

/// Records the result of an UPDATE for metrics and alerts; `rejection` is `None` if it was applied.
pub(super) fn count_update(stats: &Stats, attempt: UpdateAttempt, rejection: Option<&UpdateRejection>) {
    let Some(rejection) = rejection else { return stats.updates().record_success(&attempt) };
    stats.updates().record_error(
        attempt,
        rejection.response.rcode,
        in_words(rejection),
        Instant::now(),
        unix_now(),
    );
}

/// The name under which refusals of a client are counted, which it cannot choose freely: its token, its key for an UPDATE, else its
/// address.
fn whose<'b>(by: &'b AuditActor, asked: &Value) -> &'b str {
    match &by.token_name {
        Some(token) => token,
        None if asked.is_null() => &by.name,
        None => &by.origin,
    }
}

/// The reason of a refusal as a sentence.
pub(super) fn in_words(UpdateRejection { response: updated, record }: &UpdateRejection) -> String {
    let cause = match (updated.error, updated.rcode) {
        (Some(error), _) => error.text.to_owned(),
        (None, rcode::NXDOMAIN) => "a prerequisite fails: the name is not in use".into(),
        (None, rcode::YXDOMAIN) => "a prerequisite fails: the name is in use".into(),
        (None, rcode::NXRRSET) => "a prerequisite fails: the RRset is missing, or has other records".into(),
        (None, rcode::YXRRSET) => "a prerequisite fails: the RRset exists".into(),
        (None, rcode::FORMERR) => "the UPDATE is malformed".into(),
        (None, other) => format!("rcode {other}"),
    };
    record
        .as_ref()
        .map_or(cause.clone(), |(owner, rtype)| format!("{owner} {}: {cause}", type_mnemonic(*rtype)))
}

/// A write as text.
fn shown(RrsetWrite { key: subject, rdatas, .. }: &RrsetWrite) -> String {
    let (owner, rtype) = (&subject.owner, subject.rtype);
    if let RrsetWriter::AcmeChallenge(rdata) = &subject.writer {
        let (text, more) = (
            rdata.get(1..).unwrap_or_default().escape_ascii(),
            if rdatas.is_empty() { " no more" } else { "" },
        );
        return format!("{owner} has `{text}`{more}");
    }
    match &rdatas[..] {
        [] => format!("{owner} has no {}", type_mnemonic(rtype)),
        [only] => format!("{owner} has {} {}", type_mnemonic(rtype), format_wire_rdata(rtype, only)),
        [first, others @ ..] => {
            format!(
                "{owner} has {} {} and {} more",
                type_mnemonic(rtype),
                format_wire_rdata(rtype, first),
                others.len()
            )
        }
    }
}

/// Logs a change or its refusal. Challenges have a target of their own.
fn log(what: &str, done: bool, AuditActor { name: who, origin: from, .. }: &AuditActor, words: &str) {
    if what == "challenge" {
        tracing::info!(target: "steerdns::server::challenging", done, who, from, "{what}: {words}");
    } else {
        tracing::info!(target: "steerdns::server::writing", done, who, from, "{what}: {words}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_refused_again_and_again_is_written_down_now_and_then() {
        let (mut refusals, begun) = (Refusals::default(), Instant::now());
        let mut told = |who: &str, second| refusals.count(who, begun + Duration::from_secs(second));
        assert_eq!([told("key a", 0), told("key a", 1), told("key b", 2), told("key a", 599)], [1, 0, 1, 0]);
        assert_eq!([told("key a", 600), told("key a", 601)], [3, 0]);
    }
}
