//! Writes a site once, with `roles`, if services use different but overlapping sets of its machines.
//!
//! A *machine* is a node's set of addresses. Loading splits a site into one cluster for each role again, so every
//! service keeps its nodes and settings. Clusters that roles cannot express stay separate.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::IpAddr;

use super::lower::{
    OutputCluster, OutputConfig, OutputPolicy, OutputRole, OutputService, service_label, unique_key,
};
use super::model::ImportedNode;
use steerdns_core::topology::cluster::{CLUSTERS_MAX, FAMILY_ADDRESSES_MAX};

/// `SITE-ROLE` must fit in a DNS label, even if both get a number that makes them unique.
const MAX_SITE_LEN: usize = 32;
const MAX_ROLE_LEN: usize = 20;

/// A role with the indexes of its services' policies, and of their clusters other than external targets.
struct RoleMembers {
    name: String,
    policies: Vec<usize>,
    clusters: BTreeSet<usize>,
}

/// Changes nothing unless clusters share a machine. Cluster keys must be made unique afterwards.
pub(super) fn merge_sites(config: &mut OutputConfig) {
    let sharing = find_sharing_clusters(&config.clusters);
    if sharing.is_empty() {
        return;
    }

    // From here on, equal machines have equal lists of addresses.
    for index in &sharing {
        config.clusters[*index].nodes.iter_mut().for_each(|node| node.addresses.sort());
    }

    let roles = choose_roles(config, &find_siblings(config, &sharing));
    if count_parts(config, &roles) <= CLUSTERS_MAX {
        assign_roles(config, &roles);
        merge_clusters(config, has_common_machine);
        // Once its services have roles, a site can be written once even if none of its machines has two.
        merge_clusters(config, |site, other| site.has_exact_location() && other.has_exact_location());
        merge_equal_policies(config);
        config.clusters.iter_mut().filter(|site| site.roles.len() > 1).for_each(adjust_site_key);
    }

    // Nodes with the same name and addresses are one machine, even in separate clusters.
    let sharing = find_sharing_clusters(&config.clusters);
    let clusters = config.clusters.iter_mut().enumerate().filter(|(index, _)| sharing.contains(index));
    name_machines(clusters.flat_map(|(_, cluster)| &mut cluster.nodes).collect());
}

/// Returns the indexes of the clusters that have a machine in common with another.
fn find_sharing_clusters(clusters: &[OutputCluster]) -> BTreeSet<usize> {
    let mut first_users: HashMap<BTreeSet<IpAddr>, usize> = HashMap::new();
    let mut sharing = BTreeSet::new();
    for (index, cluster) in clusters.iter().enumerate() {
        for node in cluster.nodes.iter().filter(|node| node.target.is_none()) {
            let first = *first_users.entry(node.addresses.iter().copied().collect()).or_insert(index);
            if first != index {
                sharing.extend([first, index]);
            }
        }
    }
    sharing
}

/// Returns, for each cluster, its *siblings*: the clusters that should become other roles of the same site.
fn find_siblings(config: &OutputConfig, sharing: &BTreeSet<usize>) -> Vec<BTreeSet<usize>> {
    let mut siblings = vec![BTreeSet::new(); config.clusters.len()];
    for &index in sharing {
        // A service has only one role, so it cannot use two parts of a site.
        let policies = config.policies.iter().filter(|policy| policy.clusters.contains(&index));
        let used_together: BTreeSet<usize> = policies.flat_map(|policy| &policy.clusters).copied().collect();

        let cluster = &config.clusters[index];
        for &other_index in sharing.difference(&used_together) {
            let other = &config.clusters[other_index];
            if can_merge(cluster, other) && has_common_machine(cluster, other) {
                siblings[index].insert(other_index);
            }
        }
    }
    siblings
}

