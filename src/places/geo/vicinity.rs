//! The places within the /24 or /56 of an address. One answer holds for all of it, so an explanation needs all of them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::place::{Place, Prefix};
use super::places::Places;
use super::sources::Known;

/// The length of the smallest IPv4 network with an answer of its own: the longest client subnet that RFC 7871 §11.1 recommends.
pub const CELL_BITS_V4: u8 = 24;
/// The length of the smallest IPv6 network with an answer of its own.
pub const CELL_BITS_V6: u8 = 56;

/// The /24 or /56 around an address.
pub fn cell(address: IpAddr) -> Prefix {
    Prefix::around(address, if address.is_ipv4() { CELL_BITS_V4 } else { CELL_BITS_V6 })
}

/// The places within one [`cell`], and what each source has for them.
#[derive(Clone, Debug, PartialEq)]
pub struct Vicinity {
    /// The parts of the cell in the order of their addresses; at least one. Neighbours differ in place.
    pub patches: Vec<Patch>,
}

/// Consecutive addresses with one place.
#[derive(Clone, Debug, PartialEq)]
pub struct Patch {
    /// The first address.
    pub first: IpAddr,
    /// The merged place.
    pub place: Place,
    /// What each source has for the address that was asked about, if it lies here; else for the first one.
    pub known: Vec<Known>,
}

impl Vicinity {
    /// The vicinity of `address`. `known` tells what each source has for an address of it.
    pub fn new(address: IpAddr, places: &Places, known: impl Fn(IpAddr) -> Vec<Known>) -> Vicinity {
        // A place belongs to one of the 256 addresses of a /24, or to one of the 256 /64s of a /56.
        let unit = |number: u8| match cell(address).address() {
            IpAddr::V4(first) => IpAddr::V4(Ipv4Addr::from(u32::from(first) | u32::from(number))),
            IpAddr::V6(first) => IpAddr::V6(Ipv6Addr::from(u128::from(first) | u128::from(number) << 64)),
        };
        let mut firsts: Vec<IpAddr> = (0..=u8::MAX).map(unit).collect();
        firsts.dedup_by_key(|first| places.at(*first));
        let own = firsts.partition_point(|first| *first <= address) - 1;
        let patch = |(number, first): (usize, IpAddr)| Patch {
            first,
            place: *places.at(first),
            known: known(if number == own { address } else { first }),
        };
        Vicinity { patches: firsts.into_iter().enumerate().map(patch).collect() }
    }

    /// The patch of an address within the cell.
    pub fn at(&self, address: IpAddr) -> &Patch {
        &self.patches[self.patches.partition_point(|patch| patch.first <= address).saturating_sub(1)]
    }
}
