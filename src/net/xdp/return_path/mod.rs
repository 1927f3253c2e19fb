//! Decides how the response to an XDP query leaves the machine, so that it takes the route that the kernel
//! would choose.
//!
//! The sender of a query's frame is not always the next hop back to the client: it may be a load balancer
//! with direct server return, or a router that only delivers traffic. The queue threads therefore consult a
//! copy of the kernel's routing decisions.
//!
//! ```text
//! netlink        requests and notifications (rtnetlink(7))
//! kernel_tables  reads links, routes and neighbors
//! monitor        rebuilds the copy when the kernel reports a change
//! (here)         listen address and client -> Route -> next hop -> its MAC address, or a regular socket
//! ```
//!
//! The filter does not call `bpf_fib_lookup` instead, because that helper works only if IP forwarding is
//! enabled, and is reserved for programs under the GPL.

mod kernel_tables;
pub(super) mod monitor;
mod netlink;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::SocketSendReason;
use super::frame::{LinkSender, MacAddress, VlanIds};

/// How to deliver a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResponseDelivery {
    /// Through the XDP queue to the host with the address `mac`, if the IP packet has at most `mtu` bytes.
    Direct { mac: MacAddress, mtu: usize },
    /// Through a regular socket, so that the kernel routes it.
    Socket(SocketSendReason),
    /// Through the XDP queue to the host that sent the query's frame, because there is no route to the client.
    Unrouted,
    /// Not at all, because the kernel would not send it either.
    Discard,
}

/// Where the kernel sends packets for a range of client addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
enum KernelRoute {
    /// To one of these next hops. Only those that the XDP interface can reach are listed, so there are none
    /// if the route uses another interface or a tunnel.
    NextHops(Box<[NextHop]>),
    /// Nowhere, because no route matches.
    Missing,
    /// Nowhere, because a route such as `blackhole` forbids it, or the addresses cannot be those of clients:
    /// they are this machine's own, or broadcast addresses.
    Rejected,
}

/// A next hop that the XDP interface can reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct NextHop {
    /// The router; `None` if clients are on the link.
    gateway: Option<IpAddr>,
    link: EgressLink,
    /// The next hop's share of a multipath route, relative to the others; at least 1.
    weight: u16,
}

/// The XDP interface, or a bond or VLAN interface whose frames leave through it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct EgressLink {
    index: u32,
    vlan_ids: VlanIds,
    mtu: usize,
}

/// The routes from one listen address, each with the [`address_key`] of the first client address to which it
/// applies, in ascending order.
type RouteRanges = Arc<[(u128, KernelRoute)]>;

/// An entry in the kernel's ARP or IPv6 neighbor table.
#[derive(Debug)]
struct NeighborEntry {
    /// The index of the interface, and the [`address_key`] of the neighbor.
    key: (u32, u128),
    mac: MacAddress,
    is_stale: bool,
    /// Whether the next response must go through a socket, because the kernel verifies a stale entry only when
    /// it sends a packet itself.
    needs_verification: AtomicBool,
}

/// A copy of the kernel's routes and neighbors. The default value sends all responses through sockets.
#[derive(Debug, Default)]
pub(super) struct ReturnPaths {
    /// Sorted by listen address.
    routes: Vec<(SocketAddr, RouteRanges)>,
    /// Sorted by key.
    neighbors: Vec<NeighborEntry>,
}

