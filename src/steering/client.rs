//! The client of an answer: the query's client subnet, else the resolver.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::dns::wire::edns::ClientSubnet;
use crate::places::geo::location::Prefix;

/// The address for which an answer is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Client {
    /// The address. IPv4 embedded in IPv6 is extracted.
    pub address: IpAddr,
    /// Whose address it is, which determines the scope.
    pub whose: Whose,
    /// The source address of the query, which locates the client if its subnet has no known location.
    pub peer: IpAddr,
}

/// Whose address an answer is chosen for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whose {
    /// The resolver's address: the query has no client subnet, or one with SOURCE 0. The scope is 0.
    Resolver,
    /// The resolver's address, since the client subnet lies in a special-purpose block. The scope is the length of that
    /// block, or longer where needed to exclude networks within it that an operator placed, plus 16 bits for a 6to4
    /// prefix.
    Unroutable(u8),
    /// The client subnet's address. The scope is that of the subnet's tile, plus `before` bits of a 6to4 prefix.
    Subnet {
        /// 16 where the IPv4 address was extracted from a 6to4 one, else 0.
        before: u8,
        /// The least length of the scope: that of the operator's network where the subnet lies in a special-purpose block, else 0.
        least: u8,
    },
}

impl Client {
    /// The client of a query from `peer`. `placed` are the special-purpose networks that an operator placed.
    #[inline]
    pub fn new(subnet: Option<&ClientSubnet>, peer: IpAddr, placed: &PlacedNetworks) -> Client {
        let Some(address) = subnet.and_then(ClientSubnet::address) else {
            return Client { address: plain(peer), whose: Whose::Resolver, peer };
        };
        let (inner, before) = match six_to_four(address) {
            Some(inner) => (IpAddr::V4(inner), 16),
            None => (address, 0),
        };
        let Some(block) = unroutable(inner) else {
            return Client { address: inner, whose: Whose::Subnet { before, least: 0 }, peer };
        };
        match placed.around(inner) {
            Placement::Within(least) => {
                Client { address: inner, whose: Whose::Subnet { before, least }, peer }
            }
            Placement::Beside(clear) => {
                Client { address: plain(peer), whose: Whose::Unroutable(before + block.max(clear)), peer }
            }
        }
    }
}

/// The position of an address relative to the networks that an operator placed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// Within a network that an operator placed, which has this length.
    Within(u8),
    /// In no network that an operator placed. The widest network around the address that excludes them all has this
    /// length.
    Beside(u8),
}

/// Special-purpose networks that an operator placed, by rules, measurements or geofeeds.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PlacedNetworks {
    /// First and last address and length, ascending, none within another. IPv4 addresses are in the upper 32 bits.
    v4: Vec<(u128, u128, u8)>,
    v6: Vec<(u128, u128, u8)>,
}

impl PlacedNetworks {
    /// Keeps the networks that overlap a special-purpose block.
    pub fn new(networks: impl IntoIterator<Item = Prefix>) -> PlacedNetworks {
        let mut placed = PlacedNetworks::default();
        for network in networks.into_iter().filter(touches_special) {
            let first = key(network.address());
            let last = first | u128::MAX.checked_shr(network.prefix_len().into()).unwrap_or(0);
            placed.of(network.address()).push((first, last, network.prefix_len()));
        }
        for ranges in [&mut placed.v4, &mut placed.v6] {
            ranges.sort_unstable_by_key(|&(first, last, _)| (first, std::cmp::Reverse(last)));
            ranges.dedup_by(|inner, outer| inner.1 <= outer.1);
        }
        placed
    }

    fn of(&mut self, address: IpAddr) -> &mut Vec<(u128, u128, u8)> {
        if address.is_ipv4() { &mut self.v4 } else { &mut self.v6 }
    }

    /// The position of an address relative to these networks.
    pub fn around(&self, address: IpAddr) -> Placement {
        let ranges = if address.is_ipv4() { &self.v4 } else { &self.v6 };
        let key = key(address);
        let next = ranges.partition_point(|&(first, ..)| first <= key);
        let before = next.checked_sub(1).map(|at| ranges[at]);
        if let Some((_, _, bits)) = before.filter(|&(_, last, _)| key <= last) {
            return Placement::Within(bits);
        }
        let neighbours = [before.map(|(_, last, _)| last), ranges.get(next).map(|range| range.0)];
        // A network with one bit more than the address shares with its neighbour excludes the neighbour.
        let apart = neighbours.into_iter().flatten().map(|other| (other ^ key).leading_zeros() as u8 + 1);
        Placement::Beside(apart.max().unwrap_or(0))
    }
}

/// An address as a number that begins with its network's bits.
fn key(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(v4) => u128::from(u32::from(v4)) << 96,
        IpAddr::V6(v6) => v6.into(),
    }
}

