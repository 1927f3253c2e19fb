//! Which clients of one Snapshot do not get the first cluster of their ranked list, where they are instead, and why.
//!
//! Like [`next`](super::next), this uses ranked lists only, since a running server keeps no places in memory.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::flow::added_ms;
use super::ground::Share;
use super::seats::{Chooser, Seat, chosen};
use crate::health::verdict::DRILL_LAYER;
use crate::places::cluster::{ClusterId, IpFamily};
use crate::serving::dynamic::nodes::NodeSet;
use crate::serving::plan::{Placed, Plan, Route};
use crate::serving::snapshot::names::{LISTED_MAX, NameGroup, name_groups};
use crate::serving::snapshot::view::ServiceView;
use crate::serving::snapshot::{ClusterPools, Snapshot, TargetState};
use crate::steering::choose::PoolStatus;
use crate::steering::client_classes::RankedList;
use crate::steering::slots::SLOTS;

/// The most audiences of dynamic names. Beyond that the smallest are left out, so that an outage cannot flood the history.
const NAME_AUDIENCES_MAX: usize = 256;

/// Why a cluster does not get clients who prefer it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PassedOver {
    /// All of the cluster's nodes are down.
    Down,
    /// A drill lets the cluster's nodes fail.
    Drill,
    /// Fewer nodes are up than the cluster's `min_nodes`.
    Short,
    /// The cluster's nodes have not been probed yet.
    Unprobed,
    /// All nodes of the cluster fail most of their probes.
    Failing,
    /// An override keeps the cluster's nodes out of the answers.
    Override,
    /// The cluster is up again, and its clients wait for an operator (`failback = "manual"`).
    HeldBack,
    /// The cluster is up again, and regains its clients gradually (`ramp`).
    SlowStart,
    /// The cluster is up again after all were down, and waits for the others.
    Waiting,
    /// The balance of load has moved the clients.
    Load,
    /// The path to the cluster has become worse than that to another one.
    Quality,
}

/// Services whose clients are always at the same clusters.
#[derive(Clone, Debug)]
pub struct Audience {
    /// The route of the first service.
    pub route: Route,
    /// The names of the first services.
    pub services: Vec<String>,
    /// How many further services there are.
    pub others: usize,
    /// The total demand of the services.
    pub demand: f64,
    /// For dynamic names, the nodes of one of them.
    nodes: Option<Arc<NodeSet>>,
}

impl Audience {
    /// The audiences of a Plan's services, except in dynamic zones.
    pub fn all(plan: &Plan) -> Vec<Audience> {
        let (mut all, mut known) = (Vec::new(), HashMap::new());
        for route in plan.routes.iter().filter(|route| route.steers() && plan.dynamic(route.zone).is_none()) {
            let at = *known.entry(plan.choice_key(route)).or_insert_with(|| {
                all.push(Audience {
                    route: *route,
                    services: Vec::new(),
                    others: 0,
                    demand: 0.0,
                    nodes: None,
                });
                all.len() - 1
            });
            let service = &plan.services[route.service.0 as usize];
            all[at].demand += service.demand;
            match &mut all[at] {
                full if full.services.len() == LISTED_MAX => full.others += 1,
                own => own.services.push(service.owner.to_string()),
            }
        }
        all
    }

    /// The audiences of dynamic names, which depend on health: see [`name_groups`].
    pub fn of_names(snapshots: &[&Snapshot]) -> Vec<Audience> {
        let mut groups = name_groups(snapshots);
        let total: usize = groups.iter().map(|group| group.count).sum();
        groups.sort_by_key(|group| Reverse((group.is_impaired, group.count)));
        let audience = |NameGroup { route, nodes, names, count, .. }| Audience {
            route,
            services: names.iter().map(ToString::to_string).collect(),
            others: count - names.len(),
            demand: snapshots[0].plan.services[route.service.0 as usize].demand * count as f64 / total as f64,
            nodes: Some(nodes),
        };
        groups.into_iter().take(NAME_AUDIENCES_MAX).map(audience).collect()
    }

    /// The services in a Snapshot.
    pub fn view<'s>(&'s self, snapshot: &'s Snapshot) -> ServiceView<'s> {
        ServiceView { snapshot, route: &self.route, nodes: self.nodes.as_deref() }
    }

