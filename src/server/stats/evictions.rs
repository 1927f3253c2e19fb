//! Counts evictions for `/metrics`, and holds their alert conditions and the pending ones.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::metrics::{Exposition, MetricKind};
use steerdns_core::observability::alert::condition::AlertCondition;

/// How an eviction ended on this nameserver.
#[derive(Clone, Copy, Debug)]
pub(crate) enum EvictionOutcome {
    Succeeded,
    /// The last attempt failed.
    Failed,
    /// The node returned first.
    Canceled,
}

/// The label of each [`EvictionOutcome`], in the same order.
const OUTCOME_LABELS: [&str; 3] = ["succeeded", "failed", "canceled"];

#[derive(Debug, Default)]
pub(crate) struct EvictionStats {
    /// The number of evictions by hook and outcome. Entries are never removed, so that a reload loses no counts;
    /// operators configure few hooks.
    counts: Mutex<BTreeMap<Arc<str>, [u64; 3]>>,
    conditions: Mutex<Vec<AlertCondition>>,
    pending_addresses: Mutex<Arc<BTreeSet<IpAddr>>>,
}

impl EvictionStats {
    pub(crate) fn set_alert_conditions(&self, conditions: Vec<AlertCondition>) {
        *lock_ignore_poison(&self.conditions) = conditions;
    }

    pub(crate) fn alert_conditions(&self) -> Vec<AlertCondition> {
        lock_ignore_poison(&self.conditions).clone()
    }

    pub(crate) fn set_pending_addresses(&self, addresses: BTreeSet<IpAddr>) {
        *lock_ignore_poison(&self.pending_addresses) = Arc::new(addresses);
    }

    pub(crate) fn pending_addresses(&self) -> Arc<BTreeSet<IpAddr>> {
        Arc::clone(&lock_ignore_poison(&self.pending_addresses))
    }

    /// Exports the hook's counters even while they are zero, so that its first eviction shows as an increase.
    pub(crate) fn register_hook(&self, hook: &Arc<str>) {
        lock_ignore_poison(&self.counts).entry(Arc::clone(hook)).or_default();
    }

    pub(crate) fn record(&self, hook: &Arc<str>, outcome: EvictionOutcome) {
        lock_ignore_poison(&self.counts).entry(Arc::clone(hook)).or_default()[outcome as usize] += 1;
    }

    pub(super) fn write_metrics(&self, text: &mut Exposition) {
        let help = "Total number of evictions on this nameserver, by `hook` and `outcome`. `outcome` is \
                    `succeeded`, `failed` (all attempts failed) or `canceled` (the node is back in service).";
        let mut evictions = text.family("steerdns_evictions_total", MetricKind::Counter, help);
        let by_hook = lock_ignore_poison(&self.counts);
        for (hook, counts) in by_hook.iter() {
            for (outcome, count) in OUTCOME_LABELS.into_iter().zip(counts) {
                evictions.add_sample(&[("hook", &**hook), ("outcome", outcome)], *count);
            }
        }
    }
}
