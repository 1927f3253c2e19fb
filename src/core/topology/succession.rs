//! Defines a rename, for clusters and nodes alike.
//!
//! An edit *renames* one if its addresses pass to a single other name, and none passes from or to anything else. It may
//! also gain unused addresses and lose some. The definition is symmetric, so the revert of a rename is a rename too.
//! After any other edit, state stays with the name.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::Hash;
use std::net::IpAddr;

use super::cluster::{Cluster, ClusterId, Inventory, Node, NodeOrigin};
use crate::dns::wire::name::Name;

/// The keys of a cluster and one of its nodes.
pub(crate) type NodeName<'i> = (&'i str, &'i str);

/// An address, or what takes its place.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Endpoint<'i> {
    Address(IpAddr),
    Hostname(&'i Name),
    Inventory(String),
    /// A cluster's key, and all addresses of one of its nodes.
    Machine(&'i str, BTreeSet<IpAddr>),
}

/// The renames between two configurations.
#[derive(Debug)]
pub(crate) struct Renames<N> {
    new_names: HashMap<N, N>,
    old_names: HashMap<N, N>,
}

impl<'i> Renames<&'i str> {
    pub(crate) fn of_clusters(old: &'i Inventory, new: &'i Inventory) -> Self {
        Renames::find([old, new].map(|inventory| {
            inventory.clusters.iter().map(|cluster| (&*cluster.key, cluster_endpoints(cluster))).collect()
        }))
    }
}

impl<'i> Renames<NodeName<'i>> {
    pub(crate) fn of_nodes(old: &'i Inventory, new: &'i Inventory) -> Self {
        let find_by = |endpoints: fn(&'i Cluster, &'i Node) -> HashSet<Endpoint<'i>>| {
            Renames::find([old, new].map(|inventory| {
                let nodes = inventory.nodes();
                nodes.map(|(cluster, node)| ((&*cluster.key, &*node.key), endpoints(cluster, node))).collect()
            }))
        };
        let mut renames = find_by(node_endpoints);

        // A machine that is a node of several clusters can be renamed in all of them at once.
        let within_clusters = find_by(machine_endpoint);
        renames.new_names.extend(within_clusters.new_names);
        renames.old_names.extend(within_clusters.old_names);
        renames
    }
}

impl<N: Copy + Eq + Hash> Renames<N> {
    fn find([old, new]: [HashMap<N, HashSet<Endpoint<'_>>>; 2]) -> Renames<N> {
        let forward = find_sole_recipients(&old, &new);
        let backward = find_sole_recipients(&new, &old);
        let pairs = || forward.iter().filter(|(old, new)| backward.get(new) == Some(old));
        Renames {
            new_names: pairs().map(|(old, new)| (*old, *new)).collect(),
            old_names: pairs().map(|(old, new)| (*new, *old)).collect(),
        }
    }

    pub(crate) fn new_name(&self, old: N) -> Option<N> {
        self.new_names.get(&old).copied()
    }

    /// Returns the name that the state of `old` passes to, or `None` if a rename has given its name to another.
    pub(crate) fn successor(&self, old: N) -> Option<N> {
        self.new_name(old).or((!self.old_names.contains_key(&old)).then_some(old))
    }
}

/// Maps each name that has lost all of its endpoints to the only name that has gained any of them.
fn find_sole_recipients<'i, N: Copy + Eq + Hash>(
    before: &HashMap<N, HashSet<Endpoint<'i>>>,
    after: &HashMap<N, HashSet<Endpoint<'i>>>,
) -> HashMap<N, N> {
    // `None` if several names have gained the endpoint.
    let mut gained_by: HashMap<&Endpoint<'i>, Option<N>> = HashMap::new();
    for (name, endpoints) in after {
        let previous = before.get(name);
        for endpoint in endpoints.iter().filter(|endpoint| previous.is_none_or(|own| !own.contains(endpoint)))
        {
            gained_by.entry(endpoint).and_modify(|recipient| *recipient = None).or_insert(Some(*name));
        }
    }

    let mut sole_recipients = HashMap::new();
    for (name, endpoints) in before {
        let mut recipients = endpoints.iter().filter_map(|endpoint| gained_by.get(endpoint).copied());
        if after.get(name).is_none_or(|kept| kept.is_disjoint(endpoints))
            && let Some(Some(first)) = recipients.next()
            && recipients.all(|other| other == Some(first))
        {
            sole_recipients.insert(*name, first);
        }
    }
    sole_recipients
}

/// Applies the definition if only some `addresses` of the old configuration are known. Any other address in their
/// families may have belonged to another node.
pub(crate) fn is_same_machine(node: &Node, addresses: &BTreeSet<IpAddr>) -> bool {
    let is_new_family = |ip: IpAddr| addresses.iter().all(|known| known.is_ipv4() != ip.is_ipv4());
    let ips = || node.addresses.iter().map(|address| address.ip);
    ips().any(|ip| addresses.contains(&ip)) && ips().all(|ip| addresses.contains(&ip) || is_new_family(ip))
}

/// The clusters that a reload keeps.
#[derive(Clone, Debug, Default)]
pub struct ClusterSuccession {
    /// By new cluster. No old cluster occurs twice.
    predecessors: Vec<Option<ClusterId>>,
}

impl ClusterSuccession {
    pub fn new(old: &Inventory, new: &Inventory) -> ClusterSuccession {
        let renames = Renames::of_clusters(old, new);
        let by_successor: HashMap<&str, ClusterId> =
            old.ids().filter_map(|id| Some((renames.successor(&old.cluster(id).key)?, id))).collect();
        let predecessors = new.clusters.iter().map(|cluster| by_successor.get(&*cluster.key).copied());
        ClusterSuccession { predecessors: predecessors.collect() }
    }

    pub fn predecessor(&self, new: ClusterId) -> Option<ClusterId> {
        self.predecessors[usize::from(new.0)]
    }
}

fn cluster_endpoints(cluster: &Cluster) -> HashSet<Endpoint<'_>> {
    if let Some(target) = &cluster.target {
        return HashSet::from([Endpoint::Hostname(target)]);
    }

    let inventory = cluster
        .discovery
        .iter()
        .map(|discovery| Endpoint::Inventory(format!("{} {:?}", discovery.source, discovery.networks)));
    cluster.nodes.iter().flat_map(|node| node_endpoints(cluster, node)).chain(inventory).collect()
}

fn machine_endpoint<'i>(cluster: &'i Cluster, node: &Node) -> HashSet<Endpoint<'i>> {
    if node_endpoints(cluster, node).is_empty() {
        return HashSet::new();
    }
    HashSet::from([Endpoint::Machine(
        &cluster.key,
        node.addresses.iter().map(|address| address.ip).collect(),
    )])
}

/// Empty for the nodes of inventories and dynamic zones, which reuse addresses.
fn node_endpoints<'i>(cluster: &Cluster, node: &'i Node) -> HashSet<Endpoint<'i>> {
    if node.origin != NodeOrigin::Configured || cluster.writer.is_some() {
        return HashSet::new();
    }

    let endpoints = node.addresses.iter().map(|address| match &address.target {
        Some(name) => Endpoint::Hostname(name),
        None => Endpoint::Address(address.ip),
    });
    endpoints.collect()
}
