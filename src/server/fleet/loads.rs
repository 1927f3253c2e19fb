//! The loads of nodes, which the servers of a fleet tell one another: a node reports to one of them, and probes may be shared.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Fleet;
use crate::base::lock::lock_ignore_poison;
use crate::health::quality::ReportedLoad;
use crate::health::quorum::PROBERS_PER_REGION;
use crate::io::clock::{duration_to_millis, unix_now};
use crate::io::fleet::gossip::GossipPriority;
use crate::server::balancing::senses;
use crate::steering::balance::input::UTILIZATION_MAX;

/// The prefix of the keys of loads.
pub(super) const LOAD: &str = "load/";
/// The loads that probes read are told anew after this time, or once they have changed by more than [`LOAD_STEP`].
const LOAD_EVERY: Duration = Duration::from_secs(10);
/// A load that changes by more than this is told before [`LOAD_EVERY`] has passed.
const LOAD_STEP: f64 = 0.03;

impl Fleet {
    /// Tells the others the load that a node reported here.
    pub(in crate::server) fn tell_load(&self, cluster: &str, node: &str, used: f64) {
        let value = format!("{used} {}", unix_now().as_millis());
        self.write(&format!("{LOAD}{cluster}/{node}"), &value, GossipPriority::Normal);
    }

    /// Tells the others the loads that probes read here, where servers of one region share the probes.
    pub(in crate::server) fn tell_read(&self, loads: &[ReportedLoad], now: Instant) {
        let mut fresh = Vec::new();
        {
            let mut known = lock_ignore_poison(&self.known);
            if known.council.region_probers.len() <= PROBERS_PER_REGION {
                return;
            }
            for load in loads {
                let key = (Arc::clone(&load.cluster), Arc::clone(&load.node));
                let (used, at) = known.loads.entry(key).or_insert((f64::INFINITY, now));
                let age = now.saturating_duration_since(*at);
                if (load.used - *used).abs() > LOAD_STEP || age >= LOAD_EVERY {
                    (*used, *at) = (load.used, now);
                    fresh.push(load);
                }
            }
        }
        fresh.into_iter().for_each(|load| self.tell_load(&load.cluster, &load.node, load.used));
    }

    /// Takes the load of a node from another server; `None`: the value is malformed.
    pub(super) fn take_load(&self, owner: &str, node: &str, value: &str, now: Instant) -> Option<()> {
        let ((cluster, node), (used, at_ms)) = (node.split_once('/')?, value.split_once(' ')?);
        let (used, at_ms): (f64, u64) = (used.parse().ok()?, at_ms.parse().ok()?);
        let ahead_ms = lock_ignore_poison(&self.known).members.get(owner)?.clock_offset_ms;
        let age_ms = duration_to_millis(unix_now()).saturating_add_signed(ahead_ms).saturating_sub(at_ms);
        let at = now.checked_sub(Duration::from_millis(age_ms))?;
        if (0.0..=UTILIZATION_MAX).contains(&used) {
            senses(&self.shared.senses).record_pushed_load(cluster.into(), node.into(), used, at);
        }
        Some(())
    }
}
