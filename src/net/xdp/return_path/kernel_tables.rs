//! Reads the kernel's links, routes and neighbors, as far as they concern the XDP interface.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use netlink_packet_core::{DefaultNla, parse_ip, parse_mac, parse_u16, parse_u32};

use super::netlink::{NetlinkClient, find_attribute};
use super::{EgressLink, KernelRoute, NeighborEntry, NextHop, RouteRanges, address_key};

/// The maximum number of routes and rules in an address family. Each change takes up to two kernel lookups
/// for each of them, so a full Internet routing table is too large.
pub(in crate::xdp) const MAX_ROUTES: usize = 10_000;
/// The maximum number of kernel lookups after a change. Listen addresses that are subject to different rules
/// need separate lookups.
const MAX_LOOKUPS: usize = 5 * MAX_ROUTES;

// From linux/rtnetlink.h and linux/if_link.h. `libc` lacks these, at least for musl.
const RTA_VIA: u16 = 18;
const RTA_ENCAP: u16 = 22;
const RTA_IP_PROTO: u16 = 27;
const RTA_SPORT: u16 = 28;
const RTM_F_FIB_MATCH: u32 = 0x2000;
const RTNH_F_DEAD: u8 = 1;
const IFLA_VLAN_ID: u16 = 1;
/// The size of `struct rtmsg`, `struct fib_rule_hdr` and `struct ndmsg`.
const HEADER_LEN: usize = 12;
/// The size of `struct ifinfomsg`.
const LINK_HEADER_LEN: usize = 16;
/// The size of `struct rtnexthop`.
const NEXT_HOP_HEADER_LEN: usize = 8;

/// The first and last [`address_key`] of a prefix.
type KeyRange = (u128, u128);

/// The properties of a network interface that determine where its frames leave the machine.
#[derive(Clone, Copy, Debug, Default)]
struct KernelLink {
    index: u32,
    mtu: usize,
    /// The index of the bond, bridge or VRF that the interface belongs to.
    master: Option<u32>,
    is_bond: bool,
    /// For a VLAN interface, the index of the interface below it, and the VLAN ID.
    vlan: Option<(u32, u16)>,
}

/// Returns theDP interface, its bond, and the VLAN interfaces on either.
pub(super) fn read_egress_links(client: &mut NetlinkClient, xdp_index: u32) -> io::Result<Vec<EgressLink>> {
    let mut links = Vec::new();
    client.dump(libc::RTM_GETLINK, &[0; LINK_HEADER_LEN], |message| {
        links.extend(parse_link(message));
        Ok(())
    })?;
    Ok(select_egress_links(&links, xdp_index))
}

fn parse_link(message: &[u8]) -> Option<KernelLink> {
    let (header, attributes) = message.split_at_checked(LINK_HEADER_LEN)?;
    let number = |kind| parse_u32(find_attribute(attributes, kind)?).ok();
    let info = |kind| find_attribute(find_attribute(attributes, libc::IFLA_LINKINFO)?, kind);
    let is_kind = |kind: &[u8]| info(libc::IFLA_INFO_KIND) == Some(kind);
    let vlan_id = || parse_u16(find_attribute(info(libc::IFLA_INFO_DATA)?, IFLA_VLAN_ID)?).ok();
    // With a namespace ID, the index of the lower interface is that in another namespace.
    let is_local_vlan = is_kind(b"vlan\0") && number(libc::IFLA_LINK_NETNSID).is_none();
    Some(KernelLink {
        index: parse_u32(&header[4..8]).ok()?,
        mtu: number(libc::IFLA_MTU)? as usize,
        master: number(libc::IFLA_MASTER),
        is_bond: is_kind(b"bond\0"),
        vlan: if is_local_vlan { number(libc::IFLA_LINK).zip(vlan_id()) } else { None },
    })
}

