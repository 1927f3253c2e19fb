//! This server's votes, and the council of all.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Fleet;
use crate::base::lock::lock_ignore_poison;
use crate::health::failback::FailbackRecords;
use crate::health::quality::{PathQuality, PathQualityByFamily};
use crate::health::quorum::{ClusterVotes, Quorum, QuorumPeer, fingerprint_targets};
use crate::io::fleet::gossip::GossipPriority;
use crate::io::fleet::member_state::{
    FAILBACK_KEY_PREFIX, LATENCY_KEY_PREFIX, VOTES_KEY_PREFIX, encode_failback_values,
};
use crate::io::fleet::members::FleetMember;
use crate::places::cluster::Cluster;
use crate::serving::plan::Plan;
use crate::serving::snapshot::{ClusterPools, Snapshot};

/// The key of a server's region.
pub(super) const REGION: &str = "region";
/// The key under which a server says that it doubts its own network, so that its votes do not count.
const DOUBTING: &str = "doubting";

/// Servers that this one hears within this time after its start were there before it.
const MEETING: Duration = Duration::from_secs(5);

/// What this server last told its fleet, and when it last saved its state and looked at certificates.
#[derive(Default)]
pub(super) struct Own {
    snapshot: Option<Arc<Snapshot>>,
    /// The [`fingerprint_targets`] of each cluster under the Plan of `snapshot`, by the cluster's key.
    rolls: HashMap<Arc<str>, u64>,
    /// When the file of what the next start must know was last written.
    pub(super) kept: Option<Instant>,
    /// The number of members when the state was last saved, and the upgraded ones.
    pub(super) kept_members: (usize, std::collections::BTreeSet<Arc<str>>),
    /// When certificates were last looked at.
    pub(super) renewed: Option<Instant>,
    /// The version of each zone's key that was last told, by the key's name: when it was changed.
    pub(super) keys: HashMap<String, u64>,
    /// A digest of the files of this Plan.
    pub(super) files: Option<(Arc<Plan>, u64)>,
}

impl Fleet {
    /// Tells the others what has changed in this server's memory of clusters that failed.
    fn tell_failbacks(&self, memories: &FailbackRecords) {
        let told = encode_failback_values(memories);
        // Clusters for which the files no longer say `manual` have no memory.
        self.take_back(FAILBACK_KEY_PREFIX, |cluster| told.contains_key(cluster));
        for (cluster, value) in &told {
            self.update(&format!("{FAILBACK_KEY_PREFIX}{cluster}"), value, GossipPriority::High);
        }
    }

    /// Writes the votes that changed.
    pub(super) fn vote(&self, own: &mut Own) {
        let snapshot = arc_swap::Guard::into_inner(self.shared.live.load());
        let last = own.snapshot.replace(Arc::clone(&snapshot));
        if last.as_ref().is_some_and(|last| Arc::ptr_eq(last, &snapshot)) {
            return;
        }
        let doubting = if snapshot.isolated_since.is_some() { "yes" } else { "" };
        self.update(DOUBTING, doubting, GossipPriority::Immediate);
        if last.as_ref().is_none_or(|last| !Arc::ptr_eq(&last.failbacks, &snapshot.failbacks)) {
            self.tell_failbacks(&snapshot.failbacks);
        }
        let last = last.filter(|last| Arc::ptr_eq(&last.plan, &snapshot.plan));
        if last.is_none() {
            self.forget_clusters(own, &snapshot.plan);
        }
        let clusters = snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools).enumerate();
        for (at, (Cluster { key, .. }, pools)) in clusters {
            if last.as_ref().is_some_and(|last| Arc::ptr_eq(&last.pools[at], pools)) {
                continue;
            }
            let ClusterPools { targets, .. } = &**pools;
            let roll = || fingerprint_targets(targets.iter().map(|target| &target.target));
            let roll = *own.rolls.entry(Arc::clone(key)).or_insert_with(roll);
            let ballot = ClusterVotes {
                targets_fingerprint: roll,
                votes: targets.iter().map(|target| target.vote).collect(),
            };
            self.update(&format!("{VOTES_KEY_PREFIX}{key}"), &ballot.encode(), GossipPriority::High);
        }
    }

    /// Takes back what was told about clusters that the files no longer have.
    fn forget_clusters(&self, own: &mut Own, plan: &Plan) {
        let keys: HashSet<&str> = plan.inventory.clusters.iter().map(|cluster| &*cluster.key).collect();
        let is_there = |cluster: &str| keys.contains(cluster);
        own.rolls.clear();
        self.take_back(VOTES_KEY_PREFIX, is_there);
        self.take_back(LATENCY_KEY_PREFIX, is_there);
        // The next start must know what was told about new clusters.
        own.kept = None;
    }

    /// Tells whether a server is heard now. Within [`MEETING`] after this server's start, a link is proof enough: a
    /// second pulse would come a second later.
    pub(super) fn hearing(&self) -> impl Fn(&Arc<str>, &FleetMember) -> bool + use<> {
        let links = if self.began.elapsed() < MEETING { self.mesh.connected_peers() } else { Vec::new() };
        let now = Instant::now();
        move |name, member| member.is_alive(now) || links.iter().any(|(linked, _)| linked == name)
    }

    /// The council, if it has changed.
    pub(super) fn convened(&self) -> Option<Arc<Quorum>> {
        let (now, is_heard) = (Instant::now(), self.hearing());
        let is_new = self.began.elapsed() < MEETING;
        // A server that is heard from this one's start on was not cut off, so its votes are of today.
        let is_settled = |member: &FleetMember| {
            let was_there = |since: Instant| since.saturating_duration_since(self.began) < MEETING;
            member.is_settled(now) || member.alive_since().map_or(is_new, was_there)
        };
        let mut known = lock_ignore_poison(&self.known);
        let region: Arc<str> = self.settings.region.as_deref().unwrap_or_default().into();
        let (mut voices, mut sharers) = (Vec::new(), vec![Arc::clone(&self.signer.name)]);
        for (name, member) in known.members.iter() {
            let is_doubting = member.raw_value(DOUBTING).is_some_and(|doubting| !doubting.is_empty());
            if !is_heard(name, member) || is_doubting {
                continue;
            }
            let its_region = member.raw_value(REGION).cloned().unwrap_or_default();
            let (mut ballots, mut failbacks) = Default::default();
            if is_settled(member) {
                ballots = Arc::clone(&member.state.ballots);
                failbacks = Arc::clone(&member.state.failbacks);
                sharers.extend((its_region == region).then(|| Arc::clone(name)));
            }
            voices.push(QuorumPeer {
                name: Arc::clone(name),
                region: its_region,
                cluster_votes: ballots,
                failbacks,
            });
        }
        sharers.sort_unstable();
        let council =
            Quorum { name: Arc::clone(&self.signer.name), region, peers: voices, region_probers: sharers };
        (*known.council != council).then(|| {
            known.council = Arc::new(council);
            Arc::clone(&known.council)
        })
    }
}

