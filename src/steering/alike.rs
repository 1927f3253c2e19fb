//! Sharing of compiled maps: policies whose clusters stand at the same sites, and otherwise differ only in the clusters' names,
//! share one map. A reload also reuses the maps of the Plan in force.
//!
//! A platform has a policy for each of its services, over clusters at the same sites, and geography depends on the sites only.

use std::collections::HashMap;
use std::hash::{Hash, Hasher};

use siphasher::sip128::{Hasher128, SipHasher13};

use super::compile::{Mapped, compile};
use super::kinds::RankedList;
use super::rules::{Order, Policy, RttFrom};
use crate::places::cluster::{ClusterId, Inventory};
use crate::places::geo::location::GeoPoint;
use crate::places::geo::location_table::LocationTable;

/// The inputs from which a map is compiled: a policy and the clusters that it may choose.
#[derive(Clone, Copy, Debug)]
pub struct MapOf<'a> {
    /// The policy.
    pub policy: &'a Policy,
    /// The policy's clusters that have addresses of the family, in the policy's order.
    pub candidates: &'a [ClusterId],
    /// The inventory, which has the clusters' locations.
    pub inventory: &'a Inventory,
}

impl MapOf<'_> {
    /// Whether all clients get the same answer: there is one candidate, and no client subnet is used. True for a cluster's own
    /// name.
    pub fn is_of_one(&self) -> bool {
        self.candidates.len() == 1 && !self.policy.ecs
    }

    /// A hash of all that `compile` reads, except the clusters' names: equal for policies that can share a map. `geography`
    /// identifies the places.
    pub fn fingerprint(&self, geography: u64) -> u128 {
        let hasher = &mut SipHasher13::new();
        let point = |point: &GeoPoint, hasher: &mut SipHasher13| {
            (point.lat().to_bits(), point.lon().to_bits()).hash(hasher);
        };
        let Policy { rules, spread, rtt, rtt_margin, vantages, .. } = self.policy;
        (geography, spread, rtt_margin, self.candidates.len(), rules.len(), rtt.len()).hash(hasher);
        for id in self.candidates {
            match &self.inventory.cluster(*id).location {
                Some(place) => point(place, hasher),
                None => hasher.write_u8(0),
            }
        }
        let place: HashMap<ClusterId, usize> =
            self.candidates.iter().enumerate().map(|(place, id)| (*id, place)).collect();
        for rule in rules {
            let (only, order) = match &rule.order {
                Order::Prefer(order) => (false, order),
                Order::Only(order) => (true, order),
            };
            let order: Vec<_> = order.iter().map(|id| place.get(id).copied()).collect();
            (only, order, &rule.nearest, &rule.from).hash(hasher);
        }
        vantages.iter().for_each(|vantage| point(vantage, hasher));
        // Only which clients have which share: the sizes of shares are applied to a finished map.
        if !self.policy.shares.is_empty() {
            let of_rules = rules.iter().map(|rule| rule.share);
            (self.policy.share, of_rules.collect::<Vec<_>>()).hash(hasher);
        }
        for row in rtt {
            (place.get(&row.to).copied(), row.ms.to_bits()).hash(hasher);
            if let Some(country) = row.only_in {
                (6, country).hash(hasher);
            }
            match &row.from {
                RttFrom::Prefix(prefix) => (0, prefix).hash(hasher),
                RttFrom::Asn(asn) => (1, asn).hash(hasher),
                RttFrom::Subdivision(part) => (2, part).hash(hasher),
                RttFrom::Country(country) => (3, country).hash(hasher),
                RttFrom::Point(at) => {
                    hasher.write_u8(4);
                    point(at, hasher);
                }
                RttFrom::Carrier(asn, at) => {
                    (5, asn).hash(hasher);
                    point(at, hasher);
                }
            }
        }
        hasher.finish128().as_u128()
    }

    /// Compiles the map and numbers its clusters: see [`numbered`].
    pub fn compiled(&self, places: &LocationTable) -> Mapped {
        numbered(&compile(self.policy, self.candidates, self.inventory, places), self.candidates)
    }

    /// A shared, [`numbered`] map with this policy's clusters in it, whose clients its shares divide.
    pub fn named(&self, numbered: &Mapped) -> Mapped {
        let name = |place: ClusterId| self.candidates.get(usize::from(place.0)).copied().unwrap_or(place);
        renamed(numbered, name).divided(&self.policy.shares)
    }
}

/// Replaces the clusters of a map by their index among the candidates, so that other policies can use it through
/// [`MapOf::named`]. Undoes the division of clients by shares. Copies the lists; the two maps share the memory of their
/// prefix maps.
pub fn numbered(mapped: &Mapped, candidates: &[ClusterId]) -> Mapped {
    let ids = candidates.iter().map(|id| usize::from(id.0) + 1).max().unwrap_or(0);
    let mut places: Vec<Option<ClusterId>> = vec![None; ids];
    for (id, place) in candidates.iter().zip(0..) {
        places[usize::from(id.0)].get_or_insert(ClusterId(place));
    }
    renamed(&mapped.undivided(), |id| places.get(usize::from(id.0)).copied().flatten().unwrap_or(id))
}

