//! Combines the votes of all nameservers of a fleet into one verdict on each target.
//!
//! ```text
//! local probes -> a TargetVote per target -> ClusterVotes --gossip--> Quorum -> tally_votes -> QuorumResult
//! ```
//!
//! The vantage points of a region share one vote, decided by their majority. A target is down for everyone if
//! more regions see it as down than as up. A region that sees the opposite is *dissenting*, and only its own
//! clients get different responses. The verdict is a pure function of the votes, so all nameservers with the
//! same votes respond identically.
//!
//! A nameserver does not vote on a starting node, so any vote shows that the node has been up. After the
//! first such vote, the other nameservers abstain until their own probes have had time to mark the node up.
//!
//! Gossip also relays the votes of processes that have ended, so a process's votes count only from its second
//! heartbeat. They expire 5 seconds after its last one, which bridges a handover. After a member reconnects,
//! its votes are ignored for 8.5 seconds because they may have been cast while the member was disconnected.
//! After startup, a member uses the fleet's saved health status and responds with a 1-second TTL until it has
//! probe results or votes.
//!
//! Members receive inventories and dynamic updates at different times, so their lists often differ. In a cluster
//! with such nodes, each vote therefore identifies its address and health check, and members combine their votes
//! for all nodes that they have in common.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use siphasher::sip::SipHasher13;

use super::failback::FailbackRecords;
use super::shared_details::DetailsByCluster;
use super::state_machine::VerdictTracker;
use super::target::{ProbeSpec, ProbeTarget, TargetKey};
use super::verdict::{DRILL_LAYER, Verdict};
use crate::base::time::CurrentTime;

/// The maximum number of vantage regions in clusters.toml.
pub const MAX_VANTAGES: usize = 32;
/// The maximum number of voting regions. Servers in additional regions vote with the last one.
const MAX_REGIONS: usize = 64;
/// How long votes may take to reach all nameservers, in addition to the times in
/// [`DetectionBound`](super::detection_bound::DetectionBound). A target is suspect while vantage points have
/// disagreed for less than this.
pub const MAX_VOTE_PROPAGATION: Duration = Duration::from_secs(2);

/// The status of a target as seen from one vantage point.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum VoteStatus {
    /// No vote: the vantage point does not probe the target, has no current result, has yet to confirm that it is
    /// up, or is running a drill on it.
    #[default]
    Abstain,
    /// Up, or suspect.
    Up,
    /// Probes succeed, but the target is held down because of flapping or partial failure.
    HeldDown,
    Down,
}

/// A vantage point's vote on one target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct TargetVote {
    /// The status that the vantage point sees.
    pub status: VoteStatus,
    /// Whether the node has asked not to receive new clients. With [`VoteStatus::HeldDown`], it means instead
    /// that the node fails most of its probes. Earlier releases know only the first meaning, so they also
    /// keep new clients away from such a node.
    pub drain_flag: bool,
}

impl TargetVote {
    /// `is_draining` says whether the node has asked for no new clients.
    pub(crate) fn from_tracker(tracker: &VerdictTracker, is_draining: bool) -> TargetVote {
        let status = match (tracker.verdict(), tracker.is_passing()) {
            _ if is_drilled(tracker) => VoteStatus::Abstain,
            // A restored failure counts at once. It would outlast the first probe anyway, which may take seconds.
            (verdict, _)
                if tracker.is_unconfirmed() && (verdict != Verdict::Down || tracker.is_unprobeable()) =>
            {
                VoteStatus::Abstain
            }
            (Verdict::Unknown, _) => VoteStatus::Abstain,
            (Verdict::Up | Verdict::Suspect { .. }, _) => VoteStatus::Up,
            // A held-down vote cannot signal that the node is draining. A drain keeps more clients away than
            // hold-down, which is ignored when a cluster has too few nodes left.
            (Verdict::Down, true) if is_draining => VoteStatus::Up,
            (Verdict::Down, true) => VoteStatus::HeldDown,
            (Verdict::Down, false) => VoteStatus::Down,
        };
        TargetVote {
            status,
            drain_flag: is_draining || status == VoteStatus::HeldDown && tracker.is_mostly_failing(),
        }
    }

