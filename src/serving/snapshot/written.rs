//! The choice for a name that clusters wrote: as for a service, but each cluster has only the addresses that it wrote there.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use super::{ClusterPools, LivePool, Snapshot};
use crate::dns::wire::name::Name;
use crate::places::cluster::{ClusterId, Family};
use crate::serving::dynamic::holding::Holding;
use crate::serving::dynamic::zone::DynamicZone;
use crate::serving::plan::dynamic::WritingCluster;
use crate::serving::plan::{Placed, Route};
use crate::steering::choose::{Choice, NoCluster, Pool, Reason, Standing};
use crate::steering::client::Whose;
use crate::steering::grades::Grades;
use crate::steering::service::AllDown;
use crate::steering::sets::SlotSets;

/// The addresses that a client gets for a name that clusters wrote.
#[derive(Clone, Copy, Debug)]
pub struct Picked<'s> {
    /// The cluster, and why.
    pub choice: Choice,
    /// All addresses of the cluster in the route's family.
    pub addresses: &'s [IpAddr],
    /// Which of `addresses` the answer has: bit n is address n.
    pub members: u128,
    /// When the first verdict on a suspect one of them is due.
    pub decided: Option<Instant>,
}

/// The written names of a zone that have no address up in a family.
#[derive(Clone, Copy, Debug)]
pub struct NamesDown<'s> {
    /// The apex of the zone.
    pub zone: &'s Name,
    /// The route of the zone's names in the family.
    pub route: &'s Route,
    /// The first of the names.
    pub first: &'s Name,
    /// The number of names.
    pub count: usize,
    /// Whether any of the names is answered with SERVFAIL, and not with dead addresses.
    pub is_unanswered: bool,
    /// Whether all of the names work in the other address family, so that this one gets NODATA.
    pub has_other_family: bool,
}

impl Snapshot {
    /// The written records of a zone, given as an index into the Plan's; `None`: the zone is not dynamic.
    #[inline]
    pub fn written(&self, zone: u32) -> Option<&DynamicZone> {
        let served = self.plan.served.get(zone as usize).filter(|served| served.dynamic.is_some())?;
        self.dynamic.zone(&served.origin)
    }

