//! Excludes a CDN's clients from the IPv6 shifts of an [`AfterCname`](RouteRole::AfterCname) route.
//!
//! The route's map ranks our own clusters for every client, so it does not show which clients a CDN has. The CNAME's map does.

use std::collections::BTreeMap;

use crate::authority::impact::client_weights::list_address_share;
use crate::authority::impact::displaced::{ClientGroup, DisplacedClients};
use crate::authority::plan::{RouteRole, ServiceRoute};
use crate::authority::snapshot::Snapshot;
use crate::authority::snapshot::after_cname::is_cname_target;
use crate::topology::cluster::ClusterId;

/// Clients that overflow to a CDN because of load are not excluded.
pub(super) fn exclude_cdn_clients(
    displacements: &mut Vec<DisplacedClients>,
    snapshot: &Snapshot,
    groups: &[ClientGroup],
) {
    let mut fractions_by_group = BTreeMap::new();
    displacements.retain_mut(|displaced| {
        let group = &groups[displaced.client_group];
        let (RouteRole::AfterCname, Some(cname)) = (group.route.role, group.route.other_family) else {
            return true;
        };

        let fractions = fractions_by_group
            .entry(displaced.client_group)
            .or_insert_with(|| compute_own_fractions(snapshot, group, snapshot.plan.route(cname)));
        displaced.share *= fractions.get(&displaced.from).unwrap_or(&0.0);
        displaced.share > 0.0
    });
}

/// Returns, for each cluster, the fraction of its clients in `group` that `cname` sends to our own nodes.
fn compute_own_fractions(
    snapshot: &Snapshot,
    group: &ClientGroup,
    cname: &ServiceRoute,
) -> BTreeMap<ClusterId, f64> {
    let plan = &*snapshot.plan;
    let cname_map = &plan.map(cname.map).policy_map;
    let home_shares = group.home_shares(snapshot);

    let mut fractions: BTreeMap<ClusterId, f64> = BTreeMap::new();
    for (list, index) in cname_map.lists.iter().zip(0..) {
        let target = list.clusters.iter().find(|id| is_cname_target(&snapshot.pools, **id, cname.kind));
        if target.is_some_and(|id| plan.inventory.cluster(*id).is_external()) {
            continue;
        }

        // The CNAME's own target may have no IPv6.
        if let Some((home, total)) = list.clusters.iter().find_map(|id| home_shares.get_key_value(id))
            && *total > 0.0
        {
            let fraction = fractions.entry(*home).or_default();
            *fraction = (*fraction + list_address_share(cname_map, index) / total).min(1.0);
        }
    }
    fractions
}