    pub(crate) fn is_passing(self) -> bool {
        matches!(self.status, VoteStatus::Up | VoteStatus::HeldDown)
    }

    fn is_draining(self) -> bool {
        self.drain_flag && self.status != VoteStatus::HeldDown
    }

    pub(crate) fn is_mostly_failing(self) -> bool {
        self.drain_flag && self.status == VoteStatus::HeldDown
    }

    /// Encodes the vote as `u` (up), `d` (down), `h` (held down) or `n` (no vote). Upper case means that
    /// `drain_flag` is set.
    fn to_letter(self) -> char {
        let letter = match self.status {
            VoteStatus::Abstain => 'n',
            VoteStatus::Up => 'u',
            VoteStatus::HeldDown => 'h',
            VoteStatus::Down => 'd',
        };
        if self.drain_flag { letter.to_ascii_uppercase() } else { letter }
    }

    /// The inverse of `to_letter`. Returns `None` for any other letter.
    fn from_letter(letter: char) -> Option<TargetVote> {
        let status = match letter.to_ascii_lowercase() {
            'n' => VoteStatus::Abstain,
            'u' => VoteStatus::Up,
            'h' => VoteStatus::HeldDown,
            'd' => VoteStatus::Down,
            _ => return None,
        };
        Some(TargetVote { status, drain_flag: letter.is_ascii_uppercase() })
    }
}

/// A drill affects only one nameserver: there the target is down regardless of what the others see, and that
/// nameserver does not vote on it.
pub(crate) fn is_drilled(tracker: &VerdictTracker) -> bool {
    let raw = tracker.raw_verdict();
    raw.verdict == Verdict::Down && raw.cause.as_ref().is_some_and(|cause| cause.layer == DRILL_LAYER)
}

/// A vantage point's votes on all targets of one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterVotes {
    /// Identifies the targets and their order. See [`fingerprint_targets`].
    pub targets_fingerprint: u64,
    /// A vote for each of these targets.
    pub votes: Vec<TargetVote>,
    /// The [`hash_each_target`] of these targets if the cluster's nodes change without a reload, and otherwise empty.
    pub target_hashes: Vec<u64>,
}

/// The maximum number of votes accepted from the network for one cluster. No cluster can have that many
/// targets.
const MAX_VOTES: usize = 1 << 16;

impl ClusterVotes {
    /// Encodes the fingerprint in hex, followed by one letter per vote, run-length encoded (`u598d2` is 598
    /// up, then 2 down). Any target hashes follow in hex, each after a space.
    pub fn encode(&self) -> String {
        let mut text = format!("{:x} ", self.targets_fingerprint);
        for run in self.votes.chunk_by(|a, b| a == b) {
            text.push(run[0].to_letter());
            if run.len() > 1 {
                let _ = write!(text, "{}", run.len());
            }
        }
        for hash in &self.target_hashes {
            let _ = write!(text, " {hash:x}");
        }
        text
    }

    /// Parses the output of [`ClusterVotes::encode`]. Returns `None` for any other text.
    pub fn parse(text: &str) -> Option<ClusterVotes> {
        let parse_hash = |hex: &str| u64::from_str_radix(hex, 16).ok();
        let mut fields = text.split(' ');
        let targets_fingerprint = parse_hash(fields.next()?)?;
        let mut votes = Vec::new();
        let mut rest = fields.next()?;
        while let Some(letter) = rest.chars().next() {
            let vote = TargetVote::from_letter(letter)?;
            rest = &rest[1..];
            let digits = rest.len() - rest.trim_start_matches(|c: char| c.is_ascii_digit()).len();
            let count: usize = if digits == 0 { 1 } else { rest[..digits].parse().ok()? };
            if count > MAX_VOTES - votes.len() {
                return None;
            }
            votes.resize(votes.len() + count, vote);
            rest = &rest[digits..];
        }
        let target_hashes = fields.map(parse_hash).collect::<Option<Vec<u64>>>()?;
        let is_complete = target_hashes.is_empty() || target_hashes.len() == votes.len();
        is_complete.then_some(ClusterVotes { targets_fingerprint, votes, target_hashes })
    }

