//! Targets: one address of a node under one check.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::check::{Check, probing};
use crate::dns::wire::name::Name;
use crate::places::cluster::{CheckId, ClusterId, Inventory, IpFamily};
use crate::places::geo::location::Prefix;

/// A target's index in the [`Board`](super::board::Board); it changes with each load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TargetId(pub u32);

/// The name of a target; stable over reloads.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TargetKey {
    /// The cluster's key.
    pub cluster: Arc<str>,
    /// The node's key.
    pub node: Arc<str>,
    /// The address in the answers.
    pub address: IpAddr,
    /// The check's key.
    pub check: Arc<str>,
}

/// What a prober needs to know about a target.
#[derive(Clone, Debug, PartialEq)]
pub struct Aim {
    /// The target's name.
    pub key: TargetKey,
    /// The probed address and port.
    pub probe: SocketAddr,
    /// How the target is probed.
    pub check: Arc<Check>,
    /// For a target that clients reach by name: probes go to an address of that name, and to the port of `probe`.
    pub by_name: Option<Arc<ByName>>,
}

/// How to find the addresses of a target that clients reach by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ByName {
    /// The name.
    pub name: Name,
    /// The resolvers to ask; empty: those of the system.
    pub resolvers: Arc<[SocketAddr]>,
    /// If the name comes from a dynamic update: the only networks in which addresses that are not public may be probed.
    pub private_networks: Option<Arc<[Prefix]>>,
}

impl ByName {
    /// Whether probes may go to an address of the name.
    pub fn may_probe(&self, ip: IpAddr) -> bool {
        let ip = ip.to_canonical();
        let is_listed = |networks: &Arc<[Prefix]>| networks.iter().any(|network| network.contains(ip));
        is_public(ip) || self.private_networks.as_ref().is_none_or(is_listed)
    }
}

/// Whether an address is neither private, loopback, link-local nor multicast. Documentation addresses count as public.
fn is_public(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(v4) => {
            // RFC 6890: "this network", shared address space, protocol assignments, benchmarking, multicast and reserved.
            let is_special = matches!(
                v4.octets(),
                [0 | 224.., ..] | [100, 64..=127, ..] | [192, 0, 0, _] | [198, 18 | 19, ..]
            );
            !(is_special || v4.is_private() || v4.is_loopback() || v4.is_link_local())
        }
        IpAddr::V6(v6) => match v6.segments() {
            // NAT64 (RFC 6052) and 6to4 (RFC 3056) lead to the IPv4 address within.
            [0x64, 0xff9b, 0, 0, 0, 0, high, low] | [0x2002, high, low, ..] => {
                is_public(IpAddr::V4((u32::from(high) << 16 | u32::from(low)).into()))
            }
            [first, ..] => first >> 13 == 1,
        },
    }
}

impl Aim {
    /// Whether both have the same name and are probed alike. Intervals and thresholds may differ.
    pub fn same(&self, other: &Aim) -> bool {
        self.key == other.key && self.is_probed_as(other)
    }

    /// Whether both are probed at the same address and port for the same thing, whatever their names: then a verdict on one holds for the
    /// other.
    pub fn is_probed_as(&self, other: &Aim) -> bool {
        self.probe == other.probe
            && self.check.kind == other.check.kind
            && self.check.proxy_protocol == other.check.proxy_protocol
            && self.by_name == other.by_name
    }

    /// The target's address, or the name by which clients reach the target, for people and programs.
    pub fn address(&self) -> String {
        self.by_name.as_ref().map_or_else(|| self.key.address.to_string(), |by| by.name.to_string())
    }

    /// Where the target is probed, for people and programs: an address and a port, or a host name and a port.
    pub fn probed_at(&self) -> String {
        let by_name =
            |by: &Arc<ByName>| format!("{}:{}", by.name.to_string().trim_end_matches('.'), self.probe.port());
        self.by_name.as_ref().map_or_else(|| self.probe.to_string(), by_name)
    }
}

/// A target: one address of a node by one check.
#[derive(Clone, Debug, PartialEq)]
pub struct Target {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node's index in [`Cluster::nodes`](crate::places::cluster::Cluster::nodes).
    pub node: u16,
    /// The address's index among the [`Cluster::members`](crate::places::cluster::Cluster::members) of its family, 0..128: its bit in masks.
    pub member: u8,
    /// The check.
    pub check: CheckId,
    /// The target's name, and how it is probed: what survives a reload.
    pub aim: Arc<Aim>,
}

impl Target {
    /// The family of the address in the answers. The probed one may belong to the other family.
    pub fn family(&self) -> IpFamily {
        IpFamily::from_address(self.aim.key.address)
    }
}

/// For each new target, the state of the old target that it continues: the one with its name, if that is probed alike
/// ([`Aim::is_probed_as`]), or else any other that is, since a reload may have renamed it. Each old state goes to one new target at most.
pub fn inherit<'t, T>(
    old: impl Iterator<Item = (Arc<Aim>, T)>,
    new: impl Iterator<Item = &'t Arc<Aim>> + Clone,
) -> Vec<Option<T>> {
    let mut by_key: HashMap<TargetKey, (Arc<Aim>, T)> =
        old.map(|(aim, known)| (aim.key.clone(), (aim, known))).collect();
    let named = |aim: &Arc<Aim>| {
        let is_same = by_key.get(&aim.key).is_some_and(|(old, _)| old.same(aim));
        is_same.then(|| by_key.remove(&aim.key)).flatten().map(|(_, known)| known)
    };
    let mut heirs: Vec<Option<T>> = new.clone().map(named).collect();
    let mut by_probe: HashMap<SocketAddr, Vec<(Arc<Aim>, T)>> = HashMap::new();
    for left in by_key.into_values() {
        by_probe.entry(left.0.probe).or_default().push(left);
    }
    for (aim, heir) in new.zip(&mut heirs).filter(|(_, heir)| heir.is_none()) {
        let Some(left) = by_probe.get_mut(&aim.probe) else { continue };
        let alike = left.iter().position(|(old, _)| old.is_probed_as(aim));
        *heir = alike.map(|at| left.swap_remove(at).1);
    }
    heirs
}

