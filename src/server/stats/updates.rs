//! Counts the results of authenticated UPDATEs, for `/metrics` and the `UpdatesRejected` alert.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use steerdns_core::authority::plan::Plan;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::metrics::{Exposition, MetricKind};
use steerdns_core::dns::dynamic::rrset_write::RrsetWriter;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::wire::query::rcode;
use steerdns_core::dns::wire::update::UpdateMessage;
use steerdns_core::observability::alert::condition::AlertCondition;
use steerdns_core::observability::alert::condition::rejected::{RejectionMonitor, UpdateSource};

/// The values of the `result` label, in the order of [`UpdateResult`].
const RESULT_LABELS: [&str; 4] = ["accepted", "rejected", "prerequisite_failed", "failed"];

#[derive(Clone, Copy)]
enum UpdateResult {
    Accepted,
    Rejected,
    /// Clients use prerequisites to test for records, so this is not an error.
    PrerequisiteFailed,
    /// The server could not apply the UPDATE. The causes have their own alerts.
    Failed,
}

/// Who sent an UPDATE, and what it would change.
#[derive(Debug)]
pub(crate) struct UpdateAttempt {
    source: UpdateSource,
    /// The value of the `by` label.
    writer: Arc<str>,
    names: BTreeSet<Name>,
}

impl UpdateAttempt {
    /// `key` is the name of the TSIG key. `update` is `None` if the message is malformed.
    pub(crate) fn new(plan: &Plan, update: Option<&UpdateMessage>, key: &Name) -> UpdateAttempt {
        let served =
            update.and_then(|update| plan.served_zones.get(*plan.apexes.get(&update.zone)? as usize));
        let challenges = || {
            plan.challenges()
                .filter(|challenge| served.is_some_and(|zone| challenge.owner.is_within(&zone.origin)))
        };
        let served = served.filter(|zone| zone.dynamic.is_some() || challenges().next().is_some());
        let writer = served.and_then(|zone| zone.dynamic.as_ref()?.writer_for_key(key));
        let source = UpdateSource {
            zone: served.map_or("none".into(), |zone| zone.origin.to_string().into()),
            key: key.clone(),
            cluster: writer.as_ref().and_then(RrsetWriter::cluster).cloned(),
        };
        let writer = match writer {
            Some(RrsetWriter::Cluster(cluster)) => cluster,
            Some(_) => "keys".into(),
            None if challenges().any(|challenge| challenge.keys.contains(key)) => "acme".into(),
            None => "none".into(),
        };
        let names = update.into_iter().flat_map(|update| &update.changes).map(|entry| entry.owner.clone());
        UpdateAttempt { source, writer, names: names.collect() }
    }
}

/// The values of the `zone` and `by` labels.
type ZoneAndWriter = (Arc<str>, Arc<str>);

#[derive(Debug, Default)]
pub(crate) struct UpdateStats {
    counts: Mutex<BTreeMap<ZoneAndWriter, [u64; RESULT_LABELS.len()]>>,
    rejections: Mutex<RejectionMonitor>,
}

impl UpdateStats {
    pub(crate) fn record_success(&self, attempt: &UpdateAttempt) {
        self.count_result(attempt, UpdateResult::Accepted);
        lock_ignore_poison(&self.rejections).record_accepted(&attempt.source, &attempt.names);
    }

    /// Records an UPDATE that failed with the rcode `code`. `now` and `unix_time` are the same moment.
    pub(crate) fn record_error(
        &self,
        attempt: UpdateAttempt,
        code: u16,
        reason: String,
        now: Instant,
        unix_time: Duration,
    ) {
        let result = match code {
            rcode::NXDOMAIN | rcode::YXDOMAIN | rcode::NXRRSET | rcode::YXRRSET => {
                UpdateResult::PrerequisiteFailed
            }
            rcode::SERVFAIL => UpdateResult::Failed,
            _ => UpdateResult::Rejected,
        };
        self.count_result(&attempt, result);
        if let UpdateResult::Rejected = result {
            lock_ignore_poison(&self.rejections).record_rejected(
                attempt.source,
                attempt.names,
                reason,
                now,
                unix_time,
            );
        }
    }

    pub(crate) fn alert_conditions(&self, now: Instant) -> Vec<AlertCondition> {
        lock_ignore_poison(&self.rejections).conditions(now)
    }

    pub(super) fn write_metrics(&self, text: &mut Exposition) {
        let help = "Total number of authenticated DNS UPDATE requests. `result` is `accepted`, `rejected`, \
                    `prerequisite_failed` or `failed` (SERVFAIL). `by` identifies the signing key and is a \
                    cluster name, `keys` (a key in the zone's `keys` setting), `acme` (an ACME challenge \
                    key) or `none` (a key that is not authorized for the zone). `zone` is `none` if this \
                    server does not accept updates for the requested zone.";
        let mut family = text.family("steerdns_updates_total", MetricKind::Counter, help);
        for ((zone, writer), counts) in lock_ignore_poison(&self.counts).iter() {
            for (result, count) in RESULT_LABELS.into_iter().zip(counts) {
                family.add_sample(&[("zone", &**zone), ("by", &**writer), ("result", result)], *count);
            }
        }
    }

    fn count_result(&self, attempt: &UpdateAttempt, result: UpdateResult) {
        let labels = (Arc::clone(&attempt.source.zone), Arc::clone(&attempt.writer));
        lock_ignore_poison(&self.counts).entry(labels).or_default()[result as usize] += 1;
    }
}
