//! Probe targets: one address of a node under one check.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::check::{HealthCheck, leaf_checks};
use crate::base::ip::is_public;
use crate::dns::wire::name::Name;
use crate::topology::cluster::{CheckId, ClusterId, Inventory, IpFamily};
use crate::topology::geo::location::Prefix;

/// A target's index in the [`HealthTable`](super::state_table::HealthTable). It changes with each reload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TargetId(pub u32);

/// Identifies a target by name, which is stable across reloads.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TargetKey {
    pub cluster: Arc<str>,
    pub node: Arc<str>,
    /// The address used in DNS responses.
    pub address: IpAddr,
    pub check: Arc<str>,
}

/// What the prober needs to probe a target.
#[derive(Clone, Debug, PartialEq)]
pub struct ProbeSpec {
    pub key: TargetKey,
    pub probe_addr: SocketAddr,
    pub check: Arc<HealthCheck>,
    /// Set if clients reach the target by name. Probes then go to an address of that name, on the port of
    /// `probe_addr`.
    pub named_host: Option<Arc<NamedHost>>,
    /// See [`Cluster::part_of`](crate::topology::cluster::Cluster::part_of).
    pub site: Option<Arc<str>>,
    /// The value at which the node is full, if the check reads a load without `max`.
    pub full_load: Option<f64>,
}

/// How to resolve a target that clients reach by name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct NamedHost {
    pub name: Name,
    /// The resolvers to query. If empty, the system's are used.
    pub resolvers: Arc<[SocketAddr]>,
    /// Set if the name comes from a dynamic update: the only networks in which non-public addresses may be
    /// probed.
    pub private_networks: Option<Arc<[Prefix]>>,
}

impl NamedHost {
    /// If the name came from a dynamic update, a non-public `ip` must be in one of the allowed private
    /// networks.
    pub fn may_probe(&self, ip: IpAddr) -> bool {
        let ip = ip.to_canonical();
        let is_listed = |networks: &Arc<[Prefix]>| networks.iter().any(|network| network.contains(ip));
        is_public(ip) || self.private_networks.as_ref().is_none_or(is_listed)
    }
}

impl ProbeSpec {
    /// Returns the key under which clusters.toml defines the target's cluster.
    pub fn site_key(&self) -> &str {
        self.site.as_ref().unwrap_or(&self.key.cluster)
    }

    /// Returns whether `other` has the same key and sends the same probe. Intervals and thresholds may
    /// differ.
    pub(crate) fn is_same_target(&self, other: &ProbeSpec) -> bool {
        self.key == other.key && self.has_same_probe(other)
    }

    /// Returns whether `other` sends the same kind of probe to the same address and port, so that a verdict
    /// on one applies to the other.
    pub(crate) fn has_same_probe(&self, other: &ProbeSpec) -> bool {
        self.probe_addr == other.probe_addr
            && self.check.kind == other.check.kind
            && self.check.proxy_protocol == other.check.proxy_protocol
            && self.named_host == other.named_host
    }

    /// Formats the address used in DNS responses, or the host name if clients reach the node by name.
    pub fn format_address(&self) -> String {
        self.named_host.as_ref().map_or_else(|| self.key.address.to_string(), |host| host.name.to_string())
    }

    pub fn format_probe_endpoint(&self) -> String {
        let format_named = |host: &Arc<NamedHost>| {
            format!("{}:{}", host.name.to_string().trim_end_matches('.'), self.probe_addr.port())
        };
        self.named_host.as_ref().map_or_else(|| self.probe_addr.to_string(), format_named)
    }
}

/// A probe target: one address of a node under one check.
#[derive(Clone, Debug, PartialEq)]
pub struct ProbeTarget {
    pub cluster: ClusterId,
    /// The node's index in [`Cluster::nodes`](crate::topology::cluster::Cluster::nodes).
    pub node: u16,
    /// The address's index among the [`Cluster::members`](crate::topology::cluster::Cluster::members) of its
    /// family, 0..128. This is its bit in masks.
    pub member: u8,
    pub check: CheckId,
    /// Whether the node comes from an inventory, and so is not used before its first successful check.
    pub is_discovered: bool,
    /// The target's key and how it is probed. This part is stable across reloads.
    pub spec: Arc<ProbeSpec>,
}