impl ReturnPaths {
    /// Decides for a response from the listen address `local` to `peer`, whose query arrived in a frame from
    /// `sender`.
    #[inline]
    pub(super) fn select_delivery(
        &self,
        local: SocketAddr,
        peer: IpAddr,
        sender: LinkSender,
    ) -> ResponseDelivery {
        let peer_key = address_key(peer);
        let next_hops = match self.find_route(local, peer_key) {
            Some(KernelRoute::NextHops(next_hops)) => next_hops,
            Some(KernelRoute::Missing) => return ResponseDelivery::Unrouted,
            Some(KernelRoute::Rejected) => return ResponseDelivery::Discard,
            None => return ResponseDelivery::Socket(SocketSendReason::Unresolved),
        };
        // A response is written over its query, so it has the same VLAN tags.
        let usable = next_hops.iter().filter(|hop| hop.link.vlan_ids == sender.vlan_ids);
        let neighbor_of =
            |hop: &NextHop| self.find_neighbor(hop.link.index, hop.gateway.map_or(peer_key, address_key));
        let is_sender = |hop: &&NextHop| neighbor_of(hop).is_some_and(|neighbor| neighbor.mac == sender.mac);
        if let Some(hop) = usable.clone().find(is_sender) {
            return ResponseDelivery::Direct { mac: sender.mac, mtu: hop.link.mtu };
        }
        let Some(hop) = select_by_weight(usable, peer_key) else {
            return ResponseDelivery::Socket(SocketSendReason::Route);
        };
        // With several next hops, the kernel may choose a different one than we would, so a single
        // response does not suffice to verify a stale entry.
        let is_usable = |neighbor: &&NeighborEntry| {
            !neighbor.is_stale || next_hops.len() == 1 && !neighbor.claim_verification()
        };
        match neighbor_of(hop).filter(is_usable) {
            Some(neighbor) => ResponseDelivery::Direct { mac: neighbor.mac, mtu: hop.link.mtu },
            None => ResponseDelivery::Socket(SocketSendReason::Unresolved),
        }
    }

    /// Makes the next response to each stale neighbor go through a socket. This must be repeated, because the
    /// kernel may send that response through a next hop on another interface.
    fn request_verification(&self) {
        for neighbor in self.neighbors.iter().filter(|neighbor| neighbor.is_stale) {
            neighbor.needs_verification.store(true, Ordering::Relaxed);
        }
    }

    /// Returns `None` if the routes from `local` have not been read yet.
    #[inline]
    fn find_route(&self, local: SocketAddr, peer_key: u128) -> Option<&KernelRoute> {
        let ranges = &self.routes[self.routes.binary_search_by_key(&local, |(source, _)| *source).ok()?].1;
        let following = ranges.partition_point(|(first, _)| *first <= peer_key);
        Some(&ranges[following.checked_sub(1)?].1)
    }

    /// Returns `None` if the kernel does not know the neighbor's MAC address.
    #[inline]
    fn find_neighbor(&self, link_index: u32, key: u128) -> Option<&NeighborEntry> {
        let position = self.neighbors.binary_search_by_key(&(link_index, key), |neighbor| neighbor.key);
        Some(&self.neighbors[position.ok()?])
    }
}

impl NeighborEntry {
    /// Returns `true` to exactly one caller after verification was requested. That caller must send its response
    /// through a socket, which makes the kernel verify the neighbor's MAC address.
    #[inline]
    fn claim_verification(&self) -> bool {
        self.needs_verification.load(Ordering::Relaxed)
            && self.needs_verification.swap(false, Ordering::Relaxed)
    }
}

/// Selects one of `next_hops` by a hash of the client's [`address_key`], in proportion to their weights.
/// Returns `None` if there are none.
#[inline]
fn select_by_weight<'h>(
    mut next_hops: impl Iterator<Item = &'h NextHop> + Clone,
    peer_key: u128,
) -> Option<&'h NextHop> {
    let total: u64 = next_hops.clone().map(|hop| u64::from(hop.weight)).sum();
    // Fibonacci hashing, scaled to the total weight.
    let hash = ((peer_key >> 64) as u64 ^ peer_key as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    let point = (hash * total) >> 32;
    let mut sum = 0;
    next_hops.find(|hop| {
        sum += u64::from(hop.weight);
        point < sum
    })
}

