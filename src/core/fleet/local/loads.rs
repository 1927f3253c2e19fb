//! Shares node loads across the fleet, because a node reports to only one server, and probing may be shared
//! between servers.

use std::sync::Arc;
use std::time::Duration;

use super::{FleetAction, LocalMember};
use crate::base::time::CurrentTime;
use crate::fleet::gossip_entry::GossipPriority;
use crate::health::quality::ReportedLoad;
use crate::health::quorum::PROBERS_PER_REGION;
use crate::steering::balance::input::UTILIZATION_MAX;

/// The gossip key prefix for node loads.
pub(super) const LOAD_PREFIX: &str = "load/";
/// How often a probed load is republished if it has not changed by more than [`LOAD_CHANGE_THRESHOLD`].
const LOAD_PUBLISH_INTERVAL: Duration = Duration::from_secs(10);
/// A load that changes by more than this is published before [`LOAD_PUBLISH_INTERVAL`] has passed.
const LOAD_CHANGE_THRESHOLD: f64 = 0.03;

impl LocalMember {
    /// `used` is the fraction of the node's capacity in use.
    pub fn publish_load(&mut self, cluster: &str, node: &str, used: f64, time: CurrentTime) {
        let value = format!("{used} {}", time.unix_ms());
        self.publish(&format!("{LOAD_PREFIX}{cluster}/{node}"), &value, GossipPriority::Normal, time);
    }

    /// Publishes the loads that health checks read, unless the region is so small that each member probes every
    /// node itself.
    pub fn publish_probed_loads(&mut self, loads: &[ReportedLoad], time: CurrentTime) {
        if self.quorum.region_probers.len() <= PROBERS_PER_REGION {
            return;
        }
        for load in loads {
            let key = (Arc::clone(&load.cluster), Arc::clone(&load.node));
            let (used, published_at) =
                self.published_loads.entry(key).or_insert((f64::INFINITY, time.instant));
            let age = time.instant.saturating_duration_since(*published_at);
            if (load.used - *used).abs() > LOAD_CHANGE_THRESHOLD || age >= LOAD_PUBLISH_INTERVAL {
                (*used, *published_at) = (load.used, time.instant);
                self.publish_load(&load.cluster, &load.node, load.used, time);
            }
        }
    }

    /// Parses what the peer `owner` published about `node`, which has the form `cluster/node`.
    pub(super) fn parse_load(
        &self,
        owner: &str,
        node: &str,
        value: &str,
        time: CurrentTime,
    ) -> Option<FleetAction> {
        let ((cluster, node), (used, reported_ms)) = (node.split_once('/')?, value.split_once(' ')?);
        let (used, reported_ms): (f64, u64) = (used.parse().ok()?, reported_ms.parse().ok()?);
        let owner_ms = time.unix_ms().saturating_add_signed(self.peers.get(owner)?.clock_offset_ms);
        let reported_at =
            time.instant.checked_sub(Duration::from_millis(owner_ms.saturating_sub(reported_ms)))?;
        (0.0..=UTILIZATION_MAX).contains(&used).then(|| FleetAction::RecordLoad {
            cluster: cluster.into(),
            node: node.into(),
            used,
            reported_at,
        })
    }
}