    /// The clusters whose dead nodes some of these clients get, since they may have no other cluster that is up.
    pub fn answered_dead(&self, snapshot: &Snapshot) -> BTreeSet<ClusterId> {
        let lists = snapshot.plan.maps[usize::from(self.route.map)].mapped.lists.iter().zip(0..);
        let dead = lists.filter_map(|list| match chosen(self.view(snapshot), list, 0).0 {
            Seat::Dead(cluster) => Some(cluster),
            Seat::At(_) | Seat::OtherFamily | Seat::Nothing => None,
        });
        dead.collect()
    }
}

/// Clients of an [`Audience`] who prefer the same cluster, and get the same in its place.
#[derive(Clone, Debug, PartialEq)]
pub struct Away {
    /// The audience, as an index into those that [`away`] was given.
    pub audience: usize,
    /// The first cluster of the clients' ranked lists.
    pub from: ClusterId,
    /// Why `from` does not get the clients.
    pub why: PassedOver,
    /// The cluster that the clients get; `None`: they get no address.
    pub to: Option<ClusterId>,
    /// What the clients get: `answered`, `dead nodes`, `nodata` (only the other address family works) or `servfail`.
    pub gets: &'static str,
    /// The best cluster that the clients prefer to `to` and that could serve them, with why it does not.
    pub idle: Option<(ClusterId, PassedOver)>,
    /// The clients' share of the audience, 0..=1.
    pub share: f64,
    /// The mean increase of the clients' costs, in ms; `None` where the lists have no costs.
    pub added_ms: Option<f64>,
    /// The numbers of the clients' ranked lists, each with the share of its slots that are away.
    pub lists: Vec<(u32, f64)>,
}

/// All clients who do not get living nodes of the first cluster of their ranked list.
pub fn away(snapshot: &Snapshot, audiences: &[Audience]) -> Vec<Away> {
    let clusters: Vec<Nodes> = snapshot.pools.iter().map(|pools| Nodes::of(pools)).collect();
    let mut all = BTreeMap::new();
    for (audience, service) in audiences.iter().map(|audience| audience.view(snapshot)).enumerate() {
        let mapped = &snapshot.plan.maps[usize::from(service.route.map)].mapped;
        let chooser = Chooser::of(service);
        for (list, number) in mapped.lists.iter().zip(0..) {
            let part = |family: IpFamily| {
                mapped.list_weights[family as usize].get(number as usize).map_or(0.0, |of| *of)
            };
            let share = Share { v4: part(IpFamily::V4), v6: part(IpFamily::V6) }.of_all([true, true]);
            let has_nodes = |id: &&ClusterId| service.has_nodes(**id);
            let Some(&from) = list.clusters.iter().find(has_nodes).filter(|_| share > 0.0) else { continue };
            let clients = Clients::new(service, (list, number), &clusters);
            for (seat, slots) in clients.seats(&chooser, from) {
                let slot = slots.trailing_zeros() as u8;
                let (why, idle) = (clients.why(from, slot, seat), clients.idle(slot, seat));
                let (to, gets) = (seat.cluster(), seat.gets());
                let (away, cost) = all.entry((audience, from, why, seat, idle)).or_insert_with(|| {
                    let (share, added_ms, lists) = (0.0, None, Vec::new());
                    (Away { audience, from, why, to, gets, idle, share, added_ms, lists }, 0.0)
                });
                let of_list = f64::from(slots.count_ones()) / f64::from(SLOTS);
                away.share += share * of_list;
                away.lists.push((number, of_list));
                if let Some(ms) = added_ms(list, Seat::At(from), seat) {
                    *cost += ms * share * of_list;
                    away.added_ms = Some(*cost / away.share);
                }
            }
        }
    }
    all.into_values().map(|(away, _)| away).collect()
}

/// What a cluster's pools do not tell of its nodes.
struct Nodes {
    is_overridden: bool,
    /// For each family, the members that a drill lets fail.
    drilled: [u128; 2],
    /// For each family, the members that pass any check.
    up: [u128; 2],
}

impl Nodes {
    fn of(pools: &ClusterPools) -> Nodes {
        let is_drilled =
            |state: &TargetState| state.own.current_cause().is_some_and(|cause| cause.layer == DRILL_LAYER);
        Nodes {
            is_overridden: pools.overrides.iter().any(Option::is_some),
            drilled: IpFamily::ALL.map(|family| pools.members_where(family, is_drilled)),
            up: IpFamily::ALL.map(|family| pools.members_where(family, TargetState::is_up)),
        }
    }
}

