//! Finds clients to monitor during a failure: those that currently get the failing addresses, and those that
//! would lose their answer.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::assignment::ClientAssignment;
use crate::authority::plan::{RouteRole, ServiceRoute};
use crate::authority::snapshot::Snapshot;
use crate::authority::snapshot::after_cname::RouteClients;
use crate::authority::snapshot::name_groups::{NameGroup, collect_name_groups, first_name_and_remainder};
use crate::authority::snapshot::view::ServiceView;
use crate::dns::wire::edns::{ClientSubnet, ECS_PREFIX_LEN_MAX};
use crate::steering::client::AddressSource;
use crate::steering::compile::PolicyMap;
use crate::steering::slots::SLOTS;
use crate::topology::cluster::{ClusterId, IpFamily};

/// Maximum number of services to monitor.
pub(crate) const SERVICES_MAX: usize = 8;
/// Maximum number of clients to monitor per service and family.
const CLIENTS_MAX: usize = 3;
/// Maximum number of map prefixes to search for clients.
const PREFIXES_MAX: usize = 100_000;
/// Maximum number of networks to try in each prefix.
const NETWORKS_MAX: u64 = 64;

/// A query whose answer is monitored.
#[derive(Clone, Debug)]
pub struct MonitoredQuery<'s> {
    pub route: &'s ServiceRoute,
    /// The client subnet as address and prefix length, or `None` for a query without ECS.
    pub client: Option<(IpAddr, u8)>,
}

/// Selects queries whose answers to `resolver` currently contain one of the `failed` addresses.
///
/// Exposed names are used only if no service has the addresses. Such a name has no other cluster, so it keeps
/// returning the addresses of a failed one.
///
/// The addresses fail only in `clusters`, so services that get them from other clusters are omitted.
pub fn select_monitored_queries<'s>(
    snapshot: &'s Snapshot,
    clusters: &BTreeSet<ClusterId>,
    failed: &[IpAddr],
    resolver: IpAddr,
) -> Vec<MonitoredQuery<'s>> {
    let is_exposed = |route: &&ServiceRoute| snapshot.plan.service(route.service).is_exposed;
    let filters: Vec<_> = clusters.iter().map(|id| snapshot.plan.route_filter_for_cluster(*id)).collect();
    let routes = snapshot.plan.routes.iter().filter(|route| route.role != RouteRole::Backup);
    let (exposed, services) =
        routes.filter(|route| filters.iter().any(|may_choose| may_choose(route))).partition(is_exposed);

    let queries = select_queries_for_routes(snapshot, services, failed, resolver);
    if queries.is_empty() { select_queries_for_routes(snapshot, exposed, failed, resolver) } else { queries }
}

/// Like [`select_monitored_queries`], but only for `routes`.
fn select_queries_for_routes<'s>(
    snapshot: &Snapshot,
    routes: Vec<&'s ServiceRoute>,
    failed: &[IpAddr],
    resolver: IpAddr,
) -> Vec<MonitoredQuery<'s>> {
    let mut queries = Vec::new();
    let mut service_count = 0;
    let mut seen = HashSet::new();
    for route in routes {
        let is_wildcard = snapshot.plan.service(route.service).owner.is_wildcard();
        if service_count == SERVICES_MAX || is_wildcard || !seen.insert((route.map, route.kind)) {
            continue;
        }
        let found = find_affected_clients(snapshot, route, failed, resolver);
        service_count += usize::from(!found.is_empty());
        queries.extend(found.into_iter().map(|client| MonitoredQuery { route, client }));
    }
    queries
}

/// Finds clients with different ranked lists whose answer contains a `failed` address. Each is a client
/// subnet, or `None` for a query without ECS.
fn find_affected_clients(
    snapshot: &Snapshot,
    route: &ServiceRoute,
    failed: &[IpAddr],
    resolver: IpAddr,
) -> Vec<Option<(IpAddr, u8)>> {
    let failed: Vec<IpAddr> =
        failed.iter().copied().filter(|ip| IpFamily::from_address(*ip) == route.family).collect();
    if failed.is_empty() {
        return Vec::new();
    }

    let plan = &*snapshot.plan;
    let check_client = |subnet: Option<&ClientSubnet>| {
        let client = plan.identify_client(route, subnet, resolver);
        let placement = plan.map_client(route, &client);
        let choice = snapshot.choose_cluster(route, &placement).ok()?;
        let rotations = if matches!(client.source, AddressSource::Subnet { .. }) || route.sticky {
            1
        } else {
            u32::from(SLOTS)
        };
        let contains_failed = |rotation| {
            let set = snapshot.addresses_for_client(route, &choice, &placement, client.source, rotation);
            failed.iter().any(|ip| set.contains(*ip))
        };
        (0..rotations).any(contains_failed).then_some(client.source)
    };
    if !route.ecs {
        return check_client(None).map(|_| None).into_iter().collect();
    }

    let policy_map = &plan.map(route.map).policy_map;
    let find_subnets = |family| {
        find_client_subnets(policy_map, family, |subnet| {
            matches!(check_client(Some(subnet)), Some(AddressSource::Subnet { .. }))
        })
    };
    IpFamily::ALL.into_iter().flat_map(find_subnets).map(Some).collect()
}

