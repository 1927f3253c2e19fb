//! Pieces: the address space, cut wherever the place changes or one of the policy's prefixes begins or ends.

use super::marks::Marks;
use crate::places::cluster::IpFamily;
use crate::places::geo::location_table::{LocationRange, LocationTable};

/// The last address of a family, as a number.
pub(super) fn last_address(family: IpFamily) -> u128 {
    match family {
        IpFamily::V4 => u32::MAX.into(),
        IpFamily::V6 => u128::MAX,
    }
}

/// Consecutive addresses with one place and one mark, from `start` up to the next piece.
#[derive(Clone, Copy)]
pub(super) struct Piece {
    pub(super) start: u128,
    /// An index into [`LocationTable::locations`].
    pub(super) place: u32,
    /// An index into [`Marks::known`].
    pub(super) mark: u32,
}

/// Calls `tell` with each piece of a family, in address order.
pub(super) fn each_piece(family: IpFamily, places: &LocationTable, marks: &Marks, tell: impl FnMut(Piece)) {
    match family {
        IpFamily::V4 => walk(&places.v4, &marks.v4, u128::from, tell),
        IpFamily::V6 => walk(&places.v6, &marks.v6, |upper: u64| u128::from(upper) << 64, tell),
    }
}

/// Merges stretches and marks into pieces. `address` converts the starts of stretches.
fn walk<A: Copy>(
    stretches: &[LocationRange<A>],
    marks: &[(u128, u32)],
    address: impl Fn(A) -> u128,
    mut tell: impl FnMut(Piece),
) {
    let (mut rest, mut place) = (stretches, 0);
    let ends = marks.iter().skip(1).map(|mark| Some(mark.0)).chain([None]);
    for (&(start, mark), end) in marks.iter().zip(ends) {
        // The last stretch extends into this mark.
        if rest.first().is_none_or(|first| address(first.start) > start) {
            tell(Piece { start, place, mark });
        }
        while let Some((first, behind)) = rest.split_first() {
            let start = address(first.start);
            if end.is_some_and(|end| end <= start) {
                break;
            }
            (rest, place) = (behind, first.location_id);
            tell(Piece { start, place, mark });
        }
    }
}
