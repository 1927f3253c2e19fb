//! Computes each cluster's share of address space across the critical services of a running server.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::client_weights::list_address_share;
use super::displaced::{ClientGroup, DisplacementReason, find_displacements};
use crate::authority::plan::Plan;
use crate::authority::snapshot::Snapshot;
use crate::topology::cluster::ClusterId;

const ROUNDING_TOLERANCE: f64 = 1e-12;

/// A share of address space in the service and address family in which it is largest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ServiceShare {
    /// Such as `play.live.example.com A`.
    pub service: String,
    pub fraction: f64,
}

/// Shares of all geolocated addresses, by cluster name. IPv4 and IPv6 count for half each, and services count
/// by their demand.
#[derive(Debug, Default)]
pub(crate) struct AddressSpaceShares {
    /// The addresses whose first choice each cluster is.
    pub(crate) preferred: BTreeMap<Arc<str>, f64>,
    /// The same share in the service that depends most on each cluster.
    pub(crate) largest: BTreeMap<Arc<str>, ServiceShare>,
    /// The addresses that each cluster gets now.
    pub(crate) served: BTreeMap<Arc<str>, f64>,
    /// The same share in the service for which it is largest. Omits the clusters that get none.
    pub(crate) largest_served: BTreeMap<Arc<str>, ServiceShare>,
    /// The addresses that do not get healthy nodes of their first choice, by that choice and by the cluster
    /// that they get.
    pub(crate) moves: BTreeMap<Arc<str>, BTreeMap<Arc<str>, f64>>,
    /// The part of `moves` that load balancing causes.
    pub(crate) shed: BTreeMap<Arc<str>, BTreeMap<Arc<str>, f64>>,
}

impl AddressSpaceShares {
    pub(crate) fn new(snapshot: &Snapshot) -> AddressSpaceShares {
        let plan = &*snapshot.plan;
        let mut groups = ClientGroup::collect_steering(&[snapshot]);
        groups.retain(|group| plan.is_critical_route(&group.route));

        let mut weights = vec![0.0; plan.inventory.clusters.len()];
        let mut group_fractions: Vec<BTreeMap<ClusterId, f64>> = Vec::new();
        for group in &groups {
            let service = group.view(snapshot);
            let map = &plan.map(group.route.map).policy_map;
            let mut fractions: BTreeMap<ClusterId, f64> = BTreeMap::new();
            for (index, list) in (0..).zip(&map.lists) {
                if let Some(first) = list.clusters.iter().find(|id| service.has_nodes(**id)) {
                    *fractions.entry(*first).or_default() += list_address_share(map, index);
                }
            }

            for (id, fraction) in &fractions {
                weights[usize::from(id.0)] += group.demand * fraction;
            }
            group_fractions.push(fractions);
        }

        let total: f64 = weights.iter().sum();
        if total <= 0.0 {
            return AddressSpaceShares::default();
        }

        let name = |id: ClusterId| Arc::clone(&plan.inventory.cluster(id).key);
        let preferred: BTreeMap<Arc<str>, f64> =
            plan.inventory.ids().zip(weights).map(|(id, weight)| (name(id), weight / total)).collect();
        let mut shares =
            AddressSpaceShares { served: preferred.clone(), preferred, ..AddressSpaceShares::default() };
        shares.largest = find_largest_shares(plan, &groups, &group_fractions);

        for displaced in find_displacements(snapshot, &groups) {
            let fractions = &mut group_fractions[displaced.client_group];
            *fractions.entry(displaced.from).or_default() -= displaced.share;
            if let Some(to) = displaced.to {
                *fractions.entry(to).or_default() += displaced.share;
            }

            let share = groups[displaced.client_group].demand * displaced.share / total;
            *shares.served.entry(name(displaced.from)).or_default() -= share;
            if let Some(to) = displaced.to
                && share > 0.0
            {
                *shares.served.entry(name(to)).or_default() += share;
                *shares.moves.entry(name(displaced.from)).or_default().entry(name(to)).or_default() += share;
                if displaced.reason == DisplacementReason::Load {
                    *shares.shed.entry(name(displaced.from)).or_default().entry(name(to)).or_default() +=
                        share;
                }
            }
        }

        // Rounding errors must not leave a share to a cluster that has lost all its clients.
        for share in shares.served.values_mut() {
            *share = if *share < ROUNDING_TOLERANCE { 0.0 } else { share.min(1.0) };
        }
        shares.largest_served = find_largest_shares(plan, &groups, &group_fractions);
        shares.largest_served.retain(|_, share| share.fraction >= ROUNDING_TOLERANCE);
        shares
    }
}

/// `group_fractions` has each cluster's share in each of `groups`.
fn find_largest_shares(
    plan: &Plan,
    groups: &[ClientGroup],
    group_fractions: &[BTreeMap<ClusterId, f64>],
) -> BTreeMap<Arc<str>, ServiceShare> {
    let mut largest: BTreeMap<Arc<str>, ServiceShare> = BTreeMap::new();
    for (group, fractions) in groups.iter().zip(group_fractions) {
        let Some(owner) = group.services.first() else { continue };
        for (&id, &fraction) in fractions {
            let key = &plan.inventory.cluster(id).key;
            if largest.get(key).is_none_or(|other| fraction > other.fraction) {
                let service = format!("{} {}", owner.trim_end_matches('.'), group.route.rtype_name());
                largest.insert(Arc::clone(key), ServiceShare { service, fraction });
            }
        }
    }
    largest
}