/// The targets of these (cluster, check) pairs, duplicates removed: every address of the cluster under that check, or under the checks
/// that it combines. `checks` are the Plan's: a [`CheckId`] is an index into them.
pub fn targets(
    inventory: &Inventory,
    checks: &[Arc<Check>],
    pairs: impl IntoIterator<Item = (ClusterId, CheckId)>,
) -> Vec<Target> {
    let pairs = pairs.into_iter();
    let mut pairs: Vec<_> = pairs
        .flat_map(|(cluster, check)| probing(checks, check).into_iter().map(move |id| (cluster, id)))
        .collect();
    pairs.sort_unstable();
    pairs.dedup();
    pairs.into_iter().flat_map(|(cluster, check)| of_pair(inventory, checks, cluster, check)).collect()
}

fn of_pair(inventory: &Inventory, checks: &[Arc<Check>], cluster: ClusterId, check: CheckId) -> Vec<Target> {
    let place = inventory.cluster(cluster);
    let how = &checks[usize::from(check.0)];
    let mut members = [0u8; 2];
    let mut all = Vec::new();
    for (node, at) in place.nodes.iter().zip(0u16..) {
        for address in &node.addresses {
            let member = &mut members[usize::from(address.ip.is_ipv6())];
            let key = TargetKey {
                cluster: place.key.clone(),
                node: node.key.clone(),
                address: address.ip,
                check: how.key.clone(),
            };
            let probe = address.probe_endpoint(&how.key, how.port);
            let aim = Arc::new(Aim { key, probe, check: how.clone(), by_name: None });
            all.push(Target { cluster, node: at, member: *member, check, aim });
            *member += 1;
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::check::Kind;
    use crate::places::cluster::{Cluster, Node, NodeAddress};
    use crate::places::geo::location::GeoPoint;

    fn address(ip: &str) -> NodeAddress {
        NodeAddress::new(ip.parse().unwrap())
    }

    fn check(key: &str, port: u16) -> Arc<Check> {
        Arc::new(Check::new(key, Kind::Tcp, port))
    }

    fn two_nodes() -> Inventory {
        let node =
            |key: &str, addresses| Node { key: key.into(), addresses, weight: 1, static_override: None };
        let elsewhere = NodeAddress {
            probe_ip: "10.0.0.12".parse().unwrap(),
            probe_port: Some(9),
            ..address("192.0.2.12")
        };
        let nodes = vec![
            node("sin-1", vec![address("192.0.2.11"), address("2001:db8::11")]),
            node("sin-2", vec![elsewhere, address("2001:db8::12")]),
        ];
        let place = GeoPoint::new(1.35, 103.82).unwrap();
        let sin = Cluster::new("sin", place, nodes);
        Inventory { clusters: vec![sin] }
    }

    #[test]
    fn members_are_counted_per_family_as_the_cluster_counts_them() {
        let inventory = two_nodes();
        let all = targets(&inventory, &[check("ingest", 1935)], [(ClusterId(0), CheckId(0))]);
        for family in IpFamily::ALL {
            let theirs: Vec<_> = inventory.clusters[0].members(family).map(|(_, a)| a.ip).collect();
            let ours: Vec<_> = all.iter().filter(|t| t.family() == family).collect();
            assert_eq!(ours.len(), theirs.len());
            for target in ours {
                assert_eq!(target.aim.key.address, theirs[usize::from(target.member)]);
            }
        }
    }

    #[test]
    fn an_address_is_probed_where_it_says_and_else_at_the_checks_port() {
        let all = targets(&two_nodes(), &[check("ingest", 1935)], [(ClusterId(0), CheckId(0))]);
        let at: Vec<_> = all.iter().map(|t| t.aim.probe.to_string()).collect();
        assert_eq!(at, ["192.0.2.11:1935", "[2001:db8::11]:1935", "10.0.0.12:9", "[2001:db8::12]:1935"]);
    }

    #[test]
    fn a_check_with_a_place_of_its_own_is_not_probed_where_the_others_are() {
        let mut inventory = two_nodes();
        let forwarded = &mut inventory.clusters[0].nodes[1].addresses[0];
        forwarded.check_endpoints = vec![("ingest".into(), "10.0.0.13".parse().unwrap(), Some(20_001))];
        let at = |check| {
            let checks = [check];
            let all = targets(&inventory, &checks, [(ClusterId(0), CheckId(0))]);
            all[2].aim.probe.to_string()
        };
        assert_eq!([at(check("ingest", 1935)), at(check("edge", 80))], ["10.0.0.13:20001", "10.0.0.12:9"]);
    }

    #[test]
    fn a_pair_named_twice_is_probed_once() {
        let pair = (ClusterId(0), CheckId(1));
        let all = targets(&two_nodes(), &[check("ingest", 1935), check("edge", 80)], [pair, pair]);
        assert_eq!(all.len(), 4);
        assert!(all.iter().all(|t| &*t.aim.key.check == "edge"));
    }
}