    pub(crate) fn fill_abstentions(&mut self, other: &ClusterVotes) {
        let others = other.match_to_targets(self.targets_fingerprint, &self.target_hashes, self.votes.len());
        for (vote, other) in self.votes.iter_mut().zip(others.as_deref().unwrap_or_default()) {
            if vote.status == VoteStatus::Abstain {
                *vote = *other;
            }
        }
    }

    /// Reorders a peer's votes to match the `count` local targets, given their `fingerprint` and `hashes`, or
    /// returns `None` if they cannot be matched. The peer abstains on a target that it does not have.
    pub(crate) fn match_to_targets(
        &self,
        fingerprint: u64,
        hashes: &[u64],
        count: usize,
    ) -> Option<Cow<'_, [TargetVote]>> {
        if self.targets_fingerprint == fingerprint && self.votes.len() == count {
            return Some(Cow::Borrowed(self.votes.as_slice()));
        }
        if self.target_hashes.is_empty() || hashes.len() != count {
            return None;
        }
        let by_hash: BTreeMap<u64, TargetVote> =
            self.target_hashes.iter().copied().zip(self.votes.iter().copied()).collect();
        Some(Cow::Owned(hashes.iter().map(|hash| by_hash.get(hash).copied().unwrap_or_default()).collect()))
    }
}

/// Hashes each target separately, so that nameservers with different lists of nodes can still count each
/// other's votes on those that they share.
pub fn hash_each_target<'t>(targets: impl Iterator<Item = &'t ProbeTarget>) -> Vec<u64> {
    targets.map(hash_target).collect()
}

pub fn hash_target(target: &ProbeTarget) -> u64 {
    hash_spec(&target.spec)
}

pub(super) fn hash_spec(spec: &ProbeSpec) -> u64 {
    fingerprint_specs(std::iter::once(spec))
}

/// Hashes a cluster's targets and their order. Nameservers count each other's votes if this shows that they
/// probe the same targets the same way.
pub fn fingerprint_targets<'t>(targets: impl Iterator<Item = &'t ProbeTarget>) -> u64 {
    fingerprint_specs(targets.map(|target| &*target.spec))
}

fn fingerprint_specs<'s>(specs: impl Iterator<Item = &'s ProbeSpec>) -> u64 {
    let mut hasher = SipHasher13::new();
    for spec in specs {
        let TargetKey { cluster, node, address, check } = &spec.key;
        // Hash the text form, since the hash of an address may differ between builds.
        let text =
            format!("{cluster} {node} {address} {check} {} {}\n", spec.probe_addr, spec.check.kind.as_str());
        hasher.write(text.as_bytes());
    }
    hasher.finish()
}

/// Digests what the checks of a cluster's targets request and expect, which [`fingerprint_targets`] cannot include
/// without separating the votes of different releases.
pub fn digest_requests<'t>(targets: impl Iterator<Item = &'t ProbeTarget>) -> u64 {
    let digests: BTreeSet<u64> = targets.map(|target| target.spec.check.request_digest).collect();
    digests.into_iter().fold(0, u64::wrapping_add)
}

/// Identifies how a nameserver probes a cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterFingerprint {
    /// See [`fingerprint_targets`].
    pub targets: u64,
    /// See [`digest_requests`].
    pub requests: u64,
}

/// A vantage point's votes, by cluster key.
pub type VotesByCluster = BTreeMap<Arc<str>, Arc<ClusterVotes>>;

/// Another vantage point that is reachable from this nameserver and is not isolated in every address family.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuorumPeer {
    /// The name of its nameserver.
    pub name: Arc<str>,
    pub region: Arc<str>,
    pub cluster_votes: Arc<VotesByCluster>,
    pub cluster_details: Arc<DetailsByCluster>,
    /// The peer's record of which clusters with manual failback have failed.
    pub failbacks: Arc<FailbackRecords>,
}

impl QuorumPeer {
    /// Returns `false` if the peer's checks on `cluster` request or expect something else, so that its results do not
    /// apply here.
    pub(crate) fn has_same_requests(&self, cluster: &str, requests_digest: u64) -> bool {
        let digest = self.cluster_details.get(cluster).and_then(|details| details.requests_digest);
        digest.is_none_or(|digest| digest == requests_digest)
    }
}