    /// Chooses the cluster and the addresses for a client of a dynamic name. Without a client subnet, the addresses rotate with each
    /// `turn`, unless the route is sticky.
    ///
    /// # Errors
    /// The client gets no address.
    pub fn pick(
        &self,
        route: &Route,
        holding: &Holding,
        placed: &Placed<'_>,
        whose: Whose,
        turn: u32,
    ) -> Result<Picked<'_>, NoCluster> {
        let pools = self.pools_for(route, placed);
        let pool = |route: &Route, id: ClusterId| match grades(pools, id, route) {
            Some(grades) => grades.pool(self.members(holding, id, route.family)),
            None => Pool { open: 0, standing: Standing::Withdrawn },
        };
        let choice = self.choose_by(route, placed, pool)?;
        let moves = !route.sticky && !matches!(whose, Whose::Subnet { .. });
        let slot = if moves { placed.slot.wrapping_add(turn as u8) } else { placed.slot };
        let grades = grades(pools, choice.cluster, route).ok_or(NoCluster::AllDown)?;
        let answering =
            grades.answering(self.members(holding, choice.cluster, route.family), choice.reason, slot);
        let deal = &self.plan.deals[usize::from(choice.cluster.0)][route.family as usize];
        let members = deal.dealt.first(slot, self.plan.kind(route).answers, answering);
        Ok(Picked { choice, addresses: &deal.addresses, members, decided: grades.decided(members) })
    }

    /// The written names that have an address that is up, and none in `after`, a Snapshot of the same Plan: the first one with its type,
    /// and how many others there are.
    pub fn names_left(&self, after: &Snapshot) -> Option<String> {
        let (mut left, mut all): (Vec<(&Name, &str)>, usize) = Default::default();
        for (zone, clusters, route) in self.written_routes() {
            let is_up = |of: &Snapshot, holding: &Holding| {
                of.standings(holding, clusters, route)
                    .any(|one| matches!(one, Standing::Up | Standing::Short))
            };
            for (name, holding, count) in zone.alike() {
                if !is_up(after, holding) && is_up(self, holding) {
                    left.push((name, route.family.rtype()));
                    all += count;
                }
            }
        }
        let (name, rtype) = left.iter().min()?;
        let others = if all > 1 { format!(" and {} others", all - 1) } else { String::new() };
        Some(format!("{name} {rtype}{others}"))
    }

    /// For each dynamic zone and family, the names whose addresses are all down, by probes or by an override.
    pub fn names_down(&self) -> impl Iterator<Item = NamesDown<'_>> {
        self.written_routes().filter_map(|(zone, clusters, route)| {
            let is_out = |standing| matches!(standing, Standing::Dead | Standing::Withdrawn);
            let down = zone.alike().filter(|(_, holding, _)| {
                self.standings(holding, clusters, route).all(is_out)
                    && holding
                        .steered
                        .iter()
                        .flat_map(|write| write.addresses())
                        .any(|ip| Family::of(ip) == route.family)
            });
            let each = down.map(|(first, holding, count)| {
                let is_dead = self.standings(holding, clusters, route).any(|one| one == Standing::Dead);
                let is_unanswered = route.all_down == AllDown::ServFail || !is_dead;
                let has_other_family = self.isolated == [false; 2]
                    && route.other_family.is_some_and(|other| {
                        self.standings(holding, clusters, self.plan.route(other))
                            .any(|one| matches!(one, Standing::Up | Standing::Short | Standing::Drained))
                    });
                let is_unanswered = is_unanswered && !has_other_family;
                NamesDown { zone: zone.origin(), route, first, count, is_unanswered, has_other_family }
            });
            each.reduce(|all, one| NamesDown {
                first: all.first.min(one.first),
                count: all.count + one.count,
                is_unanswered: all.is_unanswered || one.is_unanswered,
                has_other_family: all.has_other_family && one.has_other_family,
                ..all
            })
        })
    }

    /// Each dynamic zone with the clusters that write it, once for the route of each family.
    fn written_routes(&self) -> impl Iterator<Item = (&DynamicZone, &[WritingCluster], &Route)> {
        let all =
            (0..self.plan.served.len() as u32).flat_map(|zone| Family::ALL.map(|family| (zone, family)));
        all.filter_map(|(zone, family)| {
            let clusters = &*self.plan.dynamic(zone)?.clusters;
            Some((self.written(zone)?, clusters, self.plan.dynamic_route(zone, family)?))
        })
    }

    /// The standing of a name in each of these clusters.
    fn standings(
        &self,
        holding: &Holding,
        clusters: &[WritingCluster],
        route: &Route,
    ) -> impl Iterator<Item = Standing> {
        clusters.iter().filter_map(move |cluster| {
            let members = self.members(holding, cluster.id, route.family);
            Some(grades(&self.pools, cluster.id, route)?.pool(members).standing)
        })
    }

    /// The members of a cluster's pool to which a name leads.
    fn members(&self, holding: &Holding, id: ClusterId, family: Family) -> u128 {
        let writer = self.plan.inventory.cluster(id).writer.as_ref();
        let addresses = &self.plan.deals[usize::from(id.0)][family as usize].addresses;
        let own = holding.steered.iter().filter(|write| write.subject.writer.cluster() == writer);
        let members =
            own.flat_map(|write| write.addresses()).filter_map(|ip| addresses.binary_search(&ip).ok());
        members.fold(0, |members, member| members | 1 << member)
    }

    /// The Snapshot in which a route's pools have only the addresses of one written name, so that it is explained like a service.
    pub fn of_name(&self, route: &Route, holding: &Holding) -> Snapshot {
        let narrow = |pools: &[Arc<ClusterPools>]| {
            let each = self.plan.inventory.ids().zip(pools).map(|(id, all)| {
                let mut all = ClusterPools::clone(all);
                for route in
                    [Some(route), route.other_family.map(|id| self.plan.route(id))].into_iter().flatten()
                {
                    if let Some(grades) = grades(pools, id, route) {
                        self.narrow(&mut all.pools[usize::from(route.kind)], grades, holding, id, route);
                    }
                }
                Arc::new(all)
            });
            each.collect()
        };
        let regional = self.regional.iter().map(|pools| narrow(pools)).collect();
        Snapshot { pools: narrow(&self.pools), regional, returning: Vec::new(), ..self.clone() }
    }

    fn narrow(&self, live: &mut LivePool, grades: &Grades, holding: &Holding, id: ClusterId, route: &Route) {
        let members = self.members(holding, id, route.family);
        let deal = &self.plan.deals[usize::from(id.0)][route.family as usize];
        let sets = |reason| {
            let table = deal
                .dealt
                .table(self.plan.kind(route).answers, |slot| grades.answering(members, reason, slot));
            SlotSets::new(&table, &deal.addresses, |member| grades.decided(1 << member))
        };
        (live.pool, live.sets) = (grades.pool(members), sets(Reason::First));
        live.resort = Some(Arc::new(sets(Reason::ServeAll)));
    }
}

fn grades<'p>(pools: &'p [Arc<ClusterPools>], id: ClusterId, route: &Route) -> Option<&'p Grades> {
    pools[usize::from(id.0)].pools[usize::from(route.kind)].grades.as_deref()
}
