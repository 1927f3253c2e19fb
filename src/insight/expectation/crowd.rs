//! Groups of clients: all that match a `from`, counted by address.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::spec::is_of_places;
use crate::dns::wire::edns::ECS_PREFIX_LEN_MAX;
use crate::places::cluster::IpFamily;
use crate::places::geo::location::Prefix;
use crate::places::geo::location_table::LocationTable;
use crate::steering::address_weights::{
    count_clients, for_each_list_range, intersect_ranges, last_key_in_prefix, location_starts,
    prefix_key_range, public_ranges,
};
use crate::steering::compile::PolicyMap;
use crate::steering::rules::ClientMatch;
use crate::steering::shares::bucket_fraction;
use crate::steering::slots::{SHARE_BUCKETS, share_bucket};

/// The length of the client subnets that resolvers send (RFC 7871 §11.1). An answer is for all clients of the subnet.
pub(super) fn subnet_bits(family: IpFamily) -> u8 {
    ECS_PREFIX_LEN_MAX[family as usize]
}

/// A range of keys, first and last: the leading 64 bits of addresses.
type Range = (u64, u64);

/// All clients that match a `from`, by family: sorted ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Crowd([Vec<Range>; 2]);

/// The clients of a crowd that share a ranked list.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Party {
    /// The index of the list on the map.
    pub(super) list: u32,
    /// The party's share of the crowd. Each family counts for a half: IPv4 by addresses, IPv6 by /48s.
    pub(super) share: f64,
    /// The address of one of these clients.
    pub(super) example: IpAddr,
}

impl Crowd {
    /// The crowds of several `from`, found in one pass over all places. Keys other than prefixes match public addresses only.
    pub(super) fn all(whom: &[&ClientMatch], places: &LocationTable) -> Vec<Crowd> {
        let mut crowds = vec![Crowd::default(); whom.len()];
        let placed: Vec<usize> = (0..whom.len()).filter(|at| is_of_places(whom[*at])).collect();
        let meant = |place| placed.iter().copied().filter(|at| whom[*at].matches_location(place)).collect();
        // For each place, the crowds that include it. Most places are in none.
        let meant: Vec<Vec<usize>> = places.locations.iter().map(meant).collect();
        for family in IpFamily::ALL {
            let mut starts = location_starts(family, places).peekable();
            while let Some((first, place)) = starts.next() {
                let last = starts.peek().map_or(u64::MAX, |next| next.0 - 1);
                for at in &meant[place as usize] {
                    add(&mut crowds[*at].0[family as usize], (first, last));
                }
            }
            let public = public_ranges(family);
            for (crowd, from) in crowds.iter_mut().zip(whom) {
                let ranges = &mut crowd.0[family as usize];
                if is_of_places(from) {
                    *ranges = settled(&intersect_ranges(ranges, &public), family);
                }
                let networks = networks(&from.prefixes, family);
                match (is_of_places(from), from.prefixes.is_empty()) {
                    (true, true) => {}
                    (true, false) => *ranges = intersect_ranges(ranges, &networks),
                    (false, _) => *ranges = networks,
                }
            }
        }
        crowds
    }