/// The clients of one ranked list.
struct Clients<'s> {
    service: ServiceView<'s>,
    placed: Placed<'s>,
    /// The pools as these clients get them.
    pools: &'s [Arc<ClusterPools>],
    clusters: &'s [Nodes],
}

impl<'s> Clients<'s> {
    fn new(
        service: ServiceView<'s>,
        (list, number): (&'s RankedList, u32),
        clusters: &'s [Nodes],
    ) -> Clients<'s> {
        let placed = Placed { list, number, slot: 0, scope: 0, tile_bits: 0 };
        Clients { service, pools: service.snapshot.pools_for(service.route, &placed), placed, clusters }
    }

    /// The seats of the clients who are not at `home`, each with its slots (bit n: slot n).
    fn seats(&self, chooser: &Chooser<'_>, home: ClusterId) -> Vec<(Seat, u64)> {
        let ServiceView { snapshot, route, .. } = self.service;
        let pool = self.service.state(self.pools, home).pool;
        let is_bent = snapshot.bends.reranked_list(route.group, self.placed.number).is_some();
        let is_open = pool.status == PoolStatus::Up && pool.open_slots == u64::MAX;
        let mut seats: Vec<(Seat, u64)> = Vec::new();
        if is_open && !is_bent && snapshot.returning.is_empty() {
            return seats;
        }
        chooser.each((self.placed.list, self.placed.number), u64::MAX, |slot, seat, _| {
            match seats.iter_mut().find(|(known, _)| *known == seat) {
                Some((_, slots)) => *slots |= 1 << slot,
                None => seats.push((seat, 1 << slot)),
            }
        });
        seats.retain(|(seat, _)| *seat != Seat::At(home));
        seats
    }

    /// Whether the service uses any of these members of a cluster, which are given for each family.
    fn uses_any(&self, id: ClusterId, members: [u128; 2]) -> bool {
        members[self.service.route.family as usize] & self.service.members(id) != 0
    }

    /// Why a slot gets `seat` instead of living nodes of this cluster.
    fn why(&self, id: ClusterId, slot: u8, seat: Seat) -> PassedOver {
        let live = self.service.state(self.pools, id);
        let nodes = &self.clusters[usize::from(id.0)];
        match live.pool.status {
            PoolStatus::Down | PoolStatus::BelowMinNodes if self.uses_any(id, nodes.drilled) => {
                PassedOver::Drill
            }
            PoolStatus::Drained | PoolStatus::Withdrawn if nodes.is_overridden => PassedOver::Override,
            // Without an override, a pool is drained for a region whose nameservers find its nodes down.
            PoolStatus::Down | PoolStatus::Drained | PoolStatus::Withdrawn => PassedOver::Down,
            PoolStatus::BelowMinNodes => PassedOver::Short,
            PoolStatus::Unknown => PassedOver::Unprobed,
            PoolStatus::Up if !matches!(seat, Seat::At(_)) => PassedOver::Waiting,
            PoolStatus::Up if live.held_back.is_some() => PassedOver::HeldBack,
            PoolStatus::Up if live.is_mostly_failing && live.pool.open_slots == 0 => PassedOver::Failing,
            PoolStatus::Up if !live.pool.accepts_slot(slot) => PassedOver::SlowStart,
            PoolStatus::Up => {
                match self.service.snapshot.list(self.service.route, &Placed { slot, ..self.placed }) {
                    (_, 0) => PassedOver::Quality,
                    _ => PassedOver::Load,
                }
            }
        }
    }

    /// The best cluster before `seat` in the list that has working nodes, and that neither load nor quality speaks against.
    fn idle(&self, slot: u8, seat: Seat) -> Option<(ClusterId, PassedOver)> {
        let nearer = self.placed.list.clusters.iter().take_while(|id| seat != Seat::At(**id));
        nearer.filter(|id| self.service.has_nodes(**id)).map(|id| (*id, self.why(*id, slot, seat))).find(
            |(id, why)| match why {
                PassedOver::Override => self.uses_any(*id, self.clusters[usize::from(id.0)].up),
                PassedOver::HeldBack | PassedOver::SlowStart | PassedOver::Waiting => true,
                _ => false,
            },
        )
    }
}
