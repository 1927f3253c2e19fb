//! Publishes this server's health votes and path measurements, and builds the quorum from those of its peers.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::{HEARTBEAT_INTERVAL, LocalMember, REGION_KEY};
use crate::authority::plan::Plan;
use crate::authority::snapshot::{ClusterPools, Snapshot};
use crate::base::time::CurrentTime;
use crate::fleet::gossip_entry::GossipPriority;
use crate::fleet::member_state::{
    DETAILS_KEY_PREFIX, FAILBACK_KEY_PREFIX, ISOLATED_KEY, LATENCY_KEY_PREFIX, VOTES_KEY_PREFIX,
    encode_failback_values,
};
use crate::fleet::members::FleetMember;
use crate::health::failback::FailbackRecords;
use crate::health::quality::{PathQuality, PathQualityByFamily};
use crate::health::quorum::{ClusterVotes, Quorum, QuorumPeer, fingerprint_targets, hash_each_target};
use crate::topology::cluster::Cluster;

/// If the votes on more clusters change at once, they are only gossiped, so that commands do not wait behind them.
const PUSHED_CLUSTERS_MAX: usize = 32;

/// The snapshot whose votes were last published.
#[derive(Debug, Default)]
pub(super) struct PublishedVotes {
    pub(super) snapshot: Option<Arc<Snapshot>>,
    /// The [`fingerprint_targets`] of each cluster under the plan of `snapshot`, by cluster key.
    fingerprints: HashMap<Arc<str>, u64>,
}

impl LocalMember {
    /// Publishes what has changed since the last call: votes and their details, failback states, and isolation.
    pub fn publish_votes(&mut self, snapshot: &Arc<Snapshot>, time: CurrentTime) {
        let last = self.published_votes.snapshot.replace(Arc::clone(snapshot));
        if last.as_ref().is_some_and(|last| Arc::ptr_eq(last, snapshot)) {
            return;
        }
        self.commands.plan = Some(Arc::clone(&snapshot.plan));
        let isolated = if is_fully_isolated(snapshot) { "yes" } else { "" };
        self.publish_if_changed(ISOLATED_KEY, isolated, GossipPriority::Immediate, time);
        if last.as_ref().is_none_or(|last| !Arc::ptr_eq(&last.failbacks, &snapshot.failbacks)) {
            self.publish_failbacks(&snapshot.failbacks, time);
        }
        let last = last.filter(|last| Arc::ptr_eq(&last.plan, &snapshot.plan));
        if last.is_none() {
            self.retract_removed_clusters(&snapshot.plan, time);
        }

        let mut changed = Vec::new();
        let clusters = snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools).enumerate();
        for (index, (cluster, pools)) in clusters {
            if last.as_ref().is_some_and(|last| Arc::ptr_eq(&last.pools[index], pools)) {
                continue;
            }
            let details = (format!("{DETAILS_KEY_PREFIX}{}", cluster.key), pools.encode_details(time));
            let votes = (format!("{VOTES_KEY_PREFIX}{}", cluster.key), self.encode_votes(cluster, pools));
            if self.published.is_current(&votes.0, &votes.1) {
                self.publish_if_changed(&details.0, &details.1, GossipPriority::Normal, time);
            } else {
                // The details go first, so that a cause arrives no later than the vote that it explains.
                changed.push([details, votes]);
            }
        }

