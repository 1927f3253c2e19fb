//! Estimates how many clients each part of the address space represents.
//!
//! Counts public addresses that a GeoIP source locates: single addresses in IPv4, /48s in IPv6. Addresses
//! without a location, which include nearly all of IPv6, are mostly unused. If no address has a location, all
//! public addresses count.
//!
//! A *key* is an address as a 64-bit number: the upper half of an IPv6 address, or an IPv4 address in the
//! upper 32 bits.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::OnceLock;

use super::client::unroutable_blocks;
use super::compile::PolicyMap;
use crate::topology::cluster::IpFamily;
use crate::topology::geo::location_table::LocationTable;

/// Keeps the [`located_ranges`] of one location table while several maps are compiled from it.
#[derive(Debug, Default)]
pub struct LocatedRangesCache([OnceLock<Vec<(u64, u64)>>; 2]);

impl LocatedRangesCache {
    pub(super) fn get(&self, family: IpFamily, locations: &LocationTable) -> &[(u64, u64)] {
        self.0[family as usize].get_or_init(|| located_ranges(family, locations))
    }
}

/// Returns the fraction of the clients in `ranges` that gets each ranked list; the fractions add up to 1.
/// `runs` yields (first address, list index) in ascending order. Addresses are given as their leading 64
/// bits, left-aligned.
pub(super) fn list_weights(
    list_count: usize,
    family: IpFamily,
    runs: impl Iterator<Item = (u64, u32)>,
    ranges: &[(u64, u64)],
) -> Box<[f64]> {
    let mut weights = vec![0.0; list_count].into_boxed_slice();
    for_each_run_range(runs, ranges, |list, first, last| {
        weights[list as usize] += count_clients(family, first, last);
    });

    let total: f64 = weights.iter().sum();
    weights.iter_mut().for_each(|weight| *weight /= total.max(f64::MIN_POSITIVE));
    weights
}

/// Splits `ranges` where the list changes, and calls `visit(list, first, last)` for each part in order.
pub(crate) fn for_each_run_range<L: Copy>(
    runs: impl Iterator<Item = (u64, L)>,
    ranges: &[(u64, u64)],
    mut visit: impl FnMut(L, u64, u64),
) {
    for_each_run_part(runs, ranges, |list, _, (first, last)| visit(list, first, last));
}

/// Like [`for_each_run_range`], but calls `visit` with the list, the inclusive bounds of the whole run, and those of the part.
pub(crate) fn for_each_run_part<L: Copy>(
    runs: impl Iterator<Item = (u64, L)>,
    mut ranges: &[(u64, u64)],
    mut visit: impl FnMut(L, (u64, u64), (u64, u64)),
) {
    let mut runs = runs.peekable();
    while let Some((start, list)) = runs.next() {
        let last = runs.peek().map_or(u64::MAX, |next| next.0 - 1);
        while let &[(first, end), ref rest @ ..] = ranges
            && first <= last
        {
            visit(list, (start, last), (first.max(start), end.min(last)));
            // A range that extends beyond this run continues in the next one.
            if end > last {
                break;
            }
            ranges = rest;
        }
    }
}

/// Splits `ranges` at the map's prefix boundaries, and calls `visit(list, first, last)` for each part in
/// order.
pub(crate) fn for_each_list_range(
    policy_map: &PolicyMap,
    family: IpFamily,
    ranges: &[(u64, u64)],
    mut visit: impl FnMut(u32, u64, u64),
) {
    let map = policy_map.prefix_map(family);
    for &(first, end) in ranges {
        let mut key = first;
        loop {
            let (list, prefix_len) = map.get(key);
            let last = last_key_in_prefix(key, prefix_len).min(end);
            visit(list, key, last);
            if last == end {
                break;
            }
            key = last + 1;
        }
    }
}

/// Counts addresses in IPv4, /48s in IPv6. The inclusive bounds are the leading 64 bits of an address,
/// left-aligned.
pub(crate) fn count_clients(family: IpFamily, first: u64, last: u64) -> f64 {
    let keys = (last - first) as f64 + 1.0;
    match family {
        IpFamily::V4 => keys / (f64::from(u32::MAX) + 1.0),
        IpFamily::V6 => keys / f64::from(1 << 16),
    }
}

pub(crate) fn count_clients_in_ranges(family: IpFamily, ranges: &[(u64, u64)]) -> f64 {
    ranges.iter().map(|(first, last)| count_clients(family, *first, *last)).sum()
}

/// Both `key` and the result are the leading 64 bits of an address, left-aligned.
pub(crate) fn last_key_in_prefix(key: u64, prefix_len: u8) -> u64 {
    key | u64::MAX.checked_shr(prefix_len.into()).unwrap_or(0)
}

/// Returns the inclusive key ranges of public addresses that have a location, or all public ranges if none
/// has one.
pub(crate) fn located_ranges(family: IpFamily, locations: &LocationTable) -> Vec<(u64, u64)> {
    let public = public_ranges(family);
    let with_location = merge_located_ranges(
        location_starts(family, locations).map(|(start, location)| (start, location != 0)),
    );
    let located = intersect_ranges(&with_location, &public);
    if located.is_empty() { public } else { located }
}