impl ProbeTarget {
    /// Returns the family of the address used in DNS responses. The probed address may belong to the other
    /// family.
    pub fn family(&self) -> IpFamily {
        IpFamily::from_address(self.spec.key.address)
    }
}

/// Returns the state that each `new` target inherits in a reload: that of the `old` target with the same key
/// if it has the same probe, or else of any other that has, since the reload may have renamed it. Each old
/// state is used at most once.
pub(crate) fn carry_over_state<'t, T>(
    old: impl Iterator<Item = (Arc<ProbeSpec>, T)>,
    new: impl Iterator<Item = &'t Arc<ProbeSpec>> + Clone,
) -> Vec<Option<T>> {
    let mut by_key: HashMap<TargetKey, (Arc<ProbeSpec>, T)> =
        old.map(|(spec, state)| (spec.key.clone(), (spec, state))).collect();
    let take_by_key = |spec: &Arc<ProbeSpec>| {
        let is_same = by_key.get(&spec.key).is_some_and(|(old, _)| old.is_same_target(spec));
        is_same.then(|| by_key.remove(&spec.key)).flatten().map(|(_, state)| state)
    };
    let mut states: Vec<Option<T>> = new.clone().map(take_by_key).collect();
    let mut by_probe_addr: HashMap<SocketAddr, Vec<(Arc<ProbeSpec>, T)>> = HashMap::new();
    for unmatched in by_key.into_values() {
        by_probe_addr.entry(unmatched.0.probe_addr).or_default().push(unmatched);
    }
    for (spec, new_state) in new.zip(&mut states).filter(|(_, new_state)| new_state.is_none()) {
        let Some(unmatched) = by_probe_addr.get_mut(&spec.probe_addr) else { continue };
        let position = unmatched.iter().position(|(old, _)| old.has_same_probe(spec));
        *new_state = position.map(|index| unmatched.swap_remove(index).1);
    }
    states
}

/// Builds a target for every address of each cluster under its check or that check's components, without
/// duplicates.
pub(crate) fn build_targets(
    inventory: &Inventory,
    checks: &[Arc<HealthCheck>],
    pairs: impl IntoIterator<Item = (ClusterId, CheckId)>,
) -> Vec<ProbeTarget> {
    let pairs = pairs.into_iter();
    let mut pairs: Vec<_> = pairs
        .flat_map(|(cluster, check)| leaf_checks(checks, check).into_iter().map(move |id| (cluster, id)))
        .collect();
    pairs.sort_unstable();
    pairs.dedup();
    pairs
        .into_iter()
        .flat_map(|(cluster, check)| build_cluster_targets(inventory, checks, cluster, check))
        .collect()
}

