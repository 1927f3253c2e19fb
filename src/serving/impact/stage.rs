//! The baseline for simulated failures: a Snapshot and where all of its clients are.

use std::cell::OnceCell;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use super::flow::{Flow, added_ms};
use super::ground::{Ground, KnownBy, Share};
use super::result::{Affected, Carried, Impact, NodeShare, Part, Queries, Sums, Thinned, is_over};
use super::seats::{Chooser, Seat, Seats, Served, node_shares};
use crate::places::cluster::{ClusterId, IpFamily};
use crate::places::geo::location_table::LocationTable;
use crate::serving::plan::{ChoiceKey, Map, Route};
use crate::serving::snapshot::Snapshot;
use crate::steering::choose::PoolStatus;
use crate::steering::service::AllDownAction;
use crate::steering::slots::SLOTS;

/// How to weigh clients.
#[derive(Clone, Debug, PartialEq)]
pub enum Demand {
    /// By address space: each service by its `demand`, and all of its client addresses equally.
    Space,
    /// By the number of answers that a server counted for each cluster, by key; a cluster's clients share its number.
    Answered(BTreeMap<Arc<str>, u64>),
}

/// The rounding error that sums of many shares may have.
const ROUNDING: f64 = 1e-9;

/// The baseline for simulated failures: a Snapshot and where all of its clients are.
pub struct Stage<'s> {
    before: &'s Snapshot,
    groups: Vec<Group<'s>>,
    /// The number of services, with each family counted separately.
    answered: usize,
    /// For each cluster, how much its clients ask, relative to the average client; 1 without the counts of a server.
    rates: Vec<f64>,
    /// The demand at each cluster.
    asked: Vec<f64>,
    /// The load, in the unit of `capacity`, per unit of demand; `None` where no cluster with a capacity has demand.
    filling: Option<f64>,
    /// Where the demand figures come from, as a phrase.
    words: String,
    /// Whether a server has counted the demand.
    counted: bool,
}

/// Services with the same answers.
struct Group<'s> {
    route: &'s Route,
    names: Vec<String>,
    /// The total `demand` of these services.
    demand: f64,
    /// The demand of the group's clients by list and slot; computed on first use.
    asking: OnceCell<Vec<(u32, [f64; SLOTS as usize])>>,
    ground: Arc<Ground>,
    seats: Seats,
    /// For each cluster, the share of the group's clients who are there.
    there: Vec<f64>,
}

