//! Validates dynamic zones: their keys, the records allowed in their zone files, and the clusters whose nodes
//! come from dynamic updates.
//!
//! A cluster without `node` uses the addresses that it adds by dynamic update as its nodes. A cluster that
//! has its own nodes keeps them for its services, and gets a twin cluster at the same location for the
//! dynamic addresses, so that an update never moves the clients of those services. Each name pattern with its
//! own check gets additional twins, so that the check probes only that pattern's addresses.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::parsed_config::{ParsedConfig, RawZone};
use super::secondaries;
use super::services::find_child_zone;
use crate::diagnostic::{Diagnostic, SourceSpan};
use crate::document::{ParseStatus, SpannedValue};
use crate::text::wording::format_value;
use crate::zone_config::RawService;
use crate::zone_config::dynamic::{ClusterTsigKeys, RawDynamicConfig};
use steerdns_core::authority::plan::dynamic::{DynamicService, DynamicZoneConfig, WritingCluster};
use steerdns_core::authority::plan::input::PlanInput;
use steerdns_core::authority::plan::zones::SecondariesConfig;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::wire::tsig::TsigKey;
use steerdns_core::dns::zone::record::rtype;
use steerdns_core::health::check::{HealthCheck, leaf_checks};
use steerdns_core::steering::rules::{Policy, PolicyId, RuleOrder};
use steerdns_core::steering::service::Service;
use steerdns_core::topology::cluster::{
    CLUSTERS_MAX, Cluster, ClusterId, Inventory, IpFamily, MinNodes, Node, NodeAddress, placeholder_address,
};

/// The key of the placeholder node that represents a cluster's dynamic addresses until the server knows them.
const PLACEHOLDER_NODE_KEY: &str = "written";

/// Reports clusters that have no nodes, and excludes them from further validation. Clusters that publish
/// their addresses in a dynamic zone by DNS UPDATE are exempt.
pub(super) fn require_nodes(config: &mut ParsedConfig, diagnostics: &mut Vec<Diagnostic>) {
    let dynamic = config.zones.iter().filter_map(|zone| zone.steering.dynamic.as_ref());
    let writers: HashSet<&str> =
        dynamic.flat_map(|section| &section.writer_clusters).map(|(key, _)| &*key.value).collect();
    for cluster in
        config.clusters.clusters.iter_mut().filter(|cluster| !writers.contains(&*cluster.key.value))
    {
        if let Some(missing) = cluster.missing_node_errors.take() {
            diagnostics.extend(missing);
            cluster.has_valid_nodes = false;
        }
    }
}

/// Sets `writer` on each cluster that may register addresses by DNS UPDATE. Validation needs the mark to
/// resolve cluster and node names, because it runs before [`add_dynamic_clusters`].
pub(super) fn mark_writer_clusters<'i>(
    config: &ParsedConfig,
    inventory: &'i Inventory,
) -> Cow<'i, Inventory> {
    let mut marked = Cow::Borrowed(inventory);
    for (key, _) in config
        .zones
        .iter()
        .filter_map(|zone| zone.steering.dynamic.as_ref())
        .flat_map(|section| &section.writer_clusters)
    {
        for id in inventory.ids().filter(|id| inventory.cluster(*id).has_name(&key.value)) {
            marked.to_mut().clusters[usize::from(id.0)].writer = Some(key.value.clone());
        }
    }
    marked
}

