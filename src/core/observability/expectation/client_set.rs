//! Sets of clients that match a `from` clause, weighted by address space.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::spec::has_geo_criteria;
use crate::dns::wire::edns::ECS_PREFIX_LEN_MAX;
use crate::steering::address_weights::{
    count_clients, for_each_list_range, intersect_ranges, last_key_in_prefix, location_starts,
    prefix_key_range, public_ranges,
};
use crate::steering::compile::PolicyMap;
use crate::steering::rules::ClientMatch;
use crate::steering::shares::bucket_fraction;
use crate::steering::slots::{SHARE_BUCKETS, share_bucket};
use crate::topology::cluster::IpFamily;
use crate::topology::geo::location::Prefix;
use crate::topology::geo::location_table::LocationTable;

/// Returns the length of the client subnets that resolvers send (RFC 7871 §11.1). One answer applies to all
/// clients in such a subnet.
pub(super) fn ecs_prefix_len(family: IpFamily) -> u8 {
    ECS_PREFIX_LEN_MAX[family as usize]
}

/// How many sets are built in one pass over all locations. The set of a large country takes megabytes.
const MAX_SETS_PER_PASS: usize = 32;

/// An inclusive range of keys. A key is the leading 64 bits of an address.
type ClientKeyRange = (u64, u64);

/// All clients that match a `from` clause, by family, as sorted ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ClientSet([Vec<ClientKeyRange>; 2]);

/// The clients in a set that share a ranked list.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct ClientPartition {
    /// The index of the ranked list in the policy map.
    pub(super) list: u32,
    /// This partition's share of the set. Each family counts for half: IPv4 by addresses, IPv6 by /48s.
    pub(super) share: f64,
    /// The address of one of these clients.
    pub(super) example: IpAddr,
}

impl ClientSet {
    /// Yields the set of client addresses that each matcher selects, with only a few sets in memory at a time.
    /// Criteria other than prefixes, such as a country, match only public addresses.
    pub(super) fn from_matchers(
        matchers: &[&ClientMatch],
        locations: &LocationTable,
    ) -> impl Iterator<Item = ClientSet> {
        matchers
            .chunks(MAX_SETS_PER_PASS)
            .flat_map(move |matchers| ClientSet::build_in_one_pass(matchers, locations))
    }

    fn build_in_one_pass(matchers: &[&ClientMatch], locations: &LocationTable) -> Vec<ClientSet> {
        let mut sets = vec![ClientSet::default(); matchers.len()];
        let geo_matchers: Vec<usize> =
            (0..matchers.len()).filter(|index| has_geo_criteria(matchers[*index])).collect();
        let no_locations = LocationTable::new_empty();
        let locations = if geo_matchers.is_empty() { &no_locations } else { locations };
        let matching_sets = |location| {
            geo_matchers.iter().copied().filter(|index| matchers[*index].matches_location(location)).collect()
        };
        // For each location, the sets that include it. Most locations are in none.
        let matching_sets: Vec<Vec<usize>> = locations.locations.iter().map(matching_sets).collect();

        for family in IpFamily::ALL {
            let mut starts = location_starts(family, locations).peekable();
            while let Some((first, location)) = starts.next() {
                let last = starts.peek().map_or(u64::MAX, |next| next.0 - 1);
                for index in &matching_sets[location as usize] {
                    push_range(&mut sets[*index].0[family as usize], (first, last));
                }
            }

            let public = public_ranges(family);
            for (set, matcher) in sets.iter_mut().zip(matchers) {
                let ranges = &mut set.0[family as usize];
                if has_geo_criteria(matcher) {
                    *ranges = round_to_subnets(&intersect_ranges(ranges, &public), family);
                }
                let networks = prefixes_to_ranges(matcher.listed_prefixes(), family);
                match (has_geo_criteria(matcher), matcher.prefixes.is_none()) {
                    (true, true) => {}
                    (true, false) => *ranges = intersect_ranges(ranges, &networks),
                    (false, _) => *ranges = networks,
                }
            }
        }
        sets
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(Vec::is_empty)
    }

