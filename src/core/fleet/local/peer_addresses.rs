//! Determines which member is at each address in `peers`.
//!
//! Behind NAT, a member may be unable to dial its own address. It recognizes that address because a peer has found
//! it there, or by [elimination](is_own_address) if `peers` must list the whole fleet.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use super::{LocalMember, to_json};
use crate::base::time::CurrentTime;
use crate::fleet::gossip_entry::GossipPriority;
use crate::fleet::members::FleetMember;

/// The gossip key for the members that answered at the addresses in `peers`, by address.
const DIALED_KEY: &str = "dialed";
/// The gossip key for all addresses in `peers`.
const LISTED_KEY: &str = "listed";

/// An address in `peers`, and the member that was found there.
pub type PeerAddress = (Arc<str>, Option<Arc<str>>);

impl LocalMember {
    /// Takes the results of this server's own connection attempts.
    pub fn set_peer_addresses(&mut self, addresses: Vec<PeerAddress>, time: CurrentTime) {
        if addresses != self.peer_addresses || addresses.is_empty() {
            let dialed: BTreeMap<_, _> =
                addresses.iter().filter_map(|(address, name)| Some((address, name.as_ref()?))).collect();
            self.publish_if_changed(DIALED_KEY, &to_json(&dialed), GossipPriority::Normal, time);
            let listed: Vec<_> = addresses.iter().map(|(address, _)| address).collect();
            self.publish_if_changed(LISTED_KEY, &to_json(&listed), GossipPriority::Normal, time);
            self.peer_addresses = addresses;
        }
    }

    /// Returns the addresses that lead neither to this server nor to a reachable peer whose values have all
    /// arrived. An address that leads to the same member as an earlier one is included, because its DNS record may
    /// be outdated.
    pub fn unreached_peers(&self, now: Instant) -> Vec<Arc<str>> {
        let is_current = |name: &Arc<str>| {
            *name == self.settings.name || self.peers.get(name).is_some_and(|peer| peer.is_current(now))
        };
        let mut reached = BTreeSet::new();
        let mut unreached = Vec::new();
        for (address, name) in self.identify_addresses() {
            if !name.is_some_and(|name| is_current(&name) && reached.insert(name)) {
                unreached.push(address);
            }
        }
        unreached
    }

    /// Returns the names, or else the addresses, of nameservers that this server has never seen. There are no addresses
    /// if the members that nobody has dialed, such as those without `listen`, can account for all unidentified ones.
    pub(super) fn never_seen_peers(&self) -> Vec<Arc<str>> {
        let addresses = self.identify_addresses();
        let dialed: BTreeSet<Arc<str>> =
            self.peers.iter().flat_map(|(_, peer)| dialed_by(peer).into_values()).collect();
        // Earlier releases do not report the hostname at which they have found this server.
        let can_locate = |peer: &FleetMember| {
            peer.unconfirmed_state().links.contains_key(&*self.settings.name)
                && peer.raw_value(DIALED_KEY).is_some()
        };
        let is_unlocated =
            self.peers.iter().next().is_some() && !self.peers.iter().any(|(_, peer)| can_locate(peer));
        let own_name = is_unlocated.then_some(&self.settings.name);
        let mut never_seen = self.members_known_only_to_peers();
        let members = self.peers.iter().map(|(name, _)| name).chain(own_name).chain(&never_seen);
        let unlocated_count =
            members.filter(|name| !has_member(&addresses, name) && !dialed.contains(*name)).count();
        let unidentified = addresses.into_iter().filter(|(_, name)| name.is_none());
        let unidentified: Vec<Arc<str>> = unidentified.map(|(address, _)| address).collect();
        if unidentified.len() > unlocated_count {
            never_seen.extend(unidentified);
        }
        never_seen
    }

    fn identify_addresses(&self) -> Vec<PeerAddress> {
        let mut addresses = self.peer_addresses.clone();
        for (address, name) in addresses.iter_mut().filter(|(_, name)| name.is_none()) {
            *name = self.peers.iter().find_map(|(_, peer)| find_reported_member(peer, address));
        }
        let count = addresses.len();
        let is_located = has_member(&addresses, &self.settings.name);
        let mut unidentified = addresses.iter_mut().filter(|(_, name)| name.is_none());
        if self.settings.has_shared_ca
            && !is_located
            && let (Some((address, name)), None) = (unidentified.next(), unidentified.next())
        {
            let list = |peer: &FleetMember| serde_json::from_str(peer.raw_value(LISTED_KEY)?).ok();
            let lists: Vec<_> = self.peers.iter().map(|(_, peer)| list(peer).unwrap_or_default()).collect();
            *name = is_own_address(address, count, &lists).then(|| Arc::clone(&self.settings.name));
        }
        addresses
    }
}

