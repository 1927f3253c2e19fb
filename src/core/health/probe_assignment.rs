//! Divides the probes among the nameservers of a region.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;
use std::sync::Arc;

use siphasher::sip::SipHasher13;

use super::drill::NodeKeys;
use super::quorum::{ClusterFingerprint, Quorum, hash_spec};
use super::target::{ProbeSpec, TargetKey};

/// How many vantage points of a region probe each target, if the region has more than that. A tie means up, so with
/// two, one that has died or shares the target's site would keep it in rotation.
pub const PROBERS_PER_REGION: usize = 3;

/// Which targets this nameserver probes. The default: all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ProbeAssignment {
    name: Arc<str>,
    /// By cluster, the other vantage points of this region that have the same targets.
    peers: BTreeMap<Arc<str>, Vec<PeerProber>>,
    /// The keys of the checks whose targets every nameserver probes.
    unshared_checks: Vec<Arc<str>>,
    /// A drill works by failing this nameserver's probes, so it must probe these nodes.
    drilled_nodes: NodeKeys,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct PeerProber {
    name: Arc<str>,
    /// The hashes of the cluster's targets that the peer cannot probe.
    unprobeable: Arc<BTreeSet<u64>>,
}

impl ProbeAssignment {
    /// `clusters` yields each cluster's key and fingerprint. A nameserver with a different fingerprint neither probes
    /// nor votes on that cluster, so the others take over its share.
    pub(crate) fn new<'c>(
        quorum: &Quorum,
        clusters: impl Iterator<Item = (&'c Arc<str>, ClusterFingerprint)>,
    ) -> ProbeAssignment {
        if quorum.region_probers.len() <= PROBERS_PER_REGION {
            return ProbeAssignment::default();
        }

        let peers = clusters
            .map(|(cluster, fingerprint)| (Arc::clone(cluster), find_peers(quorum, cluster, fingerprint)));
        ProbeAssignment {
            name: Arc::clone(&quorum.name),
            peers: peers.collect(),
            ..ProbeAssignment::default()
        }
    }

    pub(crate) fn with_unshared_checks(self, unshared_checks: Vec<Arc<str>>) -> ProbeAssignment {
        ProbeAssignment { unshared_checks, ..self }
    }

    pub(crate) fn with_drilled_nodes(self, drilled_nodes: NodeKeys) -> ProbeAssignment {
        ProbeAssignment { drilled_nodes, ..self }
    }

    /// Chooses [`PROBERS_PER_REGION`] of the nameservers that can probe the target, by hash. One that cannot keeps
    /// trying, so that it takes its place again.
    pub(crate) fn should_probe(&self, spec: &ProbeSpec) -> bool {
        let key = &spec.key;
        let node = (Arc::clone(&key.cluster), Arc::clone(&key.node));
        if self.unshared_checks.contains(&key.check) || self.drilled_nodes.contains(&node) {
            return true;
        }
        let Some(peers) = self.peers.get(&key.cluster).filter(|peers| peers.len() >= PROBERS_PER_REGION)
        else {
            return true;
        };

        let own_rank = rank(&self.name, key);
        let preferred = peers.iter().filter(|peer| rank(&peer.name, key) > own_rank && peer.can_probe(spec));
        preferred.count() < PROBERS_PER_REGION
    }
}

impl PeerProber {
    fn can_probe(&self, spec: &ProbeSpec) -> bool {
        self.unprobeable.is_empty() || !self.unprobeable.contains(&hash_spec(spec))
    }
}

fn find_peers(quorum: &Quorum, cluster: &str, fingerprint: ClusterFingerprint) -> Vec<PeerProber> {
    let mut probers = Vec::new();
    for peer in quorum.peers.iter().filter(|peer| quorum.region_probers.contains(&peer.name)) {
        let votes = peer.cluster_votes.get(cluster);
        if votes.is_some_and(|votes| votes.targets_fingerprint == fingerprint.targets)
            && peer.has_same_requests(cluster, fingerprint.requests)
        {
            let details = peer.cluster_details.get(cluster);
            let unprobeable = details.map(|details| Arc::clone(&details.unprobeable)).unwrap_or_default();
            probers.push(PeerProber { name: Arc::clone(&peer.name), unprobeable });
        }
    }
    probers
}

/// Every release must compute the same rank.
fn rank<'n>(name: &'n str, key: &TargetKey) -> (u64, &'n str) {
    let mut hasher = SipHasher13::new();
    hasher.write(name.as_bytes());
    hasher.write(format!(" {} {} {} {}", key.cluster, key.node, key.address, key.check).as_bytes());
    (hasher.finish(), name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::check::{CheckKind, HealthCheck};

    const NAMES: [&str; 5] = ["ns1", "ns2", "ns3", "ns4", "ns5"];

    fn spec(node: u8) -> ProbeSpec {
        let address = [192, 0, 2, node].into();
        let key = TargetKey {
            cluster: "sin".into(),
            node: format!("sin-{node}").into(),
            address,
            check: "edge".into(),
        };
        let check = Arc::new(HealthCheck::new("edge", CheckKind::Tcp, 80));
        ProbeSpec {
            key,
            probe_addr: (address, 80).into(),
            check,
            named_host: None,
            site: None,
            full_load: None,
        }
    }

    fn assignment(name: &str, members: &[&str], unable: &[&str], spec: &ProbeSpec) -> ProbeAssignment {
        let peers = members.iter().filter(|peer| **peer != name).map(|peer| PeerProber {
            name: (*peer).into(),
            unprobeable: Arc::new(unable.contains(peer).then(|| hash_spec(spec)).into_iter().collect()),
        });
        let peers = BTreeMap::from([("sin".into(), peers.collect())]);
        ProbeAssignment { name: name.into(), peers, ..ProbeAssignment::default() }
    }

    fn probers<'n>(members: &[&'n str], unable: &[&str], spec: &ProbeSpec) -> Vec<&'n str> {
        let probes = |name: &&str| assignment(name, members, unable, spec).should_probe(spec);
        members.iter().copied().filter(probes).collect()
    }

    #[test]
    fn three_vantage_points_probe_each_target_and_few_targets_move_when_one_leaves() {
        for spec in (0..200).map(spec) {
            let unshared = assignment(NAMES[0], &NAMES, &[], &spec).with_unshared_checks(vec!["edge".into()]);
            assert!(unshared.should_probe(&spec), "every nameserver runs an unshared check");

            let all = probers(&NAMES, &[], &spec);
            assert_eq!(all.len(), 3);
            let remaining = probers(&NAMES[..4], &[], &spec);
            assert_eq!(remaining.len(), 3);
            assert!(all.iter().filter(|name| **name != NAMES[4]).all(|name| remaining.contains(name)));
            assert_eq!(probers(&NAMES[..2], &[], &spec).len(), 2);
        }
    }

    #[test]
    fn vantage_points_that_cannot_probe_a_target_are_replaced() {
        for spec in (0..200).map(spec) {
            for count in 0..=NAMES.len() {
                let (unable, able) = NAMES.split_at(count);
                let mut chosen = probers(&NAMES, unable, &spec);
                chosen.retain(|name| able.contains(name));
                assert_eq!(chosen, probers(able, &[], &spec));
            }
        }
    }
}
