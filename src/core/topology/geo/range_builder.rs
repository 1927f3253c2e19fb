//! Builds the address ranges of one family from networks given in address order.

use super::location_table::{LocationRange, push_range};

/// Builds the ranges of one family, from the lowest address up. Skipped addresses get location ID 0
/// (unknown).
pub(super) struct RangeBuilder<A> {
    ranges: Vec<LocationRange<A>>,
    /// Number of low address bits that ranges do not resolve: 0 for IPv4, 64 for IPv6.
    ignored_bits: u32,
    /// The first address not yet assigned, or `None` once all are.
    next: Option<u128>,
    max_address: u128,
    /// The parts of the current /64, if it is split: location ID and address count, in address order.
    pieces: Vec<(u32, u128)>,
}

impl RangeBuilder<u32> {
    pub(super) fn new_v4() -> RangeBuilder<u32> {
        RangeBuilder {
            ranges: Vec::new(),
            ignored_bits: 0,
            next: Some(0),
            max_address: u32::MAX.into(),
            pieces: Vec::new(),
        }
    }
}

impl RangeBuilder<u64> {
    pub(super) fn new_v6() -> RangeBuilder<u64> {
        RangeBuilder {
            ranges: Vec::new(),
            ignored_bits: 64,
            next: Some(0),
            max_address: u128::MAX,
            pieces: Vec::new(),
        }
    }
}

impl<A: TryFrom<u128>> RangeBuilder<A> {
    /// Assigns `location_id` to `first..=last`. Addresses that already have a location keep it.
    #[inline]
    pub(super) fn assign_range(&mut self, first: u128, last: u128, location_id: u32) {
        let Some(next) = self.next else { return };
        let low_mask = (1 << self.ignored_bits) - 1;
        if first == next && first & low_mask == 0 && last & low_mask == low_mask && last < self.max_address {
            // The common case: complete units that follow the previous range.
            self.next = Some(last + 1);
            return self.emit_unit(first, location_id);
        }
        if first > next {
            self.append_run(next, first - 1, 0);
        }
        if last >= next {
            self.append_run(first.max(next), last, location_id);
        }
    }

    /// Addresses after the last assigned range get the unknown location.
    pub(super) fn finish(mut self) -> Vec<LocationRange<A>> {
        if let Some(next) = self.next {
            self.append_run(next, self.max_address, 0);
        }
        self.ranges.shrink_to_fit();
        self.ranges
    }

    /// `first` must be `self.next`.
    fn append_run(&mut self, first: u128, last: u128, location_id: u32) {
        let last = last.min(self.max_address);
        let low_mask = (1 << self.ignored_bits) - 1;
        let mut first = first;
        if first & low_mask != 0 {
            let end = last.min(first | low_mask);
            self.add_partial_unit(location_id, first, end);
            first = end + u128::from(end < last);
            if end == last {
                return;
            }
        }
        // Emit complete /64s (single addresses in IPv4) first, then the remaining partial /64.
        let aligned_end =
            if last & low_mask == low_mask { Some(last) } else { (last & !low_mask).checked_sub(1) };
        if let Some(end) = aligned_end.filter(|end| *end > first || low_mask == 0 && *end == first) {
            self.emit_unit(first, location_id);
            self.next = end.checked_add(1).filter(|next| *next <= self.max_address);
            if end == last {
                return;
            }
            first = end + 1;
        }
        self.add_partial_unit(location_id, first, last);
    }

    /// Records part of a /64. Once the /64 is complete, assigns all of it the location that covers most of
    /// its addresses.
    fn add_partial_unit(&mut self, location_id: u32, first: u128, last: u128) {
        self.pieces.push((location_id, last - first + 1));
        self.next = last.checked_add(1).filter(|next| *next <= self.max_address);
        let low_mask = (1 << self.ignored_bits) - 1;
        if last & low_mask == low_mask {
            let majority = majority_location(&self.pieces);
            self.pieces.clear();
            self.emit_unit(last, majority);
        }
    }