/// Returns the first key and the location index of each of `family`'s ranges, in ascending order.
pub(crate) fn location_starts(
    family: IpFamily,
    locations: &LocationTable,
) -> impl Iterator<Item = (u64, u32)> {
    let (v4, v6) = match family {
        IpFamily::V4 => (&locations.v4[..], &[][..]),
        IpFamily::V6 => (&[][..], &locations.v6[..]),
    };
    let v4 = v4.iter().map(|range| (u64::from(range.start) << 32, range.location_id));
    v4.chain(v6.iter().map(|range| (range.start, range.location_id)))
}

/// Intersects two lists of inclusive `(first, last)` ranges. Each list must be sorted and free of overlaps.
pub(crate) fn intersect_ranges(a: &[(u64, u64)], b: &[(u64, u64)]) -> Vec<(u64, u64)> {
    let mut a = a.iter().peekable();
    let mut b = b.iter().peekable();
    let mut intersection = Vec::new();
    while let (Some(left), Some(right)) = (a.peek(), b.peek()) {
        let first = left.0.max(right.0);
        let last = left.1.min(right.1);
        if first <= last {
            intersection.push((first, last));
        }
        // The range that extends further may also overlap the next one of the other list.
        if left.1 < right.1 {
            a.next()
        } else {
            b.next()
        };
    }
    intersection
}

/// Returns the first and last address of a network as keys: their leading 64 bits, left-aligned.
pub(crate) fn prefix_key_range(address: IpAddr, prefix_len: u8) -> (u64, u64) {
    let key = match address {
        IpAddr::V4(v4) => u64::from(u32::from(v4)) << 32,
        IpAddr::V6(v6) => (u128::from(v6) >> 64) as u64,
    };
    (key, last_key_in_prefix(key, prefix_len))
}

/// Merges adjacent address ranges that have any location into inclusive ranges. `starts` yields each range's
/// first address (its leading 64 bits) and whether it has a location, in ascending order.
pub(crate) fn merge_located_ranges(starts: impl Iterator<Item = (u64, bool)>) -> Vec<(u64, u64)> {
    let mut ranges = Vec::new();
    let mut open_start = None;
    for (start, is_located) in starts {
        match open_start {
            None if is_located => open_start = Some(start),
            Some(first) if !is_located => {
                ranges.push((first, start - 1));
                open_start = None;
            }
            _ => {}
        }
    }
    ranges.extend(open_start.map(|first| (first, u64::MAX)));
    ranges
}

/// Returns inclusive key ranges. Excludes special-purpose blocks and, in IPv6, 6to4 and Teredo, whose clients
/// count as IPv4.
pub(crate) fn public_ranges(family: IpFamily) -> Vec<(u64, u64)> {
    let special = unroutable_blocks().filter(|block| IpFamily::from_address(block.address()) == family);
    let mut blocks: Vec<_> =
        special.map(|block| prefix_key_range(block.address(), block.prefix_len())).collect();
    if family == IpFamily::V6 {
        let v6 = |address| IpAddr::V6(Ipv6Addr::from(address));
        blocks.push(prefix_key_range(v6(0x2001_0000u128 << 96), 32));
        blocks.push(prefix_key_range(v6(0x2002_u128 << 112), 16));
    }
    blocks.sort_unstable();
    let mut ranges = Vec::new();
    let mut next = Some(0);
    for (first, last) in blocks {
        let Some(start) = next else { break };
        if first > start {
            ranges.push((start, first - 1));
        }
        next = if last >= start { last.checked_add(1) } else { Some(start) };
    }
    ranges.extend(next.map(|start| (start, u64::MAX)));
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_weights_count_overlap_of_runs_and_ranges() {
        let runs = [(0, 0), (10 << 32, 1), (20 << 32, 2), (30 << 32, 1), (40 << 32, 3)].into_iter();
        let ranges = [(5 << 32, (25 << 32) - 1), (28 << 32, (29 << 32) - 1), (35 << 32, (36 << 32) - 1)];
        // 5 addresses in the first list, 10 in the second, 5 + 1 in the third, and 1 more in the second.
        let weights = list_weights(4, IpFamily::V4, runs, &ranges);
        assert_eq!([0, 1, 2, 3].map(|list| (weights[list] * 22.0).round()), [5.0, 11.0, 6.0, 0.0]);
    }

    #[test]
    fn adjacent_located_ranges_are_merged() {
        let starts = [(0, false), (10, true), (20, true), (30, false), (40, true)];
        assert_eq!(merge_located_ranges(starts.into_iter()), [(10, 29), (40, u64::MAX)]);
        assert_eq!(merge_located_ranges([(0, false)].into_iter()), []);
    }

    #[test]
    fn public_ranges_exclude_special_purpose_blocks() {
        let v4_addresses: u64 =
            public_ranges(IpFamily::V4).iter().map(|(first, last)| ((last - first) >> 32) + 1).sum();
        // 2^32 minus 0/8, 10/8, 100.64/10, 127/8, 169.254/16, 172.16/12, 192.0.0/24, 192.0.2/24, 192.168/16,
        // 198.18/15, two /24s and 224/3.
        let special =
            (3 << 24) + (1 << 22) + (1 << 16) + (1 << 20) + (1 << 16) + (1 << 17) + (4 << 8) + (1u64 << 29);
        assert_eq!(v4_addresses, (1 << 32) - special);
        let v6 = public_ranges(IpFamily::V6);
        assert_eq!(v6.first().unwrap().0, 0x2000 << 48);
        assert!(v6.iter().all(|(first, last)| first >> 61 == 1 && last >> 61 == 1 && first >> 48 != 0x2002));
    }
}
