//! Elects the one server of a fleet that generates a zone's first DNSSEC keys.
//!
//! ```text
//! a server that must sign a zone and finds no keys   claims the zone, by voting for itself
//! a server that sees a claim and finds no keys       votes for it, unless it has already voted
//! a claim with the votes of a majority               generates the keys; all votes end when the keys arrive
//! a claim that has not won and sees a lower name's   is withdrawn, which releases its votes
//! ```
//!
//! Each server has one vote per zone and saves it before publishing it. Only the candidate can release a
//! vote, so two claims never both have a majority, even if the winner fails before anyone receives its keys.
//!
//! A vote also ends when its candidate is removed. Exactly half of the servers count as a majority if they
//! include the one whose name sorts first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::dns::dnssec::key_file::file_prefix;
use crate::dns::wire::name::Name;

/// A vote for the server that is to generate a zone's first DNSSEC keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyVote {
    /// The name of that server.
    pub candidate: Arc<str>,
    /// Distinguishes the candidate's claim from earlier ones that it has withdrawn.
    pub claim: u64,
}

/// One server's votes, by [`zone_id`].
pub type KeyVotes = BTreeMap<String, KeyVote>;

/// Returns the zone's ID in elections: the common prefix of its key file names, in lowercase.
pub fn zone_id(origin: &Name) -> String {
    file_prefix(origin).to_ascii_lowercase()
}

/// `key_name` is the name of a key's files without their extension.
pub fn zone_id_of_key(key_name: &str) -> Option<String> {
    Some(format!("{}+", key_name.rsplitn(3, '+').nth(2)?.to_ascii_lowercase()))
}

/// Another member of the fleet, whether or not it is reachable.
#[derive(Clone, Debug)]
pub struct ElectionPeer {
    pub name: Arc<str>,
    /// Whether the member is reachable and everything that it has published has arrived.
    pub is_current: bool,
    /// The votes that the member last published.
    pub votes: KeyVotes,
}

/// Whether a server may generate a zone's first DNSSEC keys, and if not, what it is waiting for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyElectionResult {
    /// The server has won.
    Won,
    /// Only this other member may generate the keys.
    AwaitingGenerator(Arc<str>),
    /// The server has no majority, because these members have not voted for it.
    AwaitingVotes(Vec<Arc<str>>),
}

/// What one server knows when it votes on who generates DNSSEC keys.
#[derive(Clone, Copy, Debug)]
pub struct KeyElection<'a> {
    /// This server's name.
    pub name: &'a Arc<str>,
    /// All other members, sorted by name.
    pub peers: &'a [ElectionPeer],
    /// The zones that this server is ready to generate keys for, by [`zone_id`].
    pub wanted_zones: &'a BTreeSet<String>,
    /// The zones for which this server or a peer has keys, by [`zone_id`].
    pub zones_with_keys: &'a BTreeSet<String>,
}

