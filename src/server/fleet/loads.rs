//! Shares node loads across the fleet, because a node reports to only one server, and probing may be shared
//! between servers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Fleet;
use crate::traffic::balancer::lock_quality;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::health::quality::ReportedLoad;
use steerdns_core::health::quorum::PROBERS_PER_REGION;
use steerdns_core::steering::balance::input::UTILIZATION_MAX;
use steerdns_io::clock::{duration_to_millis, unix_now};
use steerdns_io::fleet::gossip::GossipPriority;

/// The gossip key prefix for node loads.
pub(super) const LOAD_PREFIX: &str = "load/";
/// How often a probed load is republished if it has not changed by more than [`LOAD_CHANGE_THRESHOLD`].
const LOAD_PUBLISH_INTERVAL: Duration = Duration::from_secs(10);
/// A load that changes by more than this is published before [`LOAD_PUBLISH_INTERVAL`] has passed.
const LOAD_CHANGE_THRESHOLD: f64 = 0.03;

impl Fleet {
    /// Gossips to the other nameservers in the fleet the load of `node` in `cluster`. `used` is the fraction
    /// of its capacity in use.
    pub(crate) fn publish_load(&self, cluster: &str, node: &str, used: f64) {
        let value = format!("{used} {}", unix_now().as_millis());
        self.publish(&format!("{LOAD_PREFIX}{cluster}/{node}"), &value, GossipPriority::Normal);
    }

    /// Gossips the node loads that this server's health checks read, skipping those that were sent recently
    /// and have barely changed. Does nothing if the region has so few servers that each probes every node
    /// itself.
    pub(crate) fn publish_probed_loads(&self, loads: &[ReportedLoad], now: Instant) {
        let mut changed = Vec::new();
        {
            let mut view = lock_ignore_poison(&self.view);
            if view.quorum.region_probers.len() <= PROBERS_PER_REGION {
                return;
            }
            for load in loads {
                let key = (Arc::clone(&load.cluster), Arc::clone(&load.node));
                let (used, published_at) = view.published_loads.entry(key).or_insert((f64::INFINITY, now));
                let age = now.saturating_duration_since(*published_at);
                if (load.used - *used).abs() > LOAD_CHANGE_THRESHOLD || age >= LOAD_PUBLISH_INTERVAL {
                    (*used, *published_at) = (load.used, now);
                    changed.push(load);
                }
            }
        }
        changed.into_iter().for_each(|load| self.publish_load(&load.cluster, &load.node, load.used));
    }

    /// Records the utilization of a node as gossiped by the fleet peer `owner`. `node` is `cluster/node`, and
    /// `value` is the fraction of capacity in use followed by the report's Unix time in milliseconds. Returns
    /// `None` if the value is malformed.
    pub(super) fn receive_load(&self, owner: &str, node: &str, value: &str, now: Instant) -> Option<()> {
        let ((cluster, node), (used, reported_ms)) = (node.split_once('/')?, value.split_once(' ')?);
        let (used, reported_ms): (f64, u64) = (used.parse().ok()?, reported_ms.parse().ok()?);
        let clock_offset_ms = lock_ignore_poison(&self.view).members.get(owner)?.clock_offset_ms;
        let age_ms =
            duration_to_millis(unix_now()).saturating_add_signed(clock_offset_ms).saturating_sub(reported_ms);
        let reported_at = now.checked_sub(Duration::from_millis(age_ms))?;
        if (0.0..=UTILIZATION_MAX).contains(&used) {
            lock_quality(&self.shared.quality).record_pushed_load(
                cluster.into(),
                node.into(),
                used,
                reported_at,
            );
        }
        Some(())
    }
}