        let priority = if changed.len() <= PUSHED_CLUSTERS_MAX {
            GossipPriority::Expedited
        } else {
            GossipPriority::High
        };
        for (key, value) in changed.iter().flatten() {
            self.published.record(key, value);
            self.publish(key, value, priority, time);
        }
    }

    fn encode_votes(&mut self, cluster: &Cluster, pools: &ClusterPools) -> String {
        let targets = || pools.targets.iter().map(|state| &state.target);
        let fingerprint = self.published_votes.fingerprints.entry(Arc::clone(&cluster.key));
        let votes = ClusterVotes {
            targets_fingerprint: *fingerprint.or_insert_with(|| fingerprint_targets(targets())),
            votes: pools.targets.iter().map(|state| state.vote).collect(),
            target_hashes: if cluster.has_changing_nodes() {
                hash_each_target(targets())
            } else {
                Vec::new()
            },
        };
        votes.encode()
    }

    /// Rebuilds the quorum, and returns it if it has changed or must be [renewed](Quorum::built_at).
    pub fn update_quorum(&mut self, time: CurrentTime) -> Option<Arc<Quorum>> {
        let now = time.instant;
        // A peer that has been reachable since our startup was not partitioned, so its votes are current.
        let is_settled = |peer: &FleetMember| {
            peer.is_settled(now) || self.is_discovering(peer.alive_since().unwrap_or(now))
        };
        let own_name = Arc::clone(&self.settings.name);
        let region = Arc::clone(&self.settings.region);
        let mut peers = Vec::new();
        let mut region_probers = vec![Arc::clone(&own_name)];
        for (name, peer) in self.peers.iter() {
            if !self.is_reachable(name, peer, now) || peer.state().is_isolated {
                continue;
            }
            let peer_region = peer.raw_value(REGION_KEY).cloned().unwrap_or_default();
            let mut voter =
                QuorumPeer { name: Arc::clone(name), region: peer_region, ..QuorumPeer::default() };
            if peer.runs.accepted.is_live(now) && is_settled(peer) {
                voter.cluster_votes = peer.runs.votes(now);
                voter.cluster_details = Arc::clone(&peer.state().details);
                voter.failbacks = Arc::clone(&peer.state().failbacks);
                if voter.region == region {
                    region_probers.push(Arc::clone(name));
                }
            }
            peers.push(voter);
        }
        region_probers.sort_unstable();
        let quorum = Quorum { name: own_name, region, peers, region_probers, built_at: self.quorum.built_at };

        if *self.quorum != quorum {
            self.quorum = Arc::new(Quorum { built_at: Some(time), ..quorum });
        } else if now < self.quorum_renewed_at + HEARTBEAT_INTERVAL {
            return None;
        }
        self.quorum_renewed_at = now;
        Some(Arc::clone(&self.quorum))
    }

    fn publish_failbacks(&mut self, failbacks: &FailbackRecords, time: CurrentTime) {
        let values = encode_failback_values(failbacks);
        // Clusters that are no longer configured as `manual` have no failback state.
        self.retract_stale(FAILBACK_KEY_PREFIX, |cluster| values.contains_key(cluster), time);
        for (cluster, value) in &values {
            self.publish_if_changed(
                &format!("{FAILBACK_KEY_PREFIX}{cluster}"),
                value,
                GossipPriority::High,
                time,
            );
        }
    }

    fn retract_removed_clusters(&mut self, plan: &Plan, time: CurrentTime) {
        let keys: HashSet<&str> = plan.inventory.clusters.iter().map(|cluster| &*cluster.key).collect();
        let exists = |cluster: &str| keys.contains(cluster);
        self.published_votes.fingerprints.clear();
        self.retract_stale(VOTES_KEY_PREFIX, exists, time);
        self.retract_stale(DETAILS_KEY_PREFIX, exists, time);
        self.retract_stale(LATENCY_KEY_PREFIX, exists, time);
        // Persist soon, so that the next run knows what was published for new clusters.
        self.persisted = None;
    }
}

/// A member that can still probe over one address family only abstains in the other.
fn is_fully_isolated(snapshot: &Snapshot) -> bool {
    let mut targets = snapshot.pools.iter().flat_map(|pools| &pools.targets);
    snapshot.isolated_since.is_some()
        && targets.all(|state| state.is_probed_by_peers || state.local.lacks_family())
}

/// Latency increases are rounded to this many milliseconds before publishing, so that noise causes no
/// traffic.
const LATENCY_STEP_MS: f32 = 5.0;

/// Formats how many milliseconds a cluster's latency is above its usual level, for IPv4 and then IPv6, such
/// as `35 -`. A dash means no measurement.
fn format_latency_rises(paths: &PathQualityByFamily) -> String {
    let rise = |path: &Option<PathQuality>| match path {
        Some(path) => ((path.rise_ms / LATENCY_STEP_MS).round() * LATENCY_STEP_MS).max(0.0).to_string(),
        None => "-".into(),
    };
    paths.each_ref().map(rise).join(" ")
}

impl LocalMember {
    /// Gossips how far the latency from this server to each cluster (`local_paths`) has risen above its usual
    /// level.
    ///
    /// Returns the median rise measured by the nameservers in each region, including this one, by region and
    /// then by cluster. The result is empty if no regions are configured or no peer is reachable.
    pub fn exchange_path_stats(
        &mut self,
        snapshot: &Snapshot,
        local_paths: &[PathQualityByFamily],
        time: CurrentTime,
    ) -> Vec<Vec<PathQualityByFamily>> {
        let plan = &snapshot.plan;
        for (cluster, paths) in plan.inventory.clusters.iter().zip(local_paths) {
            self.publish_if_changed(
                &format!("{LATENCY_KEY_PREFIX}{}", cluster.key),
                &format_latency_rises(paths),
                GossipPriority::Normal,
                time,
            );
        }

        let quorum = &self.quorum;
        let region_paths = |region: &Arc<str>| -> Vec<PathQualityByFamily> {
            let voters = quorum.peers.iter().filter(|voter| voter.region == *region);
            let members: Vec<&FleetMember> = voters.filter_map(|voter| self.peers.get(&voter.name)).collect();
            let is_local_region = quorum.region == *region;
            let cluster_paths = |(index, cluster): (usize, &Cluster)| -> PathQualityByFamily {
                [0, 1].map(|family| {
                    let remote = members
                        .iter()
                        .filter_map(|member| member.state().latency_increases_ms.get(&*cluster.key)?[family]);
                    let mut rises: Vec<f32> = remote.collect();
                    if is_local_region
                        && let Some(path) = local_paths.get(index).and_then(|paths| paths[family])
                    {
                        rises.push(path.rise_ms);
                    }

                    rises.sort_by(f32::total_cmp);
                    // Take the median, or the lower of two, because a path that one vantage point finds good
                    // may well be good.
                    let median = rises.get(rises.len().saturating_sub(1) / 2).copied();
                    median.map(|rise_ms| PathQuality { rise_ms, ..PathQuality::default() })
                })
            };
            plan.inventory.clusters.iter().enumerate().map(cluster_paths).collect()
        };

        match quorum.peers.is_empty() {
            true => Vec::new(),
            false => plan.settings.vantages.iter().map(region_paths).collect(),
        }
    }
}