/// Returns an IP address as a number. An IPv4 address is converted to its IPv4-mapped form.
#[inline]
fn address_key(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(v4) => v4.to_ipv6_mapped().to_bits(),
        IpAddr::V6(v6) => v6.to_bits(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNTAGGED: EgressLink = EgressLink { index: 2, vlan_ids: [0, 0], mtu: 1500 };
    const VLAN_7: EgressLink = EgressLink { index: 3, vlan_ids: [7, 0], mtu: 1400 };
    const BALANCER: u8 = 99;

    fn key(address: &str) -> u128 {
        address_key(address.parse().unwrap())
    }

    /// Returns paths with a default route through `routers`, which are their weights and the last bytes of
    /// their IP and MAC addresses. Router 9 is unresolved, and router 8 is stale.
    fn paths_through(link: EgressLink, routers: &[u8]) -> ReturnPaths {
        let address = |router: u8| IpAddr::from([10, 0, 0, router]);
        let next_hops = routers.iter().map(|router| NextHop {
            gateway: Some(address(*router)),
            link,
            weight: (*router).into(),
        });
        let neighbor = |router: &u8| NeighborEntry {
            key: (link.index, address_key(address(*router))),
            mac: [*router; 6],
            is_stale: *router == 8,
            needs_verification: false.into(),
        };
        let ranges = [(key("0.0.0.0"), KernelRoute::NextHops(next_hops.collect()))];
        ReturnPaths {
            routes: vec![("192.0.2.53:53".parse().unwrap(), ranges.into())],
            neighbors: routers.iter().filter(|router| **router != 9).map(neighbor).collect(),
        }
    }

    fn deliver(paths: &ReturnPaths, client: u8, sender: u8, vlan_ids: VlanIds) -> ResponseDelivery {
        let sender = LinkSender { mac: [sender; 6], vlan_ids };
        paths.select_delivery("192.0.2.53:53".parse().unwrap(), IpAddr::from([198, 51, 100, client]), sender)
    }

    fn direct(router: u8, mtu: usize) -> ResponseDelivery {
        ResponseDelivery::Direct { mac: [router; 6], mtu }
    }

    #[test]
    fn multipath_route_prefers_the_sender_and_otherwise_spreads_clients_by_weight() {
        let paths = paths_through(UNTAGGED, &[1, 3]);
        let count = |sender, router| {
            (0..200).filter(|client| deliver(&paths, *client, sender, [0, 0]) == direct(router, 1500)).count()
        };
        assert_eq!(count(1, 1), 200);
        assert!((45..=55).contains(&count(BALANCER, 1)) && count(BALANCER, 1) + count(BALANCER, 3) == 200);
    }

    #[test]
    fn stale_next_hop_of_a_multipath_route_is_left_to_the_kernel() {
        let paths = paths_through(UNTAGGED, &[7, 8]);
        let deliveries: Vec<_> = (0..20).map(|client| deliver(&paths, client, BALANCER, [0, 0])).collect();
        assert!(deliveries.contains(&direct(7, 1500)) && !deliveries.contains(&direct(8, 1500)));
    }

    #[test]
    fn response_for_another_vlan_goes_through_a_socket() {
        let paths = paths_through(VLAN_7, &[1]);
        assert_eq!(deliver(&paths, 0, 1, [7, 0]), direct(1, 1400));
        // The second case also occurs if the network card strips the tag.
        for vlan_ids in [[8, 0], [0, 0]] {
            assert_eq!(deliver(&paths, 0, 1, vlan_ids), ResponseDelivery::Socket(SocketSendReason::Route));
        }
    }

    #[test]
    fn kernel_gets_to_resolve_unknown_neighbors_and_to_verify_stale_ones_once() {
        let unresolved = ResponseDelivery::Socket(SocketSendReason::Unresolved);
        let [unknown, stale] = [9, 8].map(|router| paths_through(UNTAGGED, &[router]));
        assert_eq!([0, 1].map(|client| deliver(&unknown, client, BALANCER, [0, 0])), [unresolved; 2]);
        stale.request_verification();
        assert_eq!(deliver(&stale, 0, 8, [0, 0]), direct(8, 1500), "the query confirms the address");
        assert_eq!(
            [0, 1].map(|client| deliver(&stale, client, BALANCER, [0, 0])),
            [unresolved, direct(8, 1500)]
        );
        assert_eq!(deliver(&ReturnPaths::default(), 0, 1, [0, 0]), unresolved);
    }
}
