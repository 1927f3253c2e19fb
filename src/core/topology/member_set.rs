//! Sets of the members of a pool. A pool's *members* are a cluster's addresses in one family, and a member's
//! index is its position in [`Cluster::members`](super::cluster::Cluster::members).

use std::ops::Sub;

use derive_more::{BitAnd, BitOr, BitOrAssign, Not};

/// A set of member indices below 128. `&`, `|`, `-` and `!` are intersection, union, difference and complement.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, BitAnd, BitOr, BitOrAssign, Not,
)]
pub struct MemberSet(u128);

impl MemberSet {
    pub const EMPTY: MemberSet = MemberSet(0);
    /// Also contains the indices beyond a pool's last member.
    pub const ALL: MemberSet = MemberSet(u128::MAX);

    /// Is empty if `member` is out of range.
    #[inline]
    pub fn single(member: usize) -> MemberSet {
        if member < u128::BITS as usize { MemberSet(1 << member) } else { MemberSet::EMPTY }
    }

    /// Returns all members of a pool that has `count`.
    #[inline]
    pub fn first_n(count: usize) -> MemberSet {
        MemberSet(MemberSet::single(count).0.wrapping_sub(1))
    }

    #[inline]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    #[inline]
    pub fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    #[inline]
    pub fn contains(self, member: usize) -> bool {
        self.intersects(MemberSet::single(member))
    }

    #[inline]
    pub fn intersects(self, other: MemberSet) -> bool {
        !(self & other).is_empty()
    }

    #[inline]
    pub fn is_subset(self, other: MemberSet) -> bool {
        (self - other).is_empty()
    }

    #[inline]
    pub fn insert(&mut self, member: usize) {
        *self |= MemberSet::single(member);
    }

    /// Returns the members in ascending order.
    #[inline]
    pub fn iter(self) -> impl Iterator<Item = usize> {
        let rest = std::iter::successors(Some(self.0), |rest| Some(rest & rest.wrapping_sub(1)));
        rest.take_while(|rest| *rest != 0).map(|rest| rest.trailing_zeros() as usize)
    }
}

impl FromIterator<usize> for MemberSet {
    #[inline]
    fn from_iter<I: IntoIterator<Item = usize>>(members: I) -> MemberSet {
        members.into_iter().fold(MemberSet::EMPTY, |set, member| set | MemberSet::single(member))
    }
}

impl Sub for MemberSet {
    type Output = MemberSet;

    #[inline]
    fn sub(self, other: MemberSet) -> MemberSet {
        MemberSet(self.0 & !other.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_pool_size_has_exactly_its_members() {
        for count in 0..=130 {
            let set = MemberSet::first_n(count);
            assert!(set.iter().eq(0..count.min(128)), "{count}");
            assert_eq!(set, (0..count).collect());
            assert_eq!(set.len(), count.min(128));
            assert!(!set.contains(count) && !set.intersects(!set));
            assert_eq!(MemberSet::first_n(count + 1) - set, MemberSet::single(count));
            assert!(set.is_subset(MemberSet::first_n(count + 1)));
        }
    }
}
