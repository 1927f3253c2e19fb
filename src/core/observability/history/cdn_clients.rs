//! Relates the IPv6 shifts of an [`AfterCname`](RouteRole::AfterCname) route to the CNAME that its clients get first.
//!
//! The route's map ranks our own clusters for every client, so it does not show which clients a CDN has. The CNAME's map does.
//! The clients' queries are also counted only for the CNAME.

use std::collections::BTreeMap;

use crate::authority::impact::client_weights::list_address_share;
use crate::authority::impact::displaced::{ClientGroup, DisplacedClients};
use crate::authority::plan::{RouteRole, ServiceRoute};
use crate::authority::snapshot::Snapshot;
use crate::authority::snapshot::after_cname::is_cname_target;
use crate::topology::cluster::ClusterId;

/// Fractions of a set of clients, by their first choice for the CNAME. They add up to less than 1 if a CDN has the others.
type CnameHomes = BTreeMap<ClusterId, f64>;

/// The clients that a CNAME sends to our own nodes, by the index of their [`ClientGroup`] and their first choice for IPv6.
#[derive(Debug, Default)]
pub(super) struct OwnClients(BTreeMap<usize, BTreeMap<ClusterId, CnameHomes>>);

impl OwnClients {
    /// Covers only the groups that have `displacements`.
    pub(super) fn new(
        snapshot: &Snapshot,
        groups: &[ClientGroup],
        displacements: &[DisplacedClients],
    ) -> OwnClients {
        let mut by_group = BTreeMap::new();
        for displaced in displacements {
            let group = &groups[displaced.client_group];
            if let (RouteRole::AfterCname, Some(cname)) = (group.route.role, group.route.other_family) {
                by_group
                    .entry(displaced.client_group)
                    .or_insert_with(|| find_cname_homes(snapshot, group, snapshot.plan.route(cname)));
            }
        }
        OwnClients(by_group)
    }

    /// Clients that overflow to a CDN because of load are not excluded.
    pub(super) fn exclude_cdn_clients(&self, displacements: &mut Vec<DisplacedClients>) {
        displacements.retain_mut(|displaced| {
            let Some(by_home) = self.0.get(&displaced.client_group) else { return true };
            let own_fraction = by_home.get(&displaced.from).map_or(0.0, |homes| homes.values().sum::<f64>());
            displaced.share *= own_fraction.min(1.0);
            displaced.share > 0.0
        });
    }

    /// Divides the share of `displaced`, which excludes the CDN's clients, by the clients' first choice for the CNAME. Returns
    /// `None` if the clients get no CNAME.
    pub(super) fn split_by_cname_home(&self, displaced: &DisplacedClients) -> Option<Vec<(ClusterId, f64)>> {
        let homes = self.0.get(&displaced.client_group)?.get(&displaced.from)?;
        let own_fraction: f64 = homes.values().sum();
        Some(
            homes.iter().map(|(home, fraction)| (*home, displaced.share * fraction / own_fraction)).collect(),
        )
    }
}

/// Returns, for each cluster, the fractions of its clients in `group` that `cname` sends to our own nodes.
fn find_cname_homes(
    snapshot: &Snapshot,
    group: &ClientGroup,
    cname: &ServiceRoute,
) -> BTreeMap<ClusterId, CnameHomes> {
    let plan = &*snapshot.plan;
    let cname_map = &plan.map(cname.map).policy_map;
    let cname_view = snapshot.service_view(cname);
    let home_shares = group.home_shares(snapshot);

    let mut by_home: BTreeMap<ClusterId, CnameHomes> = BTreeMap::new();
    for (list, index) in cname_map.lists.iter().zip(0..) {
        let share = list_address_share(cname_map, index);
        let target = list.clusters.iter().find(|id| is_cname_target(&snapshot.pools, **id, cname.kind));
        if share == 0.0 || target.is_some_and(|id| plan.inventory.cluster(*id).is_external()) {
            continue;
        }

        // The two differ if the first choice for the CNAME has no IPv6.
        if let Some(cname_home) = list.clusters.iter().find(|id| cname_view.has_nodes(**id))
            && let Some((home, total)) = list.clusters.iter().find_map(|id| home_shares.get_key_value(id))
            && *total > 0.0
        {
            *by_home.entry(*home).or_default().entry(*cname_home).or_default() += share / total;
        }
    }
    by_home
}
