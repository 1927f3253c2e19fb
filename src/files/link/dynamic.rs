//! Dynamic zones: their keys, what their files may hold, and the clusters whose nodes are the written addresses.
//!
//! A cluster without `node` gets the addresses that it writes as its nodes. A cluster with nodes of its own keeps them for its services, and
//! gets a twin at the same place for the written ones, so that no update moves a client of those services. Each name pattern with its own check
//! gets further twins, so that only its addresses are probed by that check.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::secondaries;
use super::services::nested;
use super::world::{World, WrittenZone};
use crate::dns::wire::name::Name;
use crate::dns::wire::tsig::TsigKey;
use crate::dns::zone::record::rtype;
use crate::files::document::{Wholeness, Written};
use crate::files::issue::{At, Issue};
use crate::files::steering::WrittenService;
use crate::files::steering::dynamic::{ClusterKeys, WrittenDynamic};
use crate::files::text::words::shown;
use crate::health::check::{HealthCheck, leaf_checks};
use crate::places::cluster::{
    CLUSTERS_MAX, Cluster, ClusterId, Inventory, IpFamily, Node, NodeAddress, placeholder_address,
};
use crate::serving::plan::dynamic::{DynamicService, DynamicZoneConfig, WritingCluster};
use crate::serving::plan::input::PlanInput;
use crate::serving::plan::zones::SecondariesConfig;
use crate::steering::rules::{Policy, PolicyId, RuleOrder};
use crate::steering::service::Service;

/// The key of the node that stands for a cluster's written addresses until a server knows them.
const STAND_IN: &str = "written";

/// Reports clusters without nodes that write no zone, which are then left out of further checks.
pub(super) fn require_nodes(world: &mut World, issues: &mut Vec<Issue>) {
    let dynamic = world.zones.iter().filter_map(|zone| zone.steering.dynamic.as_ref());
    let writing: HashSet<&str> = dynamic.flat_map(|of| &of.from).map(|(key, _)| &*key.value).collect();
    for cluster in world.clusters.clusters.iter_mut().filter(|cluster| !writing.contains(&*cluster.key.value))
    {
        if let Some(missing) = cluster.no_nodes.take() {
            issues.extend(missing);
            cluster.is_whole = false;
        }
    }
}

/// The inventory in which clusters that write are marked as such, for names that are resolved before [`seat`].
pub(super) fn with_writers<'i>(world: &World, inventory: &'i Inventory) -> Cow<'i, Inventory> {
    let mut marked = Cow::Borrowed(inventory);
    for (key, _) in
        world.zones.iter().filter_map(|zone| zone.steering.dynamic.as_ref()).flat_map(|of| &of.from)
    {
        if let Some(id) = inventory.find_id(&key.value) {
            marked.to_mut().clusters[usize::from(id.0)].writer = Some(key.value.clone());
        }
    }
    marked
}

/// `[dynamic]` of each zone. Its services have no clusters until [`seat`].
pub(super) fn resolve(
    world: &World,
    inventory: &Inventory,
    keys: &[Arc<TsigKey>],
    secondaries: &[SecondariesConfig],
    issues: &mut Vec<Issue>,
) -> Vec<Option<DynamicZoneConfig>> {
    zones_below(world, issues);
    let of = |(zone, secondaries): (&WrittenZone, &SecondariesConfig)| {
        let written = zone.steering.dynamic.as_ref()?;
        only_soa_and_ns(zone, written, issues);
        distinct(written, secondaries, issues);
        let mut known = |names: &[Written<Name>]| -> Vec<Name> {
            names
                .iter()
                .filter_map(|name| Some(secondaries::known(name, keys, issues)?.name.clone()))
                .collect()
        };
        // The zone's service reports an unknown cluster.
        let cluster = |(key, names): &ClusterKeys| {
            let keys = known(names);
            inventory.find_id(&key.value).map(|_| WritingCluster { key: key.value.clone(), keys })
        };
        let clusters: Vec<WritingCluster> = written.from.iter().filter_map(cluster).collect();
        let keys = known(&written.keys);
        for (key, _) in &written.from {
            if inventory.find_id(&key.value).is_some_and(|id| inventory.cluster(id).target.is_some()) {
                let what = format!("`{}` is reached by name, and so writes no addresses", shown(&key.value));
                issues.push(
                    Issue::error(key.at.clone(), what)
                        .remedy("name a cluster with a `place` and no `target`"),
                );
            }
        }
        let WrittenDynamic { networks, records_max, load_balancers, .. } = written.clone();
        let service = |service: &WrittenService| DynamicService {
            pattern: service.owner.value.clone(),
            ipv6: service.ipv6,
            has_own_check: written.checked_patterns.contains(&service.owner.value),
            has_probes_per_name: false,
            clusters: Vec::new(),
            routes: [None; 2],
        };
        Some(DynamicZoneConfig {
            keys,
            clusters,
            networks,
            records_max,
            apex_records: zone.records.clone(),
            load_balancers,
            services: zone.steering.services.iter().map(service).collect(),
        })
    };
    world.zones.iter().zip(secondaries).map(of).collect()
}

