//! Measures how many of its clients each cluster sheds, and detects when that starts and ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::reports::NodeReports;
use crate::authority::snapshot::Snapshot;
use crate::health::quality::ReportedLoad;
use crate::steering::balance::input::BalanceInput;
use crate::steering::balance::output::{BalanceRole, BalanceTable, ClusterBalance};
use crate::topology::cluster::Cluster;

/// How long a cluster must keep all of its clients before that counts as the end of shedding.
const END_DELAY: Duration = Duration::from_secs(10);

/// A cluster started or stopped shedding clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SheddingEvent {
    pub cluster: String,
    #[serde(rename = "shedding")]
    pub is_shedding: bool,
    /// `None` if the cluster's nodes report no load.
    pub load_percent: Option<u32>,
}

/// When each shedding cluster was last seen to shed clients, by key.
#[derive(Debug, Default)]
pub struct SheddingTracker(BTreeMap<Arc<str>, Instant>);

impl SheddingTracker {
    /// `shed_shares` is that of the latest [`RankAdjustments`](crate::steering::rerank::RankAdjustments).
    pub fn update(
        &mut self,
        snapshot: &Snapshot,
        shed_shares: &BTreeMap<Arc<str>, f64>,
        loads: &[ReportedLoad],
        now: Instant,
    ) -> Vec<SheddingEvent> {
        let mut changes = Vec::new();
        for key in shed_shares.keys() {
            if self.0.insert(Arc::clone(key), now).is_none() {
                changes.push((Arc::clone(key), true));
            }
        }
        self.0.retain(|key, last_seen| {
            let has_ended = now >= *last_seen + END_DELAY;
            if has_ended {
                changes.push((Arc::clone(key), false));
            }
            !has_ended
        });
        if changes.is_empty() {
            return Vec::new();
        }

        let reports = NodeReports::new(snapshot, loads, now);
        let inventory = &snapshot.plan.inventory;
        let mut events = Vec::new();
        for (key, is_shedding) in changes {
            let id = inventory.find_id(&key);
            let load = id.and_then(|id| reports.cluster_load(inventory.cluster(id), &snapshot.pools[id]));
            let load_percent = load.map(|load| (100.0 * load).round() as u32);
            events.push(SheddingEvent { cluster: key.to_string(), is_shedding, load_percent });
        }
        events
    }
}

/// See [`RankAdjustments::shed_shares`](crate::steering::rerank::RankAdjustments::shed_shares). `clusters` and
/// `balances` are indexed by cluster ID.
pub(super) fn compute_shed_shares(
    clusters: &[Cluster],
    balances: &[ClusterBalance],
    input: &BalanceInput<'_>,
    table: &BalanceTable,
) -> BTreeMap<Arc<str>, f64> {
    let mut home_weights = vec![0.0_f64; clusters.len()];
    let mut shed_weights = vec![0.0_f64; clusters.len()];
    for (row, list) in input.lists().iter().enumerate() {
        let Some(home) = list.clusters().first().map(|id| usize::from(id.0)) else { continue };
        let open_slots = input.clusters()[home].open_slots(list.pool_kind());
        home_weights[home] += list.weight() * f64::from(open_slots.count_ones());

        let Some(ranks) = table.start_ranks(row) else { continue };
        let shed =
            ranks.iter().enumerate().filter(|(slot, rank)| **rank != 0 && (open_slots >> *slot) & 1 == 1);
        shed_weights[home] += list.weight() * shed.count() as f64;
    }

    let mut shares = BTreeMap::new();
    for (index, (cluster, balance)) in clusters.iter().zip(balances).enumerate() {
        // Clients also start elsewhere after an outage, or because of a slow network path.
        let is_full = matches!(balance.role, BalanceRole::Shedding | BalanceRole::Overloaded);
        if is_full && shed_weights[index] > 0.0 {
            shares.insert(Arc::clone(&cluster.key), shed_weights[index] / home_weights[index]);
        }
    }
    shares
}