impl<'s> Stage<'s> {
    /// Places all clients of a Snapshot. `fullest` is the load to assume for the fullest cluster: 1 is its capacity.
    pub fn new(before: &'s Snapshot, places: &LocationTable, demand: &Demand, fullest: f64) -> Stage<'s> {
        Stage::over(before, places, demand, fullest, |_, _| None)
    }

    /// A stage for a Snapshot of another Plan, in which a unit of demand is as much load as in this one. `Stage::new`
    /// would scale the load to that Plan's own fullest cluster, so that the two could not be compared.
    pub fn beside<'o>(&self, other: &'o Snapshot, places: &LocationTable) -> Stage<'o> {
        let found = |map: &Map, ecs| {
            let is_same = |group: &&Group<'_>| {
                let own = &self.before.plan.maps[usize::from(group.route.map)];
                let is_alike = own.print == map.print && own.mapped.split == map.mapped.split;
                map.print.is_some() && is_alike && group.route.ecs == ecs
            };
            Some(Arc::clone(&self.groups.iter().find(is_same)?.ground))
        };
        Stage { filling: self.filling, ..Stage::over(other, places, &Demand::Space, 1.0, found) }
    }

    /// Places all clients of a Snapshot, like [`Stage::new`]. `found` returns the [`Ground`] of a map if another stage
    /// has it already; its second argument is whether the map is for queries with client subnets.
    fn over(
        before: &'s Snapshot,
        places: &LocationTable,
        demand: &Demand,
        fullest: f64,
        found: impl Fn(&Map, bool) -> Option<Arc<Ground>>,
    ) -> Stage<'s> {
        let plan = &*before.plan;
        let mut grounds: HashMap<(u16, bool), Arc<Ground>> = HashMap::new();
        let mut groups: Vec<Group<'s>> = Vec::new();
        let mut answered = 0;
        let mut alike: HashMap<(ChoiceKey, bool), usize> = HashMap::new();
        for route in &plan.routes {
            let service = &plan.services[route.service.0 as usize];
            // Skips routes that choose no cluster: the name of a cluster fixes it, or a CNAME has chosen it already.
            if !route.steers() {
                continue;
            }
            answered += 1;
            let at = *alike.entry((plan.choice_key(route), route.sticky)).or_insert(groups.len());
            if at < groups.len() {
                groups[at].names.push(service.owner.to_string());
                groups[at].demand += service.demand;
                continue;
            }
            let ground = grounds.entry((route.map, route.ecs)).or_insert_with(|| {
                let by = if route.ecs { KnownBy::Subnets } else { KnownBy::Resolvers };
                let map = &plan.maps[usize::from(route.map)];
                found(map, route.ecs).unwrap_or_else(|| Arc::new(Ground::new(&map.mapped, by, places)))
            });
            let seats = Seats::new(before, route, ground);
            let ground = Arc::clone(ground);
            let there = plan.inventory.ids().map(|id| seats.at(id).of_all(ground.known)).collect();
            let (names, demand) = (vec![service.owner.to_string()], service.demand);
            groups.push(Group { route, names, demand, asking: OnceCell::new(), ground, seats, there });
        }
        let mut stage = Stage {
            before,
            groups,
            answered,
            rates: vec![1.0; plan.inventory.clusters.len()],
            asked: Vec::new(),
            filling: None,
            words: String::new(),
            counted: matches!(demand, Demand::Answered(_)),
        };
        stage.ask(demand, fullest);
        stage
    }

    /// Computes the demand at each cluster.
    fn ask(&mut self, demand: &Demand, fullest: f64) {
        let plan = &*self.before.plan;
        let space = |id: ClusterId| -> f64 {
            self.groups.iter().map(|group| group.there[usize::from(id.0)] * group.demand).sum()
        };
        let spaces: Vec<f64> = plan.inventory.ids().map(space).collect();
        let from = match demand {
            Demand::Space => "each service by its `demand`, each address alike",
            Demand::Answered(counts) => {
                let (all, everybody): (u64, f64) = (counts.values().sum(), spaces.iter().sum());
                let mean = everybody / (all as f64).max(1.0);
                for ((rate, space), cluster) in
                    self.rates.iter_mut().zip(&spaces).zip(&plan.inventory.clusters)
                {
                    let count = counts.get(&cluster.key).copied().unwrap_or(0) as f64;
                    *rate = if *space > 0.0 { count * mean / space } else { 0.0 };
                }
                "as the running server was asked, cluster by cluster"
            }
        };
        self.asked = spaces.iter().zip(&self.rates).map(|(space, rate)| space * rate).collect();
        let capacities = plan.inventory.clusters.iter().map(|cluster| cluster.capacity);
        let fills = self.asked.iter().zip(capacities).filter_map(|(asked, of)| Some(asked / of? as f64));
        self.filling = fills.max_by(f64::total_cmp).filter(|most| *most > 0.0).map(|most| fullest / most);
        self.words = match self.filling {
            Some(_) => format!("{from}; the fullest cluster is taken to be at {:.0} %", fullest * 100.0),
            None => format!("{from}; no cluster has a capacity"),
        };
    }

    /// The load of each cluster in another Snapshot of the same Plan, in the unit of `capacity`. Empty where no cluster
    /// with a capacity has demand.
    pub fn carried(&self, snapshot: &Snapshot) -> Vec<f64> {
        let Some(filling) = self.filling else { return Vec::new() };
        self.asked_in(snapshot).iter().map(|asked| asked * filling).collect()
    }

    /// The demand at each cluster when clients choose as in this Snapshot.
    fn asked_in(&self, snapshot: &Snapshot) -> Vec<f64> {
        let plan = &*self.before.plan;
        let mut asked = vec![0.0; plan.inventory.clusters.len()];
        for group in &self.groups {
            let lists = &plan.maps[usize::from(group.route.map)].mapped.lists;
            let chooser = Chooser::new(snapshot, group.route);
            for (number, slots) in group.asking.get_or_init(|| self.asking(group)) {
                chooser.each((&lists[*number as usize], *number), u64::MAX, |slot, seat, _| {
                    if let Seat::At(to) = seat {
                        asked[usize::from(to.0)] += slots[usize::from(slot)];
                    }
                });
            }
        }
        asked
    }

    /// The demand of a group's clients by list and slot. Counts only those who get an answer.
    fn asking(&self, group: &Group<'_>) -> Vec<(u32, [f64; SLOTS as usize])> {
        let lists = self.before.plan.maps[usize::from(group.route.map)].mapped.lists.iter().zip(0..);
        let chooser = Chooser::new(self.before, group.route);
        let of = |((list, number), shares): ((_, u32), &[Share; SLOTS as usize])| {
            let mut asking = [0.0; SLOTS as usize];
            chooser.each((list, number), u64::MAX, |slot, seat, _| {
                if let Seat::At(from) = seat {
                    let share = shares[usize::from(slot)].of_all(group.ground.known);
                    asking[usize::from(slot)] = share * group.demand * self.rate(from);
                }
            });
            (number, asking)
        };
        let all = lists.zip(&group.ground.lists).map(of);
        all.filter(|(_, asking)| asking.iter().any(|own| *own > 0.0)).collect()
    }

    /// How much the clients at a cluster ask, relative to the average client.
    fn rate(&self, from: ClusterId) -> f64 {
        self.rates[usize::from(from.0)]
    }

    /// The effect of `after`, a Snapshot of the same Plan with more nodes down. `rest` is that Snapshot after load is
    /// balanced again; `None` where load is not balanced.
    pub fn impact(&self, after: &Snapshot, rest: Option<&Snapshot>) -> Impact {
        let plan = &*self.before.plan;
        let changed = self.changed(after);
        let (mut sums, mut at_once) = (Sums::default(), self.asked.clone());
        let mut services = Vec::new();
        for group in &self.groups {
            let flows = self.flows(group, after, &changed);
            self.add(group, &flows, &mut sums, &mut at_once);
            let affected = self.affected(group, after, flows, &changed);
            let thinned = affected.thinned.iter().any(|thinned| thinned.lost > 0.0);
            if !affected.moves.is_empty() || thinned || !affected.short.is_empty() {
                services.push(affected);
            }
        }
        let total: f64 = self.asked.iter().sum();
        let mut at_rest = rest.map_or_else(|| at_once.clone(), |rest| self.asked_in(rest));
        [&mut at_once, &mut at_rest].into_iter().for_each(|asked| without_rounding(asked, total));
        let clusters =
            plan.inventory.clusters.iter().zip(self.asked.iter().zip(at_once.iter().zip(&at_rest)));
        let clusters = clusters.map(|(cluster, (before, (at_once, at_rest)))| {
            let share = |of: f64| if total > 0.0 { of / total } else { 0.0 };
            let full = |of: f64| Some(of * self.filling? / cluster.capacity? as f64);
            Carried {
                cluster: cluster.key.to_string(),
                share_before: share(*before),
                share_after: share(*at_rest),
                full_before: full(*before),
                full_at_once: full(*at_once),
                full_after: full(*at_rest),
            }
        });
        let clusters: Vec<_> = clusters.collect();
        Impact {
            killed: Vec::new(),
            down: Vec::new(),
            nodes: 0,
            services,
            answered: self.answered,
            moved: sums.moved,
            unanswered: sums.unanswered,
            added_ms: sums.added_ms,
            queries: self.counted.then_some(sums.queries),
            fullest: clusters.iter().filter_map(|cluster| cluster.full_after).max_by(f64::total_cmp),
            clusters,
            balanced: rest.is_some(),
            demand: self.words.clone(),
        }
    }

    /// The numbers of an [`impact`](Stage::impact) right after the failure, without details. Fast enough to try
    /// thousands of failures.
    pub fn sums(&self, after: &Snapshot) -> Sums {
        let changed = self.changed(after);
        let (mut sums, mut at_once) = (Sums::default(), Vec::new());
        let mut gone: HashMap<(u16, ClusterId), Vec<u8>> = HashMap::new();
        for group in &self.groups {
            let flows = self.flows(group, after, &changed);
            if !flows.is_empty() && at_once.is_empty() {
                at_once.clone_from(&self.asked);
            }
            self.add(group, &flows, &mut sums, &mut at_once);
            for id in changed.iter().filter(|id| group.there[usize::from(id.0)] > 0.0) {
                let gone =
                    gone.entry((group.route.kind, *id)).or_insert_with(|| self.gone(group.route, *id, after));
                if !gone.is_empty() && after.pool(*id, group.route).pool.status == PoolStatus::Up {
                    sums.lost = sums.lost.max(self.lost(group, *id, gone));
                }
            }
        }
        without_rounding(&mut at_once, self.asked.iter().sum());
        let clusters = self.before.plan.inventory.clusters.iter();
        for (cluster, (before, after)) in clusters.zip(self.asked.iter().zip(&at_once)) {
            let full = |of: f64| Some(of * self.filling? / cluster.capacity? as f64);
            let after = full(*after).filter(|after| is_over(full(*before), Some(*after)));
            sums.over = after.map_or(sums.over, |after| sums.over.max(after));
        }
        sums
    }

    /// How many ranked lists the clients have; the time to balance load grows with this number.
    pub fn lists(&self) -> usize {
        self.groups.iter().map(|group| group.ground.lists.len()).sum()
    }

    /// The clusters whose pools changed.
    fn changed(&self, after: &Snapshot) -> Vec<ClusterId> {
        let pools = |snapshot: &'_ Snapshot, id: &ClusterId| Arc::as_ptr(&snapshot.pools[usize::from(id.0)]);
        self.before.plan.inventory.ids().filter(|id| pools(self.before, id) != pools(after, id)).collect()
    }

    /// Adds the effect on a group's clients to the sums.
    fn add(&self, group: &Group<'_>, flows: &[Flow], sums: &mut Sums, at_once: &mut [f64]) {
        if flows.is_empty() {
            return;
        }
        let (total, answered) = (self.asked.iter().sum::<f64>(), (self.answered as f64).max(1.0));
        let part = |of: f64, all: f64| of / all.max(f64::MIN_POSITIVE);
        let (count, asked_of_group) = (group.names.len() as f64, self.asked_of(group));
        let (mut lost, mut queries) = (0.0, Queries::default());
        for flow in flows {
            let share = flow.share.of_all(group.ground.known);
            let delta = flow.deltas.iter().map(|(delta, weight)| delta * weight).sum::<f64>();
            sums.added_ms += delta * count / answered;
            let Seat::At(from) = flow.from else { continue };
            let rate = group.demand * self.rate(from);
            at_once[usize::from(from.0)] -= share * rate;
            if let Seat::At(to) = flow.to {
                at_once[usize::from(to.0)] += share * rate;
                sums.moved += share * count / answered;
                queries.moved += part(share * rate, total);
                queries.added_ms += part(delta * rate, total);
            } else {
                lost += share;
                queries.unanswered += part(share * self.rate(from), asked_of_group);
            }
        }
        sums.unanswered = sums.unanswered.max(lost);
        if self.counted {
            sums.queries.moved += queries.moved;
            sums.queries.added_ms += queries.added_ms;
            sums.queries.unanswered = sums.queries.unanswered.max(queries.unanswered);
        }
    }

    /// The demand of all clients of a group, as a multiple of the group's `demand`.
    fn asked_of(&self, group: &Group<'_>) -> f64 {
        group.there.iter().zip(&self.rates).map(|(there, rate)| there * rate).sum()
    }

    /// The moves of a group's clients. A failure opens no pool, so clients at unchanged clusters stay there.
    fn flows(&self, group: &Group<'_>, after: &Snapshot, changed: &[ClusterId]) -> Vec<Flow> {
        let route = group.route;
        let plan = &*self.before.plan;
        let pool = |snapshot: &Snapshot, id: ClusterId| snapshot.pool(id, route).pool;
        let turned = changed.iter().filter(|id| pool(self.before, **id) != pool(after, **id));
        let served = turned.flat_map(|id| group.seats.served(*id));
        let mut served = served.peekable();
        if served.peek().is_none() {
            return Vec::new();
        }
        let mut flows: BTreeMap<(Seat, Seat), Flow> = BTreeMap::new();
        let lists = &plan.maps[usize::from(route.map)].mapped.lists;
        let chooser = Chooser::new(after, route);
        for Served { list: number, slots, seat: from } in served {
            let (list, shares) = (&lists[*number as usize], &group.ground.lists[*number as usize]);
            chooser.each((list, *number), *slots, |slot, to, _| {
                if *from == to {
                    return;
                }
                let share = shares[usize::from(slot)];
                let flow = flows.entry((*from, to)).or_insert_with(|| Flow::new(*from, to));
                flow.share.add(share);
                if let Some(delta) = added_ms(list, *from, to) {
                    flow.deltas.push((delta, share.of_all(group.ground.known)));
                }
            });
        }
        flows.into_values().collect()
    }

    /// Describes the effect on a group's clients and on nodes.
    fn affected(
        &self,
        group: &Group<'_>,
        after: &Snapshot,
        mut flows: Vec<Flow>,
        changed: &[ClusterId],
    ) -> Affected {
        let (before, route, known) = (self.before, group.route, group.ground.known);
        let plan = &*before.plan;
        let service = &plan.services[route.service.0 as usize];
        let policy = &plan.policies[usize::from(service.policy.0)];
        let all = self.asked_of(group);
        let asked = |share: Share, from: Seat| match from {
            Seat::At(from) if all > 0.0 => share.of_all(known) * self.rate(from) / all,
            _ => 0.0,
        };
        let part = |share: Share, asked: f64| Part {
            share: share.of_all(known),
            ipv4: share.v4,
            ipv6: share.v6,
            queries: self.counted.then_some(asked),
        };
        let sum = |goes: fn(&Flow) -> bool| {
            let (mut sum, mut sum_asked) = (Share::default(), 0.0);
            for flow in flows.iter().filter(|flow| goes(flow)) {
                sum.add(flow.share);
                sum_asked += asked(flow.share, flow.from);
            }
            part(sum, sum_asked)
        };
        let (moved, unanswered) = (sum(Flow::moves), sum(Flow::is_lost));
        flows.sort_by(|a, b| b.share.of_all(known).total_cmp(&a.share.of_all(known)));
        let moves = flows.into_iter().map(|flow| {
            let part = part(flow.share, asked(flow.share, flow.from));
            flow.into_move(plan, part, policy.rtt_rows.is_empty())
        });
        let moves = moves.collect();
        let key = |id: ClusterId| plan.inventory.cluster(id).key.to_string();
        let short = changed.iter().copied().filter(|id| {
            let standing = |snapshot: &Snapshot| snapshot.pool(*id, route).pool.status;
            policy.clusters.contains(id)
                && standing(after) == PoolStatus::BelowMinNodes
                && standing(before) != PoolStatus::BelowMinNodes
        });
        Affected {
            services: group.names.clone(),
            family: route.rtype(),
            policy: policy.key.to_string(),
            moved,
            moves,
            unanswered,
            all_down: match route.all_down {
                AllDownAction::ServeAll => "serve-all".into(),
                AllDownAction::ServFail => "servfail".into(),
                AllDownAction::Fallback(cluster) => format!("fallback to {}", key(cluster)),
            },
            short: short.map(key).collect(),
            thinned: self.thinned(group, after, changed),
        }
    }

    /// Clusters of a group that continue to answer, with changed nodes.
    fn thinned(&self, group: &Group<'_>, after: &Snapshot, changed: &[ClusterId]) -> Vec<Thinned> {
        let (before, route, known) = (self.before, group.route, group.ground.known);
        let inventory = &before.plan.inventory;
        let touched = changed.iter().copied().filter(|id| group.there[usize::from(id.0)] > 0.0);
        let touched: Vec<ClusterId> = touched.collect();
        if touched.is_empty() {
            return Vec::new();
        }
        let seats = Seats::new(after, route, &group.ground);
        let of = |id: ClusterId| {
            if seats.at(id).of_all(known) <= 0.0 {
                return None;
            }
            let lost = self.lost(group, id, &self.gone(route, id, after));
            let shares = [(before, &group.seats), (after, &seats)]
                .map(|(snapshot, seats)| node_shares(seats, snapshot, route, id, known));
            let cluster = inventory.cluster(id);
            let nodes = cluster.nodes.iter().zip(shares[0].iter().zip(&shares[1]));
            let nodes = nodes.map(|(node, (before, after))| NodeShare {
                node: node.key.to_string(),
                before: *before,
                after: *after,
            });
            Some(Thinned { cluster: cluster.key.to_string(), lost, nodes: nodes.collect() })
        };
        touched.into_iter().filter_map(of).collect()
    }

    /// The addresses that left the answers of a cluster, as concatenated octets.
    fn gone(&self, route: &Route, id: ClusterId, after: &Snapshot) -> Vec<u8> {
        let [was, is] = [self.before, after].map(|snapshot| &snapshot.pool(id, route).sets);
        let members = self.before.plan.inventory.cluster(id).members(route.family);
        let gone = members.filter(|(_, own)| was.contains(own.ip) && !is.contains(own.ip));
        gone.flat_map(|(_, own)| match own.ip {
            IpAddr::V4(v4) => v4.octets().to_vec(),
            IpAddr::V6(v6) => v6.octets().to_vec(),
        })
        .collect()
    }

    /// The share of a cluster's answers to a group that had one of the addresses in `gone`.
    fn lost(&self, group: &Group<'_>, id: ClusterId, gone: &[u8]) -> f64 {
        let (mut lost, mut all) = (0.0, 0.0);
        let length = if group.route.family == IpFamily::V4 { 4 } else { 16 };
        group.seats.answers(self.before, group.route, id, group.ground.known, |_, octets, share| {
            all += share;
            let held = |address| gone.chunks_exact(length).any(|gone| gone == address);
            lost += if octets.chunks_exact(length).any(held) { share } else { 0.0 };
        });
        if all > 0.0 { lost / all } else { 0.0 }
    }
}

/// Sets demand to zero where only a rounding error is left of it.
fn without_rounding(asked: &mut [f64], total: f64) {
    asked.iter_mut().filter(|asked| **asked < ROUNDING * total).for_each(|asked| *asked = 0.0);
}
