//! Looks up clients: whose address counts, the ranked list, the slot, the scope, the part of a share.

use std::net::IpAddr;

use super::{Plan, Route};
use crate::dns::wire::edns::ClientSubnet;
use crate::steering::client::{AddressSource, SteeringClient, unwrap_embedded_ipv4};
use crate::steering::client_classes::RankedList;
use crate::steering::compile::PolicyMap;
use crate::steering::shares::ShareGroup;
use crate::steering::slots;

/// A client's ranked list, slot and scope, as looked up on a map.
#[derive(Clone, Copy, Debug)]
pub struct Placed<'p> {
    /// The clusters, best first.
    pub list: &'p RankedList,
    /// The index of `list` among the lists of the map.
    pub number: u32,
    /// The client's slot, 0..64.
    pub slot: u8,
    /// SCOPE PREFIX-LENGTH of the answer.
    pub scope: u8,
    /// The length of the tile; 0 where the resolver's address decides.
    pub tile_bits: u8,
}

impl Plan {
    /// The client for whom a query on this route is answered.
    #[inline]
    pub fn client(&self, route: &Route, subnet: Option<&ClientSubnet>, peer: IpAddr) -> SteeringClient {
        let subnet = subnet.filter(|_| route.ecs && !self.distrusts_subnets_of(peer));
        let map = &self.maps[usize::from(route.map)];
        SteeringClient::new(subnet, peer, &map.placed)
    }

    /// Whether the client subnets that a resolver sends are ignored (`[ecs] distrust`).
    #[inline]
    pub fn distrusts_subnets_of(&self, resolver: IpAddr) -> bool {
        !self.settings.ecs_distrust.is_empty() && self.is_distrusted(resolver)
    }

    #[cold]
    fn is_distrusted(&self, resolver: IpAddr) -> bool {
        let resolver = resolver.to_canonical();
        self.settings.ecs_distrust.iter().any(|network| network.contains(resolver))
    }

    /// Looks up a client on a route's map.
    #[inline]
    pub fn place(&self, route: &Route, client: &SteeringClient) -> Placed<'_> {
        self.place_with_peer(route, client, &client.peer)
    }

    /// [`Plan::place`] with the query's own source address, which saves the fast path a copy of it.
    #[inline]
    pub fn place_with_peer(&self, route: &Route, client: &SteeringClient, peer: &IpAddr) -> Placed<'_> {
        let mapped = &self.maps[usize::from(route.map)].mapped;
        match client.source {
            AddressSource::Resolver | AddressSource::Unroutable(_) => {
                let number = mapped.list_for_resolver(client.address);
                let number =
                    mapped.list_for_bucket(number, || slots::share_bucket_for_resolver(client.address));
                Placed {
                    list: &mapped.lists[number as usize],
                    number,
                    slot: slots::slot_for_resolver(client.address),
                    scope: if let AddressSource::Unroutable(bits) = client.source { bits } else { 0 },
                    tile_bits: 0,
                }
            }
            AddressSource::Subnet { scope_offset: before, min_scope_len: least } => {
                let tile = mapped.lookup(client.address);
                let slot = match client.address {
                    IpAddr::V4(v4) => slots::slot_v4(v4.into(), tile.scope_len),
                    IpAddr::V6(v6) => slots::slot_v6((u128::from(v6) >> 64) as u64, tile.scope_len),
                };
                let part = || slots::share_bucket(client.address, tile.scope_len);
                let mut number = mapped.list_for_bucket(tile.list, part);
                let mut list = &mapped.lists[number as usize];
                if list.is_unlocated {
                    number = mapped.list_for_bucket(list_of_subnet(mapped, tile.list, peer), part);
                    list = &mapped.lists[number as usize];
                }
                Placed {
                    list,
                    number,
                    slot,
                    scope: before + tile.scope_len.max(least),
                    tile_bits: tile.prefix_len,
                }
            }
        }
    }

    /// The resolver as the client, if its location is used because the client subnet has none.
    pub fn locating_resolver(&self, route: &Route, client: &SteeringClient) -> Option<SteeringClient> {
        let mapped = &self.maps[usize::from(route.map)].mapped;
        let tile =
            matches!(client.source, AddressSource::Subnet { .. }).then(|| mapped.lookup(client.address))?;
        let resolver = SteeringClient {
            address: unwrap_embedded_ipv4(client.peer),
            source: AddressSource::Resolver,
            peer: client.peer,
        };
        (list_of_subnet(mapped, tile.list, &client.peer) != tile.list).then_some(resolver)
    }

    /// The address whose location determines the ranked list for a query.
    pub fn located_address(&self, route: &Route, subnet: Option<&ClientSubnet>, peer: IpAddr) -> IpAddr {
        let client = self.client(route, subnet, peer);
        self.locating_resolver(route, &client).unwrap_or(client).address
    }

    /// The part of a client, 0..1000, and the group of clusters that it gets first; `None` where no share applies.
    pub fn share_of(&self, route: &Route, client: &SteeringClient) -> Option<(u16, &ShareGroup)> {
        let mapped = &self.maps[usize::from(route.map)].mapped;
        mapped.split.as_ref()?;
        let (list, part) = match client.source {
            AddressSource::Subnet { .. } => {
                let tile = mapped.lookup(client.address);
                (
                    list_of_subnet(mapped, tile.list, &client.peer),
                    slots::share_bucket(client.address, tile.scope_len),
                )
            }
            _ => (mapped.list_for_resolver(client.address), slots::share_bucket_for_resolver(client.address)),
        };
        let share = usize::from(*mapped.shares.get(list as usize)?);
        let policy = &self.policies[usize::from(self.services[route.service.0 as usize].policy.0)];
        Some((part, policy.shares.get(share)?.group_for_bucket(part)?))
    }
}

/// The ranked list of a client subnet: its tile's, or the resolver's if only the resolver has a known location. Slot, share and scope
/// still follow the subnet, so that the clients of a large resolver stay spread over the nodes.
#[cold]
#[inline(never)]
fn list_of_subnet(mapped: &PolicyMap, of_tile: u32, peer: &IpAddr) -> u32 {
    let is_located = |list: &u32| !mapped.lists[*list as usize].is_unlocated;
    [of_tile, mapped.list_for_resolver(unwrap_embedded_ipv4(*peer))]
        .into_iter()
        .find(is_located)
        .unwrap_or(of_tile)
}