/// A resolver's address, with embedded IPv4 extracted: mapped (RFC 4291 §2.5.5.2), 6to4 (RFC 3056), Teredo (RFC 4380: the
/// client's address, inverted), NAT64 (RFC 6052).
#[inline]
pub fn plain(address: IpAddr) -> IpAddr {
    let IpAddr::V6(v6) = address else { return address };
    let bits = u128::from(v6);
    let v4 = if bits >> 32 == 0xffff || bits >> 32 == 0x0064_ff9b << 64 {
        bits as u32
    } else if bits >> 96 == 0x2001_0000 {
        !(bits as u32)
    } else {
        return six_to_four(address).map_or(address, IpAddr::V4);
    };
    IpAddr::V4(Ipv4Addr::from(v4))
}

#[inline]
fn six_to_four(address: IpAddr) -> Option<Ipv4Addr> {
    let IpAddr::V6(v6) = address else { return None };
    let bits = u128::from(v6);
    (bits >> 112 == 0x2002).then(|| Ipv4Addr::from((bits >> 80) as u32))
}

/// The length of the special-purpose block that contains an address; `None` on the public internet.
///
/// The blocks are multicast and those of the IANA registries (RFC 6890) that are not globally reachable. In IPv6, all addresses
/// outside 2000::/3 count as special, and 2001::/23, which is reachable in part, counts as public.
#[inline]
pub fn unroutable(address: IpAddr) -> Option<u8> {
    match address {
        IpAddr::V4(v4) => {
            let bits = u32::from(v4);
            // Fast path for nearly every client.
            if !HAS_UNROUTABLE_V4[(bits >> 24) as usize] {
                return None;
            }
            let blocks = UNROUTABLE_V4.iter();
            blocks
                .filter(|(net, len)| (bits ^ u32::from(*net)) >> (32 - len) == 0)
                .map(|(_, len)| *len)
                .next()
        }
        IpAddr::V6(v6) => {
            let bits = u128::from(v6);
            let global = bits >> 125 == 1 && bits >> 104 != 0x20_010d && bits >> 108 != 0x3_fff0;
            if global {
                return None;
            }
            let blocks = UNROUTABLE_V6.iter();
            blocks
                .filter(|(net, len)| (bits ^ u128::from(*net)) >> (128 - len) == 0)
                .map(|(_, len)| *len)
                .next()
        }
    }
}

/// Whether a network overlaps a special-purpose block.
pub fn touches_special(network: &Prefix) -> bool {
    unroutable(network.address()).is_some()
        || network.prefix_len() < BLOCK_BITS_MAX
            && unroutable_blocks().any(|block| network.contains(block.address()))
}

/// The length of the longest block that begins within a shorter network.
const BLOCK_BITS_MAX: u8 = 32;

/// All special-purpose blocks; some lie within others.
pub fn unroutable_blocks() -> impl Iterator<Item = Prefix> {
    let v4 = UNROUTABLE_V4.iter().map(|(net, len)| Prefix::new_masked(IpAddr::V4(*net), *len));
    v4.chain(UNROUTABLE_V6.iter().map(|(net, len)| Prefix::new_masked(IpAddr::V6(*net), *len)))
}

const UNROUTABLE_V4: [(Ipv4Addr, u8); 14] = [
    (Ipv4Addr::new(0, 0, 0, 0), 8),
    (Ipv4Addr::new(10, 0, 0, 0), 8),
    (Ipv4Addr::new(100, 64, 0, 0), 10),
    (Ipv4Addr::new(127, 0, 0, 0), 8),
    (Ipv4Addr::new(169, 254, 0, 0), 16),
    (Ipv4Addr::new(172, 16, 0, 0), 12),
    (Ipv4Addr::new(192, 0, 0, 0), 24),
    (Ipv4Addr::new(192, 0, 2, 0), 24),
    (Ipv4Addr::new(192, 168, 0, 0), 16),
    (Ipv4Addr::new(198, 18, 0, 0), 15),
    (Ipv4Addr::new(198, 51, 100, 0), 24),
    (Ipv4Addr::new(203, 0, 113, 0), 24),
    (Ipv4Addr::new(224, 0, 0, 0), 4),
    (Ipv4Addr::new(240, 0, 0, 0), 4),
];

/// For each /8, whether it overlaps a block of [`UNROUTABLE_V4`].
static HAS_UNROUTABLE_V4: [bool; 256] = {
    let (mut table, mut block) = ([false; 256], 0);
    while block < UNROUTABLE_V4.len() {
        let (network, len) = UNROUTABLE_V4[block];
        let mut first_byte = network.octets()[0] as usize;
        let end = first_byte + (1 << 8u8.saturating_sub(len));
        while first_byte < end {
            table[first_byte] = true;
            first_byte += 1;
        }
        block += 1;
    }
    table
};