    /// Groups the set's clients by the ranked list that `map` gives them.
    pub(super) fn partition_by_list(&self, map: &PolicyMap) -> Vec<ClientPartition> {
        // By list and family: the number of clients, the size of their largest range, and a key in that
        // range.
        let mut lists = vec![[(0.0, 0.0, 0); 2]; map.lists.len()];
        let mut totals = [0.0; 2];
        for family in IpFamily::ALL {
            let index = family as usize;
            for_each_list_range(map, family, &self.0[index], |list, first, last| {
                for (parts, list) in map.bucket_lists(list) {
                    let count = count_clients(family, first, last) * bucket_fraction(&parts);
                    let (sum, largest, key) = &mut lists[list as usize][index];
                    *sum += count;
                    totals[index] += count;
                    if count > *largest {
                        *largest = count;
                        *key = find_example_key(map, family, (first, last), &parts);
                    }
                }
            });
        }

        let families = totals.iter().filter(|total| **total > 0.0).count() as f64;
        let partition = |(list, by_family): (u32, [(f64, f64, u64); 2])| {
            let share = by_family
                .iter()
                .zip(totals)
                .filter(|(_, total)| *total > 0.0)
                .map(|(counts, total)| counts.0 / total);
            let example = match by_family {
                [(sum, _, key), _] if sum > 0.0 => IpAddr::V4(Ipv4Addr::from((key >> 32) as u32)),
                [_, (_, _, key)] => IpAddr::V6(Ipv6Addr::from(u128::from(key) << 64)),
            };
            ClientPartition { list, share: share.sum::<f64>() / families, example }
        };
        (0..).zip(lists).filter(|(_, [v4, v6])| v4.0 + v6.0 > 0.0).map(partition).collect()
    }
}

/// The maximum number of networks to try when searching for an example client.
const MAX_NETWORKS_SEARCHED: usize = 20_000;

/// Finds a client in `first..=last` that hashes into one of the traffic-split buckets `parts`, or returns
/// `first` if none is found.
fn find_example_key(
    map: &PolicyMap,
    family: IpFamily,
    (first, last): (u64, u64),
    parts: &std::ops::Range<u16>,
) -> u64 {
    let address = |key: u64| match family {
        IpFamily::V4 => IpAddr::V4(Ipv4Addr::from((key >> 32) as u32)),
        IpFamily::V6 => IpAddr::V6(Ipv6Addr::from(u128::from(key) << 64)),
    };
    let is_in_parts =
        |key: &u64| parts.contains(&share_bucket(address(*key), map.lookup(address(*key)).scope_len));
    let next_network =
        |key: &u64| last_key_in_prefix(*key, map.lookup(address(*key)).scope_len).checked_add(1);
    let mut networks = std::iter::successors(Some(first), next_network).take_while(|key| *key <= last);
    if parts.len() == usize::from(SHARE_BUCKETS) {
        first
    } else {
        networks.by_ref().take(MAX_NETWORKS_SEARCHED).find(is_in_parts).unwrap_or(first)
    }
}

/// Rounds ranges to whole client subnets (/24 or /56), keeping each subnet that is more than half covered, as
/// policies do.
fn round_to_subnets(ranges: &[ClientKeyRange], family: IpFamily) -> Vec<ClientKeyRange> {
    let half_subnet = 1 << (63 - u32::from(ecs_prefix_len(family)));
    let subnet_end = |key: u64| last_key_in_prefix(key, ecs_prefix_len(family));

    let mut rounded = Vec::new();
    // The last partially covered subnet: its last key, and how many of its keys are covered.
    let mut open_end = 0;
    let mut keys = 0;
    let mut flush = |last: u64, keys: u64, full_subnets: Option<ClientKeyRange>| {
        let majority_subnet = (keys > half_subnet).then(|| (last - (2 * half_subnet - 1), last));
        majority_subnet.into_iter().chain(full_subnets).for_each(|range| push_range(&mut rounded, range));
    };

    for &(first, last) in ranges {
        let mut pos = first;
        while pos <= last {
            let end = subnet_end(pos);
            if end != open_end {
                flush(open_end, keys, None);
                open_end = end;
                keys = 0;
            }
            let is_subnet_start = pos == end - (2 * half_subnet - 1);
            if is_subnet_start && end <= last {
                // Adds all subnets that the range covers completely in one step.
                let aligned_end = (last + 1) & !(2 * half_subnet - 1);
                flush(open_end, 0, Some((pos, aligned_end - 1)));
                pos = aligned_end;
            } else {
                keys += end.min(last) - pos + 1;
                pos = end.min(last) + 1;
            }
        }
    }
    flush(open_end, keys, None);
    rounded
}

/// Appends a range, merging it with the previous one if they touch or overlap.
fn push_range(ranges: &mut Vec<ClientKeyRange>, (first, last): ClientKeyRange) {
    match ranges.last_mut() {
        Some(previous) if first <= previous.1.saturating_add(1) => previous.1 = previous.1.max(last),
        _ => ranges.push((first, last)),
    }
}