/// Reports records beside SOA and NS in the master file of a dynamic zone.
fn only_soa_and_ns(zone: &WrittenZone, written: &WrittenDynamic, issues: &mut Vec<Issue>) {
    let mut records = zone.records.iter().zip(&zone.records_at);
    let other = records
        .find(|(record, _)| record.owner != zone.origin || !matches!(record.rtype, rtype::SOA | rtype::NS));
    if let Some((_, at)) = other {
        let issue = Issue::error(
            at.clone(),
            "the master file of a dynamic zone has only the SOA and NS records of its apex",
        );
        let remedy = "write other records by UPDATE, and give the nameservers names outside this zone";
        issues.push(issue.also(written.at.clone(), "dynamic by this").remedy(remedy));
    }
}

/// Reports a key that has two roles: each sees other records.
fn distinct(written: &WrittenDynamic, secondaries: &SecondariesConfig, issues: &mut Vec<Issue>) {
    let mut first: HashMap<&Name, &At> = HashMap::new();
    for key in written.keys.iter().chain(written.from.iter().flat_map(|(_, keys)| keys)) {
        if let Some(other) = first.insert(&key.value, &key.at) {
            let issue = Issue::error(key.at.clone(), format!("key `{}` writes this zone already", key.value));
            issues.push(issue.also(other.clone(), "as this").remedy("give each cluster a key of its own"));
        } else if secondaries.grants.iter().any(|grant| grant.key.as_ref() == Some(&key.value)) {
            let what = format!(
                "key `{}` is a secondary's, too, but its transfers have only what it wrote",
                key.value
            );
            issues.push(
                Issue::error(key.at.clone(), what)
                    .remedy("a key that writes needs no `[transfer]`; give secondaries another"),
            );
        }
    }
}

/// Reports zones directly below a dynamic zone, which has no delegations.
fn zones_below(world: &World, issues: &mut Vec<Issue>) {
    if world.zones.iter().all(|zone| zone.steering.dynamic.is_none()) {
        return;
    }
    let origins = world.zones.iter().enumerate().map(|(at, zone)| (&zone.origin, at)).collect();
    for (at, zone) in world.zones.iter().enumerate() {
        let above = zone.origin.parent().and_then(|parent| nested(&parent, at, &origins, world));
        let Some(above) = above.map(|origin| &world.zones[origins[origin]]) else { continue };
        if let Some(dynamic) =
            above.steering.dynamic.as_ref().filter(|_| above.steering.wholeness == Wholeness::Whole)
        {
            let what = format!(
                "the zone `{}` is below `{}`, and a dynamic zone has no delegations",
                zone.origin, above.origin
            );
            issues.push(Issue::error(dynamic.at.clone(), what).remedy("give the machines a zone beside it"));
        }
    }
}

/// Gives each writing cluster its places in the inventory with a stand-in node, and each service of a dynamic zone a policy over these.
pub(super) fn seat(parts: &mut PlanInput, issues: &mut Vec<Issue>) -> Option<()> {
    let PlanInput { zones, inventory, policies, checks, .. } = parts;
    // As large as all others together, like a CDN: the load of dynamic names is not known.
    let capacity =
        inventory.clusters.iter().filter_map(|cluster| cluster.capacity).reduce(u64::saturating_add);
    for zone in zones {
        let Some(dynamic) = &mut zone.dynamic else { continue };
        let stand_in = stand_in(dynamic);
        // The clusters of the default service by their ids in clusters.toml, and whether it has probes per name.
        let (mut shared, mut is_shared_per_name) = (HashMap::new(), false);
        for (number, (own, steered)) in dynamic.services.iter_mut().zip(&mut zone.services).enumerate() {
            let is_sharing = number == 0 || !own.has_own_check;
            let mut separate = HashMap::new();
            let ids = if is_sharing { &mut shared } else { &mut separate };
            let service = &mut steered.service;
            own.has_probes_per_name = match own.has_own_check {
                true => takes_host(service, checks),
                false => is_shared_per_name,
            };
            is_shared_per_name |= number == 0 && own.has_probes_per_name;
            for &of_file in &policies[usize::from(service.policy.0)].clusters {
                let id = match ids.get(&of_file) {
                    Some(id) => *id,
                    None => {
                        let name = if is_sharing { &zone.origin } else { &own.pattern };
                        add_writer(inventory, of_file, name, (&stand_in, capacity), issues)?
                    }
                };
                ids.insert(of_file, id);
                own.clusters.push((Arc::clone(&inventory.cluster(of_file).key), id));
            }
            renumber_policy(service, policies, ids);
        }
    }
    Some(())
}