/// Finds roles such that no role has two siblings. Each is named after its service with the most clusters.
///
/// Roles must match exactly, so they spread from a service to all its clusters, and from those to their other services.
fn choose_roles(config: &OutputConfig, siblings: &[BTreeSet<usize>]) -> Vec<RoleMembers> {
    let mut pending: Vec<&OutputService> = config.zones.iter().flat_map(|(_, services)| services).collect();
    pending.sort_by_key(|service| Reverse(config.policies[service.policy].clusters.len()));

    let mut needs_role: Vec<bool> = siblings.iter().map(|others| !others.is_empty()).collect();
    let mut roles: Vec<RoleMembers> = Vec::new();
    while let Some(service) = pending
        .iter()
        .copied()
        .find(|service| config.policies[service.policy].clusters.iter().any(|index| needs_role[*index]))
    {
        pending.retain(|other| other.policy != service.policy);

        let clusters = config.policies[service.policy].clusters.iter().copied();
        let clusters: BTreeSet<usize> =
            clusters.filter(|index| config.clusters[*index].target().is_none()).collect();
        clusters.iter().for_each(|index| needs_role[*index] = true);

        let existing = roles.iter_mut().find(|role| {
            let has_sibling = clusters.iter().any(|index| !siblings[*index].is_disjoint(&role.clusters));
            !has_sibling && !role.clusters.is_disjoint(&clusters)
        });
        if let Some(role) = existing {
            role.policies.push(service.policy);
            role.clusters.extend(clusters);
        } else {
            let label = truncate_key(&service_label(&service.owner), MAX_ROLE_LEN);
            let name = unique_key(&label, |name| roles.iter().any(|role| role.name == name));
            roles.push(RoleMembers { name, policies: vec![service.policy], clusters });
        }
    }
    roles
}

/// Returns the number of clusters that the configuration has with `roles`, once it is loaded.
fn count_parts(config: &OutputConfig, roles: &[RoleMembers]) -> usize {
    let indexes = 0..config.clusters.len();
    indexes.map(|index| roles.iter().filter(|role| role.clusters.contains(&index)).count().max(1)).sum()
}

fn assign_roles(config: &mut OutputConfig, roles: &[RoleMembers]) {
    for role in roles {
        for index in &role.clusters {
            let cluster = &mut config.clusters[*index];
            let addresses = cluster.nodes.iter().flat_map(|node| &node.addresses).copied().collect();
            let min_nodes = cluster.min_nodes;
            cluster.roles.push(OutputRole { name: role.name.clone(), min_nodes, addresses });
        }
    }

    for service in config.zones.iter_mut().flat_map(|(_, services)| services) {
        let role = roles.iter().find(|role| role.policies.contains(&service.policy));
        service.role = role.map(|role| role.name.clone());
    }
}

/// Merges the clusters for which `is_same_site` holds, as far as every service keeps its answers.
fn merge_clusters(config: &mut OutputConfig, is_same_site: fn(&OutputCluster, &OutputCluster) -> bool) {
    let mut remaining: Vec<(usize, OutputCluster)> =
        std::mem::take(&mut config.clusters).into_iter().enumerate().collect();
    let mut new_indexes = vec![0; remaining.len()];

    while !remaining.is_empty() {
        let (index, mut site) = remaining.remove(0);
        new_indexes[index] = config.clusters.len();

        while let Some(position) = remaining.iter().position(|(_, other)| {
            has_disjoint_roles(&site, other) && can_merge(&site, other) && is_same_site(&site, other)
        }) {
            let (index, other) = remaining.remove(position);
            new_indexes[index] = config.clusters.len();
            absorb_cluster(&mut site, other);
        }
        config.clusters.push(site);
    }

    config.renumber_clusters(&new_indexes);
}

fn has_common_machine(site: &OutputCluster, other: &OutputCluster) -> bool {
    site.nodes.iter().any(|ours| other.nodes.iter().any(|theirs| ours.addresses == theirs.addresses))
}

/// Returns `false` unless both clusters have roles.
fn has_disjoint_roles(site: &OutputCluster, other: &OutputCluster) -> bool {
    let has_common_role =
        site.roles.iter().any(|ours| other.roles.iter().any(|theirs| ours.name == theirs.name));
    !site.roles.is_empty() && !other.roles.is_empty() && !has_common_role
}

