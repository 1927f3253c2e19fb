//! Validates the `probe` setting of nodes: the checks that it names, and ports that several checks share.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::ids::KeyIndex;
use super::parsed_config::ParsedConfig;
use super::policies::PolicyTable;
use super::services::ResolvedService;
use crate::diagnostic::Diagnostic;
use crate::text::wording::format_value;
use steerdns_core::health::check::{CheckKind, HealthCheck, leaf_checks};
use steerdns_core::topology::cluster::{CheckId, Cluster, ClusterId, Inventory, NodeAddress};

/// Reports unknown or composite checks, and adds a note if checks for different ports all go to one probe
/// port.
pub(super) fn check_probe_overrides(
    config: &ParsedConfig,
    key_index: &KeyIndex<'_>,
    (inventory, checks): (&Inventory, &[Arc<HealthCheck>]),
    policies: &PolicyTable<'_>,
    services: &[ResolvedService<'_>],
    diagnostics: &mut Vec<Diagnostic>,
) {
    let nodes = config.clusters.clusters.iter().flat_map(|cluster| &cluster.nodes);
    for key in nodes.flat_map(|node| &node.probe_checks) {
        let check = key_index.resolve_check(key, diagnostics).map(|id| &checks[usize::from(id.0)]);
        if check.is_some_and(|check| matches!(check.kind, CheckKind::Composite(_))) {
            let message = format!(
                "health check `{}` is a composite check and sends no probes of its own",
                format_value(&key.value)
            );
            diagnostics
                .push(Diagnostic::error(key.span.clone(), message).with_hint("list the sub-checks instead"));
        }
    }
    diagnostics.extend(find_stray_private_address(config));

    let mut addresses =
        inventory.clusters.iter().flat_map(|cluster| &cluster.nodes).flat_map(|node| &node.addresses);
    if addresses.all(|address| address.probe_port.is_none()) {
        return;
    }

    // Thousands of services share a few policies and checks, so deduplicate them first.
    let choices = services
        .iter()
        .map(|service| (service.policy_index, service.check, service.load, service.fallback()));
    let mut probed: BTreeMap<ClusterId, BTreeSet<CheckId>> = BTreeMap::new();
    for (policy, check, load, fallback) in choices.collect::<HashSet<_>>() {
        let Some(policy) = policy.map(|index| &policies.all[index].policy) else { continue };
        for id in policy.clusters.iter().copied().chain(fallback) {
            let check = check.or(inventory.cluster(id).check);
            probed
                .entry(id)
                .or_default()
                .extend(check.into_iter().chain(load).flat_map(|id| leaf_checks(checks, id)));
        }
    }

    for (id, ids) in probed {
        let checks: Vec<&HealthCheck> = ids.iter().map(|id| &*checks[usize::from(id.0)]).collect();
        diagnostics.extend(find_shared_probe_port(config, id, inventory.cluster(id), &checks));
    }
}

/// Returns a note about the first private address without `probe`, unless most nodes are in private networks.
fn find_stray_private_address(config: &ParsedConfig) -> Option<Diagnostic> {
    let clusters = config.clusters.clusters.iter().filter(|cluster| cluster.target.is_none());
    let mut private = Vec::new();
    let mut public_count = 0;
    for raw in clusters.flat_map(|cluster| &cluster.nodes) {
        for (address, span) in raw.node.addresses.iter().zip(&raw.address_spans) {
            match address.ip {
                IpAddr::V4(ip) if ip.is_private() => private.push((raw, ip, span)),
                IpAddr::V4(ip) if !ip.is_loopback() => public_count += 1,
                _ => {}
            }
        }
    }
    if private.len() > public_count {
        return None;
    }

    let (raw, ip, span) = private.into_iter().find(|(raw, ..)| raw.probe_span.is_none())?;
    let message = format!(
        "node `{}` has the private address `{ip}`, which clients on the Internet cannot reach even if its \
         health check passes",
        format_value(&raw.node.key)
    );
    let hint = format!("list the address that clients use in `addresses`, and set `probe = [\"{ip}\"]`");
    Some(Diagnostic::note(span.clone(), message).with_hint(hint))
}

/// Returns a note about the first node that redirects checks for different ports to one, because the failure
/// of one service port could then go unnoticed.
fn find_shared_probe_port(
    config: &ParsedConfig,
    id: ClusterId,
    cluster: &Cluster,
    checks: &[&HealthCheck],
) -> Option<Diagnostic> {
    // This does not affect checks without a port, such as `icmp`.
    let shared_port = |address: &NodeAddress| {
        let uses_probe_port = |check: &&&HealthCheck| {
            check.port != 0 && address.check_endpoints.iter().all(|(key, ..)| *key != check.key)
        };
        let sharing: Vec<&HealthCheck> = checks.iter().filter(uses_probe_port).copied().collect();
        let ports: BTreeSet<u16> = sharing.iter().map(|check| check.port).collect();
        (ports.len() > 1).then_some((address.probe_port?, sharing))
    };
    let (node, (port, sharing)) = cluster
        .nodes
        .iter()
        .enumerate()
        .find_map(|(index, node)| Some((index, node.addresses.iter().find_map(shared_port)?)))?;
    let raw = &config.clusters.clusters[usize::from(id.0)].nodes[node];
    let key = format_value(&raw.node.key);
    let descriptions = sharing.iter().map(|check| format!("`{}` (port {})", check.key, check.port));
    let message = format!(
        "health checks {} share probe port {port} on node `{key}`, so the failure of a single service port \
         can go undetected",
        descriptions.collect::<Vec<_>>().join(" and ")
    );
    let suggestions =
        sharing.iter().map(|check| format!("{} = \"{}:…\"", check.key, raw.node.addresses[0].probe_ip));
    let hint = format!(
        "set a probe port for each health check, as in `probe = {{ {} }}`",
        suggestions.collect::<Vec<_>>().join(", ")
    );
    Some(Diagnostic::note(raw.probe_span.clone()?, message).with_hint(hint))
}