/// Rises of latency are told in steps of so many milliseconds, so that noise causes no messages.
const STEP_MS: f32 = 5.0;

/// How much longer paths take than usual, by family, as text: `35 -`.
fn risen(ways: &PathQualityByFamily) -> String {
    let rise = |way: &Option<PathQuality>| match way {
        Some(way) => ((way.rise_ms / STEP_MS).round() * STEP_MS).max(0.0).to_string(),
        None => "-".into(),
    };
    ways.each_ref().map(rise).join(" ")
}

impl Fleet {
    /// Writes how the paths from here to the clusters have changed. Returns what the vantages of each region find, this one included.
    /// Empty: the files name no regions, or nobody is heard.
    pub(in crate::server) fn ways(
        &self,
        snapshot: &Snapshot,
        own: &[PathQualityByFamily],
    ) -> Vec<Vec<PathQualityByFamily>> {
        let plan = &snapshot.plan;
        for (cluster, ways) in plan.inventory.clusters.iter().zip(own) {
            self.update(
                &format!("{LATENCY_KEY_PREFIX}{}", cluster.key),
                &risen(ways),
                GossipPriority::Normal,
            );
        }
        let known = lock_ignore_poison(&self.known);
        let council = &known.council;
        let of_region = |region: &Arc<str>| -> Vec<PathQualityByFamily> {
            let voices = council.peers.iter().filter(|voice| voice.region == *region);
            let members: Vec<&FleetMember> =
                voices.filter_map(|voice| known.members.get(&voice.name)).collect();
            let is_own = council.region == *region;
            let of_cluster = |(at, cluster): (usize, &Cluster)| -> PathQualityByFamily {
                [0, 1].map(|family| {
                    let told = members
                        .iter()
                        .filter_map(|member| member.state.latency_increases_ms.get(&*cluster.key)?[family]);
                    let here =
                        own.get(at).filter(|_| is_own).and_then(|ways| ways[family]).map(|way| way.rise_ms);
                    let mut rises: Vec<f32> = told.chain(here).collect();
                    rises.sort_by(f32::total_cmp);
                    // The middle one; of two the lesser, since a path that one vantage finds good may be.
                    let middle = rises.get(rises.len().saturating_sub(1) / 2).copied();
                    middle.map(|rise_ms| PathQuality { rise_ms, ..PathQuality::default() })
                })
            };
            plan.inventory.clusters.iter().enumerate().map(of_cluster).collect()
        };
        match council.peers.is_empty() {
            true => Vec::new(),
            false => plan.settings.vantages.iter().map(of_region).collect(),
        }
    }
}
