//! Computes each cluster's share of address space across all services of a running server.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::client_weights::list_address_share;
use super::displaced::{ClientGroup, find_displacements};
use crate::authority::snapshot::Snapshot;
use crate::topology::cluster::ClusterId;

/// Shares of all geolocated addresses, by cluster name. IPv4 and IPv6 count for half each, and services count
/// by their demand.
#[derive(Debug, Default)]
pub(crate) struct AddressSpaceShares {
    /// The addresses whose first choice each cluster is.
    pub(crate) preferred: BTreeMap<Arc<str>, f64>,
    /// The addresses that each cluster gets now.
    pub(crate) served: BTreeMap<Arc<str>, f64>,
    /// The addresses that do not get healthy nodes of their first choice, by that choice and by the cluster
    /// that they get.
    pub(crate) moves: BTreeMap<Arc<str>, BTreeMap<Arc<str>, f64>>,
}

impl AddressSpaceShares {
    pub(crate) fn new(snapshot: &Snapshot) -> AddressSpaceShares {
        let plan = &*snapshot.plan;
        let groups = ClientGroup::collect_steering(&[snapshot]);
        let mut weights = vec![0.0; plan.inventory.clusters.len()];
        for group in &groups {
            let service = group.view(snapshot);
            let map = &plan.map(group.route.map).policy_map;
            for (index, list) in (0..).zip(&map.lists) {
                if let Some(first) = list.clusters.iter().find(|id| service.has_nodes(**id)) {
                    weights[usize::from(first.0)] += group.demand * list_address_share(map, index);
                }
            }
        }

        let total: f64 = weights.iter().sum();
        if total <= 0.0 {
            return AddressSpaceShares::default();
        }

        let name = |id: ClusterId| Arc::clone(&plan.inventory.cluster(id).key);
        let preferred: BTreeMap<Arc<str>, f64> =
            plan.inventory.ids().zip(weights).map(|(id, weight)| (name(id), weight / total)).collect();
        let mut shares = AddressSpaceShares { served: preferred.clone(), preferred, moves: BTreeMap::new() };
        for displaced in find_displacements(snapshot, &groups) {
            let share = groups[displaced.client_group].demand * displaced.share / total;
            *shares.served.entry(name(displaced.from)).or_default() -= share;
            if let Some(to) = displaced.to
                && share > 0.0
            {
                *shares.served.entry(name(to)).or_default() += share;
                *shares.moves.entry(name(displaced.from)).or_default().entry(name(to)).or_default() += share;
            }
        }

        // Rounding errors must not leave a share to a cluster that has lost all its clients.
        for share in shares.served.values_mut() {
            *share = if *share < 1e-12 { 0.0 } else { share.min(1.0) };
        }
        shares
    }
}
