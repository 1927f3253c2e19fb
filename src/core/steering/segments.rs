//! Splits the address space into segments wherever the location changes or a policy prefix starts or ends.

use super::prefix_match::PrefixMatchTable;
use crate::topology::cluster::IpFamily;
use crate::topology::geo::location_table::{LocationRange, LocationTable};

/// Returns the last address of a family, as a number.
pub(super) fn last_address(family: IpFamily) -> u128 {
    match family {
        IpFamily::V4 => u32::MAX.into(),
        IpFamily::V6 => u128::MAX,
    }
}

/// Consecutive addresses with the same location and prefix match, from `start` up to the next segment.
#[derive(Clone, Copy)]
pub(super) struct AddressSegment {
    pub(super) start: u128,
    /// An index into [`LocationTable::locations`].
    pub(super) location: u32,
    /// An index into [`PrefixMatchTable::matches`].
    pub(super) match_id: u32,
}

/// Visits the segments of `family` in address order.
pub(super) fn for_each_segment(
    family: IpFamily,
    locations: &LocationTable,
    prefix_matches: &PrefixMatchTable,
    visit: impl FnMut(AddressSegment),
) {
    match family {
        IpFamily::V4 => merge_into_segments(&locations.v4, &prefix_matches.v4, u128::from, visit),
        IpFamily::V6 => merge_into_segments(
            &locations.v6,
            &prefix_matches.v6,
            |upper: u64| u128::from(upper) << 64,
            visit,
        ),
    }
}

/// `to_address` converts the start of a range to an address.
fn merge_into_segments<A: Copy>(
    ranges: &[LocationRange<A>],
    match_runs: &[(u128, u32)],
    to_address: impl Fn(A) -> u128,
    mut visit: impl FnMut(AddressSegment),
) {
    let mut rest = ranges;
    let mut location = 0;
    let ends = match_runs.iter().skip(1).map(|run| Some(run.0)).chain([None]);
    for (&(start, run), end) in match_runs.iter().zip(ends) {
        // The previous location range extends into this run.
        if rest.first().is_none_or(|first| to_address(first.start) > start) {
            visit(AddressSegment { start, location, match_id: run });
        }
        while let Some((first, tail)) = rest.split_first() {
            let start = to_address(first.start);
            if end.is_some_and(|end| end <= start) {
                break;
            }
            rest = tail;
            location = first.location_id;
            visit(AddressSegment { start, location, match_id: run });
        }
    }
}
