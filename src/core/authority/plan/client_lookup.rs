//! Maps clients: determines which address represents a client, and its ranked list, slot, scope and traffic
//! share bucket.

use std::net::IpAddr;

use super::{Plan, ServiceRoute};
use crate::dns::wire::edns::ClientSubnet;
use crate::steering::client::{AddressSource, SteeringClient, unwrap_embedded_ipv4};
use crate::steering::client_classes::RankedList;
use crate::steering::compile::PolicyMap;
use crate::steering::rules::ShareGroup;
use crate::steering::slots;

/// A client's ranked list, slot and scope, as looked up on a map.
#[derive(Clone, Copy, Debug)]
pub struct ClientMapping<'p> {
    /// The clusters, best first.
    pub list: &'p RankedList,
    /// The index of `list` among the lists of the map.
    pub list_index: u32,
    /// The client's slot, 0..64.
    pub slot: u8,
    /// The client's part of `slot`, which selects the nodes; 0..4096.
    pub node_slot: u16,
    /// The ECS SCOPE PREFIX-LENGTH of the response.
    pub scope_len: u8,
    /// The length of the map prefix that contains the client; 0 if the resolver's address decides.
    pub prefix_len: u8,
}

impl Plan {
    /// Uses the ECS `subnet` if it is usable, or else the resolver `peer`. The subnet is ignored if ECS is
    /// off in `route` or the resolver is distrusted.
    #[inline(always)]
    pub fn identify_client(
        &self,
        route: &ServiceRoute,
        subnet: Option<&ClientSubnet>,
        peer: IpAddr,
    ) -> SteeringClient {
        let subnet = subnet.filter(|_| route.ecs && !self.is_ecs_ignored_from(peer));
        let map = self.map(route.map);
        SteeringClient::new(subnet, peer, &map.located_networks)
    }

    /// Returns whether client subnets from this resolver are ignored (`[ecs] distrust`).
    #[inline]
    pub(crate) fn is_ecs_ignored_from(&self, resolver: IpAddr) -> bool {
        !self.settings.ecs_distrust.is_empty() && self.is_in_ecs_distrust_list(resolver)
    }

    /// Returns whether `resolver` is in an `ecs_distrust` network. IPv4-mapped addresses count as IPv4.
    #[cold]
    fn is_in_ecs_distrust_list(&self, resolver: IpAddr) -> bool {
        let resolver = resolver.to_canonical();
        self.settings.ecs_distrust.iter().any(|network| network.contains(resolver))
    }