    /// Starts a range at `address`, or in IPv6 at the /64 that contains it, unless the previous range has the
    /// same location.
    fn emit_unit(&mut self, address: u128, location_id: u32) {
        let Ok(start) = A::try_from(address >> self.ignored_bits) else { return };
        push_range(&mut self.ranges, start, location_id);
    }
}

/// Returns the location ID that covers most addresses of a /64. `pieces` are `(location ID, address count)`
/// in address order. On a tie, the first known location wins.
fn majority_location(pieces: &[(u32, u128)]) -> u32 {
    // Sort by location so that adjacent parts with the same location can be summed.
    let mut sorted = pieces.to_vec();
    sorted.sort_unstable_by_key(|(location_id, _)| *location_id);
    let sums = sorted.chunk_by(|a, b| a.0 == b.0);
    let sums: Vec<(u32, u128)> =
        sums.map(|same| (same[0].0, same.iter().map(|(_, addresses)| addresses).sum())).collect();
    let max_sum = sums.iter().map(|(_, sum)| *sum).max().unwrap_or(0);
    let is_max = |location_id: u32| {
        sums.binary_search_by_key(&location_id, |sum| sum.0).is_ok_and(|index| sums[index].1 == max_sum)
    };
    let known = pieces.iter().find(|(location_id, _)| *location_id != 0 && is_max(*location_id));
    known.map_or(0, |known| known.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn gaps_are_unknown_and_equal_neighbors_merge() {
        let mut builder = RangeBuilder::new_v4();
        builder.assign_range(10, 19, 1);
        builder.assign_range(20, 29, 1);
        builder.assign_range(40, u32::MAX.into(), 2);
        let expected = [(0, 0), (10, 1), (30, 0), (40, 2)]
            .map(|(start, location_id)| LocationRange { start, location_id });
        assert_eq!(builder.finish(), expected);
        assert_eq!(RangeBuilder::new_v6().finish(), [LocationRange { start: 0, location_id: 0 }]);
    }

    #[test]
    fn assigns_the_last_address_of_a_family() {
        let mut builder = RangeBuilder::new_v6();
        builder.assign_range(u128::MAX, u128::MAX, 1);
        assert_eq!(
            builder.finish(),
            [LocationRange { start: 0, location_id: 0 }],
            "a single address is not the majority of its /64"
        );
        let mut builder = RangeBuilder::new_v6();
        builder.assign_range(u128::MAX - (1 << 63), u128::MAX, 1);
        assert_eq!(
            builder.finish(),
            [LocationRange { start: 0, location_id: 0 }, LocationRange { start: u64::MAX, location_id: 1 }]
        );
    }

    proptest! {
        #[test]
        fn each_slash_64_gets_its_majority_location(pieces in prop::collection::vec((0..3_u32, 1..40_u128), 1..12)) {
            // Parts are sixteenths of a /64, so many of them end on a /64 boundary.
            const PIECE: u128 = 1 << 60;
            let mut builder = RangeBuilder::new_v6();
            let mut location_ids = Vec::new();
            for (location_id, length) in pieces {
                let first = location_ids.len() as u128;
                builder.assign_range(first * PIECE, (first + length) * PIECE - 1, location_id);
                location_ids.extend((0..length).map(|_| location_id));
            }
            location_ids.resize(location_ids.len().next_multiple_of(16), 0);
            let ranges = builder.finish();
            for (unit, sixteenths) in location_ids.chunks(16).enumerate() {
                let count = |location_id: u32| sixteenths.iter().filter(|other| **other == location_id).count();
                let index = ranges.partition_point(|range| range.start <= unit as u64) - 1;
                let location_id = ranges[index].location_id;
                prop_assert!((0..3).all(|other| count(other) <= count(location_id)), "{unit}: {location_id}");
                prop_assert!(location_id != 0 || (1..3).all(|other| count(other) < count(0)), "a known location wins a tie");
            }
        }
    }
}
