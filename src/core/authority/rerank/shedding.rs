//! Detects when a cluster starts and stops shedding clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::reports::NodeReports;
use crate::authority::snapshot::Snapshot;
use crate::health::quality::ReportedLoad;
use crate::steering::balance::output::ShedShare;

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
        shed_shares: &BTreeMap<Arc<str>, ShedShare>,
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