/// This vantage point and its voting peers. The default has no peers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quorum {
    /// The name of this nameserver.
    pub name: Arc<str>,
    /// The region of this nameserver.
    pub region: Arc<str>,
    /// The other vantage points, sorted by name.
    pub peers: Vec<QuorumPeer>,
    /// The vantage points that share this region's probes, including this one.
    pub region_probers: Vec<Arc<str>>,
    /// When the quorum was built, which places the Unix times in the peers' details on the monotonic clock.
    ///
    /// If this is set, the votes expire unless the publisher receives the quorum again every few seconds.
    pub built_at: Option<CurrentTime>,
}

/// The index of each voter's region: its position among the vantage regions of clusters.toml, or a higher
/// number for other regions.
#[derive(Clone, Debug, Default)]
pub(crate) struct RegionIndexes {
    /// The index of this nameserver's region.
    pub local: u8,
    /// The region indexes of [`Quorum::peers`], in the same order.
    pub peers: Vec<u8>,
}

impl Quorum {
    /// Regions in `vantages` keep their position as their index; the others follow in sorted order.
    pub(crate) fn region_indexes(&self, vantages: &[Arc<str>]) -> RegionIndexes {
        let mut regions: Vec<&Arc<str>> = vantages.iter().collect();
        let mut others: Vec<&Arc<str>> =
            self.peers.iter().map(|peer| &peer.region).chain([&self.region]).collect();
        others.sort_unstable();
        others.dedup();
        others.retain(|region| !vantages.contains(region));
        regions.extend(others);
        let region_index = |region: &Arc<str>| {
            let index = regions.iter().position(|candidate| *candidate == region).unwrap_or(MAX_REGIONS);
            index.min(MAX_REGIONS - 1) as u8
        };
        RegionIndexes {
            local: region_index(&self.region),
            peers: self.peers.iter().map(|peer| region_index(&peer.region)).collect(),
        }
    }

    /// Returns each nameserver's vote (`up`, `down` or `held down`) for each target of `cluster`, on which this
    /// nameserver has the `local` votes.
    pub(crate) fn votes_by_nameserver(
        &self,
        cluster: &str,
        local: &ClusterVotes,
        requests_digest: u64,
    ) -> Vec<BTreeMap<Arc<str>, &'static str>> {
        let count = local.votes.len();
        let comparable = self.peers.iter().filter(|peer| peer.has_same_requests(cluster, requests_digest));
        let peers = comparable.filter_map(|peer| {
            let votes = peer.cluster_votes.get(cluster)?;
            Some((
                &peer.name,
                votes.match_to_targets(local.targets_fingerprint, &local.target_hashes, count)?,
            ))
        });
        let label = |vote: TargetVote| match vote.status {
            VoteStatus::Abstain => None,
            VoteStatus::Up => Some("up"),
            VoteStatus::HeldDown => Some("held down"),
            VoteStatus::Down => Some("down"),
        };
        let mut by_target = vec![BTreeMap::new(); count];
        for (name, votes) in peers.chain([(&self.name, Cow::Borrowed(local.votes.as_slice()))]) {
            for (labels, vote) in by_target.iter_mut().zip(votes.iter()) {
                labels.extend(label(*vote).map(|text| (Arc::clone(name), text)));
            }
        }
        by_target
    }
}

/// The quorum's verdict on one target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuorumResult {
    /// Whether most regions see the target fail its probes.
    pub is_down: bool,
    /// Whether most regions see the target as down or held down.
    pub is_held: bool,
    /// Whether some vantage point sees the target as down although most regions do not.
    pub is_split: bool,
    /// Whether the target is held down and fails most of its probes.
    pub is_mostly_failing: bool,
    /// See [`is_drain_requested`].
    pub is_draining: bool,
    /// Bit n is set if the region with index n sees the opposite of `is_down`.
    pub dissenting_regions: u64,
}

impl QuorumResult {
    pub(crate) const DOWN: QuorumResult = QuorumResult {
        is_down: true,
        is_held: true,
        is_split: false,
        is_mostly_failing: false,
        is_draining: false,
        dissenting_regions: 0,
    };
}

