//! Adds the viewers of an event to a baseline, and measures what they get.

use std::sync::Arc;

use serde::Serialize;

use super::demand::DemandBasis;
use super::{BaselineGroup, ImpactBaseline};
use crate::authority::impact::assignment::{ClientAssignment, RouteAssignments, SlotAssigner, assign_slot};
use crate::authority::impact::client_weights::{ClientWeights, SlotSource};
use crate::authority::impact::flow::added_cost_ms;
use crate::authority::impact::percentiles::WeightedPercentiles;
use crate::authority::impact::rtt_sample::{RttSample, sample_clients};
use crate::authority::plan::{Plan, ServiceRoute};
use crate::authority::snapshot::Snapshot;
use crate::steering::address_weights::{
    intersect_ranges, located_ranges, location_starts, merge_located_ranges,
};
use crate::steering::market::Market;
use crate::topology::cluster::{Cluster, ClusterId, IpFamily};
use crate::topology::geo::location_table::LocationTable;
use crate::topology::traffic::Traffic;

/// Where an event is watched, and how much. A market's viewers are spread like its IPv4 addresses, because the size of an
/// IPv6 allocation says little about its users.
#[derive(Clone, Debug, PartialEq)]
pub struct EventAudience {
    /// At least one. All amounts are positive, and have the same unit.
    pub markets: Vec<(Market, Traffic)>,
}

/// What an [`EventAudience`] gets after load balancing. The shares are 0..=1.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct AudienceImpact {
    /// The share that gets another cluster than its first choice.
    pub moved: f64,
    /// The share that gets no healthy node.
    pub unanswered: f64,
    /// The RTT that the moved viewers add. `null` if none moves to a cluster with a known RTT.
    pub added_ms: Option<WeightedPercentiles>,
}

impl EventAudience {
    pub fn total(&self) -> Traffic {
        let amount = self.markets.iter().map(|(_, traffic)| traffic.amount).sum();
        Traffic { amount, is_speed: self.markets.iter().any(|(_, traffic)| traffic.is_speed) }
    }

    /// Returns the route whose answers the audience gets: that of `service`, or else of the service with the highest `demand`,
    /// and among those with the most capacity.
    pub fn find_route<'p>(&self, plan: &'p Plan, service: Option<&str>) -> Result<&'p ServiceRoute, String> {
        let mut routes: Vec<&ServiceRoute> = plan.routes.iter().filter(|route| route.is_steering()).collect();
        if let Some(name) = service {
            let prefix = format!("{}.", name.trim_end_matches('.').to_ascii_lowercase());
            routes.retain(|route| plan.service(route.service).owner.to_string().starts_with(&prefix));
            if routes.iter().any(|route| route.service != routes[0].service) {
                return Err(format!("several services start with `{name}`; use the full name"));
            }
        }

        let rank = |route: &ServiceRoute| {
            let service = plan.service(route.service);
            let capacity: u64 = own_clusters(plan, route).filter_map(Cluster::total_capacity).sum();
            (route.family == IpFamily::V4, service.is_critical, service.demand, capacity)
        };
        let route =
            routes.into_iter().reduce(|best, route| if rank(route) > rank(best) { route } else { best });
        let route = route.ok_or_else(|| match service {
            Some(name) => format!("no service `{name}` chooses a cluster"),
            None => "no service chooses a cluster".to_owned(),
        })?;

        self.check_unit(own_clusters(plan, route))?;
        Ok(route)
    }

    fn check_unit<'p>(&self, clusters: impl Iterator<Item = &'p Cluster>) -> Result<(), String> {
        for cluster in clusters {
            let problem = match (cluster.has_link_speed, self.total().is_speed) {
                _ if cluster.total_capacity().is_none() => {
                    "has no capacity; set `capacity` or `capacity_per_node`"
                }
                (true, false) => {
                    "has a link speed as its capacity; give the audience as a speed too, such as `42G`"
                }
                (false, true) => {
                    "has a plain number as its capacity; give the audience in that unit, not as a speed"
                }
                _ => continue,
            };
            return Err(format!("cluster `{}` {problem}", cluster.key));
        }
        Ok(())
    }
}

fn own_clusters<'p>(plan: &'p Plan, route: &ServiceRoute) -> impl Iterator<Item = &'p Cluster> {
    let clusters = plan.map(route.map).candidates.iter().map(|id| plan.inventory.cluster(*id));
    clusters.filter(|cluster| !cluster.is_external())
}