/// Selects from `links` the interface with index `xdp_index`, its bond, and the VLAN interfaces on either. A
/// bridge is not selected, because the next hop may be behind another of its ports.
fn select_egress_links(links: &[KernelLink], xdp_index: u32) -> Vec<EgressLink> {
    let master = links.iter().find(|link| link.index == xdp_index).and_then(|link| link.master);
    let untagged =
        links.iter().filter(|link| link.index == xdp_index || link.is_bond && Some(link.index) == master);
    let mut selected: Vec<_> =
        untagged.map(|link| EgressLink { index: link.index, vlan_ids: [0, 0], mtu: link.mtu }).collect();
    let mut position = 0;
    while let Some(lower) = selected.get(position).copied() {
        position += 1;
        let Some(depth) = lower.vlan_ids.iter().position(|id| *id == 0) else { continue };
        for link in links {
            if let Some((_, id)) = link.vlan.filter(|(parent, _)| *parent == lower.index) {
                let mut vlan_ids = lower.vlan_ids;
                vlan_ids[depth] = id;
                selected.push(EgressLink { index: link.index, vlan_ids, mtu: link.mtu });
            }
        }
    }
    selected
}

/// Returns the resolved neighbors on `links`, sorted by key.
pub(super) fn read_neighbors(
    client: &mut NetlinkClient,
    links: &[EgressLink],
) -> io::Result<Vec<NeighborEntry>> {
    let mut neighbors = Vec::new();
    client.dump(libc::RTM_GETNEIGH, &[0; HEADER_LEN], |message| {
        let is_on_links = |neighbor: &NeighborEntry| links.iter().any(|link| link.index == neighbor.key.0);
        neighbors.extend(parse_neighbor(message).filter(is_on_links));
        Ok(())
    })?;
    neighbors.sort_unstable_by_key(|neighbor| neighbor.key);
    Ok(neighbors)
}

/// Parses the payload of an `RTM_NEWNEIGH` message. Returns `None` if the neighbor has no MAC address, which
/// the kernel reports only while it is valid.
fn parse_neighbor(message: &[u8]) -> Option<NeighborEntry> {
    let (header, attributes) = message.split_at_checked(HEADER_LEN)?;
    let address = parse_ip(find_attribute(attributes, libc::NDA_DST)?).ok()?;
    Some(NeighborEntry {
        key: (parse_u32(&header[4..8]).ok()?, address_key(address)),
        mac: parse_mac(find_attribute(attributes, libc::NDA_LLADDR)?).ok()?,
        is_stale: parse_u16(&header[8..10]).ok()? == libc::NUD_STALE,
        needs_verification: false.into(),
    })
}

/// Returns the routes from each of the listen addresses `sources` to all clients, sorted by listen address.
/// Only next hops on `links` are listed. Fails with `QuotaExceeded` if there are too many routes.
///
/// The kernel's decision can change only where the prefix of a route or rule starts or ends. Asking the kernel
/// once per range between these points covers policy routing and metrics without reimplementing them.
pub(super) fn read_routes(
    client: &mut NetlinkClient,
    links: &[EgressLink],
    sources: &BTreeSet<SocketAddr>,
) -> io::Result<Vec<(SocketAddr, RouteRanges)>> {
    let mut routes = Vec::new();
    let mut lookups = 0;
    let (ipv4, ipv6): (Vec<SocketAddr>, _) = sources.iter().partition(|source| source.is_ipv4());
    for (family, sources) in [(libc::AF_INET as u8, ipv4), (libc::AF_INET6 as u8, ipv6)] {
        if sources.is_empty() {
            continue;
        }
        let RoutePrefixes { range_starts, source_prefixes } = read_prefixes(client, family)?;
        // Addresses with the same port that match the same source prefixes have the same routes.
        let mut by_class = BTreeMap::<_, RouteRanges>::new();
        for source in sources {
            let key = address_key(source.ip());
            let matches = source_prefixes.iter().filter(|(first, last)| (*first..=*last).contains(&key));
            let class = (source.port(), matches.collect::<Vec<_>>());
            if !by_class.contains_key(&class) {
                lookups += range_starts.len();
                if lookups > MAX_LOOKUPS {
                    return Err(io::ErrorKind::QuotaExceeded.into());
                }
                let lookup = |first: &u128| Ok((*first, look_up_route(client, links, source, *first)?));
                let mut ranges = range_starts.iter().map(lookup).collect::<io::Result<Vec<_>>>()?;
                ranges.dedup_by(|next, previous| next.1 == previous.1);
                by_class.insert(class.clone(), ranges.into());
            }
            routes.push((source, by_class[&class].clone()));
        }
    }
    Ok(routes)
}

/// The prefixes of all routes and rules in one address family.
struct RoutePrefixes {
    /// The [`address_key`]s of the client addresses at which the kernel's choice of route may change.
    range_starts: BTreeSet<u128>,
    /// The prefixes that routes and rules compare with the source address.
    source_prefixes: BTreeSet<KeyRange>,
}