/// Returns one entry per zone, `None` for a zone without `[dynamic]`. [`add_dynamic_clusters`] adds the
/// clusters later.
pub(super) fn resolve_dynamic_zones(
    config: &ParsedConfig,
    inventory: &Inventory,
    keys: &[Arc<TsigKey>],
    secondaries: &[SecondariesConfig],
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<Option<DynamicZoneConfig>> {
    check_no_child_zones(config, diagnostics);

    let zones = config.zones.iter().zip(secondaries);
    zones
        .map(|(zone, secondaries)| resolve_dynamic_zone(zone, inventory, keys, secondaries, diagnostics))
        .collect()
}

fn resolve_dynamic_zone(
    zone: &RawZone,
    inventory: &Inventory,
    keys: &[Arc<TsigKey>],
    secondaries: &SecondariesConfig,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<DynamicZoneConfig> {
    let raw = zone.steering.dynamic.as_ref()?;
    check_only_soa_and_ns(zone, raw, diagnostics);
    check_distinct_keys(raw, secondaries, diagnostics);

    let mut resolve_keys = |key_names: &[SpannedValue<Name>]| -> Vec<Name> {
        key_names
            .iter()
            .filter_map(|name| Some(secondaries::find_tsig_key(name, keys, diagnostics)?.name.clone()))
            .collect()
    };
    // An unknown cluster is reported with the zone's service.
    let cluster = |(key, key_names): &ClusterTsigKeys| {
        let keys = resolve_keys(key_names);
        inventory.find_named(&key.value).next().map(|_| WritingCluster { key: key.value.clone(), keys })
    };
    let clusters: Vec<WritingCluster> = raw.writer_clusters.iter().filter_map(cluster).collect();
    let keys = resolve_keys(&raw.keys);

    for (key, _) in &raw.writer_clusters {
        if inventory.find_named(&key.value).any(Cluster::is_external) {
            let message = format!(
                "cluster `{}` is an external target, so it cannot publish addresses in a dynamic zone",
                format_value(&key.value)
            );
            diagnostics.push(
                Diagnostic::error(key.span.clone(), message)
                    .with_hint("use a cluster that has a `place` and no `target`"),
            );
        }
    }

    let RawDynamicConfig { networks, records_max, load_balancers, .. } = raw.clone();
    let service = |service: &RawService| DynamicService {
        pattern: service.owner.value.clone(),
        ipv6: service.common.ipv6,
        has_own_check: raw.checked_patterns.contains(&service.owner.value),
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
}

/// Reports the first record in a dynamic zone's zone file that is not an apex SOA or NS record.
fn check_only_soa_and_ns(zone: &RawZone, raw: &RawDynamicConfig, diagnostics: &mut Vec<Diagnostic>) {
    let mut records = zone.records.iter().zip(&zone.record_spans);
    let other = records
        .find(|(record, _)| record.owner != zone.origin || !matches!(record.rtype, rtype::SOA | rtype::NS));
    if let Some((_, span)) = other {
        let diagnostic = Diagnostic::error(
            span.clone(),
            "the zone file of a dynamic zone must contain only the apex SOA and NS records",
        );
        let hint = "add other records by dynamic update; nameserver hostnames must be outside this zone";
        diagnostics
            .push(diagnostic.with_related(raw.span.clone(), "dynamic updates enabled here").with_hint(hint));
    }
}

/// Reports a key that is listed twice, or that a secondary also uses. Each party needs its own, because a
/// transfer signed with an update key contains only the records that were added with that key.
fn check_distinct_keys(
    raw: &RawDynamicConfig,
    secondaries: &SecondariesConfig,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let mut first: HashMap<&Name, &SourceSpan> = HashMap::new();
    for key in raw.keys.iter().chain(raw.writer_clusters.iter().flat_map(|(_, keys)| keys)) {
        if let Some(other) = first.insert(&key.value, &key.span) {
            let diagnostic = Diagnostic::error(
                key.span.clone(),
                format!("duplicate update key `{}` in this zone", key.value),
            );
            diagnostics.push(
                diagnostic
                    .with_related(other.clone(), "also used here")
                    .with_hint("use a separate key for each cluster"),
            );
        } else if secondaries.grants.iter().any(|grant| grant.key.as_ref() == Some(&key.value)) {
            let message = format!(
                "update key `{}` is also used by a secondary; the secondary would receive an incomplete zone \
                 that contains only the records added with this key",
                key.value
            );
            diagnostics.push(Diagnostic::error(key.span.clone(), message).with_hint(
                "use a separate key for secondaries; update keys do not need to be listed in \
                 `[transfer]`",
            ));
        }
    }
}

/// Reports each configured zone whose parent zone accepts DNS UPDATE, because such a parent cannot have
/// delegations.
fn check_no_child_zones(config: &ParsedConfig, diagnostics: &mut Vec<Diagnostic>) {
    if config.zones.iter().all(|zone| zone.steering.dynamic.is_none()) {
        return;
    }
    let origins = config.zones.iter().enumerate().map(|(index, zone)| (&zone.origin, index)).collect();
    for (index, zone) in config.zones.iter().enumerate() {
        let parent_zone =
            zone.origin.parent().and_then(|parent| find_child_zone(&parent, index, &origins, config));
        let Some(parent_zone) = parent_zone.map(|origin| &config.zones[origins[origin]]) else { continue };
        if let Some(dynamic) = parent_zone.steering.dynamic.as_ref()
            && parent_zone.steering.parse_status == ParseStatus::Complete
        {
            let message = format!(
                "zone `{}` is below dynamic zone `{}`, which cannot have delegations",
                zone.origin, parent_zone.origin
            );
            diagnostics.push(
                Diagnostic::error(dynamic.span.clone(), message)
                    .with_hint("use dynamic updates only in a zone that has no child zones"),
            );
        }
    }
}

/// Sets up a cluster with a placeholder node for each cluster that may register addresses, and changes the
/// services' policies to use it. Reports an error and returns `None` if there are too many clusters.
pub(super) fn add_dynamic_clusters(parts: &mut PlanInput, diagnostics: &mut Vec<Diagnostic>) -> Option<()> {
    let PlanInput { zones, inventory, policies, checks, .. } = parts;
    // The load of dynamic names is unknown, so use the capacity of all other clusters combined, as for a CDN.
    let capacity = inventory.clusters.iter().filter_map(Cluster::max_capacity).reduce(u64::saturating_add);

    for zone in zones {
        let Some(dynamic) = &mut zone.dynamic else { continue };
        let placeholder = placeholder_node(dynamic);
        // The default service's clusters, keyed by their IDs in clusters.toml, and whether that service
        // probes each name separately.
        let mut shared = HashMap::new();
        let mut is_shared_per_name = false;

        for (index, (dynamic_service, steered)) in
            dynamic.services.iter_mut().zip(&mut zone.services).enumerate()
        {
            let is_sharing = index == 0 || !dynamic_service.has_own_check;
            let mut separate = HashMap::new();
            let ids = if is_sharing { &mut shared } else { &mut separate };
            let service = &mut steered.service;
            dynamic_service.has_probes_per_name = match dynamic_service.has_own_check {
                true => probes_depend_on_host(service, checks),
                false => is_shared_per_name,
            };
            is_shared_per_name |= index == 0 && dynamic_service.has_probes_per_name;
            for &base_id in &policies[usize::from(service.policy.0)].clusters {
                let base = inventory.cluster(base_id);
                let writer = dynamic.clusters.iter().map(|writer| &writer.key).find(|key| base.has_name(key));
                let writer = Arc::clone(writer.unwrap_or(&base.key));

                let id = match ids.get(&base_id) {
                    Some(id) => *id,
                    None => {
                        let name = if is_sharing { &zone.origin } else { &dynamic_service.pattern };
                        let twin = build_writer_cluster(inventory, base, &writer, &placeholder, capacity);
                        add_writer_cluster(inventory, base_id, twin, name, diagnostics)?
                    }
                };
                ids.insert(base_id, id);
                dynamic_service.clusters.push((writer, id));
            }
            remap_service_policy(service, policies, ids);
        }
    }
    Some(())
}

/// The node has one address in each family that the zone can serve.
fn placeholder_node(dynamic: &DynamicZoneConfig) -> Node {
    let networks = dynamic.networks.iter().map(|network| network.address());
    let all: Vec<IpAddr> = networks.chain(dynamic.load_balancers.iter().map(placeholder_address)).collect();
    let first_in_family = |family| all.iter().copied().find(|ip| IpFamily::from_address(*ip) == family);
    let addresses = IpFamily::ALL.into_iter().filter_map(first_in_family).map(NodeAddress::new).collect();
    Node::new(PLACEHOLDER_NODE_KEY, addresses)
}

/// Returns whether a service's health check sends different probes for different DNS names. It does if the
/// probes carry a host name, such as an HTTP `Host` header, and the check does not set a fixed one.
fn probes_depend_on_host(service: &Service, checks: &[Arc<HealthCheck>]) -> bool {
    service.check.into_iter().chain(service.load).flat_map(|check| leaf_checks(checks, check)).any(|id| {
        let kind = &checks[usize::from(id.0)].kind;
        let mut with_host = kind.clone();
        with_host.set_default_host("host");
        with_host != *kind
    })
}

/// Returns the cluster that holds the addresses that `writer` registers. That is `base`, or its whole site.
fn build_writer_cluster(
    inventory: &Inventory,
    base: &Cluster,
    writer: &Arc<str>,
    placeholder: &Node,
    capacity: Option<u64>,
) -> Cluster {
    let mut cluster = Cluster {
        key: Arc::clone(writer),
        nodes: vec![placeholder.clone()],
        writer: Some(Arc::clone(writer)),
        capacity,
        capacity_per_node: None,
        discovery: None,
        role: None,
        ..base.clone()
    };

    if base.part_of.as_ref() == Some(writer) {
        cluster.part_of = None;
        // An override of only one role does not apply to the site.
        if inventory.find_named(writer).any(|part| part.static_override != base.static_override) {
            cluster.static_override = None;
        }
    }
    cluster
}

/// Adds `cluster` in the place of cluster `id` if that has no configured nodes, or else under a key that is derived from
/// the zone or name pattern `name`. Reports an error and returns `None` if there are too many clusters.
fn add_writer_cluster(
    inventory: &mut Inventory,
    id: ClusterId,
    cluster: Cluster,
    name: &Name,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<ClusterId> {
    if inventory.cluster(id).nodes.is_empty() {
        inventory.clusters[usize::from(id.0)] = cluster;
        return Some(id);
    }
    if inventory.clusters.len() >= CLUSTERS_MAX {
        let message = format!(
            "too many clusters: the maximum is {CLUSTERS_MAX}, including the clusters that are \
             created automatically for dynamic zones"
        );
        diagnostics.push(Diagnostic::global_error(message));
        return None;
    }
    let key = unique_twin_key(&cluster.key, name, inventory);
    inventory.clusters.push(Cluster { key, min_nodes: MinNodes::default(), ..cluster });
    Some(ClusterId(inventory.clusters.len() as u16 - 1))
}

/// Gives `service` a copy of its policy with the cluster `ids` replaced. Does nothing if the copy would be
/// identical.
fn remap_service_policy(
    service: &mut Service,
    policies: &mut Vec<Policy>,
    ids: &HashMap<ClusterId, ClusterId>,
) {
    let policy = remap_cluster_ids(&policies[usize::from(service.policy.0)], ids);
    if policy != policies[usize::from(service.policy.0)] {
        service.policy = PolicyId(policies.len() as u16);
        // After deduplication, the key may come from another service's identical policy.
        let owner = service.owner.to_string();
        let key = if policy.key.ends_with(&owner) {
            policy.key.clone()
        } else {
            format!("{} for {owner}", policy.key).into()
        };
        policies.push(Policy { key, ..policy });
    }
}

/// Returns an unused key such as `sin-k8s` for cluster `sin` and k8s.example.com, with a number appended if
/// that is taken.
fn unique_twin_key(cluster: &str, name: &Name, inventory: &Inventory) -> Arc<str> {
    let label = name.labels().find(|label| *label != b"*").unwrap_or_default();
    let label = label.iter().filter(|byte| byte.is_ascii_alphanumeric());
    let key: String =
        cluster.chars().chain(['-']).chain(label.map(|byte| char::from(*byte))).take(58).collect();
    let keys = std::iter::once(key.clone()).chain((2..).map(|number| format!("{key}-{number}")));
    let is_free = |key: &String| inventory.clusters.iter().all(|cluster| !cluster.has_name(key));
    keys.into_iter().find(is_free).unwrap_or_default().into()
}

/// IDs that are not in `ids` are unchanged.
fn remap_cluster_ids(policy: &Policy, ids: &HashMap<ClusterId, ClusterId>) -> Policy {
    let mut policy = policy.clone();
    let rule_ids = policy.rules.iter_mut().flat_map(|rule| {
        let (RuleOrder::Prefer(clusters) | RuleOrder::Only(clusters)) = &mut rule.order;
        clusters.iter_mut().chain(&mut rule.avoid)
    });
    let share_ids =
        policy.shares.iter_mut().flat_map(|share| &mut share.groups).flat_map(|group| &mut group.clusters);
    let rtt_ids = policy.rtt_rows.iter_mut().map(|row| &mut row.cluster);
    for id in policy
        .clusters
        .iter_mut()
        .chain(&mut policy.overflow_cdns)
        .chain(rule_ids)
        .chain(share_ids)
        .chain(rtt_ids)
    {
        *id = ids.get(id).copied().unwrap_or(*id);
    }
    policy
}
