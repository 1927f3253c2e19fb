//! Shares node loads across the fleet, because a node reports to only one server, and probing may be shared
//! between servers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{FleetAction, LocalMember};
use crate::base::time::CurrentTime;
use crate::fleet::gossip_entry::GossipPriority;
use crate::health::quality::ReportedLoad;
use crate::health::quorum::PROBERS_PER_REGION;
use crate::steering::balance::input::UTILIZATION_MAX;
use crate::steering::balance::settings::LoadWatermarks;

/// The gossip key prefix for node loads.
pub(super) const LOAD_PREFIX: &str = "load/";
/// How often a probed load is published if it has not changed by more than [`LOAD_CHANGE_THRESHOLD`].
const LOAD_PUBLISH_INTERVAL: Duration = Duration::from_secs(10);
/// A load that changes by more than this is published before [`LOAD_PUBLISH_INTERVAL`] has passed.
const LOAD_CHANGE_THRESHOLD: f64 = 0.03;

impl LocalMember {
    /// `used` is the fraction of the node's capacity in use.
    pub fn publish_load(&mut self, cluster: &str, node: &str, used: f64, time: CurrentTime) {
        let load =
            ReportedLoad { cluster: cluster.into(), node: node.into(), used, reported_at: time.instant };
        self.publish_report(&load, time);
    }

    /// Publishes the loads that health checks read, unless the region is so small that each member probes every
    /// node itself. Peers count the reports of a full node, so they get each of those exactly once.
    pub fn publish_probed_loads(
        &mut self,
        loads: &[ReportedLoad],
        watermarks: LoadWatermarks,
        time: CurrentTime,
    ) {
        if self.quorum.region_probers.len() <= PROBERS_PER_REGION {
            return;
        }
        for load in loads {
            let key = (Arc::clone(&load.cluster), Arc::clone(&load.node));
            let is_due = self.published_loads.get(&key).is_none_or(|&(used, reported_at)| {
                let is_urgent = (load.used - used).abs() > LOAD_CHANGE_THRESHOLD
                    || load.used.max(used) >= watermarks.high();
                load.reported_at > reported_at
                    && (is_urgent || time.instant >= reported_at + LOAD_PUBLISH_INTERVAL)
            });
            if is_due {
                self.publish_report(load, time);
            }
        }
    }

    fn publish_report(&mut self, load: &ReportedLoad, time: CurrentTime) {
        let ReportedLoad { cluster, node, used, reported_at } = load;
        self.published_loads.insert((Arc::clone(cluster), Arc::clone(node)), (*used, *reported_at));
        let value = format!("{used} {}", time.unix_time_at(*reported_at).as_millis());
        self.publish(&load_key(cluster, node), &value, GossipPriority::Normal, time);
    }

    pub(super) fn prune_loads(&mut self, now: Instant) {
        let retention = self.settings.retention.load;
        let expired = self.published_loads.extract_if(|_, (_, reported_at)| now >= *reported_at + retention);
        self.actions
            .extend(expired.map(|((cluster, node), _)| FleetAction::Delete(load_key(&cluster, &node))));
        for peer in self.peers.iter_mut() {
            peer.retain_values(LOAD_PREFIX, |_, value| now < value.received_at + retention);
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
        let (cluster, node) = node.split_once('/')?;
        let (used, reported_ms) = value.split_once(' ')?;
        let used: f64 = used.parse().ok()?;
        let reported_ms: u64 = reported_ms.parse().ok()?;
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

fn load_key(cluster: &str, node: &str) -> String {
    format!("{LOAD_PREFIX}{cluster}/{node}")
}