/// Lists the prefixes of the routes in all tables, and of all rules, for the address family `family`.
fn read_prefixes(client: &mut NetlinkClient, family: u8) -> io::Result<RoutePrefixes> {
    // The kernel treats the unspecified address, multicast and link-local addresses specially.
    let (special, last_key): (&[&str], _) = match i32::from(family) {
        libc::AF_INET => (&["0.0.0.0", "1.0.0.0", "224.0.0.0", "240.0.0.0"], address_key([255; 4].into())),
        _ => (&["::", "1::", "fe80::", "fec0::", "ff00::"], u128::MAX),
    };
    let range_starts = special.iter().filter_map(|address| address.parse().ok()).map(address_key).collect();
    let mut prefixes = RoutePrefixes { range_starts, source_prefixes: BTreeSet::new() };

    let mut count = 0;
    let mut header = [0; HEADER_LEN];
    header[0] = family;
    // Routes and rules have the same layout, as far as it is used here.
    for request in [libc::RTM_GETROUTE, libc::RTM_GETRULE] {
        let result = client.dump(request, &header, |message| {
            let Some((header, attributes)) = message.split_at_checked(HEADER_LEN) else { return Ok(()) };
            // A cloned route only records a path MTU or a redirect.
            if header[0] != family
                || parse_u32(&header[8..]).is_ok_and(|flags| flags & libc::RTM_F_CLONED != 0)
            {
                return Ok(());
            }

            if let Some((first, last)) = parse_prefix(attributes, libc::RTA_DST, header[1]) {
                prefixes.range_starts.insert(first);
                if last < last_key {
                    prefixes.range_starts.insert(last + 1);
                }
            }
            prefixes.source_prefixes.extend(parse_prefix(attributes, libc::RTA_SRC, header[2]));
            count += 1;
            if count > MAX_ROUTES { Err(io::ErrorKind::QuotaExceeded.into()) } else { Ok(()) }
        });
        match result {
            // The kernel was built without policy routing.
            Err(error) if matches!(error.raw_os_error(), Some(libc::EOPNOTSUPP | libc::EAFNOSUPPORT)) => {}
            result => result?,
        }
    }
    Ok(prefixes)
}

/// Returns the addresses of the prefix that consists of the attribute `kind` in `attributes` and
/// `prefix_len`, or `None` if there is no such attribute.
fn parse_prefix(attributes: &[u8], kind: u16, prefix_len: u8) -> Option<KeyRange> {
    let address = parse_ip(find_attribute(attributes, kind)?).ok()?;
    let key_prefix_len = u32::from(prefix_len) + if address.is_ipv4() { 96 } else { 0 };
    let host_bits = u128::MAX.checked_shr(key_prefix_len).unwrap_or(0);
    Some((address_key(address) & !host_bits, address_key(address) | host_bits))
}

/// Asks the kernel for the route of a UDP datagram from `source` to `client_key`. Only next hops on `links`
/// are listed.
fn look_up_route(
    client: &mut NetlinkClient,
    links: &[EgressLink],
    source: SocketAddr,
    client_key: u128,
) -> io::Result<KernelRoute> {
    let (family, len) = if source.is_ipv4() { (libc::AF_INET, 4) } else { (libc::AF_INET6, 16) };
    let address = |kind, key| DefaultNla::new(kind, Ipv6Addr::from_bits(key).octets()[16 - len..].to_vec());
    let mut header = [0; HEADER_LEN];
    header[..3].copy_from_slice(&[family as u8, 8 * len as u8, 8 * len as u8]);
    let attributes = [
        address(libc::RTA_DST, client_key),
        address(libc::RTA_SRC, address_key(source.ip())),
        DefaultNla::new(RTA_IP_PROTO, vec![libc::IPPROTO_UDP as u8]),
        DefaultNla::new(RTA_SPORT, source.port().to_be_bytes().to_vec()),
    ];
    let mut get_route = |flags: u32| {
        header[8..].copy_from_slice(&flags.to_ne_bytes());
        client.get(libc::RTM_GETROUTE, &header, &attributes)
    };
    // Request the whole route, with all of its next hops. With `net.ipv4.nexthop_compat_mode = 0`, it may only
    // refer to a next hop object; a plain request then returns one of its next hops.
    let response = get_route(RTM_F_FIB_MATCH).and_then(|message| {
        let has = |kind| find_attribute(message.get(HEADER_LEN..).unwrap_or_default(), kind).is_some();
        if has(libc::RTA_OIF) || has(libc::RTA_MULTIPATH) { Ok(message) } else { get_route(0) }
    });
    match response {
        Ok(message) => Ok(parse_route(&message, links)),
        Err(error) => match error.raw_os_error() {
            Some(libc::ENETUNREACH) => Ok(KernelRoute::Missing),
            // The errors of `unreachable`, `prohibit` and `blackhole` routes.
            Some(libc::EHOSTUNREACH | libc::EACCES | libc::EINVAL) => Ok(KernelRoute::Rejected),
            _ => Err(error),
        },
    }
}