/// Returns whether the node has asked not to receive new clients. A vantage point that no longer reaches the node
/// repeats an old request, which counts only if none reaches it.
pub(crate) fn is_drain_requested(mut votes: impl Iterator<Item = TargetVote> + Clone) -> bool {
    let is_reached = votes.clone().any(TargetVote::is_passing);
    votes.any(|vote| vote.is_draining() && (vote.is_passing() || !is_reached))
}

/// Each vote comes with its region's index. Each region's majority counts once, and a tie means up. Returns
/// `None` if all abstain.
pub fn tally_votes(votes: impl Iterator<Item = (u8, VoteStatus)>) -> Option<QuorumResult> {
    // For each region, how many vantage points see the target as up, held down, and down.
    let mut regions = [[0_u16; 3]; MAX_REGIONS];
    let mut region_count = 0;
    for (region, status) in votes {
        let region = usize::from(region).min(MAX_REGIONS - 1);
        let column = match status {
            VoteStatus::Abstain => continue,
            VoteStatus::Up => 0,
            VoteStatus::HeldDown => 1,
            VoteStatus::Down => 2,
        };
        regions[region][column] += 1;
        region_count = region_count.max(region + 1);
    }
    if region_count == 0 {
        return None;
    }

    // The number of regions that see the target as down, minus the others. `held` counts held down as down.
    let mut down = 0_i32;
    let mut held = 0_i32;
    let mut is_split = false;
    let mut down_by_region = [None; MAX_REGIONS];
    for (counts, region_down) in regions[..region_count].iter().zip(&mut down_by_region) {
        let [up, held_down, failing] = *counts;
        if up + held_down + failing == 0 {
            continue;
        }
        // A tie means up: one node too many does less harm than one too few.
        let is_down = failing > up + held_down;
        down += if is_down { 1 } else { -1 };
        held += if failing + held_down > up { 1 } else { -1 };
        is_split |= failing > 0;
        *region_down = Some(is_down);
    }

    let is_down = down > 0;
    let mut dissenting_regions = 0;
    for (region, region_down) in down_by_region.iter().enumerate() {
        if *region_down == Some(!is_down) {
            dissenting_regions |= 1 << region;
        }
    }

    let is_held = is_down || held > 0;
    Some(QuorumResult {
        is_down,
        is_held,
        is_split: is_split && !is_down,
        is_mostly_failing: false,
        is_draining: false,
        dissenting_regions,
    })
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use proptest::prelude::*;

    use super::*;

    fn parse_votes(text: &str) -> Vec<(u8, VoteStatus)> {
        // `0d 0u 1d`: each token is a region index and a vote letter.
        let vote = |token: &str| {
            let (region, letter) = token.split_at(token.len() - 1);
            (region.parse().unwrap(), TargetVote::from_letter(letter.chars().next().unwrap()).unwrap().status)
        };
        text.split_whitespace().map(vote).collect()
    }

    fn tally_text(text: &str) -> QuorumResult {
        tally_votes(parse_votes(text).into_iter()).unwrap()
    }

    #[test]
    fn most_regions_decide_and_a_tie_means_up() {
        assert!(tally_text("0d 1d 2u").is_down);
        assert!(!tally_text("0d 1u").is_down);
        assert!(tally_text("0d").is_down, "a single vote decides");
        assert_eq!(tally_votes(parse_votes("0n 1n").into_iter()), None);
    }

    #[test]
    fn vantage_points_of_one_region_share_one_vote() {
        assert!(!tally_text("0d 0d 0d 1u 2u").is_down);
        assert!(!tally_text("0d 0u").is_down, "a tie within a region means up, too");
        assert!(tally_text("0d 0d 0u 1d").is_down);
    }

    #[test]
    fn region_that_disagrees_is_dissenting() {
        assert_eq!(
            tally_text("0d 1u 2u"),
            QuorumResult { is_split: true, dissenting_regions: 0b001, ..QuorumResult::default() }
        );
        let cut_off = tally_text("0d 1d 2u");
        assert_eq!(
            (cut_off.is_down, cut_off.dissenting_regions),
            (true, 0b100),
            "one region still sees the target as up"
        );
        assert_eq!(tally_text("0u 1u").dissenting_regions, 0);
    }

    #[test]
    fn hold_down_is_tallied_separately_from_reachability() {
        let held = tally_text("0h 1h 2u");
        assert_eq!((held.is_down, held.is_held, held.dissenting_regions), (false, true, 0));
        assert!(!tally_text("0h 1u").is_held);
    }

    #[test]
    fn held_down_node_that_is_draining_drains_fleet_wide() {
        let now = Instant::now();
        let until = Some(now + Duration::from_secs(60));
        let held = VerdictTracker::from_verdict(Verdict::Up, now, None).with_flaps(3, until);
        for tracker in [held.clone(), held.with_partial_failure(Some(now))] {
            assert_eq!(
                TargetVote::from_tracker(&tracker, false),
                TargetVote { status: VoteStatus::HeldDown, drain_flag: false }
            );
            let received =
                TargetVote::from_letter(TargetVote::from_tracker(&tracker, true).to_letter()).unwrap();
            assert!(received.is_draining() && !received.is_mostly_failing(), "{received:?}");
        }
    }

    #[test]
    fn cluster_votes_round_trip_and_invalid_text_is_rejected() {
        let vote = |letter| TargetVote::from_letter(letter).unwrap();
        let votes = ["uuuu", "d", "NN", "h"].concat().chars().map(vote).collect();
        let cluster_votes = ClusterVotes { targets_fingerprint: 0xfeed, votes, target_hashes: Vec::new() };
        assert_eq!(cluster_votes.encode(), "feed u4dN2h");
        assert_eq!(ClusterVotes::parse(&cluster_votes.encode()), Some(cluster_votes));
        for invalid in
            ["", "feed", "feed x", "feed u99999999999999999999", "feed u65537", "feed 4u", "g u", "feed ué"]
        {
            assert_eq!(ClusterVotes::parse(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn target_hashes_round_trip_and_must_cover_all_votes() {
        let cluster_votes = ClusterVotes::parse("feed ud a1 b2").unwrap();
        assert_eq!(cluster_votes.target_hashes, [0xa1, 0xb2]);
        assert_eq!(cluster_votes.encode(), "feed ud a1 b2");
        for invalid in ["feed ud a1", "feed ud a1 b2 c3", "feed u x", "feed u "] {
            assert_eq!(ClusterVotes::parse(invalid), None, "{invalid}");
        }
    }

    fn any_vote_status() -> impl Strategy<Value = VoteStatus> {
        prop_oneof![
            Just(VoteStatus::Abstain),
            Just(VoteStatus::Up),
            Just(VoteStatus::HeldDown),
            Just(VoteStatus::Down)
        ]
    }

    proptest! {
        // The order of votes does not matter, and an additional "up" vote never marks a target down.
        #[test]
        fn verdicts_are_order_independent_and_monotonic(
            votes in prop::collection::vec((0..5_u8, any_vote_status()), 1..12), region in 0..5_u8, rotation in 0..12_usize,
        ) {
            let verdict = tally_votes(votes.iter().copied());
            let mut rotated = votes.clone();
            rotated.rotate_left(rotation % votes.len());
            prop_assert_eq!(verdict, tally_votes(rotated.into_iter()));
            let more = tally_votes(votes.into_iter().chain([(region, VoteStatus::Up)])).unwrap();
            prop_assert!(!more.is_down || verdict.is_some_and(|verdict| verdict.is_down));
            prop_assert!(!more.is_held || verdict.is_some_and(|verdict| verdict.is_held));
        }
    }

    #[test]
    fn displayed_votes_are_matched_by_target() {
        let peer = |name: &str, text: &str| QuorumPeer {
            name: name.into(),
            cluster_votes: Arc::new(VotesByCluster::from([(
                "sin".into(),
                Arc::new(ClusterVotes::parse(text).unwrap()),
            )])),
            ..QuorumPeer::default()
        };
        let peers = vec![peer("same", "1 ud"), peer("unrelated", "2 ud"), peer("shifted", "3 ud2 b c e")];
        let quorum = Quorum { name: "local".into(), peers, ..Quorum::default() };
        let votes = quorum.votes_by_nameserver("sin", &ClusterVotes::parse("1 ud a b").unwrap(), 0);
        let second: Vec<_> = votes[1].iter().map(|(name, vote)| (&**name, *vote)).collect();
        assert_eq!(second, [("local", "down"), ("same", "down"), ("shifted", "up")]);
    }
}
