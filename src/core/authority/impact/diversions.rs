//! Finds the clients that failovers and [client limits](crate::steering::admission) move between clusters.

use std::collections::BTreeMap;

use super::displaced::{AddressSpace, ClientGroup, DisplacementReason, find_displacements_in};
use crate::authority::plan::ServiceRoute;
use crate::authority::snapshot::Snapshot;
use crate::steering::failover_load::NOTICEABLE_SHARE;
use crate::topology::cluster::ClusterId;

/// Clients that get `to` instead of their first choice, `from`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Diversion {
    pub from: ClusterId,
    pub to: ClusterId,
    /// An index into [`Plan::pool_kinds`](crate::authority::plan::Plan::pool_kinds).
    pub kind: u16,
    /// Whether `from` is out of rotation or in slow start. Otherwise its client limit diverts the clients.
    pub is_failover: bool,
    /// The clients' share of their service, 0 to 1.
    pub share: f64,
    /// Whether the service's failovers to `to` are a [noticeable part](NOTICEABLE_SHARE) of the address space that it
    /// serves. Private networks always are, because their size says nothing about their load.
    pub is_noticeable_by_address: bool,
}

/// Examines only the services with a cluster that accepts some slots but not all. A dynamic zone counts as one
/// service, because limits apply to whole clusters.
pub(crate) fn find_diversions(snapshot: &Snapshot) -> Vec<Diversion> {
    let has_partly_open_pool = |route: &&ServiceRoute| {
        let is_partly_open =
            |id: &ClusterId| !matches!(snapshot.pool(*id, route).pool.open_slots, 0 | u64::MAX);
        let candidates = &snapshot.plan.map(route.map).candidates;
        candidates.iter().chain(&route.all_down.fallback_cluster()).any(is_partly_open)
    };
    let routes = snapshot.plan.distinct_routes().filter(|route| route.is_steering());
    let groups: Vec<ClientGroup> = routes.filter(has_partly_open_pool).map(ClientGroup::from_route).collect();

    let displaced = [AddressSpace::Public, AddressSpace::Private].into_iter().flat_map(|space| {
        find_displacements_in(space, snapshot, &groups).into_iter().map(move |clients| (space, clients))
    });
    let diversions = displaced.filter_map(|(space, clients)| {
        let route = &groups[clients.client_group].route;
        let from = clients.from;
        let is_failover = match clients.reason {
            DisplacementReason::Down
            | DisplacementReason::Drill
            | DisplacementReason::Short
            | DisplacementReason::Failing
            | DisplacementReason::Override
            | DisplacementReason::HeldBack => true,
            // Two limited clusters must not prolong each other's limits.
            DisplacementReason::SlowStart => !snapshot.pool(from, route).pool.is_limited,
            DisplacementReason::Unprobed
            | DisplacementReason::Waiting
            | DisplacementReason::Load
            | DisplacementReason::Quality => return None,
        };
        let to = clients.to.filter(|to| *to != from)?;
        let kind = route.kind;
        let share = clients.share;
        let diversion = Diversion {
            from,
            to,
            kind,
            is_failover,
            share,
            is_noticeable_by_address: space == AddressSpace::Private,
        };
        Some((clients.client_group, diversion))
    });
    let diversions: Vec<(usize, Diversion)> = diversions.collect();

    let mut failover_shares = BTreeMap::<_, f64>::new();
    for (group, diversion) in diversions.iter().filter(|(_, diversion)| diversion.is_failover) {
        *failover_shares.entry((*group, diversion.to)).or_default() += diversion.share;
    }

    let home_shares: Vec<_> = groups.iter().map(|group| group.home_shares(snapshot)).collect();
    let weigh = |(group, mut diversion): (usize, Diversion)| {
        let open_slots = snapshot.pool(diversion.to, &groups[group].route).pool.open_slots;
        let open_share = f64::from(open_slots.count_ones()) / f64::from(u64::BITS);
        let own = home_shares[group].get(&diversion.to).map_or(0.0, |share| share * open_share);
        let moved = failover_shares.get(&(group, diversion.to)).copied().unwrap_or_default();
        diversion.is_noticeable_by_address |= moved >= NOTICEABLE_SHARE * (moved + own);
        diversion
    };
    diversions.into_iter().map(weigh).collect()
}