/// Parses the payload of an `RTM_NEWROUTE` message. Only next hops on `links` are listed.
fn parse_route(message: &[u8], links: &[EgressLink]) -> KernelRoute {
    let Some((header, attributes)) = message.split_at_checked(HEADER_LEN) else {
        return KernelRoute::NextHops([].into());
    };
    if [libc::RTN_LOCAL, libc::RTN_BROADCAST, libc::RTN_ANYCAST].contains(&header[7]) {
        return KernelRoute::Rejected;
    }
    let link_index = find_attribute(attributes, libc::RTA_OIF).and_then(|index| parse_u32(index).ok());
    let mut next_hops = Vec::from_iter(link_index.and_then(|index| parse_next_hop(index, attributes, links)));
    let mut multipath = find_attribute(attributes, libc::RTA_MULTIPATH).unwrap_or_default();
    while let Some(&[len_0, len_1, flags, extra_weight, index @ ..]) =
        multipath.first_chunk::<NEXT_HOP_HEADER_LEN>()
    {
        let len = usize::from(u16::from_ne_bytes([len_0, len_1]));
        let Some(attributes) = multipath.get(NEXT_HOP_HEADER_LEN..len) else { break };
        if flags & RTNH_F_DEAD == 0 {
            let next_hop = parse_next_hop(u32::from_ne_bytes(index), attributes, links);
            next_hops.extend(next_hop.map(|hop| NextHop { weight: 1 + u16::from(extra_weight), ..hop }));
        }
        multipath = multipath.get(len.next_multiple_of(4)..).unwrap_or_default();
    }
    KernelRoute::NextHops(next_hops.into())
}

/// Returns `None` if the interface `link_index` is not in `links`, or packets must be encapsulated, as with
/// MPLS.
fn parse_next_hop(link_index: u32, attributes: &[u8], links: &[EgressLink]) -> Option<NextHop> {
    let link = *links.iter().find(|link| link.index == link_index)?;
    if find_attribute(attributes, RTA_ENCAP).is_some() {
        return None;
    }
    // An IPv4 route can have an IPv6 gateway (RFC 8950), whose address follows two bytes for the family.
    let via = find_attribute(attributes, RTA_VIA).and_then(|via| via.get(2..));
    let gateway: Option<IpAddr> =
        find_attribute(attributes, libc::RTA_GATEWAY).or(via).map(parse_ip).transpose().ok()?;
    Some(NextHop { gateway, link, weight: 1 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bonds_and_two_levels_of_vlans_can_send_through_the_interface_but_bridges_cannot() {
        let link = |index| KernelLink { index, mtu: 1500, ..KernelLink::default() };
        let vlan = |index, parent, id| KernelLink { vlan: Some((parent, id)), ..link(index) };
        let links = [
            vlan(1, 5, 30),
            KernelLink { master: Some(3), ..link(2) },
            KernelLink { is_bond: true, ..link(3) },
            vlan(4, 3, 10),
            vlan(5, 4, 20),
            KernelLink { master: Some(7), ..link(6) },
            link(7),
            vlan(8, 7, 10),
        ];
        let selected = |xdp_index| -> Vec<_> {
            select_egress_links(&links, xdp_index).iter().map(|link| (link.index, link.vlan_ids)).collect()
        };
        assert_eq!(selected(2), [(2, [0, 0]), (3, [0, 0]), (4, [10, 0]), (5, [10, 20])]);
        assert_eq!(selected(6), [(6, [0, 0])]);
    }
}