impl KeyElection<'_> {
    /// Drops the votes that are no longer binding. Then, for each zone without keys or a vote, votes for a
    /// peer that is a candidate, or else for itself if it needs keys. `claim` identifies such a new
    /// candidacy, and must differ from call to call.
    pub fn update_votes(&self, votes: &mut KeyVotes, claim: u64) {
        votes.retain(|zone, vote| !self.zones_with_keys.contains(zone) && self.is_binding(zone, vote));
        let own_claim = KeyVote { candidate: Arc::clone(self.name), claim };
        for (zone, vote) in self.peer_claims().chain(self.wanted_zones.iter().map(|zone| (zone, &own_claim)))
        {
            if !self.zones_with_keys.contains(zone) {
                votes.entry(zone.clone()).or_insert_with(|| vote.clone());
            }
        }
    }

    /// `votes` are this server's saved votes. Returns `None` if it has not voted on `zone`.
    pub fn result(&self, zone: &str, votes: &KeyVotes) -> Option<KeyElectionResult> {
        let vote = votes.get(zone)?;
        Some(if vote.candidate != *self.name {
            KeyElectionResult::AwaitingGenerator(Arc::clone(&vote.candidate))
        } else if self.has_majority(zone, vote) {
            KeyElectionResult::Won
        } else {
            let missing = self.peers.iter().filter(|peer| peer.votes.get(zone) != Some(vote));
            KeyElectionResult::AwaitingVotes(missing.map(|peer| Arc::clone(&peer.name)).collect())
        })
    }

    /// Yields each reachable peer's votes for itself, with their zones. The lowest peer name comes first.
    fn peer_claims(&self) -> impl Iterator<Item = (&String, &KeyVote)> {
        let current = self.peers.iter().filter(|peer| peer.is_current);
        current.flat_map(|peer| peer.votes.iter().filter(move |(_, vote)| vote.candidate == peer.name))
    }

    /// A vote for a peer lasts until that peer withdraws its claim or is removed from the fleet, however long
    /// it is unreachable.
    fn is_binding(&self, zone: &str, vote: &KeyVote) -> bool {
        if vote.candidate != *self.name {
            let candidate = self.peers.iter().find(|peer| peer.name == vote.candidate);
            return candidate.is_some_and(|peer| !peer.is_current || peer.votes.get(zone) == Some(vote));
        }
        let is_lower_rival = |peer: &ElectionPeer| {
            let has_claim = peer.votes.get(zone).is_some_and(|vote| vote.candidate == peer.name);
            peer.is_current && has_claim && peer.name < *self.name
        };
        self.wanted_zones.contains(zone)
            && (self.has_majority(zone, vote) || !self.peers.iter().any(is_lower_rival))
    }

    /// Of two equal halves, the one with the member whose name sorts first is the majority.
    fn has_majority(&self, zone: &str, claim: &KeyVote) -> bool {
        let has_voted = |peer: &ElectionPeer| peer.votes.get(zone) == Some(claim);
        let vote_count = 1 + self.peers.iter().filter(|peer| has_voted(peer)).count();
        let member_count = 1 + self.peers.len();
        2 * vote_count > member_count
            || 2 * vote_count == member_count && self.first_peer().is_none_or(has_voted)
    }

    /// Returns the member whose name sorts first, which breaks ties, or `None` if that is this server.
    fn first_peer(&self) -> Option<&ElectionPeer> {
        self.peers.first().filter(|peer| peer.name < *self.name)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::KeyElectionResult::{AwaitingGenerator, AwaitingVotes, Won};
    use super::*;

    const ZONE: &str = "kexample.com.+";

    /// Servers ns1, ns2, … that all need keys for one zone. The keys never arrive.
    struct SimulatedFleet {
        /// `views[a][b]` is what server `a` knows about server `b`, and `views[a][a]` is its own state.
        views: Vec<Vec<ElectionPeer>>,
        clock: u64,
    }

    impl SimulatedFleet {
        fn new(count: usize) -> SimulatedFleet {
            let peer = |index: usize| ElectionPeer {
                name: format!("ns{}", index + 1).into(),
                is_current: false,
                votes: KeyVotes::new(),
            };
            SimulatedFleet { views: vec![(0..count).map(peer).collect(); count], clock: 0 }
        }

        /// Lets a server receive the votes of the `reachable` ones, and then vote.
        fn step(&mut self, server: usize, reachable: &[usize]) -> Option<KeyElectionResult> {
            for other in 0..self.views.len() {
                self.views[server][other].is_current = reachable.contains(&other);
                if reachable.contains(&other) {
                    let votes = self.views[other][other].votes.clone();
                    self.views[server][other].votes = votes;
                }
            }
            let mut peers = self.views[server].clone();
            let name = peers.remove(server).name;
            let wanted_zones = &BTreeSet::from([ZONE.to_owned()]);
            let zones_with_keys = &BTreeSet::new();
            let election = KeyElection { name: &name, peers: &peers, wanted_zones, zones_with_keys };
            self.clock += 1;
            let votes = &mut self.views[server][server].votes;
            election.update_votes(votes, self.clock);
            election.result(ZONE, votes)
        }

        /// Runs the servers in `group`, which reach only each other, and returns their final results.
        fn settle(&mut self, group: &[usize]) -> Vec<KeyElectionResult> {
            let mut results = Vec::new();
            for _ in 0..8 {
                results = group.iter().filter_map(|server| self.step(*server, group)).collect();
            }
            results
        }
    }

    #[test]
    fn majority_elects_a_generator_while_the_first_server_is_down() {
        let mut fleet = SimulatedFleet::new(3);
        assert_eq!(fleet.settle(&[0]), [AwaitingVotes(vec!["ns2".into(), "ns3".into()])]);
        assert_eq!(fleet.settle(&[1, 2]), [Won, AwaitingGenerator("ns2".into())]);
        // The winner fails, and may have generated keys that nobody received.
        assert_eq!(
            fleet.settle(&[0, 2]),
            [AwaitingVotes(vec!["ns2".into(), "ns3".into()]), AwaitingGenerator("ns2".into())]
        );
    }

    #[test]
    fn of_two_servers_only_the_first_wins_alone() {
        let mut fleet = SimulatedFleet::new(2);
        assert_eq!(fleet.settle(&[1]), [AwaitingVotes(vec!["ns1".into()])]);
        assert_eq!(fleet.settle(&[0]), [Won]);
    }

    #[test]
    fn key_belongs_to_its_zone_in_any_letter_case() {
        let origin = Name::parse("example.com.", None).unwrap();
        assert_eq!(zone_id(&origin), ZONE);
        assert_eq!(zone_id_of_key("KExample.com.+013+00042").as_deref(), Some(ZONE));
        assert_eq!(zone_id_of_key("notes"), None);
    }

    proptest! {
        #[test]
        fn exactly_one_server_wins_despite_partitions(
            count in 1..6_usize,
            steps in prop::collection::vec((0..5_usize, any::<u8>()), 0..40),
        ) {
            let mut fleet = SimulatedFleet::new(count);
            let mut winners = BTreeSet::new();
            let all: Vec<usize> = (0..count).collect();
            for (server, links) in steps {
                let reachable: Vec<usize> = (0..count).filter(|other| links & (1 << other) != 0).collect();
                if fleet.step(server % count, &reachable) == Some(Won) {
                    winners.insert(server % count);
                }
            }
            fleet.settle(&all);
            winners.extend((0..count).filter(|server| fleet.step(*server, &all) == Some(Won)));
            prop_assert_eq!(winners.len(), 1);
        }
    }
}
