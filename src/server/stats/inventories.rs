//! Tracks the fetches from each cluster's inventory, for `/status`, `/metrics` and alerts.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::metrics::{Exposition, MetricKind};
use steerdns_core::observability::alert::condition::AlertCondition;
use steerdns_core::observability::alert::condition::inventory::{
    add_node_list_conditions, unusable_inventory_condition,
};
use steerdns_core::observability::status::InventoryStatus;
use steerdns_core::topology::cluster::{Cluster, NodeOrigin};

/// The result of fetching a cluster's list of nodes once. Each message names the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum InventoryFetchOutcome {
    /// The whole list was applied.
    Applied,
    /// The list was applied without some of its addresses.
    PartlyApplied(String),
    /// Nothing changed.
    Failed(String),
}

impl InventoryFetchOutcome {
    pub(crate) fn problem(&self) -> Option<&str> {
        match self {
            InventoryFetchOutcome::Applied => None,
            InventoryFetchOutcome::PartlyApplied(message) | InventoryFetchOutcome::Failed(message) => {
                Some(message)
            }
        }
    }
}

/// The fetches from one cluster's inventory. Times are Unix time.
#[derive(Clone, Debug, Default)]
struct FetchRecord {
    succeeded: u64,
    failed: u64,
    last_success: Option<Duration>,
    /// What was wrong with the last fetch, and since when every fetch has had a problem.
    problem: Option<(String, Duration)>,
}

/// The fetches of each cluster that has an inventory in the active configuration.
#[derive(Debug, Default)]
pub(crate) struct InventoryStats(Mutex<BTreeMap<Arc<str>, FetchRecord>>);

impl InventoryStats {
    /// Discards the counters and problems of all other clusters.
    pub(crate) fn set_clusters<'k>(&self, clusters: impl Iterator<Item = &'k Arc<str>>) {
        let mut records = lock_ignore_poison(&self.0);
        let mut previous = std::mem::take(&mut *records);
        records.extend(clusters.map(|key| (Arc::clone(key), previous.remove(key).unwrap_or_default())));
    }

    /// `now` is Unix time. Returns whether the fetch's problem, or lack of one, differs from that of the
    /// previous fetch.
    pub(crate) fn record_fetch(&self, cluster: &str, outcome: &InventoryFetchOutcome, now: Duration) -> bool {
        let mut records = lock_ignore_poison(&self.0);
        let Some(record) = records.get_mut(cluster) else { return false };
        if matches!(outcome, InventoryFetchOutcome::Failed(_)) {
            record.failed += 1;
        } else {
            record.succeeded += 1;
            record.last_success = Some(now);
        }
        let previous = record.problem.take();
        let since = previous.as_ref().map_or(now, |(_, since)| *since);
        record.problem = outcome.problem().map(|message| (message.to_owned(), since));
        previous.as_ref().map(|(message, _)| message.as_str()) != outcome.problem()
    }

    /// Returns a condition for each cluster whose last fetch had a problem, or that has retained nodes for
    /// too long.
    pub(crate) fn alert_conditions(
        &self,
        snapshot: &Snapshot,
        now: Instant,
        unix_time: Duration,
    ) -> Vec<AlertCondition> {
        let records = lock_ignore_poison(&self.0);
        let conditions = records.iter().filter_map(|(cluster, record)| {
            let (message, since) = record.problem.as_ref()?;
            Some(unusable_inventory_condition(cluster, message, *since))
        });
        let mut conditions: Vec<_> = conditions.collect();
        add_node_list_conditions(&mut conditions, snapshot, now, unix_time);
        conditions
    }

    pub(super) fn statuses(&self, plan: &Plan, now: Duration) -> Vec<InventoryStatus> {
        let records = lock_ignore_poison(&self.0);
        let statuses = plan.inventory.clusters.iter().filter_map(|cluster| {
            let source = cluster.discovery.as_ref()?.source.to_string();
            let record = records.get(&cluster.key).cloned().unwrap_or_default();
            Some(InventoryStatus {
                cluster: Arc::clone(&cluster.key),
                source,
                listed: count_nodes(cluster, NodeOrigin::Listed),
                retained: count_nodes(cluster, NodeOrigin::Retained),
                draining: count_nodes(cluster, NodeOrigin::Draining),
                fetched_s_ago: record.last_success.map(|time| now.saturating_sub(time).as_secs()),
                error: record.problem.map(|(message, _)| message),
            })
        });
        statuses.collect()
    }

    pub(super) fn write_metrics(&self, text: &mut Exposition, plan: &Plan) {
        let help = "Number of nodes that a cluster has from its inventory, by `state`: `listed`, `retained` \
                    (no longer listed, but still in rotation) or `draining`.";
        let mut nodes = text.family("steerdns_inventory_nodes", MetricKind::Gauge, help);
        let states = [
            ("listed", NodeOrigin::Listed),
            ("retained", NodeOrigin::Retained),
            ("draining", NodeOrigin::Draining),
        ];
        for cluster in plan.inventory.clusters.iter().filter(|cluster| cluster.discovery.is_some()) {
            for (state, origin) in states {
                nodes.add_sample(
                    &[("cluster", &*cluster.key), ("state", state)],
                    count_nodes(cluster, origin),
                );
            }
        }

        let records = lock_ignore_poison(&self.0);
        let help = "Total number of fetches from a cluster's inventory, by `outcome`: `succeeded`, or \
                    `failed` if the list was unreachable, oversized or invalid.";
        let mut fetches = text.family("steerdns_inventory_fetches_total", MetricKind::Counter, help);
        for (cluster, record) in records.iter() {
            for (outcome, count) in [("succeeded", record.succeeded), ("failed", record.failed)] {
                fetches.add_sample(&[("cluster", &**cluster), ("outcome", outcome)], count);
            }
        }

        let help = "Time of the last successful fetch from a cluster's inventory, in seconds since the Unix \
                    epoch, or 0 if there has been none since the server started.";
        let mut times = text.family("steerdns_inventory_fetched_timestamp_seconds", MetricKind::Gauge, help);
        for (cluster, record) in records.iter() {
            times.add_sample(&[("cluster", &**cluster)], record.last_success.unwrap_or_default().as_secs());
        }
    }
}

fn count_nodes(cluster: &Cluster, origin: NodeOrigin) -> usize {
    cluster.nodes.iter().filter(|node| node.origin == origin).count()
}