impl<'s> ImpactBaseline<'s> {
    /// Returns a baseline without clients, for [`Self::add_audience`].
    pub fn new_idle(before: &'s Snapshot) -> ImpactBaseline<'s> {
        ImpactBaseline::with_cached_weights(before, &[], &LocationTable::new_empty(), |_, _| None)
    }

    /// `route` is from [`EventAudience::find_route`]. Fails if a market has no addresses.
    pub fn add_audience(
        &mut self,
        audience: &EventAudience,
        route: &'s ServiceRoute,
        locations: &LocationTable,
    ) -> Result<(), String> {
        let plan = &*self.before.plan;
        let policy_map = &plan.map(route.map).policy_map;
        let slot_source = SlotSource::for_route(route);
        let located = located_ranges(IpFamily::V4, locations);
        let total = audience.total();

        let mut weights = ClientWeights::new(policy_map, slot_source, &Default::default());
        let mut sample = Vec::new();
        for (market, traffic) in &audience.markets {
            let ranges = [find_market_ranges(market, locations, &located)?, Vec::new()];
            let fraction = traffic.amount / total.amount;
            weights.add_ipv4_clients(&ClientWeights::new(policy_map, slot_source, &ranges), fraction);
            sample.extend(sample_clients(&ranges).into_iter().step_by(fraction.recip().round() as usize));
        }

        let name = plan.service(route.service).owner.to_string();
        let source = format!("an audience of {total} for {}", name.trim_end_matches('.'));
        self.demand_source = match self.groups.is_empty() {
            true => source,
            false => format!("{source}, on top of the load that --peak assumes"),
        };

        let rtts = RttSample::new(plan, route, locations, &sample);
        let assignments = RouteAssignments::new(self.before, route, &weights);
        let group = BaselineGroup::new(plan, route, Arc::new(weights), assignments, Arc::new(rtts));
        self.critical_count += group.critical_count;
        self.service_count += 1;
        let demand = total.to_load() / *self.load_per_demand.get_or_insert(1.0);
        self.groups.push(BaselineGroup { demand, ..group });

        self.has_audience = true;
        self.basis = DemandBasis::Addresses;
        self.update_cluster_demand();
        Ok(())
    }

    fn audience_group(&self) -> Option<&BaselineGroup<'s>> {
        self.groups.last().filter(|_| self.has_audience)
    }

    pub fn audience_clusters(&self) -> &[ClusterId] {
        self.audience_group().map_or(&[], |group| &group.map(&self.before.plan).candidates)
    }

    /// Returns the cluster that a growing audience fills first, and the factor of the audience at which it does.
    pub fn find_first_full_cluster(&self) -> Option<(&Arc<str>, f64)> {
        let group = self.audience_group()?;
        let inventory = &self.before.plan.inventory;

        let factors = inventory.ids().filter(|id| !self.exempt_clusters.contains(id)).filter_map(|id| {
            let index = usize::from(id.0);
            let share = Some(group.cluster_shares[index]).filter(|share| *share > 0.0)?;
            let base = self.cluster_demand[index] - share * group.demand;
            let room = self.capacities[index]? / self.load_per_demand? - base;
            Some((&inventory.cluster(id).key, room.max(0.0) / (share * group.demand)))
        });
        factors.min_by(|a, b| a.1.total_cmp(&b.1))
    }

    /// Returns `None` without an audience.
    pub(super) fn measure_audience(&self, settled: &Snapshot) -> Option<AudienceImpact> {
        let group = self.audience_group()?;
        let healthy = Snapshot::all_up(Arc::clone(&settled.plan));
        let assigner = SlotAssigner::new(settled, group.route);

        let mut impact = AudienceImpact { moved: 0.0, unanswered: 0.0, added_ms: None };
        let mut added = Vec::new();
        for (list, index) in group.map(&settled.plan).policy_map.lists.iter().zip(0..) {
            let shares = &group.weights.lists[index as usize];
            if shares.iter().all(|share| share.v4 <= 0.0) {
                continue;
            }

            assigner.for_each_slot((list, index), u64::MAX, |slot, assignment, _| {
                let share = shares[usize::from(slot)].v4;
                let (home, _) = assign_slot(healthy.service_view(group.route), (list, index), slot);
                let ClientAssignment::Healthy(to) = assignment else { return impact.unanswered += share };
                let Some(from) = home.healthy_cluster().filter(|from| *from != to && share > 0.0) else {
                    return;
                };

                impact.moved += share;
                let Some(mean_ms) = added_cost_ms(list, home, assignment) else { return };
                let sampled = group.rtts.added_ms(index, from, to);
                if sampled.is_empty() {
                    added.push((mean_ms, share));
                }
                added.extend(sampled.into_iter().map(|(ms, fraction)| (ms, fraction * share)));
            });
        }

        Some(AudienceImpact { added_ms: WeightedPercentiles::from_samples(&mut added), ..impact })
    }
}

/// Returns the parts of the `located` IPv4 ranges that are in `market`.
fn find_market_ranges(
    market: &Market,
    locations: &LocationTable,
    located: &[(u64, u64)],
) -> Result<Vec<(u64, u64)>, String> {
    if let Some(reason) = market.explain_mismatch(&locations.locations) {
        return Err(reason);
    }

    let is_match: Vec<bool> =
        locations.locations.iter().map(|location| market.0.matches_location(location)).collect();
    let starts = location_starts(IpFamily::V4, locations).map(|(start, id)| (start, is_match[id as usize]));
    let ranges = intersect_ranges(&merge_located_ranges(starts), located);
    if ranges.is_empty() { Err(format!("no public IPv4 address matches `{market}`")) } else { Ok(ranges) }
}