    /// Whether the crowd has no clients.
    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(Vec::is_empty)
    }

    /// Splits the crowd by the ranked lists of a map.
    pub(super) fn parties(&self, mapped: &PolicyMap) -> Vec<Party> {
        // By list and family: number of clients, size of their largest stretch, and that stretch's first key.
        let mut lists: BTreeMap<u32, [(f64, f64, u64); 2]> = BTreeMap::new();
        let mut totals = [0.0; 2];
        for family in IpFamily::ALL {
            let at = family as usize;
            for_each_list_range(mapped, family, &self.0[at], |list, first, last| {
                for (parts, list) in mapped.bucket_lists(list) {
                    let many = count_clients(family, first, last) * bucket_fraction(&parts);
                    let (all, largest, key) = &mut lists.entry(list).or_default()[at];
                    *all += many;
                    totals[at] += many;
                    if many > *largest {
                        (*largest, *key) = (many, someone(mapped, family, (first, last), &parts));
                    }
                }
            });
        }
        let families = totals.iter().filter(|total| **total > 0.0).count() as f64;
        let party = |(list, of): (u32, [(f64, f64, u64); 2])| {
            let share =
                of.iter().zip(totals).filter(|(_, total)| *total > 0.0).map(|(of, total)| of.0 / total);
            let example = match of {
                [(all, _, key), _] if all > 0.0 => IpAddr::V4(Ipv4Addr::from((key >> 32) as u32)),
                [_, (_, _, key)] => IpAddr::V6(Ipv6Addr::from(u128::from(key) << 64)),
            };
            Party { list, share: share.sum::<f64>() / families, example }
        };
        lists.into_iter().map(party).collect()
    }
}

/// The most networks that are tried to find one client of a part.
const TRIED_MAX: usize = 20_000;

/// The key of a client from first to last who is in these parts; the first one where none is found.
fn someone(
    mapped: &PolicyMap,
    family: IpFamily,
    (first, last): (u64, u64),
    parts: &std::ops::Range<u16>,
) -> u64 {
    let address = |key: u64| match family {
        IpFamily::V4 => IpAddr::V4(Ipv4Addr::from((key >> 32) as u32)),
        IpFamily::V6 => IpAddr::V6(Ipv6Addr::from(u128::from(key) << 64)),
    };
    let is_in =
        |key: &u64| parts.contains(&share_bucket(address(*key), mapped.lookup(address(*key)).scope_len));
    let after = |key: &u64| last_key_in_prefix(*key, mapped.lookup(address(*key)).scope_len).checked_add(1);
    let mut networks = std::iter::successors(Some(first), after).take_while(|key| *key <= last);
    if parts.len() == usize::from(SHARE_BUCKETS) {
        first
    } else {
        networks.by_ref().take(TRIED_MAX).find(is_in).unwrap_or(first)
    }
}

/// Rounds ranges to whole client subnets: includes those of which the ranges cover most. Policies do the same, since
/// each client subnet gets one ranked list.
fn settled(ranges: &[Range], family: IpFamily) -> Vec<Range> {
    let most = 1 << (63 - u32::from(subnet_bits(family)));
    let last_in = |key: u64| last_key_in_prefix(key, subnet_bits(family));
    let mut settled = Vec::new();
    // The last subnet that the ranges cover partly: its last key, and how many of its keys they cover.
    let (mut open, mut keys) = (0, 0);
    let mut settle = |last: u64, keys: u64, whole: Option<Range>| {
        let in_part = (keys > most).then(|| (last - (2 * most - 1), last));
        in_part.into_iter().chain(whole).for_each(|range| add(&mut settled, range));
    };
    for &(first, last) in ranges {
        let mut at = first;
        while at <= last {
            let end = last_in(at);
            if end != open {
                settle(open, keys, None);
                (open, keys) = (end, 0);
            }
            let begins = at == end - (2 * most - 1);
            if begins && end <= last {
                // Adds all subnets that the range covers completely in one step.
                let behind = (last + 1) & !(2 * most - 1);
                settle(open, 0, Some((at, behind - 1)));
                at = behind;
            } else {
                keys += end.min(last) - at + 1;
                at = end.min(last) + 1;
            }
        }
    }
    settle(open, keys, None);
    settled
}

/// Appends a range, merged with the last one where they touch.
fn add(ranges: &mut Vec<Range>, (first, last): Range) {
    match ranges.last_mut() {
        Some(before) if first <= before.1.saturating_add(1) => before.1 = before.1.max(last),
        _ => ranges.push((first, last)),
    }
}

