//! The locations within the /24 or /56 of an address. The whole subnet gets the same answer, so an
//! explanation needs all of them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::location::{GeoLocation, Prefix};
use super::location_table::LocationTable;
use super::sources::SourceLookup;

/// Prefix length of the smallest IPv4 subnet that gets its own answer. This is the longest client subnet that
/// RFC 7871 §11.1 recommends.
pub(crate) const SUBNET_LEN_V4: u8 = 24;
/// Prefix length of the smallest IPv6 subnet that gets its own answer.
pub(crate) const SUBNET_LEN_V6: u8 = 56;

/// Returns the /24 or /56 that contains `address`.
pub fn enclosing_subnet(address: IpAddr) -> Prefix {
    Prefix::new_masked(address, if address.is_ipv4() { SUBNET_LEN_V4 } else { SUBNET_LEN_V6 })
}

/// The locations within one /24 or /56 (see [`enclosing_subnet`]), and each source's data for them.
#[derive(Clone, Debug, PartialEq)]
pub struct SubnetLocations {
    /// The segments of the subnet, in address order. Never empty. Adjacent segments have different locations.
    pub segments: Vec<SubnetSegment>,
}

/// Consecutive addresses with the same location.
#[derive(Clone, Debug, PartialEq)]
pub struct SubnetSegment {
    pub first: IpAddr,
    pub location: GeoLocation,
    /// Each source's data for the queried address if it is in this segment, otherwise for the segment's first
    /// address.
    pub sources: Vec<SourceLookup>,
}

impl SubnetLocations {
    pub fn new(
        address: IpAddr,
        locations: &LocationTable,
        lookup_sources: impl Fn(IpAddr) -> Vec<SourceLookup>,
    ) -> SubnetLocations {
        // Locations are assigned to each of the 256 addresses of a /24, or each of the 256 /64s of a /56.
        let unit = |index: u8| match enclosing_subnet(address).address() {
            IpAddr::V4(first) => IpAddr::V4(Ipv4Addr::from(u32::from(first) | u32::from(index))),
            IpAddr::V6(first) => IpAddr::V6(Ipv6Addr::from(u128::from(first) | u128::from(index) << 64)),
        };
        let mut starts: Vec<IpAddr> = (0..=u8::MAX).map(unit).collect();
        starts.dedup_by_key(|first| locations.lookup(*first));
        let queried_index = starts.partition_point(|first| *first <= address) - 1;
        let segment = |(index, first): (usize, IpAddr)| SubnetSegment {
            first,
            location: *locations.lookup(first),
            sources: lookup_sources(if index == queried_index { address } else { first }),
        };
        SubnetLocations { segments: starts.into_iter().enumerate().map(segment).collect() }
    }

    /// `address` should be in this subnet.
    pub fn find_segment(&self, address: IpAddr) -> &SubnetSegment {
        &self.segments[self.segments.partition_point(|segment| segment.first <= address).saturating_sub(1)]
    }
}