/// Specific blocks first, then the eighths of the address space that are not global unicast (2000::/3). 6to4 is absent: its
/// embedded IPv4 address counts.
const UNROUTABLE_V6: [(Ipv6Addr, u8); 12] = [
    (Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0), 32),
    (Ipv6Addr::new(0x3fff, 0, 0, 0, 0, 0, 0, 0), 20),
    (Ipv6Addr::new(0xfc00, 0, 0, 0, 0, 0, 0, 0), 7),
    (Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0), 10),
    (Ipv6Addr::new(0xff00, 0, 0, 0, 0, 0, 0, 0), 8),
    (Ipv6Addr::new(0, 0, 0, 0, 0, 0, 0, 0), 3),
    (Ipv6Addr::new(0x4000, 0, 0, 0, 0, 0, 0, 0), 3),
    (Ipv6Addr::new(0x6000, 0, 0, 0, 0, 0, 0, 0), 3),
    (Ipv6Addr::new(0x8000, 0, 0, 0, 0, 0, 0, 0), 3),
    (Ipv6Addr::new(0xa000, 0, 0, 0, 0, 0, 0, 0), 3),
    (Ipv6Addr::new(0xc000, 0, 0, 0, 0, 0, 0, 0), 3),
    (Ipv6Addr::new(0xe000, 0, 0, 0, 0, 0, 0, 0), 3),
];

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn client(subnet: &str, source: u8, placed: &[&str]) -> Client {
        let subnet = ClientSubnet::new(ip(subnet), source).unwrap();
        let placed = PlacedNetworks::new(placed.iter().map(|network| Prefix::parse(network).unwrap()));
        Client::new(Some(&subnet), ip("9.9.9.9"), &placed)
    }

    #[test]
    fn a_resolvers_address_is_taken_out_of_ipv6() {
        for v6 in ["::ffff:1.2.3.4", "2002:102:304::1", "64:ff9b::102:304", "2001:0:1:1::fefd:fcfb"] {
            assert_eq!(plain(ip(v6)), ip("1.2.3.4"), "{v6}");
        }
        for stays in ["2001:4860::1", "1.2.3.4", "::1", "64:ff9b:1::102:304"] {
            assert_eq!(plain(ip(stays)), ip(stays));
        }
    }

    #[test]
    fn in_a_client_subnet_only_6to4_is_ipv4() {
        let inner = Client {
            address: ip("1.2.3.0"),
            whose: Whose::Subnet { before: 16, least: 0 },
            peer: ip("9.9.9.9"),
        };
        assert_eq!(client("2002:102:304::", 40, &[]), inner);
        let outer = client("2001:0:1:1::", 64, &[]);
        assert_eq!(outer.whose, Whose::Subnet { before: 0, least: 0 });
    }

    #[test]
    fn a_private_network_is_answered_by_resolver_with_the_scope_of_its_block() {
        let resolver = ip("9.9.9.9");
        for (subnet, source, bits) in [
            ("10.1.2.0", 24, 8),
            ("192.168.7.0", 24, 16),
            ("100.100.0.0", 16, 10),
            ("fd00::", 48, 7),
            ("3fff:1::", 48, 20),
            ("2001:db8:1::", 48, 32),
            ("2002:a01:203::", 48, 24),
        ] {
            let expected = Client { address: resolver, whose: Whose::Unroutable(bits), peer: resolver };
            assert_eq!(client(subnet, source, &[]), expected, "{subnet}");
            let all = ["0.0.0.0/0", "::/0"];
            assert!(matches!(client(subnet, source, &all).whose, Whose::Subnet { .. }), "{subnet} placed");
        }
        assert!(matches!(client("8.8.8.0", 24, &[]).whose, Whose::Subnet { before: 0, least: 0 }));
        assert!(matches!(client("192.1.2.0", 24, &[]).whose, Whose::Subnet { before: 0, least: 0 }));
    }

    /// A resolver caches the answer for its whole scope, so the scope must exclude the operator's own networks.
    #[test]
    fn the_scope_of_a_private_block_keeps_out_what_an_operator_placed_in_it() {
        let own = ["10.20.0.0/16", "10.20.7.0/24", "192.0.2.0/25", "fd00:1::/32"];
        for (subnet, source, whose) in [
            ("10.20.9.0", 24, Whose::Subnet { before: 0, least: 16 }),
            ("10.21.0.0", 24, Whose::Unroutable(16)),
            ("10.1.2.0", 24, Whose::Unroutable(12)),
            ("10.200.2.0", 24, Whose::Unroutable(9)),
            ("192.168.0.0", 24, Whose::Unroutable(16)),
            ("fd00:2::", 48, Whose::Unroutable(31)),
        ] {
            assert_eq!(client(subnet, source, &own).whose, whose, "{subnet}");
        }
    }

    #[test]
    fn source_zero_means_the_resolver() {
        assert_eq!(
            client("0.0.0.0", 0, &[]),
            Client { address: ip("9.9.9.9"), whose: Whose::Resolver, peer: ip("9.9.9.9") }
        );
    }

    /// The fast paths skip no block. (Where a specific block ends, an eighth may end too.)
    #[test]
    fn every_block_is_found_at_both_its_ends() {
        for block in unroutable_blocks() {
            let last = match block.address() {
                IpAddr::V4(v4) => IpAddr::V4(
                    (u32::from(v4) | u32::MAX.checked_shr(block.prefix_len().into()).unwrap_or(0)).into(),
                ),
                IpAddr::V6(v6) => IpAddr::V6((u128::from(v6) | u128::MAX >> block.prefix_len()).into()),
            };
            assert_eq!(unroutable(block.address()), Some(block.prefix_len()), "{block}");
            assert!(unroutable(last).is_some_and(|bits| bits >= block.prefix_len()), "{block}");
        }
    }
}
