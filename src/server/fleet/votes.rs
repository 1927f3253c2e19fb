//! Publishes this server's health votes and path measurements, and builds the quorum from those of its peers.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Fleet;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::snapshot::{ClusterPools, Snapshot};
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::health::failback::FailbackRecords;
use steerdns_core::health::quality::{PathQuality, PathQualityByFamily};
use steerdns_core::health::quorum::{
    ClusterVotes, Quorum, QuorumPeer, fingerprint_targets, hash_each_target,
};
use steerdns_core::topology::cluster::Cluster;
use steerdns_io::fleet::gossip::GossipPriority;
use steerdns_io::fleet::member_state::{
    FAILBACK_KEY_PREFIX, LATENCY_KEY_PREFIX, VOTES_KEY_PREFIX, encode_failback_values,
};
use steerdns_io::fleet::members::FleetMember;

/// The gossip key for a server's region.
pub(super) const REGION_KEY: &str = "region";
/// The gossip key under which a server announces that it is isolated, so that its votes are ignored.
const ISOLATED_KEY: &str = "doubting";

/// Peers that are seen within this time after startup are assumed to have been running before this server.
pub(super) const DISCOVERY_PERIOD: Duration = Duration::from_secs(5);

/// What this server last published to its fleet, and when it last persisted its state and checked
/// certificates.
#[derive(Default)]
pub(super) struct PublishTracker {
    snapshot: Option<Arc<Snapshot>>,
    /// The [`fingerprint_targets`] of each cluster under the plan of `snapshot`, by cluster key.
    target_digests: HashMap<Arc<str>, u64>,
    /// When the fleet state was last persisted.
    pub(super) persisted_at: Option<Instant>,
    /// The number of members, and the upgraded ones, when the state was last persisted.
    pub(super) persisted_members: (usize, std::collections::BTreeSet<Arc<str>>),
    /// When the logical clock was last advanced because a peer reported that it was behind.
    pub(super) clock_recovered_at: Option<Instant>,
    /// When certificates were last checked for renewal.
    pub(super) renewal_checked_at: Option<Instant>,
    /// The modification time of each DNSSEC key when it was last published, by key name.
    pub(super) key_versions: HashMap<String, u64>,
    /// A plan and the cached digest of its configuration.
    pub(super) config_digest: Option<(Arc<Plan>, u64)>,
}

impl Fleet {
    /// Gossips changes to the failback state of failed clusters, whose clients return only after an operator
    /// releases them.
    fn publish_failbacks(&self, failbacks: &FailbackRecords) {
        let values = encode_failback_values(failbacks);
        // Clusters that are no longer configured as `manual` have no failback state.
        self.retract_stale(FAILBACK_KEY_PREFIX, |cluster| values.contains_key(cluster));
        for (cluster, value) in &values {
            self.publish_if_changed(&format!("{FAILBACK_KEY_PREFIX}{cluster}"), value, GossipPriority::High);
        }
    }

