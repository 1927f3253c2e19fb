//! Finds drained nodes that stay in rotation because some clients have no other healthy node.

use std::collections::{BTreeSet, HashSet};

use super::assignment::{ClientAssignment, assign_slot};
use crate::authority::snapshot::Snapshot;
use crate::authority::snapshot::view::ServiceView;
use crate::steering::choose::PoolStatus;
use crate::topology::cluster::ClusterId;

/// Returns the drained clusters whose nodes some clients still get, from a service or a dynamic name. A
/// cluster's exposed name does not count, because it never has another cluster.
pub fn find_last_resort_clusters(snapshot: &Snapshot) -> BTreeSet<ClusterId> {
    let plan = &*snapshot.plan;
    let (mut clusters, mut seen) = (BTreeSet::new(), HashSet::new());
    for route in plan.distinct_routes() {
        let is_configured_service = route.is_steering() && plan.dynamic_config(route.zone).is_none();
        if is_configured_service && seen.insert(plan.choice_key(route)) {
            add_drained_choices(snapshot.service_view(route), &mut clusters);
        }
    }
    for group in snapshot.name_groups().all.iter().filter(|group| group.is_impaired) {
        add_drained_choices(group.service_view(snapshot), &mut clusters);
    }
    clusters
}

/// Adds each drained cluster that `service` still chooses for some clients.
fn add_drained_choices(service: ServiceView<'_>, clusters: &mut BTreeSet<ClusterId>) {
    let ServiceView { snapshot, route, .. } = service;
    let map = &snapshot.plan.maps[usize::from(route.map)];
    let is_drained = |id: &ClusterId| {
        snapshot
            .all_regional_pools()
            .any(|pools| service.cluster_state(pools, *id).pool.status == PoolStatus::Drained)
    };
    let candidates = map.candidates.iter().copied().chain(route.all_down.fallback_cluster());
    let drained: Vec<ClusterId> = candidates.filter(is_drained).collect();
    if drained.is_empty() {
        return;
    }
    // All slots of a list agree on whether only drained clusters are left.
    for list in map.policy_map.lists.iter().zip(0..) {
        if let ClientAssignment::Healthy(id) = assign_slot(service, list, 0).0
            && drained.contains(&id)
        {
            clusters.insert(id);
        }
    }
}
