//! Estimates where the clients are from the sizes of the clusters. Address space is a poor guide: Indonesia has
//! 0.4% of it, but may have most of a platform's viewers.
//!
//! A list's *home* is the cluster that its clients get before a failure or a change. Its *reference* is the cluster
//! whose size indicates how many clients the list has. A cluster's *market* is the lists that have it as their reference.

use crate::steering::compile::PolicyMap;
use crate::topology::cluster::{Cluster, ClusterId, Inventory, NodeOrigin};

/// The smallest share of the addresses that can fill a cluster: about one IPv4 /16. Small countries and carriers have
/// more, and an office that a rule sends to a standby has far less.
const MARKET_SHARE_MIN: f64 = 1e-5;

/// Returns the fraction of a cluster that this share of the addresses can fill.
pub(super) fn fill_fraction(address_share: f64) -> f64 {
    (address_share / MARKET_SHARE_MIN).min(1.0)
}

/// Returns each cluster's size by ID: its capacity, or else its number of nodes, scaled like that of the clusters that
/// have a capacity. A CDN without a comparable capacity counts as an average cluster.
pub(super) fn estimate_sizes(inventory: &Inventory) -> Vec<f64> {
    let mut known_capacity = 0.0;
    let mut known_nodes = 0.0;
    let mut own_nodes = 0.0;
    let mut own_count = 0.0_f64;
    for cluster in inventory.clusters.iter().filter(|cluster| !cluster.is_external()) {
        let nodes = count_nodes(cluster);
        own_nodes += nodes;
        own_count += 1.0;
        if let Some(capacity) = cluster.total_capacity() {
            known_capacity += capacity as f64;
            known_nodes += nodes;
        }
    }

    let has_capacities = known_capacity > 0.0;
    let size_per_node = if has_capacities { known_capacity / known_nodes } else { 1.0 };
    let mean_nodes = f64::max(own_nodes / own_count.max(1.0), 1.0);
    let sizes = inventory.clusters.iter().map(|cluster| match cluster.total_capacity() {
        Some(capacity) if has_capacities && !cluster.is_elastic => capacity as f64,
        _ if cluster.is_external() => mean_nodes * size_per_node,
        _ => count_nodes(cluster) * size_per_node,
    });
    sizes.collect()
}

/// Weights do not count, because they are relative within a cluster.
/// An inventory whose list is not available counts as having its maximum number of nodes. The minimum is 1.
fn count_nodes(cluster: &Cluster) -> f64 {
    let mut nodes = cluster.sum_by_machine(|index| match cluster.nodes[index].origin {
        NodeOrigin::Placeholder | NodeOrigin::Draining => 0.0,
        _ => f64::from(cluster.nodes[index].weight.min(1)),
    });
    if let Some(discovery) = &cluster.discovery
        && cluster.nodes.iter().any(|node| node.origin == NodeOrigin::Placeholder)
    {
        nodes += discovery.nodes_max as f64;
    }
    nodes.max(1.0)
}

/// Returns each list's reference, which is its home unless that is a CDN.
///
/// A traffic share moves clients, but does not change how many there are. So all of its parts have the reference that their
/// clients would have without it. If that is a CDN, they have the first own cluster among the parts.
pub(super) fn find_reference_clusters(
    map: &PolicyMap,
    homes: &[Option<ClusterId>],
    inventory: &Inventory,
) -> Vec<Option<ClusterId>> {
    let mut references: Vec<Option<ClusterId>> =
        homes.iter().map(|home| home.filter(|id| !inventory.cluster(*id).is_external())).collect();

    for (original, parts) in map.split_lists().enumerate() {
        let first_own = parts.iter().find_map(|(_, list)| references[*list as usize]);
        let reference = references[original].or(first_own);
        for (_, list) in parts {
            references[*list as usize] = reference;
        }
    }
    references
}

/// Returns the cluster whose size must cover a list's clients. The clients that a share sends to a CDN are in
/// addition to those that fill their reference.
pub(super) fn find_filled_cluster(
    home: Option<ClusterId>,
    reference: Option<ClusterId>,
    inventory: &Inventory,
) -> Option<ClusterId> {
    if inventory.cluster(home?).is_external() { None } else { reference }
}

/// Returns, for each list, the factor that converts a share of the addresses into a share of one service's clients by
/// cluster size. `list_shares` has each list's share of the addresses.
pub(super) fn compute_size_factors(
    map: &PolicyMap,
    homes: &[Option<ClusterId>],
    list_shares: &[f64],
    inventory: &Inventory,
) -> Vec<f64> {
    let sizes = estimate_sizes(inventory);
    let references = find_reference_clusters(map, homes, inventory);

    let mut lists = Vec::new();
    let mut own_shares = vec![0.0_f64; sizes.len()];
    for (list, (home, &share)) in homes.iter().zip(list_shares).enumerate() {
        let Some(home) = *home else { continue };
        let reference = references[list].unwrap_or(home);
        if reference == home || !inventory.cluster(home).is_external() {
            own_shares[usize::from(reference.0)] += share;
        }
        lists.push((list, usize::from(reference.0), share));
    }

    let mut factors = vec![0.0_f64; homes.len()];
    let mut total = 0.0_f64;
    for (list, reference, share) in lists {
        let own_share = own_shares[reference];
        if own_share > 0.0 {
            factors[list] = sizes[reference] * fill_fraction(own_share) / own_share;
            total += factors[list] * share;
        }
    }
    factors.iter().map(|factor| *factor / total.max(f64::MIN_POSITIVE)).collect()
}
