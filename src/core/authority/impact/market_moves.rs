//! Finds the clusters to which a drain for some clients has moved them, from a sample of their networks.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use crate::authority::plan::ServiceRoute;
use crate::authority::snapshot::Snapshot;
use crate::steering::market::Market;
use crate::topology::geo::location_table::LocationTable;

const SAMPLE_SIZE: usize = 500;

/// Returns the keys of the clusters, the most common first. Empty if no client of the sample moves.
pub fn find_destinations(
    before: &Snapshot,
    after: &Snapshot,
    market: &Market,
    locations: &LocationTable,
) -> Vec<Arc<str>> {
    let addresses = sample_addresses(market, locations);

    let mut counts: BTreeMap<&Arc<str>, usize> = BTreeMap::new();
    let routes = before.plan.routes.iter().zip(&after.plan.routes);
    let mut seen_groups = Vec::new();
    for (old, new) in routes.filter(|(old, new)| old.is_steering() && old.service == new.service) {
        if seen_groups.contains(&new.group) {
            continue;
        }
        seen_groups.push(new.group);

        for &address in &addresses {
            let destination = choose(after, new, address);
            if let Some(key) = destination
                && destination != choose(before, old, address)
            {
                *counts.entry(key).or_default() += 1;
            }
        }
    }

    let mut destinations: Vec<_> = counts.into_iter().collect();
    destinations.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    destinations.into_iter().map(|(key, _)| Arc::clone(key)).collect()
}

fn sample_addresses(Market(clients): &Market, locations: &LocationTable) -> Vec<IpAddr> {
    let addresses: Vec<IpAddr> = match &clients.prefixes {
        Some(prefixes) => prefixes.iter().map(|prefix| prefix.address()).collect(),
        None => {
            let ranges = locations.v4.iter();
            let matching = ranges
                .filter(|range| clients.matches_location(&locations.locations[range.location_id as usize]));
            matching.map(|range| Ipv4Addr::from(range.start).into()).collect()
        }
    };

    let step = addresses.len().div_ceil(SAMPLE_SIZE).max(1);
    addresses.into_iter().step_by(step).collect()
}

fn choose<'s>(snapshot: &'s Snapshot, route: &ServiceRoute, resolver: IpAddr) -> Option<&'s Arc<str>> {
    let plan = &snapshot.plan;
    let mapping = plan.map_client(route, &plan.identify_client(route, None, resolver));
    let choice =
        snapshot.choose_cluster_in_pools(snapshot.pools_for_client(route, &mapping), route, &mapping);
    Some(&plan.inventory.cluster(choice.ok()?.cluster).key)
}
