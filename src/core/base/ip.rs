//! Classifies IP addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Returns the unspecified address of the family of `ip`.
pub fn unspecified_address(ip: IpAddr) -> IpAddr {
    if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
}

/// Returns whether an address is public: not private, loopback, link-local or multicast. Documentation
/// addresses count as public.
pub fn is_public(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(v4) => {
            // RFC 6890: "this network", shared address space, protocol assignments, benchmarking, multicast
            // and reserved.
            let is_special = matches!(
                v4.octets(),
                [0 | 224.., ..] | [100, 64..=127, ..] | [192, 0, 0, _] | [198, 18 | 19, ..]
            );
            !(is_special || v4.is_private() || v4.is_loopback() || v4.is_link_local())
        }
        IpAddr::V6(v6) => match v6.segments() {
            // NAT64 (RFC 6052) and 6to4 (RFC 3056) addresses route to the embedded IPv4 address.
            [0x64, 0xff9b, 0, 0, 0, 0, high, low] | [0x2002, high, low, ..] => {
                is_public(IpAddr::V4((u32::from(high) << 16 | u32::from(low)).into()))
            }
            [first, ..] => first >> 13 == 1,
        },
    }
}
