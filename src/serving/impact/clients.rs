//! Finds clients to watch during a failure: those who get the failing addresses now, and those who would be left without an answer.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::seats::{Seat, chosen};
use crate::dns::wire::edns::{ClientSubnet, ECS_PREFIX_LEN_MAX};
use crate::places::cluster::IpFamily;
use crate::serving::plan::Route;
use crate::serving::snapshot::Snapshot;
use crate::serving::snapshot::names::{NameGroup, first_and_others, name_groups};
use crate::serving::snapshot::view::ServiceView;
use crate::steering::client::AddressSource;
use crate::steering::compile::PolicyMap;
use crate::steering::slots::SLOTS;

/// The most services to watch.
pub const SERVICES_MAX: usize = 8;
/// The most clients of each service and family to watch.
const CLIENTS_MAX: usize = 3;
/// The most tiles to search for clients.
const TILES_MAX: usize = 100_000;
/// The most networks to try in each tile.
const NETWORKS_MAX: u64 = 64;

/// A query whose answer is watched.
#[derive(Clone, Debug)]
pub struct Watched<'s> {
    /// The query's route.
    pub route: &'s Route,
    /// The client subnet: address and length; `None`: the resolver queries without one.
    pub client: Option<(IpAddr, u8)>,
}

/// Queries of several services whose answers now contain one of the `felled` addresses. `resolver` sends them. The own
/// names of clusters and nodes (`expose`) are watched only where no service has the addresses: such a name has no other cluster, so it
/// keeps the addresses of a dead one.
pub fn watched<'s>(snapshot: &'s Snapshot, felled: &[IpAddr], resolver: IpAddr) -> Vec<Watched<'s>> {
    let is_exposed = |route: &&Route| snapshot.plan.services[route.service.0 as usize].is_exposed;
    let (exposed, services) = snapshot.plan.routes.iter().partition(is_exposed);
    let all = watched_of(snapshot, services, felled, resolver);
    if all.is_empty() { watched_of(snapshot, exposed, felled, resolver) } else { all }
}

/// [`watched`] among these routes.
fn watched_of<'s>(
    snapshot: &Snapshot,
    routes: Vec<&'s Route>,
    felled: &[IpAddr],
    resolver: IpAddr,
) -> Vec<Watched<'s>> {
    let (mut all, mut services, mut known) = (Vec::new(), 0, HashSet::new());
    for route in routes {
        let is_wild = snapshot.plan.services[route.service.0 as usize].owner.is_wildcard();
        if services == SERVICES_MAX || is_wild || !known.insert((route.map, route.kind)) {
            continue;
        }
        let of = clients(snapshot, route, felled, resolver);
        services += usize::from(!of.is_empty());
        all.extend(of.into_iter().map(|client| Watched { route, client }));
    }
    all
}

/// Clients of a service whose answer now contains one of these addresses, each with another ranked list.
fn clients(
    snapshot: &Snapshot,
    route: &Route,
    felled: &[IpAddr],
    resolver: IpAddr,
) -> Vec<Option<(IpAddr, u8)>> {
    let felled: Vec<IpAddr> =
        felled.iter().copied().filter(|ip| IpFamily::from_address(*ip) == route.family).collect();
    if felled.is_empty() {
        return Vec::new();
    }
    let plan = &*snapshot.plan;
    let gets = |subnet: Option<&ClientSubnet>| {
        let client = plan.client(route, subnet, resolver);
        let placed = plan.place(route, &client);
        let choice = snapshot.choose(route, &placed).ok()?;
        let turns = if matches!(client.source, AddressSource::Subnet { .. }) || route.sticky {
            1
        } else {
            u32::from(SLOTS)
        };
        let holds = |turn| {
            let set = snapshot.addresses_for(route, &choice, &placed, client.source, turn);
            felled.iter().any(|ip| set.contains(*ip))
        };
        (0..turns).any(holds).then_some(client.source)
    };
    if !route.ecs {
        return gets(None).map(|_| None).into_iter().collect();
    }
    let mapped = &plan.maps[usize::from(route.map)].mapped;
    let of = |family| {
        of_family(mapped, family, |subnet| matches!(gets(Some(subnet)), Some(AddressSource::Subnet { .. })))
    };
    IpFamily::ALL.into_iter().flat_map(of).map(Some).collect()
}

