//! Shares node loads across the fleet, because a node reports to only one server, and probing may be shared
//! between servers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{FleetAction, LocalMember};
use crate::base::time::CurrentTime;
use crate::fleet::gossip_entry::GossipPriority;
use crate::health::quality::ReportedLoad;
use crate::steering::balance::input::UTILIZATION_MAX;
use crate::steering::balance::settings::BalanceConfig;

/// The gossip key prefix for node loads. `cluster/node` follows, and `/check` for a probed load.
pub(super) const LOAD_PREFIX: &str = "load/";
/// How often a steady probed load is published within the time that a report takes to expire.
const PUBLICATIONS_PER_EXPIRY: u32 = 3;
/// A probed load that changes by more than this is published at once.
const LOAD_CHANGE_THRESHOLD: f64 = 0.03;

impl LocalMember {
    /// `used` is the fraction of the node's capacity in use.
    pub fn publish_load(&mut self, cluster: &str, node: &str, used: f64, time: CurrentTime) {
        self.publish_report(format!("{LOAD_PREFIX}{cluster}/{node}"), used, time.instant, time);
    }

    /// Publishes the loads that health checks read. A peer may be unable to read one although its own check passes.
    /// Peers count the reports of a full node, so they get each of those exactly once.
    pub fn publish_probed_loads(
        &mut self,
        loads: &[ReportedLoad],
        config: &BalanceConfig,
        time: CurrentTime,
    ) {
        let interval = config.report_expiry / PUBLICATIONS_PER_EXPIRY;

        for load in loads {
            let key = match &load.check {
                Some(check) => {
                    format!("{LOAD_PREFIX}{}/{}/{check}", load.cluster, load.node)
                }
                None => format!("{LOAD_PREFIX}{}/{}", load.cluster, load.node),
            };
            let is_due = self.published_loads.get(&key).is_none_or(|&(used, reported_at)| {
                let is_urgent = (load.used - used).abs() > LOAD_CHANGE_THRESHOLD
                    || load.used.max(used) >= config.watermarks.high();
                load.reported_at > reported_at && (is_urgent || time.instant >= reported_at + interval)
            });
            if is_due {
                self.publish_report(key, load.used, load.reported_at, time);
            }
        }
    }

    fn publish_report(&mut self, key: String, used: f64, reported_at: Instant, time: CurrentTime) {
        let value = format!("{used} {}", time.unix_time_at(reported_at).as_millis());
        self.publish(&key, &value, GossipPriority::Normal, time);
        self.published_loads.insert(key, (used, reported_at));
    }

    pub(super) fn prune_loads(&mut self, now: Instant) {
        let retention = self.settings.retention.load;
        let expired = self.published_loads.extract_if(|_, (_, reported_at)| now >= *reported_at + retention);
        self.actions.extend(expired.map(|(key, _)| FleetAction::Delete(key)));
        for peer in self.peers.iter_mut() {
            peer.retain_values(LOAD_PREFIX, |_, value| now < value.received_at + retention);
        }
    }

    /// Parses what the peer `owner` published under the key that has `source` after [`LOAD_PREFIX`].
    pub(super) fn parse_load(
        &self,
        owner: &str,
        source: &str,
        value: &str,
        time: CurrentTime,
    ) -> Option<FleetAction> {
        let mut keys = source.split('/').map(Arc::<str>::from);
        let cluster = keys.next()?;
        let node = keys.next()?;
        let check = keys.next();

        let (used, reported_ms) = value.split_once(' ')?;
        let used: f64 = used.parse().ok()?;
        let reported_ms: u64 = reported_ms.parse().ok()?;
        let owner_ms = time.unix_ms().saturating_add_signed(self.peers.get(owner)?.clock_offset_ms);
        let reported_at =
            time.instant.checked_sub(Duration::from_millis(owner_ms.saturating_sub(reported_ms)))?;

        let load = ReportedLoad { cluster, node, check, used, reported_at };
        (0.0..=UTILIZATION_MAX).contains(&used).then(|| FleetAction::RecordLoad(owner.into(), load))
    }
}