    #[inline]
    pub fn map_client(&self, route: &ServiceRoute, client: &SteeringClient) -> ClientMapping<'_> {
        self.map_client_with_peer(route, client, &client.peer)
    }

    /// Like [`Plan::map_client`], but borrows `peer`, which saves a copy on the fast path.
    #[inline(always)]
    pub(crate) fn map_client_with_peer(
        &self,
        route: &ServiceRoute,
        client: &SteeringClient,
        peer: &IpAddr,
    ) -> ClientMapping<'_> {
        let policy_map = &self.map(route.map).policy_map;
        match client.source {
            AddressSource::Resolver | AddressSource::Unroutable(_) => {
                let list_index = policy_map.list_for_resolver(client.address);
                let list_index = policy_map
                    .list_for_bucket(list_index, || slots::share_bucket_for_resolver(client.address));
                let node_slot = slots::node_slot_for_resolver(client.address);
                ClientMapping {
                    list: &policy_map.lists[list_index as usize],
                    list_index,
                    slot: slots::slot_of(node_slot),
                    node_slot,
                    scope_len: if let AddressSource::Unroutable(bits) = client.source { bits } else { 0 },
                    prefix_len: 0,
                }
            }
            AddressSource::Subnet { scope_offset, min_scope_len } => {
                let scope_entry = policy_map.lookup(client.address);
                let node_slot = match client.address {
                    IpAddr::V4(v4) => slots::node_slot_v4(v4.into(), scope_entry.scope_len),
                    IpAddr::V6(v6) => {
                        slots::node_slot_v6((u128::from(v6) >> 64) as u64, scope_entry.scope_len)
                    }
                };

                let bucket = || slots::share_bucket(client.address, scope_entry.scope_len);
                let mut list_index = policy_map.list_for_bucket(scope_entry.list, bucket);
                let mut list = &policy_map.lists[list_index as usize];
                if list.is_unlocated {
                    list_index = policy_map
                        .list_for_bucket(select_located_list(policy_map, scope_entry.list, peer), bucket);
                    list = &policy_map.lists[list_index as usize];
                }

                ClientMapping {
                    list,
                    list_index,
                    slot: slots::slot_of(node_slot),
                    node_slot,
                    scope_len: scope_offset + scope_entry.scope_len.max(min_scope_len),
                    prefix_len: scope_entry.prefix_len,
                }
            }
        }
    }

    /// Returns the resolver if `client` is a subnet of unknown location and the resolver's location is known.
    pub(crate) fn resolver_fallback_client(
        &self,
        route: &ServiceRoute,
        client: &SteeringClient,
    ) -> Option<SteeringClient> {
        let policy_map = &self.map(route.map).policy_map;
        let scope_entry = matches!(client.source, AddressSource::Subnet { .. })
            .then(|| policy_map.lookup(client.address))?;
        let resolver = SteeringClient {
            address: unwrap_embedded_ipv4(client.peer),
            source: AddressSource::Resolver,
            peer: client.peer,
        };
        (select_located_list(policy_map, scope_entry.list, &client.peer) != scope_entry.list)
            .then_some(resolver)
    }

    /// Returns the address whose location determines a query's cluster preference order: that of the client
    /// subnet, or the resolver's if the subnet is unusable or only the resolver has a known location.
    pub fn located_address(
        &self,
        route: &ServiceRoute,
        subnet: Option<&ClientSubnet>,
        peer: IpAddr,
    ) -> IpAddr {
        let client = self.identify_client(route, subnet, peer);
        self.resolver_fallback_client(route, &client).unwrap_or(client).address
    }

    /// Returns the client's bucket (0..1000) in a traffic share, and the group of clusters that it gets
    /// first. Returns `None` if no share applies.
    pub(crate) fn find_share_group(
        &self,
        route: &ServiceRoute,
        client: &SteeringClient,
    ) -> Option<(u16, &ShareGroup)> {
        let policy_map = &self.map(route.map).policy_map;
        policy_map.split.as_ref()?;
        let (list, bucket) = match client.source {
            AddressSource::Subnet { .. } => {
                let scope_entry = policy_map.lookup(client.address);
                (
                    select_located_list(policy_map, scope_entry.list, &client.peer),
                    slots::share_bucket(client.address, scope_entry.scope_len),
                )
            }
            _ => (
                policy_map.list_for_resolver(client.address),
                slots::share_bucket_for_resolver(client.address),
            ),
        };
        let share = usize::from(*policy_map.shares.get(list as usize)?);
        let policy = self.policy(self.service(route.service).policy);
        Some((bucket, policy.shares.get(share)?.group_for_bucket(bucket)?))
    }
}

/// Returns `subnet_list`, unless only the resolver `peer` has a known location. Node selection, traffic share
/// and ECS scope still follow the subnet, so that the clients of a large resolver stay spread over the nodes.
#[cold]
#[inline(never)]
fn select_located_list(policy_map: &PolicyMap, subnet_list: u32, peer: &IpAddr) -> u32 {
    let is_located = |list: &u32| !policy_map.lists[*list as usize].is_unlocated;
    [subnet_list, policy_map.list_for_resolver(unwrap_embedded_ipv4(*peer))]
        .into_iter()
        .find(is_located)
        .unwrap_or(subnet_list)
}