/// The node that a writing cluster has in the files, with an address of each family that the zone can serve.
fn stand_in(dynamic: &DynamicZoneConfig) -> Node {
    let networks = dynamic.networks.iter().map(|network| network.address());
    let all: Vec<IpAddr> = networks.chain(dynamic.load_balancers.iter().map(placeholder_address)).collect();
    let of = |family| all.iter().copied().find(|ip| IpFamily::from_address(*ip) == family);
    let addresses = IpFamily::ALL.into_iter().filter_map(of).map(NodeAddress::new).collect();
    Node { key: STAND_IN.into(), addresses, weight: 1, static_override: None }
}

/// Whether the probes of a service's check would differ by name: they send a host name, and the check sets none.
fn takes_host(service: &Service, checks: &[Arc<HealthCheck>]) -> bool {
    service.check.into_iter().flat_map(|check| leaf_checks(checks, check)).any(|id| {
        let kind = &checks[usize::from(id.0)].kind;
        let mut named = kind.clone();
        named.set_default_host("host");
        named != *kind
    })
}

/// Gives a cluster of clusters.toml a place for written nodes: its own if it has no nodes, else a twin that is named after `name`.
fn add_writer(
    inventory: &mut Inventory,
    id: ClusterId,
    name: &Name,
    (stand_in, capacity): (&Node, Option<u64>),
    issues: &mut Vec<Issue>,
) -> Option<ClusterId> {
    let of_file = inventory.cluster(id);
    let (nodes, writer) = (vec![stand_in.clone()], Some(Arc::clone(&of_file.key)));
    let cluster = Cluster { nodes, writer, capacity, ..of_file.clone() };
    if of_file.nodes.is_empty() {
        inventory.clusters[usize::from(id.0)] = cluster;
        return Some(id);
    }
    if inventory.clusters.len() >= CLUSTERS_MAX {
        let what =
            format!("with those that write dynamic zones, there are more than {CLUSTERS_MAX} clusters");
        issues.push(Issue::of_all(what));
        return None;
    }
    let key = twin_key(&cluster.key, name, inventory);
    inventory.clusters.push(Cluster { key, min_nodes: 1, ..cluster });
    Some(ClusterId(inventory.clusters.len() as u16 - 1))
}

/// Gives a service a policy whose clusters have other ids.
fn renumber_policy(service: &mut Service, policies: &mut Vec<Policy>, ids: &HashMap<ClusterId, ClusterId>) {
    let policy = renumbered(&policies[usize::from(service.policy.0)], ids);
    if policy != policies[usize::from(service.policy.0)] {
        service.policy = PolicyId(policies.len() as u16);
        // An equal policy of another service may have lent its key.
        let owner = service.owner.to_string();
        let key = if policy.key.ends_with(&owner) {
            policy.key.clone()
        } else {
            format!("{} for {owner}", policy.key).into()
        };
        policies.push(Policy { key, ..policy });
    }
}

/// The key of a cluster's twin for a zone or a name pattern: `sin-k8s` for `sin` and k8s.example.com, with a number where a cluster has
/// that key.
fn twin_key(cluster: &str, name: &Name, inventory: &Inventory) -> Arc<str> {
    let label = name.labels().find(|label| *label != b"*").unwrap_or_default();
    let label = label.iter().filter(|octet| octet.is_ascii_alphanumeric());
    let key: String =
        cluster.chars().chain(['-']).chain(label.map(|octet| char::from(*octet))).take(58).collect();
    let keys = std::iter::once(key.clone()).chain((2..).map(|number| format!("{key}-{number}")));
    let is_free =
        |key: &String| inventory.clusters.iter().all(|cluster| !cluster.key.eq_ignore_ascii_case(key));
    keys.into_iter().find(is_free).unwrap_or_default().into()
}

/// A policy whose clusters have other ids.
fn renumbered(policy: &Policy, ids: &HashMap<ClusterId, ClusterId>) -> Policy {
    let mut policy = policy.clone();
    let of_rules = policy.rules.iter_mut().flat_map(|rule| {
        let (RuleOrder::Prefer(clusters) | RuleOrder::Only(clusters)) = &mut rule.order;
        clusters
    });
    let of_shares =
        policy.shares.iter_mut().flat_map(|share| &mut share.groups).flat_map(|group| &mut group.clusters);
    let of_rows = policy.rtt_rows.iter_mut().map(|row| &mut row.cluster);
    for id in policy.clusters.iter_mut().chain(of_rules).chain(of_shares).chain(of_rows) {
        *id = ids.get(id).copied().unwrap_or(*id);
    }
    policy
}