/// Client subnets of a family for which `gets` holds, each with another ranked list.
fn of_family(
    mapped: &PolicyMap,
    family: IpFamily,
    gets: impl Fn(&ClientSubnet) -> bool,
) -> Vec<(IpAddr, u8)> {
    let subnet_bits = ECS_PREFIX_LEN_MAX[family as usize];
    let map = match family {
        IpFamily::V4 => &mapped.v4,
        IpFamily::V6 => &mapped.v6,
    };
    let (mut found, mut lists) = (Vec::new(), HashSet::new());
    for tile in map.prefixes().take(TILES_MAX) {
        if lists.contains(&tile.value) {
            continue;
        }
        let scope = match family {
            IpFamily::V4 => mapped.lookup_v4((tile.key >> 32) as u32).scope_len,
            IpFamily::V6 => mapped.lookup_v6(tile.key).scope_len,
        };
        let bits = u32::from(scope.min(subnet_bits));
        // Keys are the leading 64 bits of an address.
        let step = 1u128 << (64 - bits);
        let networks = 1u64 << bits.saturating_sub(tile.prefix_len.into());
        // Tries networks evenly over the tile, since the first one may lie in a special-purpose block.
        let stride = (networks / NETWORKS_MAX).max(1);
        let keys = (0..NETWORKS_MAX).map(|nth| nth * stride).take_while(|nth| *nth < networks);
        let addresses = keys.map(|nth| {
            let key = tile.key.wrapping_add((u128::from(nth) * step) as u64);
            match family {
                IpFamily::V4 => IpAddr::V4(Ipv4Addr::from((key >> 32) as u32)),
                IpFamily::V6 => IpAddr::V6(Ipv6Addr::from(u128::from(key) << 64)),
            }
        });
        let client = addresses
            .into_iter()
            .find(|address| ClientSubnet::new(*address, subnet_bits).is_some_and(|of| gets(&of)));
        if let Some(client) = client {
            lists.insert(tile.value);
            found.push((client, subnet_bits));
            if found.len() == CLIENTS_MAX {
                break;
            }
        }
    }
    found
}

/// Routes on which some clients get an answer in `before`, but none in `after`.
pub fn left<'s>(before: &'s Snapshot, after: &Snapshot) -> Vec<&'s Route> {
    let mut judged: HashMap<_, bool> = HashMap::new();
    let mut left = Vec::new();
    for route in &before.plan.routes {
        // Skips routes that choose no cluster: the name of a cluster fixes it, or a CNAME has chosen it already.
        if !route.steers() {
            continue;
        }
        let alike = before.plan.choice_key(route);
        if *judged.entry(alike).or_insert_with(|| loses_answer(before.service(route), after.service(route))) {
            left.push(route);
        }
    }
    left
}

/// The dynamic names for which some clients get an answer in `before`, but none in `after`: for each type, the first name and the number of
/// the others.
pub fn names_left(before: &Snapshot, after: &Snapshot) -> Vec<String> {
    let mut groups = name_groups(&[before, after]);
    groups.retain(|group| group.is_impaired && loses_answer(group.view(before), group.view(after)));
    let describe = |rtype: &str| {
        let is_of_type = |group: &&NameGroup| group.view(before).rtype() == rtype;
        Some(match first_and_others(groups.iter().filter(is_of_type))? {
            (name, 0) => format!("{name} {rtype}"),
            (name, others) => format!("{name} {rtype} and {others} others"),
        })
    };
    ["A", "AAAA", "CNAME"].into_iter().filter_map(describe).collect()
}

/// Whether some clients of a service get an answer `before`, but none `after`.
fn loses_answer(before: ServiceView<'_>, after: ServiceView<'_>) -> bool {
    let lists = &before.snapshot.plan.maps[usize::from(before.route.map)].mapped.lists;
    // All slots of a list agree on whether any cluster answers.
    lists.iter().zip(0..).any(|list| {
        let [was, is] = [before, after].map(|service| matches!(chosen(service, list, 0).0, Seat::At(_)));
        was && !is
    })
}