/// The networks of a family as sorted ranges.
fn networks(networks: &[Prefix], family: IpFamily) -> Vec<Range> {
    let range = |network: &Prefix| prefix_key_range(network.address(), network.prefix_len());
    let own = networks.iter().filter(|network| IpFamily::from_address(network.address()) == family);
    let mut sorted: Vec<Range> = own.map(range).collect();
    sorted.sort_unstable();
    let mut ranges = Vec::new();
    sorted.into_iter().for_each(|range| add(&mut ranges, range));
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::places::geo::location::{Country, GeoLocation};
    use crate::places::geo::location_table::LocationRange;

    const V4: u32 = 32;

    fn world() -> LocationTable {
        let place =
            |country, asn| GeoLocation { country: Country::parse(country), asn, ..GeoLocation::default() };
        let known =
            vec![GeoLocation::default(), place("ID", Some(7713)), place("ID", None), place("DE", Some(3320))];
        // Indonesia has 20.0.0.0/8 and 21.0.0.0/8, and also 10.0.0.0/8, although that is private. Germany has 30.0.0.0/8.
        let starts = [(0, 0), (10, 1), (11, 0), (20, 1), (21, 2), (22, 0), (30, 3), (31, 0)];
        let v4: Vec<_> = starts
            .iter()
            .map(|&(octet, place)| LocationRange { start: octet << 24, location_id: place })
            .collect();
        LocationTable { locations: known, v4: v4.into(), ..LocationTable::new_empty() }
    }

    fn octet(first: u64, last: u64) -> Range {
        (first << (24 + V4), ((last + 1) << (24 + V4)) - 1)
    }

    fn from(countries: &[&str], asns: &[u32], prefixes: &[&str]) -> ClientMatch {
        ClientMatch {
            countries: countries.iter().filter_map(|code| Country::parse(code)).collect(),
            asns: asns.to_vec(),
            prefixes: prefixes.iter().filter_map(|text| Prefix::parse(text)).collect(),
            ..ClientMatch::default()
        }
    }

    #[test]
    fn a_crowd_is_all_whom_every_key_means() {
        let whom = [
            from(&["ID"], &[], &[]),
            from(&["ID", "DE"], &[7713, 3320], &[]),
            from(&["ID"], &[], &["21.128.0.0/9", "30.0.0.0/8"]),
            from(&[], &[], &["10.0.0.0/8", "11.0.0.0/8", "2001:db8::/32"]),
            from(&["FR"], &[], &[]),
        ];
        let crowds = Crowd::all(&whom.each_ref(), &world());
        assert_eq!(crowds[0].0, [vec![octet(20, 21)], vec![]], "what is private is nobody's country");
        assert_eq!(crowds[1].0[0], [octet(20, 20), octet(30, 30)]);
        let half = 128 << (16 + V4);
        assert_eq!(crowds[2].0[0], [(octet(21, 21).0 + half, octet(21, 21).1)]);
        assert_eq!(crowds[3].0[0], [octet(10, 11)]);
        assert_eq!(crowds[3].0[1], [(0x2001_0db8 << 32, (0x2001_0db9 << 32) - 1)]);
        assert!(crowds[4].is_empty() && !crowds[3].is_empty());
    }

    #[test]
    fn a_network_that_resolvers_tell_as_one_is_where_most_of_it_is() {
        // Ranges in units of a quarter of a /24.
        let key = |quarter: u64| (20 << (24 + V4)) + (quarter << (6 + V4));
        let range = |first: u64, last: u64| (key(first), key(last) - 1);
        for (parts, wanted) in [
            (&[range(0, 4)][..], &[range(0, 4)][..]),
            (&[range(1, 13)], &[range(0, 12)]),
            (&[range(0, 2), range(6, 8)], &[]),
            (&[range(0, 1), range(2, 3), range(3, 4), range(4, 7)], &[range(0, 8)]),
            (&[range(3, 9), range(11, 12)], &[range(4, 8)]),
        ] {
            assert_eq!(settled(parts, IpFamily::V4), wanted, "{parts:x?}");
        }
    }
}