fn build_cluster_targets(
    inventory: &Inventory,
    checks: &[Arc<HealthCheck>],
    cluster: ClusterId,
    check: CheckId,
) -> Vec<ProbeTarget> {
    let site = inventory.cluster(cluster);
    let health_check = &checks[usize::from(check.0)];

    let mut member_counts = [0u8; 2];
    let mut targets = Vec::new();
    for (node, node_index) in site.nodes.iter().zip(0u16..) {
        let needs_full_load = health_check.kind.load_source().is_some_and(|source| source.max.is_none());
        let full_load = if needs_full_load { site.full_load(node) } else { None };

        for address in &node.addresses {
            let member = &mut member_counts[usize::from(address.ip.is_ipv6())];
            let key = TargetKey {
                cluster: site.key.clone(),
                node: node.key.clone(),
                address: address.ip,
                check: health_check.key.clone(),
            };
            let probe_addr = address.probe_endpoint(&health_check.key, health_check.port);
            let spec = Arc::new(ProbeSpec {
                key,
                probe_addr,
                check: health_check.clone(),
                named_host: None,
                site: site.part_of.clone(),
                full_load,
            });

            let is_discovered = node.origin.is_discovered();
            targets.push(ProbeTarget {
                cluster,
                node: node_index,
                member: *member,
                check,
                is_discovered,
                spec,
            });
            *member += 1;
        }
    }
    targets
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::check::CheckKind;
    use crate::topology::cluster::{Cluster, Node, NodeAddress};
    use crate::topology::geo::location::GeoPoint;

    fn make_address(ip: &str) -> NodeAddress {
        NodeAddress::new(ip.parse().unwrap())
    }

    fn make_check(key: &str, port: u16) -> Arc<HealthCheck> {
        Arc::new(HealthCheck::new(key, CheckKind::Tcp, port))
    }

    fn two_node_inventory() -> Inventory {
        let probed_elsewhere = NodeAddress {
            probe_ip: "10.0.0.12".parse().unwrap(),
            probe_port: Some(9),
            ..make_address("192.0.2.12")
        };
        let nodes = vec![
            Node::new("sin-1", vec![make_address("192.0.2.11"), make_address("2001:db8::11")]),
            Node::new("sin-2", vec![probed_elsewhere, make_address("2001:db8::12")]),
        ];
        let location = GeoPoint::new(1.35, 103.82).unwrap();
        let sin = Cluster::new("sin", location, nodes);
        Inventory { clusters: vec![sin] }
    }

    #[test]
    fn members_are_counted_per_family_as_the_cluster_counts_them() {
        let inventory = two_node_inventory();
        let all = build_targets(&inventory, &[make_check("ingest", 1935)], [(ClusterId(0), CheckId(0))]);
        for family in IpFamily::ALL {
            let expected: Vec<_> = inventory.clusters[0].members(family).map(|(_, a)| a.ip).collect();
            let actual: Vec<_> = all.iter().filter(|t| t.family() == family).collect();
            assert_eq!(actual.len(), expected.len());
            for target in actual {
                assert_eq!(target.spec.key.address, expected[usize::from(target.member)]);
            }
        }
    }

    #[test]
    fn address_is_probed_at_its_own_endpoint_or_else_on_the_check_port() {
        let all =
            build_targets(&two_node_inventory(), &[make_check("ingest", 1935)], [(ClusterId(0), CheckId(0))]);
        let endpoints: Vec<_> = all.iter().map(|t| t.spec.probe_addr.to_string()).collect();
        assert_eq!(
            endpoints,
            ["192.0.2.11:1935", "[2001:db8::11]:1935", "10.0.0.12:9", "[2001:db8::12]:1935"]
        );
    }

    #[test]
    fn per_check_probe_endpoint_applies_only_to_that_check() {
        let mut inventory = two_node_inventory();
        let forwarded = &mut inventory.clusters[0].nodes[1].addresses[0];
        forwarded.check_endpoints = vec![("ingest".into(), "10.0.0.13".parse().unwrap(), Some(20_001))];
        let endpoint = |check| {
            let checks = [check];
            let all = build_targets(&inventory, &checks, [(ClusterId(0), CheckId(0))]);
            all[2].spec.probe_addr.to_string()
        };
        assert_eq!(
            [endpoint(make_check("ingest", 1935)), endpoint(make_check("edge", 80))],
            ["10.0.0.13:20001", "10.0.0.12:9"]
        );
    }

    #[test]
    fn duplicate_pair_is_probed_once() {
        let pair = (ClusterId(0), CheckId(1));
        let all = build_targets(
            &two_node_inventory(),
            &[make_check("ingest", 1935), make_check("edge", 80)],
            [pair, pair],
        );
        assert_eq!(all.len(), 4);
        assert!(all.iter().all(|t| &*t.spec.key.check == "edge"));
    }
}
