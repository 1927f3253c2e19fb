//! Completes the clusters whose nodes come from an inventory, and rejects settings that need to know all nodes
//! when the configuration is loaded.

use std::net::IpAddr;
use std::sync::Arc;

use super::parsed_config::ParsedConfig;
use crate::clusters::discovery::RawDiscovery;
use crate::diagnostic::{Diagnostic, SourceSpan};
use crate::read::secrets;
use steerdns_core::authority::plan::input::PlanInput;
use steerdns_core::steering::svcb_srv::BindingRecords;
use steerdns_core::topology::cluster::{Cluster, Inventory, IpFamily, Node, NodeAddress, NodeOrigin};
use steerdns_core::topology::discovery::{DiscoverySource, NodeDiscovery};

/// The key of the first placeholder node of a cluster that has an inventory.
const PLACEHOLDER_NODE_KEY: &str = "inventory";

/// Adds the bearer token, the root certificates, and placeholder nodes that the server replaces at runtime.
pub(super) fn complete_inventories(
    config: &ParsedConfig,
    clusters: &mut Inventory,
    diagnostics: &mut Vec<Diagnostic>,
) {
    for (raw, cluster) in config.clusters.clusters.iter().zip(&mut clusters.clusters) {
        let Some(raw) = &raw.discovery else { continue };
        let discovery = resolve_discovery(raw, config, diagnostics);
        add_placeholder_nodes(cluster, &discovery);
        cluster.discovery = Some(Arc::new(discovery));
    }
}

/// Reports records that would not follow changes to an inventory: SRV records, which need node hostnames, and
/// the fixed addresses that secondaries get by default.
pub(super) fn check_inventory_services(
    input: &PlanInput,
    service_spans: &[SourceSpan],
    diagnostics: &mut Vec<Diagnostic>,
) {
    let mut spans = service_spans.iter();
    for zone in &input.zones {
        let mut is_frozen = !zone.secondaries.grants.is_empty() && !zone.secondaries.follows_health;
        for (steered, span) in zone.services.iter().zip(spans.by_ref()) {
            let policy = &input.policies[usize::from(steered.service.policy.0)];
            let ids = policy.clusters.iter().copied().chain(steered.service.all_down.fallback_cluster());
            let mut clusters = ids.map(|id| input.inventory.cluster(id));
            let Some(cluster) = clusters.find(|cluster| cluster.discovery.is_some()) else { continue };
            if steered.bindings.iter().any(|(_, _, form, _)| matches!(form, BindingRecords::Srv { .. })) {
                let message = format!(
                    "`srv` requires a hostname for each node, but the nodes from the inventory of cluster \
                     `{}` have none",
                    cluster.key
                );
                let hint = "remove `srv`, or limit the service to clusters without an `inventory`";
                diagnostics.push(Diagnostic::error(span.clone(), message).with_hint(hint));
            }
            // One error per zone is enough.
            if std::mem::take(&mut is_frozen) {
                let message = format!(
                    "the secondaries of zone {} would not receive the nodes from the inventory of cluster `{}`",
                    zone.origin, cluster.key
                );
                let hint = "set `export = \"health\"` in the zone's `.toml` file";
                diagnostics.push(Diagnostic::error(span.clone(), message).with_hint(hint));
            }
        }
    }
}

/// Adds the bearer token and the root certificates. Unreadable files have already been reported.
fn resolve_discovery(
    raw: &RawDiscovery,
    config: &ParsedConfig,
    diagnostics: &mut Vec<Diagnostic>,
) -> NodeDiscovery {
    let mut discovery = raw.settings.clone();
    if let DiscoverySource::Url(endpoint) = &mut discovery.source {
        endpoint.roots =
            raw.roots.as_ref().and_then(|path| config.includes.certificates.get(&path.value)).cloned();
        if let Some(path) = &raw.token_file
            && let Some(token) = config.includes.parse_secret(path, secrets::parse_bearer_token, diagnostics)
        {
            endpoint.headers.push(("Authorization".into(), format!("Bearer {token}")));
        }
    }
    discovery
}

/// Adds nodes until the cluster has `min_nodes` in each family that the inventory may contain. Maps,
/// expectations and lints then treat it as up, whatever the inventory lists.
fn add_placeholder_nodes(cluster: &mut Cluster, discovery: &NodeDiscovery) {
    for family in IpFamily::ALL {
        let is_in_family = |ip: IpAddr| IpFamily::from_address(ip) == family;
        let mut networks = discovery.networks.iter().map(|network| network.address());
        let Some(first) = networks.find(|ip| is_in_family(*ip)) else { continue };
        let has_family = |node: &&Node| node.addresses.iter().any(|address| is_in_family(address.ip));
        let missing = usize::from(cluster.min_nodes.count)
            .saturating_sub(cluster.nodes.iter().filter(has_family).count());
        let addresses = (0..=u16::MAX).map(|offset| match first {
            IpAddr::V4(v4) => IpAddr::V4(u32::from(v4).wrapping_add(offset.into()).into()),
            IpAddr::V6(v6) => IpAddr::V6(u128::from(v6).wrapping_add(offset.into()).into()),
        });
        let addresses = addresses.filter(|ip| cluster.members(family).all(|(_, address)| address.ip != *ip));
        let numbered = (2..=u16::MAX).map(|number| format!("{PLACEHOLDER_NODE_KEY}-{number}"));
        let keys = std::iter::once(PLACEHOLDER_NODE_KEY.to_owned())
            .chain(numbered)
            .filter(|key| cluster.nodes.iter().all(|node| !node.key.eq_ignore_ascii_case(key)));
        let placeholders: Vec<Node> = keys
            .zip(addresses)
            .take(missing)
            .map(|(key, ip)| Node {
                origin: NodeOrigin::Placeholder,
                ..Node::new(&key, vec![NodeAddress::new(ip)])
            })
            .collect();
        cluster.nodes.extend(placeholders);
    }
}