/// Returns whether `address`, the only unidentified one of the `count` in `peers`, is this server's own. That requires
/// one entry per member in every list. An address that a peer also lists may belong to a missing member.
fn is_own_address(address: &str, count: usize, peer_lists: &[BTreeSet<String>]) -> bool {
    count > 1
        && count == peer_lists.len() + 1
        && peer_lists.iter().all(|list| list.len() == count && !list.contains(address))
}

fn has_member(addresses: &[PeerAddress], member: &str) -> bool {
    addresses.iter().any(|(_, name)| name.as_deref() == Some(member))
}

fn dialed_by(peer: &FleetMember) -> BTreeMap<String, Arc<str>> {
    peer.raw_value(DIALED_KEY).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
}

/// Returns the member that `peer` has dialed at `address`, or that has connected to `peer` from there.
fn find_reported_member(peer: &FleetMember, address: &str) -> Option<Arc<str>> {
    dialed_by(peer).remove(address).or_else(|| {
        let socket: SocketAddr = address.parse().ok()?;
        let mut links = peer.unconfirmed_state().links.iter();
        let (name, _) = links
            .find(|(_, link)| link.ip().to_canonical() == socket.ip() && link.port() == socket.port())?;
        Some(Arc::from(name.as_str()))
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::fleet::local::consistency::RecordDigests;
    use crate::fleet::local::{MemberSettings, StoredFleetState};
    use crate::observability::alert::condition::AlertKind;

    /// Starts `ns1`, which remembers the members in `known`. `found` has the member at each address, or `""`.
    fn start_member(known: &[&str], found: &[&str]) -> LocalMember {
        let time = CurrentTime { instant: Instant::now(), unix_time: Duration::from_secs(1000) };
        let settings = MemberSettings { name: "ns1".into(), ..MemberSettings::default() };
        let members = known.iter().map(|name| (Arc::from(*name), String::new())).collect();
        let stored = StoredFleetState { members, ..StoredFleetState::default() };
        let mut member = LocalMember::new(settings, stored, Default::default(), time);
        let addresses = found.iter().enumerate().map(|(index, name)| -> PeerAddress {
            (format!("host{index}").into(), (!name.is_empty()).then(|| Arc::from(*name)))
        });
        member.set_peer_addresses(addresses.collect(), time);
        member
    }

    #[test]
    fn peer_that_was_never_reached_raises_an_alert_after_a_minute() {
        let alerts = |found: &[&str], seconds: u64| -> Vec<AlertKind> {
            let mut member = start_member(&[], found);
            let elapsed = Duration::from_secs(seconds);
            let time = CurrentTime { instant: member.started_at + elapsed, unix_time: elapsed };
            let conditions = member.alert_conditions(&RecordDigests::default(), time);
            conditions.iter().map(|condition| condition.identity.kind).collect()
        };
        assert_eq!(alerts(&["ns1", ""], 60), [AlertKind::NameserverAlone]);
        assert!(alerts(&["ns1", ""], 59).is_empty());
        assert!(alerts(&["ns1"], 60).is_empty());
    }

    #[test]
    fn known_member_is_not_reported_again_by_its_address() {
        assert!(start_member(&["ns2"], &["ns1", ""]).never_seen_peers().is_empty());
        assert_eq!(start_member(&["ns2"], &["ns2", "", "ns1"]).never_seen_peers().join(" "), "host1");
    }

    #[test]
    fn member_that_nobody_can_dial_does_not_report_its_own_address() {
        assert!(start_member(&["ns2"], &["", "ns2"]).never_seen_peers().is_empty());
    }

    #[test]
    fn remaining_address_is_own_unless_a_member_may_be_missing() {
        let is_own = |lists: &[&str]| {
            let lists = lists.iter().map(|list| list.split(' ').map(str::to_owned).collect());
            is_own_address("unknown", 2, &lists.collect::<Vec<_>>())
        };
        assert!(is_own(&["ns1 public2"]));
        assert!(!is_own(&["ns1 unknown"]), "both members list a third");
        assert!(!is_own(&["ns1"]), "the peer does not list the third yet");
        assert!(!is_own(&["ns1 ns3", "ns1 ns2"]), "the address of ns3 is wrong");
    }

    #[test]
    fn only_peer_is_not_taken_for_the_member_itself() {
        let mut member = start_member(&[], &[""]);
        member.settings.has_shared_ca = true;
        assert_eq!(member.unreached_peers(member.started_at).join(" "), "host0");
        assert_eq!(member.never_seen_peers().join(" "), "host0");
    }
}