    /// Gossips this server's health votes (its own view of each probed node) for the clusters that have
    /// changed since the last call. Also publishes its failback state and whether it is isolated from the
    /// network.
    pub(super) fn publish_votes(&self, tracker: &mut PublishTracker) {
        let snapshot = arc_swap::Guard::into_inner(self.shared.snapshot_cell.load());
        let last = tracker.snapshot.replace(Arc::clone(&snapshot));
        if last.as_ref().is_some_and(|last| Arc::ptr_eq(last, &snapshot)) {
            return;
        }
        let isolated = if snapshot.isolated_since.is_some() { "yes" } else { "" };
        self.publish_if_changed(ISOLATED_KEY, isolated, GossipPriority::Immediate);
        if last.as_ref().is_none_or(|last| !Arc::ptr_eq(&last.failbacks, &snapshot.failbacks)) {
            self.publish_failbacks(&snapshot.failbacks);
        }
        let last = last.filter(|last| Arc::ptr_eq(&last.plan, &snapshot.plan));
        if last.is_none() {
            self.retract_removed_clusters(tracker, &snapshot.plan);
        }
        let clusters = snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools).enumerate();
        for (index, (Cluster { key, discovery, .. }, pools)) in clusters {
            if last.as_ref().is_some_and(|last| Arc::ptr_eq(&last.pools[index], pools)) {
                continue;
            }
            let ClusterPools { targets, .. } = &**pools;
            let roll = || fingerprint_targets(targets.iter().map(|target| &target.target));
            let roll = *tracker.target_digests.entry(Arc::clone(key)).or_insert_with(roll);
            let ballot = ClusterVotes {
                targets_fingerprint: roll,
                votes: targets.iter().map(|target| target.vote).collect(),
                target_hashes: match discovery {
                    Some(_) => hash_each_target(targets.iter().map(|target| &target.target)),
                    None => Vec::new(),
                },
            };
            self.publish_if_changed(
                &format!("{VOTES_KEY_PREFIX}{key}"),
                &ballot.encode(),
                GossipPriority::High,
            );
        }
    }

    /// Retracts the health votes and latencies that this server gossiped for clusters that are no longer in
    /// the compiled configuration `plan`.
    fn retract_removed_clusters(&self, tracker: &mut PublishTracker, plan: &Plan) {
        let keys: HashSet<&str> = plan.inventory.clusters.iter().map(|cluster| &*cluster.key).collect();
        let exists = |cluster: &str| keys.contains(cluster);
        tracker.target_digests.clear();
        self.retract_stale(VOTES_KEY_PREFIX, exists);
        self.retract_stale(LATENCY_KEY_PREFIX, exists);
        // Persist soon, so that the next run knows what was published for new clusters.
        tracker.persisted_at = None;
    }

    /// Returns a predicate for whether a fleet peer is currently reachable, based on its gossiped heartbeats.
    ///
    /// Within [`DISCOVERY_PERIOD`] after startup, a connection is sufficient, because the second heartbeat
    /// would take another second.
    pub(super) fn reachability_check(&self) -> impl Fn(&Arc<str>, &FleetMember) -> bool + use<> {
        let links = if self.started_at.elapsed() < DISCOVERY_PERIOD {
            self.mesh.connected_peers()
        } else {
            Vec::new()
        };
        let now = Instant::now();
        move |name, member| member.is_alive(now) || links.iter().any(|(linked, _)| linked == name)
    }

    /// Rebuilds the quorum (the reachable fleet peers and their votes on node health). Returns it, or `None`
    /// if it has not changed.
    pub(super) fn update_quorum(&self) -> Option<Arc<Quorum>> {
        let (now, is_reachable) = (Instant::now(), self.reachability_check());
        let is_starting = self.started_at.elapsed() < DISCOVERY_PERIOD;
        // A peer that has been reachable since our startup was not partitioned, so its votes are current.
        let is_settled = |member: &FleetMember| {
            let was_running =
                |since: Instant| since.saturating_duration_since(self.started_at) < DISCOVERY_PERIOD;
            member.is_settled(now) || member.alive_since().map_or(is_starting, was_running)
        };
        let mut view = lock_ignore_poison(&self.view);
        let region: Arc<str> = self.settings.region.as_deref().unwrap_or_default().into();
        let (mut voters, mut sharers) = (Vec::new(), vec![Arc::clone(&self.signer.name)]);
        for (name, member) in view.members.iter() {
            let is_isolated = member.raw_value(ISOLATED_KEY).is_some_and(|isolated| !isolated.is_empty());
            if !is_reachable(name, member) || is_isolated {
                continue;
            }
            let peer_region = member.raw_value(REGION_KEY).cloned().unwrap_or_default();
            let (mut ballots, mut failbacks) = Default::default();
            if is_settled(member) {
                ballots = Arc::clone(&member.state.ballots);
                failbacks = Arc::clone(&member.state.failbacks);
                sharers.extend((peer_region == region).then(|| Arc::clone(name)));
            }
            voters.push(QuorumPeer {
                name: Arc::clone(name),
                region: peer_region,
                cluster_votes: ballots,
                failbacks,
            });
        }
        sharers.sort_unstable();
        let quorum =
            Quorum { name: Arc::clone(&self.signer.name), region, peers: voters, region_probers: sharers };
        (*view.quorum != quorum).then(|| {
            view.quorum = Arc::new(quorum);
            Arc::clone(&view.quorum)
        })
    }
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

impl Fleet {
    /// Gossips how far the latency from this server to each cluster (`local_paths`) has risen above its usual
    /// level.
    ///
    /// Returns the median rise measured by the nameservers in each region, including this one, by region and
    /// then by cluster. The result is empty if no regions are configured or no peer is reachable.
    pub(crate) fn exchange_path_stats(
        &self,
        snapshot: &Snapshot,
        local_paths: &[PathQualityByFamily],
    ) -> Vec<Vec<PathQualityByFamily>> {
        let plan = &snapshot.plan;
        for (cluster, paths) in plan.inventory.clusters.iter().zip(local_paths) {
            self.publish_if_changed(
                &format!("{LATENCY_KEY_PREFIX}{}", cluster.key),
                &format_latency_rises(paths),
                GossipPriority::Normal,
            );
        }
        let view = lock_ignore_poison(&self.view);
        let quorum = &view.quorum;
        let region_paths = |region: &Arc<str>| -> Vec<PathQualityByFamily> {
            let voters = quorum.peers.iter().filter(|voter| voter.region == *region);
            let members: Vec<&FleetMember> =
                voters.filter_map(|voter| view.members.get(&voter.name)).collect();
            let is_local_region = quorum.region == *region;
            let cluster_paths = |(index, cluster): (usize, &Cluster)| -> PathQualityByFamily {
                [0, 1].map(|family| {
                    let remote = members
                        .iter()
                        .filter_map(|member| member.state.latency_increases_ms.get(&*cluster.key)?[family]);
                    let local = local_paths
                        .get(index)
                        .filter(|_| is_local_region)
                        .and_then(|paths| paths[family])
                        .map(|path| path.rise_ms);
                    let mut rises: Vec<f32> = remote.chain(local).collect();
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