/// Returns whether two clusters agree on all settings that cannot differ between roles.
fn can_merge(site: &OutputCluster, other: &OutputCluster) -> bool {
    // If a cluster has no check, each of its services has one, which takes precedence.
    let has_compatible_check = site.check.is_none() || other.check.is_none() || site.check == other.check;
    if site.location != other.location || !has_compatible_check {
        return false;
    }

    for ours in &site.nodes {
        for theirs in &other.nodes {
            if !ours.addresses.iter().any(|address| theirs.addresses.contains(address)) {
                continue;
            }
            if ours.addresses != theirs.addresses
                || ours.override_state != theirs.override_state
                || ours.weight / weight_unit(site) != theirs.weight / weight_unit(other)
            {
                return false;
            }
        }
    }

    let nodes = site.nodes.iter().chain(&other.nodes);
    let addresses: BTreeSet<&IpAddr> = nodes.flat_map(|node| &node.addresses).collect();
    let ipv4_count = addresses.iter().filter(|address| address.is_ipv4()).count();
    ipv4_count.max(addresses.len() - ipv4_count) <= FAMILY_ADDRESSES_MAX
}

/// Returns the weight of the cluster's nodes if all have the same, which then has no effect. Otherwise returns 1.
fn weight_unit(cluster: &OutputCluster) -> u32 {
    match &cluster.nodes[..] {
        [first, rest @ ..] if rest.iter().all(|node| node.weight == first.weight) => first.weight.max(1),
        _ => 1,
    }
}

/// The site is renamed to the words that both keys have, such as `fra` for `fra-edge` and `fra-ingest`.
fn absorb_cluster(site: &mut OutputCluster, mut other: OutputCluster) {
    let common_words: Vec<&str> =
        site.key.split('-').filter(|word| other.key.split('-').any(|theirs| theirs == *word)).collect();
    let common_key = common_words.join("-");
    if common_key.starts_with(|c: char| c.is_ascii_alphabetic()) {
        site.key = common_key;
    }

    for cluster in [&mut *site, &mut other] {
        let unit = weight_unit(cluster);
        cluster.nodes.iter_mut().for_each(|node| node.weight /= unit);
    }
    site.nodes.append(&mut other.nodes);
    name_machines(site.nodes.iter_mut().collect());
    let mut names = HashSet::new();
    site.nodes.retain(|node| names.insert(node.name.clone()));

    site.check = site.check.take().or(other.check);
    site.roles.extend(other.roles);
}

/// Gives the nodes of one machine the same name, and different machines different names.
fn name_machines(mut nodes: Vec<&mut ImportedNode>) {
    // Names from the source take precedence.
    nodes.sort_by_key(|node| is_generated_name(&node.name));

    let mut names: HashMap<Vec<IpAddr>, String> = HashMap::new();
    let mut taken: HashSet<String> = HashSet::new();
    for node in nodes {
        if let Some(name) = names.get(&node.addresses) {
            node.name.clone_from(name);
            continue;
        }

        let is_renumbered = is_generated_name(&node.name) && taken.contains(&node.name);
        let stem = if is_renumbered { "node" } else { node.name.as_str() };
        node.name = unique_key(stem, |name| taken.contains(name) || is_renumbered && name == stem);
        taken.insert(node.name.clone());
        names.insert(node.addresses.clone(), node.name.clone());
    }
}

/// Returns whether `name` is like `node-1`, as for a node that has no name in the source.
fn is_generated_name(name: &str) -> bool {
    name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '-') == "node"
}

/// Services with different roles can use one policy, because it names their sites.
fn merge_equal_policies(config: &mut OutputConfig) {
    let mut unique: Vec<OutputPolicy> = Vec::new();
    let mut new_indexes = Vec::new();
    for policy in std::mem::take(&mut config.policies) {
        let same = unique.iter().position(|other| other.has_same_routing(&policy));
        new_indexes.push(same.unwrap_or(unique.len()));
        if same.is_none() {
            unique.push(policy);
        }
    }

    config.policies = unique;
    for service in config.zones.iter_mut().flat_map(|(_, services)| services) {
        service.policy = new_indexes[service.policy];
    }
}

/// Makes the key a usable start for the names of the site's parts, which excludes `play-play`.
fn adjust_site_key(site: &mut OutputCluster) {
    let is_role_name = site.roles.iter().any(|role| role.name == site.key);
    site.key = if is_role_name { "site".into() } else { truncate_key(&site.key, MAX_SITE_LEN) };
}

/// `key` must be ASCII.
fn truncate_key(key: &str, max_len: usize) -> String {
    key[..key.len().min(max_len)].trim_end_matches('-').into()
}