fn renamed(mapped: &Mapped, name: impl Fn(ClusterId) -> ClusterId) -> Mapped {
    let list = |list: &RankedList| RankedList {
        clusters: list.clusters.iter().map(|id| name(*id)).collect(),
        costs_ms: list.costs_ms.clone(),
        ..*list
    };
    Mapped { lists: mapped.lists.iter().map(list).collect(), ..mapped.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::places::cluster::Cluster;
    use crate::places::geo::location::{Continent, Country, Prefix};
    use crate::places::geo::location_table::LocationRange;
    use crate::steering::marks::tests::{policy, rule_for};
    use crate::steering::rank::tests::{at, world};
    use crate::steering::rules::{From, Rtt, Rule, Spread};

    /// The clusters of the tests' world, `sin jkt … gru`, and six more at the same sites.
    fn twice() -> Inventory {
        let mut clusters = world().clusters;
        let again: Vec<Cluster> =
            clusters.iter().map(|of| Cluster { key: format!("{}-2", of.key).into(), ..of.clone() }).collect();
        clusters.extend(again);
        Inventory { clusters }
    }

    /// A policy over six clusters from `first` on, with rules and RTT rows that name some of them.
    fn over(first: u16) -> Policy {
        let id = |number: u16| ClusterId(first + number);
        let malaysia = Country::parse("MY").unwrap();
        let mut policy = policy(6);
        policy.clusters = (0..6).map(id).collect();
        policy.rules = vec![
            rule_for(vec![Prefix::parse("10.1.0.0/16").unwrap()], Order::Only(vec![id(5), id(3)])),
            rule_for(vec![Prefix::parse("2001:db8::53/128").unwrap()], Order::Only(vec![id(5)])),
            Rule {
                from: From { countries: vec![malaysia], ..From::default() },
                order: Order::Prefer(vec![id(2), id(4)]),
                nearest: vec![0..2],
                share: None,
            },
        ];
        policy.rtt = vec![Rtt::new(RttFrom::Country(malaysia), id(1), 12.0)];
        policy
    }

    fn places() -> LocationTable {
        let known = vec![
            crate::places::geo::location::GeoLocation::default(),
            at("MY", Continent::Asia, 3.139, 101.687),
            at("BR", Continent::SouthAmerica, -22.91, -43.17),
        ];
        let v4 = [(0, 0), (10 << 24, 1), (11 << 24, 2), (12 << 24, 0)];
        let v4 = v4.map(|(start, place)| LocationRange { start, location_id: place }).to_vec();
        LocationTable {
            locations: known,
            v4: Vec::into(v4),
            v6: vec![LocationRange { start: 0, location_id: 2 }].into(),
        }
    }

    #[test]
    fn what_is_compiled_for_one_is_what_would_be_compiled_for_the_other() {
        let (inventory, places, [ours, theirs]) = (twice(), places(), [over(6), over(0)]);
        let [ours, theirs] = [&ours, &theirs].map(|policy| MapOf {
            policy,
            candidates: &policy.clusters,
            inventory: &inventory,
        });
        assert_eq!(ours.fingerprint(1), theirs.fingerprint(1));
        assert_ne!(ours.fingerprint(1), ours.fingerprint(2));
        let anew = ours.named(&theirs.compiled(&places));
        let alone = compile(ours.policy, ours.candidates, &inventory, &places);
        let same = |a: &Mapped, b: &Mapped| {
            assert_eq!(a.lists, b.lists);
            assert!(a.v4.prefixes().eq(b.v4.prefixes()) && a.v6.prefixes().eq(b.v6.prefixes()));
            assert_eq!((&a.exact, &a.finer, a.spread, a.grain), (&b.exact, &b.finer, b.spread, b.grain));
            assert_eq!(a.parts, b.parts);
        };
        same(&anew, &alone);
        assert!(anew.lists.iter().all(|list| list.clusters.iter().all(|id| id.0 >= 6)));
        assert!(!alone.finer.is_empty() && !alone.exact.is_empty());
        same(&ours.named(&numbered(&alone, ours.candidates)), &alone);
        // The encoded map must be equal, too.
        let octets = alone.pack();
        same(&Mapped::unpack(&octets).unwrap(), &alone);
        let cuts = (0..octets.len()).step_by(997).chain([octets.len() - 1]);
        cuts.for_each(|cut| assert!(Mapped::unpack(&octets[..cut]).is_none()));
        assert!(Mapped::unpack(&[&octets[..], &[0]].concat()).is_none());
    }

    #[test]
    fn what_geography_sees_makes_policies_unlike() {
        let inventory = twice();
        let print = |policy: &Policy| {
            MapOf { policy, candidates: &policy.clusters, inventory: &inventory }.fingerprint(0)
        };
        let is_alike = |change: &dyn Fn(&mut Policy)| {
            let mut ours = over(6);
            change(&mut ours);
            print(&ours) == print(&over(0))
        };
        assert!(is_alike(&|policy| policy.quality = None) && is_alike(&|policy| policy.ecs = false));
        let unlike: [&dyn Fn(&mut Policy); 11] = [
            &|policy| policy.clusters.swap(0, 1),
            &|policy| policy.clusters.truncate(5),
            &|policy| policy.spread = Spread { ipv4: 20, ..Spread::default() },
            &|policy| policy.rtt_margin *= 2,
            &|policy| policy.rules.swap(0, 1),
            &|policy| policy.rules[0].order = Order::Prefer(vec![ClusterId(11), ClusterId(9)]),
            &|policy| policy.rules[2].order = Order::Prefer(vec![ClusterId(7)]),
            &|policy| policy.rules[0].from.asns = vec![64500],
            &|policy| policy.rtt[0].ms = 13.0,
            &|policy| policy.rtt[0].only_in = Country::parse("MY"),
            &|policy| policy.rtt[0].from = RttFrom::Asn(64500),
        ];
        for (number, change) in unlike.into_iter().enumerate() {
            assert!(!is_alike(change), "change {number}");
        }
    }
}
