//! Estimates where the clients are from the sizes of the clusters. Address space is a poor guide: Indonesia has
//! 0.4% of it, but may have most of a platform's viewers.
//!
//! A list's *home* is the cluster that its clients get before a failure or a change. Its *reference* is the cluster
//! whose size indicates how many clients the list has. A cluster's *market* is the lists that have it as their reference.

use std::collections::{BTreeMap, BTreeSet};

use crate::steering::compile::PolicyMap;
use crate::topology::cluster::{Cluster, ClusterId, Inventory, NodeOrigin};

/// The smallest share of the addresses that can fill a cluster: about one IPv4 /16. Small countries and carriers have
/// more, and an office that a rule sends to a standby has far less.
const MARKET_SHARE_MIN: f64 = 1e-5;

/// Traffic shares make the rates of clusters depend on each other. Each round settles at least one more link of such a
/// chain.
const RATE_ROUNDS: usize = 16;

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

/// Returns each list's reference, which is its home unless that is a CDN. `list_shares` has each list's share of the
/// addresses.
///
/// A traffic share is a known split, so all of its parts have the same reference. That is the nearest of their clusters
/// if it also has a market outside of any share, unlike a canary. Otherwise it is the cluster of the largest part.
pub(super) fn find_reference_clusters(
    map: &PolicyMap,
    homes: &[Option<ClusterId>],
    list_shares: &[f64],
    inventory: &Inventory,
) -> Vec<Option<ClusterId>> {
    let mut references: Vec<Option<ClusterId>> =
        homes.iter().map(|home| home.filter(|id| !inventory.cluster(*id).is_external())).collect();

    let split_lists: BTreeSet<u32> = map.split_lists().flatten().map(|(_, list)| *list).collect();
    let mut unsplit_shares = vec![0.0_f64; inventory.clusters.len()];
    for ((list, reference), share) in (0..).zip(&references).zip(list_shares) {
        if let Some(id) = reference
            && !split_lists.contains(&list)
        {
            unsplit_shares[usize::from(id.0)] += share;
        }
    }

    for parts in map.split_lists() {
        let own_parts: Vec<(usize, ClusterId)> = parts
            .iter()
            .filter_map(|(buckets, list)| Some((buckets.len(), references[*list as usize]?)))
            .collect();
        let Some(&(_, largest)) = own_parts.iter().max_by_key(|(len, _)| *len) else { continue };

        let ranking = &map.lists[parts[0].1 as usize];
        let rtts = own_parts.iter().filter_map(|(_, id)| Some((ranking.rtt_ms(*id)?, *id)));
        let reference = match rtts.min_by(|a, b| a.0.total_cmp(&b.0)) {
            Some((_, nearest)) if unsplit_shares[usize::from(nearest.0)] >= MARKET_SHARE_MIN => nearest,
            _ => largest,
        };
        for (_, list) in parts {
            references[*list as usize] = Some(reference);
        }
    }
    references
}

/// Returns, by cluster ID, the demand of its market per share of the addresses. The market fills the part of the
/// cluster that traffic shares of other markets do not use. `spaces` has the shares of the addresses by home, and then
/// by reference.
pub(super) fn compute_market_rates(
    sizes: &[f64],
    fills: &[f64],
    spaces: &[BTreeMap<usize, f64>],
) -> Vec<f64> {
    let mut rates = vec![0.0_f64; sizes.len()];
    for _ in 0..RATE_ROUNDS {
        for (home, markets) in spaces.iter().enumerate() {
            let own_space = markets.get(&home).copied().unwrap_or(0.0);
            if own_space <= 0.0 {
                continue;
            }

            let others = markets.iter().filter(|(reference, _)| **reference != home);
            let taken: f64 = others.map(|(reference, space)| *space * rates[*reference]).sum();
            rates[home] = (sizes[home] - taken).max(0.0) * fills[home] / own_space;
        }
    }
    rates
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
    let references = find_reference_clusters(map, homes, list_shares, inventory);

    let mut lists = Vec::new();
    let mut own_shares = vec![0.0_f64; sizes.len()];
    for (list, (home, &share)) in homes.iter().zip(list_shares).enumerate() {
        let Some(home) = *home else { continue };
        let reference = references[list].unwrap_or(home);
        if reference == home {
            own_shares[usize::from(home.0)] += share;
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