/// Finds subnets (address and prefix length) that satisfy `is_affected`, each with a different ranked list.
fn find_client_subnets(
    policy_map: &PolicyMap,
    family: IpFamily,
    is_affected: impl Fn(&ClientSubnet) -> bool,
) -> Vec<(IpAddr, u8)> {
    let subnet_len = ECS_PREFIX_LEN_MAX[family as usize];
    let map = match family {
        IpFamily::V4 => &policy_map.v4,
        IpFamily::V6 => &policy_map.v6,
    };

    let mut found = Vec::new();
    let mut lists = HashSet::new();
    for prefix in map.prefixes().take(PREFIXES_MAX) {
        if lists.contains(&prefix.value) {
            continue;
        }
        let scope_len = match family {
            IpFamily::V4 => policy_map.lookup_v4((prefix.key >> 32) as u32).scope_len,
            IpFamily::V6 => policy_map.lookup_v6(prefix.key).scope_len,
        };
        let prefix_len = u32::from(scope_len.min(subnet_len));

        // Keys are the leading 64 bits of an address.
        let step = 1u128 << (64 - prefix_len);
        let networks = 1u64 << prefix_len.saturating_sub(prefix.prefix_len.into());
        // Sample networks evenly across the prefix, because the first one may be in a special-purpose block.
        let stride = (networks / NETWORKS_MAX).max(1);
        let keys = (0..NETWORKS_MAX).map(|nth| nth * stride).take_while(|nth| *nth < networks);
        let addresses = keys.map(|nth| {
            let key = prefix.key.wrapping_add((u128::from(nth) * step) as u64);
            match family {
                IpFamily::V4 => IpAddr::V4(Ipv4Addr::from((key >> 32) as u32)),
                IpFamily::V6 => IpAddr::V6(Ipv6Addr::from(u128::from(key) << 64)),
            }
        });

        let client = addresses.into_iter().find(|address| {
            ClientSubnet::new(*address, subnet_len).is_some_and(|subnet| is_affected(&subnet))
        });
        if let Some(client) = client {
            lists.insert(prefix.value);
            found.push((client, subnet_len));
            if found.len() == CLIENTS_MAX {
                break;
            }
        }
    }
    found
}

pub fn find_routes_losing_answers<'s>(before: &'s Snapshot, after: &Snapshot) -> Vec<&'s ServiceRoute> {
    let mut cache: HashMap<_, bool> = HashMap::new();
    let is_losing = |route: &&ServiceRoute| {
        let entry = cache.entry(before.plan.choice_key(route));
        *entry.or_insert_with(|| loses_answer(before.service_view(route), after.service_view(route)))
    };
    before.plan.routes.iter().filter(|route| route.is_serving()).filter(is_losing).collect()
}

/// Describes the dynamic names that lose answers, with one string per record type: the first name and the
/// number of others.
pub fn describe_names_losing_answers(before: &Snapshot, after: &Snapshot) -> Vec<String> {
    let mut groups = collect_name_groups(&[before, after]);
    groups.retain(|group| {
        group.is_impaired && loses_answer(group.service_view(before), group.service_view(after))
    });
    let describe = |rtype: &str| {
        let is_of_type = |group: &&NameGroup| group.service_view(before).rtype_name() == rtype;
        Some(match first_name_and_remainder(groups.iter().filter(is_of_type))? {
            (name, 0) => format!("{name} {rtype}"),
            (name, others) => format!("{name} {rtype} and {others} more"),
        })
    };
    ["A", "AAAA", "CNAME"].into_iter().filter_map(describe).collect()
}

/// Returns whether some clients of a service get a healthy cluster in the state `before` but none in `after`.
fn loses_answer(before: ServiceView<'_>, after: ServiceView<'_>) -> bool {
    let has_answer = |clients| ClientAssignment::for_clients(&clients).healthy_cluster().is_some();
    after
        .clients()
        .any(|clients| !has_answer(clients) && has_answer(RouteClients { service: before, ..clients }))
}
