//! Defines a rename, for clusters and nodes alike.
//!
//! An edit *renames* one if its addresses pass to a single other name, and none passes from or to anything else. It may
//! also gain unused addresses and lose some. The definition is symmetric, so the revert of a rename is a rename too.
//! Clusters that share machines can be renamed together if their addresses or node names tell them apart.
//! A role follows its site, whether it is named `fra` or `fra-edge`.
//! After any other edit, state stays with the name.

use std::cell::LazyCell;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::Hash;
use std::net::IpAddr;

use super::cluster::{Cluster, ClusterId, Inventory, Node, NodeOrigin};
use super::membership::Memberships;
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
    /// A cluster's addresses that both configurations have, with or without the key of their node.
    Members(BTreeSet<(IpAddr, Option<&'i str>)>),
}

/// The renames between two configurations.
#[derive(Debug)]
pub(crate) struct Renames<N> {
    new_names: HashMap<N, N>,
    old_names: HashMap<N, N>,
}

impl<'i> Renames<&'i str> {
    pub(crate) fn of_clusters(old: &'i Inventory, new: &'i Inventory) -> Self {
        let mut renames = Renames::find([old, new].map(|inventory| {
            inventory.clusters.iter().map(|cluster| (&*cluster.key, cluster_endpoints(cluster))).collect()
        }));
        renames.add_clusters_with_same_members(old, new, |_| None);
        renames.add_clusters_with_same_members(old, new, |node| Some(&node.key));
        renames.pair_roles(old, new);
        renames
    }

    /// Pairs by role if a site is renamed, or gains or loses its second role, because its roles usually share machines.
    fn pair_roles(&mut self, old: &'i Inventory, new: &'i Inventory) {
        if old.clusters.iter().all(|cluster| cluster.role.is_none()) {
            return;
        }

        let [old_sites, new_sites] = [old, new].map(Inventory::merge_parts);
        let sites = Renames::of_clusters(&old_sites, &new_sites);
        for before in old.clusters.iter().filter(|cluster| cluster.role.is_some()) {
            let site = sites.successor(before.site_key());
            let is_same_role =
                |after: &&Cluster| Some(&**after.site_key()) == site && after.role == before.role;
            let Some(after) = new.clusters.iter().find(is_same_role) else { continue };
            if before.key == after.key {
                continue;
            }

            if let Some(other) = self.new_names.insert(&before.key, &after.key) {
                self.old_names.remove(other);
            }
            if let Some(other) = self.old_names.insert(&after.key, &before.key) {
                self.new_names.remove(other);
            }
        }
    }

    /// Pairs the remaining clusters whose names only one of the configurations has.
    fn add_clusters_with_same_members(
        &mut self,
        old: &'i Inventory,
        new: &'i Inventory,
        node_key: fn(&Node) -> Option<&str>,
    ) {
        let mut sides = [HashMap::new(), HashMap::new()];
        for (side, (own, other, paired)) in
            sides.iter_mut().zip([(old, new, &self.new_names), (new, old, &self.old_names)])
        {
            let other_addresses = LazyCell::new(|| all_addresses(other));
            let other_keys: HashSet<&str> = other.clusters.iter().map(|cluster| &*cluster.key).collect();
            for cluster in &own.clusters {
                if other_keys.contains(&*cluster.key) || paired.contains_key(&*cluster.key) {
                    continue;
                }

                let mut members = BTreeSet::new();
                for node in &cluster.nodes {
                    let kept = fixed_addresses(cluster, node).filter(|ip| other_addresses.contains(ip));
                    members.extend(kept.map(|ip| (ip, node_key(node))));
                }
                if !members.is_empty() {
                    side.insert(&*cluster.key, HashSet::from([Endpoint::Members(members)]));
                }
            }
        }
        self.extend(Renames::find(sides));
    }
}

impl<'i> Renames<NodeName<'i>> {
    pub(crate) fn of_nodes(old: &'i Inventory, new: &'i Inventory, clusters: &Renames<&'i str>) -> Self {
        let mut renames = Renames::find([map_nodes(old, node_endpoints), map_nodes(new, node_endpoints)]);

        // A machine that is a node of several clusters can be renamed in all of them at once.
        let before = map_nodes(old, |cluster, node| match clusters.successor(&cluster.key) {
            Some(key) => machine_endpoint(key, cluster, node),
            None => HashSet::new(),
        });
        let after = map_nodes(new, |cluster, node| machine_endpoint(&cluster.key, cluster, node));
        renames.extend(Renames::find([before, after]));
        renames
    }
}

fn map_nodes<'i, T>(
    inventory: &'i Inventory,
    value: impl Fn(&'i Cluster, &'i Node) -> T,
) -> HashMap<NodeName<'i>, T> {
    inventory.nodes().map(|(cluster, node)| ((&*cluster.key, &*node.key), value(cluster, node))).collect()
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

    fn extend(&mut self, other: Renames<N>) {
        self.new_names.extend(other.new_names);
        self.old_names.extend(other.old_names);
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

/// Gives each renamed cluster that has an inventory its nodes. The old entries stay.
pub fn copy_renamed_memberships(memberships: &mut Memberships, old: &Inventory, new: &Inventory) {
    let clusters = ClusterSuccession::new(old, new);
    for id in new.ids().filter(|id| new.cluster(*id).discovery.is_some()) {
        let Some(old_id) = clusters.predecessor(id) else { continue };
        if let Some(membership) = memberships.get(&*old.cluster(old_id).key).cloned() {
            memberships.entry(new.cluster(id).key.to_string()).or_insert(membership);
        }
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

pub(crate) fn all_addresses(inventory: &Inventory) -> HashSet<IpAddr> {
    inventory.nodes().flat_map(|(_, node)| &node.addresses).map(|address| address.ip).collect()
}

/// Yields the addresses that identify a machine, unlike those of an inventory or a CDN.
pub(crate) fn fixed_addresses(cluster: &Cluster, node: &Node) -> impl Iterator<Item = IpAddr> {
    node_endpoints(cluster, node).into_iter().filter_map(|endpoint| match endpoint {
        Endpoint::Address(ip) if !cluster.is_external() => Some(ip),
        _ => None,
    })
}

fn machine_endpoint<'i>(cluster_key: &'i str, cluster: &Cluster, node: &Node) -> HashSet<Endpoint<'i>> {
    if node_endpoints(cluster, node).is_empty() {
        return HashSet::new();
    }
    HashSet::from([Endpoint::Machine(cluster_key, node.addresses.iter().map(|address| address.ip).collect())])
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
