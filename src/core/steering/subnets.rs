//! Assigns one ranked list to each /24 (IPv4) or /56 (IPv6), the smallest subnets that a policy map
//! distinguishes.

use super::exact_prefixes::ExactRuns;
use super::prefix_match::{policy_prefixes, prefix_bounds};
use super::rules::Policy;
use crate::topology::cluster::IpFamily;
use crate::topology::geo::prefix_map::runs::RunList;
use crate::topology::geo::subnet_locations::{SUBNET_LEN_V4, SUBNET_LEN_V6};

/// The longest IPv4 scope prefix, and the longest client subnet that RFC 7871 §11.1 recommends.
pub(crate) const SCOPE_MAX_V4: u8 = SUBNET_LEN_V4;
/// The longest IPv6 scope prefix.
pub(crate) const SCOPE_MAX_V6: u8 = SUBNET_LEN_V6;
/// The right shift that turns an IPv4 address into its /24 number.
pub(super) const SUBNET_SHIFT_V4: u32 = 32 - SCOPE_MAX_V4 as u32;
/// The right shift that turns an IPv6 address into its /56 number.
pub(super) const SUBNET_SHIFT_V6: u32 = 128 - SCOPE_MAX_V6 as u32;

/// Assigns each /24 (or /56) the ranked list that most of its addresses have. `SHIFT` selects the family; as
/// a const parameter, it makes the 128-bit shifts fast.
pub(super) struct SubnetListBuilder<const SHIFT: u32> {
    /// The prefix length of a subnet.
    prefix_len: u8,
    runs: RunList,
    /// The ranges of the subnet in progress: first address, last address, list.
    pending_ranges: Vec<(u128, u128, u32)>,
    /// The subnets that contain a longer policy prefix, sorted.
    split_subnets: Vec<u64>,
    /// The exact lists within split subnets.
    exact: ExactRuns,
}

impl<const SHIFT: u32> SubnetListBuilder<SHIFT> {
    pub(super) const FAMILY: IpFamily = if SHIFT == SUBNET_SHIFT_V4 { IpFamily::V4 } else { IpFamily::V6 };

    pub(super) fn new(policy: &Policy) -> SubnetListBuilder<SHIFT> {
        let prefix_len = match Self::FAMILY {
            IpFamily::V4 => SCOPE_MAX_V4,
            IpFamily::V6 => SCOPE_MAX_V6,
        };
        let longer =
            policy_prefixes(policy).map(|entry| entry.0).filter(|prefix| prefix.prefix_len() > prefix_len);
        let longer = longer.filter(|prefix| IpFamily::from_address(prefix.address()) == Self::FAMILY);
        let mut split_subnets: Vec<u64> =
            longer.map(|prefix| (prefix_bounds(prefix).0 >> SHIFT) as u64).collect();
        split_subnets.sort_unstable();
        split_subnets.dedup();
        SubnetListBuilder {
            prefix_len,
            runs: RunList::default(),
            pending_ranges: Vec::new(),
            split_subnets,
            exact: ExactRuns::default(),
        }
    }

    /// `start..=last` must directly follow the addresses of the previous call.
    #[inline]
    pub(super) fn add_range(&mut self, start: u128, last: u128, list: u32) {
        let host_mask = (1 << SHIFT) - 1;
        if start & host_mask == 0 && last & host_mask == host_mask {
            self.push_run((start >> SHIFT) as u64, list);
        } else {
            self.add_unaligned_range(start, last, list);
        }
    }

    fn add_unaligned_range(&mut self, start: u128, last: u128, list: u32) {
        let subnet_number = |address: u128| (address >> SHIFT) as u64;
        let is_subnet_end =
            |subnet_number: u64| ((u128::from(subnet_number) << SHIFT) | ((1 << SHIFT) - 1)) == last;
        let mut first = subnet_number(start);
        let end = subnet_number(last);
        let starts_aligned = u128::from(first) << SHIFT == start;
        let ends_aligned = is_subnet_end(end);
        let end_of_first = (u128::from(first) << SHIFT) | ((1 << SHIFT) - 1);
        if !starts_aligned {
            self.pending_ranges.push((start, last.min(end_of_first), list));
            if last < end_of_first {
                return;
            }
            self.finish_subnet(first);
            first += 1;
        }
        if first < end || (first == end && ends_aligned) {
            self.push_run(first, list);
        }
        if first <= end && !ends_aligned {
            self.pending_ranges.push((u128::from(end) << SHIFT, last, list));
        }
    }

    /// Gives `subnet` the list that most of its addresses have. Also keeps the exact lists if a longer policy
    /// prefix splits it.
    fn finish_subnet(&mut self, subnet: u64) {
        let mut counts: Vec<(u32, u128)> = Vec::new();
        for &(first, last, list) in &self.pending_ranges {
            let addresses = last - first + 1;
            match counts.iter_mut().find(|count| count.0 == list) {
                Some(count) => count.1 += addresses,
                None => counts.push((list, addresses)),
            }
        }
        // On a tie, the first list wins.
        let majority =
            counts.iter().rev().max_by_key(|count| count.1).expect("a subnet has at least one range");
        self.push_run(subnet, majority.0);
        if self.split_subnets.binary_search(&subnet).is_ok() {
            for &(first, last, list) in &self.pending_ranges {
                self.exact.add_range(first, last, list);
            }
        }
        self.pending_ranges.clear();
    }

    #[inline]
    fn push_run(&mut self, subnet: u64, list: u32) {
        self.runs.push(subnet << (64 - self.prefix_len), list);
    }

    /// Returns the lists of the subnets, and the exact lists within split subnets.
    pub(super) fn finish(self) -> (RunList, ExactRuns) {
        (self.runs, self.exact)
    }
}