/// Converts the `networks` of `family` to sorted, merged ranges.
fn prefixes_to_ranges(networks: &[Prefix], family: IpFamily) -> Vec<ClientKeyRange> {
    let range = |network: &Prefix| prefix_key_range(network.address(), network.prefix_len());
    let in_family = networks.iter().filter(|network| IpFamily::from_address(network.address()) == family);
    let mut sorted: Vec<ClientKeyRange> = in_family.map(range).collect();
    sorted.sort_unstable();
    let mut ranges = Vec::new();
    sorted.into_iter().for_each(|range| push_range(&mut ranges, range));
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::geo::location::{Country, GeoLocation};
    use crate::topology::geo::location_table::LocationRange;

    const V4_SHIFT: u32 = 32;

    fn sample_locations() -> LocationTable {
        let location =
            |country, asn| GeoLocation { country: Country::parse(country), asn, ..GeoLocation::default() };
        let known = vec![
            GeoLocation::default(),
            location("ID", Some(7713)),
            location("ID", None),
            location("DE", Some(3320)),
        ];
        // Indonesia has 20.0.0.0/8 and 21.0.0.0/8, and also 10.0.0.0/8, although that is private. Germany has
        // 30.0.0.0/8.
        let starts = [(0, 0), (10, 1), (11, 0), (20, 1), (21, 2), (22, 0), (30, 3), (31, 0)];
        let v4: Vec<_> = starts
            .iter()
            .map(|&(first_byte, location)| LocationRange { start: first_byte << 24, location_id: location })
            .collect();
        LocationTable { locations: known, v4: v4.into(), ..LocationTable::new_empty() }
    }

    fn slash8_range(first: u64, last: u64) -> ClientKeyRange {
        (first << (24 + V4_SHIFT), ((last + 1) << (24 + V4_SHIFT)) - 1)
    }

    fn client_match(countries: &[&str], asns: &[u32], prefixes: &[&str]) -> ClientMatch {
        ClientMatch {
            countries: countries.iter().filter_map(|code| Country::parse(code)).collect(),
            asns: asns.to_vec(),
            prefixes: (!prefixes.is_empty())
                .then(|| prefixes.iter().filter_map(|text| Prefix::parse(text)).collect()),
            ..ClientMatch::default()
        }
    }

    #[test]
    fn client_set_contains_clients_matching_every_criterion() {
        let matchers = [
            client_match(&["ID"], &[], &[]),
            client_match(&["ID", "DE"], &[7713, 3320], &[]),
            client_match(&["ID"], &[], &["21.128.0.0/9", "30.0.0.0/8"]),
            client_match(&[], &[], &["10.0.0.0/8", "11.0.0.0/8", "2001:db8::/32"]),
            client_match(&["FR"], &[], &[]),
        ];
        let sets: Vec<_> = ClientSet::from_matchers(&matchers.each_ref(), &sample_locations()).collect();
        assert_eq!(sets[0].0, [vec![slash8_range(20, 21)], vec![]], "private ranges have no country");
        assert_eq!(sets[1].0[0], [slash8_range(20, 20), slash8_range(30, 30)]);
        let half = 128 << (16 + V4_SHIFT);
        assert_eq!(sets[2].0[0], [(slash8_range(21, 21).0 + half, slash8_range(21, 21).1)]);
        assert_eq!(sets[3].0[0], [slash8_range(10, 11)]);
        assert_eq!(sets[3].0[1], [(0x2001_0db8 << 32, (0x2001_0db9 << 32) - 1)]);
        assert!(sets[4].is_empty() && !sets[3].is_empty());
    }

    #[test]
    fn client_subnet_is_included_if_mostly_covered() {
        // Ranges in units of a quarter of a /24.
        let key = |quarter: u64| (20 << (24 + V4_SHIFT)) + (quarter << (6 + V4_SHIFT));
        let range = |first: u64, last: u64| (key(first), key(last) - 1);
        for (parts, expected) in [
            (&[range(0, 4)][..], &[range(0, 4)][..]),
            (&[range(1, 13)], &[range(0, 12)]),
            (&[range(0, 2), range(6, 8)], &[]),
            (&[range(0, 1), range(2, 3), range(3, 4), range(4, 7)], &[range(0, 8)]),
            (&[range(3, 9), range(11, 12)], &[range(4, 8)]),
        ] {
            assert_eq!(round_to_subnets(parts, IpFamily::V4), expected, "{parts:x?}");
        }
    }
}
