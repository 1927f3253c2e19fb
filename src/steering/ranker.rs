//! Computes what clusters cost a client, their order, and the classes of clients that share a list.

use std::cmp::{Ordering, Reverse};
use std::collections::{HashMap, HashSet};

use super::kinds::AllowedClusters;
use super::marks::Mark;
use super::measured::Measured;
use super::rule_index::RuleIndex;
use super::rules::{From, Order, Policy, Rule};
use crate::places::cluster::{ClusterId, Inventory};
use crate::places::geo::location::GeoLocation;
use crate::places::geo::vector::UnitVector;

/// How many clusters at the head of their lists clients must have in common to share a list.
pub const HEAD: usize = 3;
/// Steps, in ms, in which the class records how much worse a cluster is than the best one.
pub const GAPS_MS: [f64; 3] = [5.0, 20.0, 60.0];

/// Round-trip time of light in a kilometre of fibre: 10 µs (at 200,000 km/s).
const FIBRE_MS_PER_KM: f64 = 0.01;
/// How many times as long a packet takes as light in a straight fibre: the rule of thumb of measurement campaigns
/// (Bozkurt, Aqeel, Bhattacherjee, Chandrasekaran, Godfrey, Laughlin, Maggs, Singla: "Dissecting Latency in the
/// Internet's Fiber Infrastructure", 2018).
const DETOUR: f64 = 2.1;

/// The round-trip time that a great-circle distance suggests.
pub fn estimate_ms(distance_km: f64) -> f64 {
    distance_km * FIBRE_MS_PER_KM * DETOUR
}

/// The least round-trip time over a distance: that of light in a straight fibre.
pub fn light_ms(distance_km: f64) -> f64 {
    distance_km * FIBRE_MS_PER_KM
}

/// What a client's costs are based on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Basis {
    /// Great-circle distance.
    Estimate,
    /// Measured round-trip times, since they make another cluster better than the nearest by more than the margin.
    Measured,
    /// Nothing, since there are no coordinates: the order is that of the file.
    File,
}

/// Why a cluster has its rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Why {
    /// A rule names the cluster.
    Rule,
    /// The cluster's cost.
    Cost,
    /// The cluster's distance to the best one, which decides behind the head of the list.
    Nearness,
    /// The cluster's position in the policy.
    File,
}

/// The vantage of clients without coordinates, and of all clients where there are no vantages.
pub const NO_VANTAGE: u8 = u8::MAX;
/// Stands for no share, where a policy does not divide the clients of a list.
pub const NO_SHARE: u8 = u8::MAX;
/// The distance to a cluster without a place: beyond the farthest point of the globe, so that it ranks last.
const NOWHERE_KM: f64 = 20_040.0;

/// How finely clients are classed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grain {
    /// How many clusters at the head of the list clients must have in common, including those that a rule names.
    pub head: usize,
    /// The least number of common clusters that no rule names.
    pub unnamed: usize,
    /// Whether the clusters at the head must also lie equally far behind the best one, in steps of [`GAPS_MS`].
    pub gaps: bool,
}

impl Grain {
    /// The finest grain.
    pub const FINEST: Grain = Grain { head: HEAD, unnamed: 1, gaps: true };
    /// All grains, from finest to coarsest. The last one makes at most one class per cluster, rule and vantage, and one
    /// more per rule for clients without coordinates.
    pub const ALL: [Grain; 5] = [
        Grain::FINEST,
        Grain { head: 3, unnamed: 1, gaps: false },
        Grain { head: 2, unnamed: 1, gaps: false },
        Grain { head: 1, unnamed: 1, gaps: false },
        Grain { head: 1, unnamed: 0, gaps: false },
    ];
}

/// What all clients of one ranked list have in common. Clusters are indices among the candidates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Class {
    /// The clusters at the head of the list.
    head: Vec<usize>,
    /// How many clusters of the head a rule names.
    named: usize,
    /// How much worse each of the first clusters is than the best one, in steps of [`GAPS_MS`].
    gaps: [u8; HEAD],
    /// The nearest vantage, as an index into [`Policy::vantages`]; [`NO_VANTAGE`]: none.
    pub(super) vantage: u8,
    /// The share that divides these clients, as an index into [`Policy::shares`]; [`NO_SHARE`]: none.
    pub(super) share: u8,
    /// The clusters that these clients may use in any address family.
    pub(super) allowed: AllowedClusters,
    /// Whether nothing is known about these clients, and no rule selects them.
    pub(super) is_unlocated: bool,
    tail: Tail,
}

impl Class {
    /// Why the cluster at this rank stands there.
    pub(super) fn why(&self, rank: usize) -> Why {
        match self.tail {
            _ if rank < self.named => Why::Rule,
            Tail::File => Why::File,
            _ if rank < self.head.len() => Why::Cost,
            _ => Why::Nearness,
        }
    }
}

/// The order of the clusters behind the head.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Tail {
    /// By distance to this cluster, which is the best of those that no rule names.
    Near(usize),
    /// As the file lists them.
    File,
    /// No clusters follow, since the rule allows no others.
    #[default]
    None,
}

/// The costs of a client's clusters, by index among the candidates.
#[derive(Debug)]
pub(super) struct Weighed {
    /// Distances; empty where the client's coordinates are unknown.
    pub(super) distance_km: Vec<f64>,
    /// For each candidate, the row of the RTT table that applies.
    pub(super) rows: Vec<Option<u32>>,
    cost_ms: Vec<f64>,
    pub(super) basis: Basis,
    /// The nearest vantage: see [`Class::vantage`].
    vantage: u8,
    /// Whether the client has no country, no coordinates and no measurement.
    is_unlocated: bool,
    /// A reused buffer for the costs of the head.
    head_ms: Vec<f64>,
    /// All candidates, the cheapest first; empty until [`Ranker::sort`] fills it.
    cheapest: Vec<usize>,
}

impl Weighed {
    /// The cost of a candidate.
    pub(super) fn cost_ms(&self, position: usize) -> f64 {
        self.cost_ms[position]
    }
}

impl Weighed {
    /// Compares two candidates by cost; of equals, the measured one is better, then the nearer one.
    fn better(&self, a: usize, b: usize) -> Ordering {
        let known = |position: usize| self.basis == Basis::Measured && self.rows[position].is_some();
        let km = |position: usize| self.distance_km.get(position).copied().unwrap_or(0.0);
        let at_one_cost = || Reverse(known(a)).cmp(&Reverse(known(b))).then(km(a).total_cmp(&km(b)));
        self.cost_ms[a].total_cmp(&self.cost_ms[b]).then_with(at_one_cost)
    }
}

impl Default for Weighed {
    fn default() -> Weighed {
        let (distance_km, cost_ms, head_ms) = (Vec::new(), Vec::new(), Vec::new());
        let (rows, cheapest) = (Vec::new(), Vec::new());
        let (basis, vantage) = (Basis::File, NO_VANTAGE);
        Weighed { distance_km, rows, cost_ms, basis, vantage, is_unlocated: true, head_ms, cheapest }
    }
}

/// Ranks the clusters of a policy for many clients.
#[derive(Debug)]
pub(super) struct Ranker<'a> {
    policy: &'a Policy,
    candidates: &'a [ClusterId],
    /// The location of each candidate; `None`: unknown.
    points: Vec<Option<UnitVector>>,
    vantages: Vec<UnitVector>,
    /// For each candidate, all candidates by distance to it.
    neighbours: Vec<Vec<usize>>,
    rules: RuleIndex<'a>,
    /// For each rule, the groups of candidates that it names, in its order. `extend_by_rule` sorts within a group.
    named: Vec<Vec<Vec<usize>>>,
    /// For each rule, the clusters that its clients may use.
    allowed: Vec<AllowedClusters>,
    measured: Measured,
    margin_ms: f64,
}

impl<'a> Ranker<'a> {
    pub(super) fn new(policy: &'a Policy, candidates: &'a [ClusterId], inventory: &Inventory) -> Ranker<'a> {
        let points: Vec<Option<UnitVector>> =
            candidates.iter().map(|&id| inventory.cluster(id).location.map(UnitVector::from_point)).collect();
        let nearest_to = |from: &Option<UnitVector>| {
            let metres = |to: &Option<UnitVector>| {
                from.zip(*to).map_or(u32::MAX, |(from, to)| from.distance_meters(to) as u32)
            };
            let mut all: Vec<(u32, usize)> = points.iter().map(metres).zip(0..).collect();
            all.sort_unstable();
            all.into_iter().map(|(_, to)| to).collect()
        };
        let neighbours = points.iter().map(nearest_to).collect();
        let position: HashMap<ClusterId, usize> =
            candidates.iter().enumerate().map(|(position, &id)| (id, position)).collect();
        Ranker {
            policy,
            candidates,
            neighbours,
            rules: RuleIndex::new(&policy.rules),
            named: policy.rules.iter().map(|rule| groups(rule, &position)).collect(),
            allowed: policy.rules.iter().zip(0..).map(|(rule, at)| allowed_by(rule, at, &position)).collect(),
            measured: Measured::new(policy, candidates),
            margin_ms: policy.rtt_margin.as_secs_f64() * 1000.0,
            vantages: policy.vantages.iter().map(|&point| UnitVector::from_point(point)).collect(),
            points,
        }
    }

    /// The cluster of a candidate's index.
    pub(super) fn cluster(&self, position: usize) -> ClusterId {
        self.candidates[position]
    }

    /// The clients to which a rule applies.
    pub(super) fn whom(&self, rule: usize) -> &From {
        &self.policy.rules[rule].from
    }

    /// How many rules there are.
    pub(super) fn rules(&self) -> usize {
        self.policy.rules.len()
    }

    /// The rule that applies to a client: the first one that matches.
    pub(super) fn rule(&self, place: &GeoLocation, mark: &Mark) -> Option<usize> {
        self.rules.first(place, mark)
    }

    /// Computes the cost of each candidate for a client.
    pub(super) fn weigh(&self, place: &GeoLocation, mark: &Mark, weighed: &mut Weighed) {
        let Weighed { distance_km, rows, cost_ms, basis, vantage, is_unlocated, cheapest, .. } = weighed;
        cheapest.clear();
        distance_km.clear();
        *vantage = NO_VANTAGE;
        if let Some(client) = place.point {
            let client = UnitVector::from_point(client);
            let vantages = (0..NO_VANTAGE).zip(&self.vantages);
            let nearest =
                vantages.min_by(|a, b| client.distance_meters(*a.1).total_cmp(&client.distance_meters(*b.1)));
            *vantage = nearest.map_or(NO_VANTAGE, |(number, _)| number);
            let km = |point: &Option<UnitVector>| {
                point.map_or(NOWHERE_KM, |point| client.distance_meters(point) / 1000.0)
            };
            distance_km.extend(self.points.iter().map(km));
        }
        let is_measured = self.measured.rows(place, mark, rows);
        *is_unlocated = place.point.is_none() && place.country.is_none() && !is_measured;
        cost_ms.clear();
        if !is_measured && !distance_km.is_empty() {
            *basis = Basis::Estimate;
            cost_ms.extend(distance_km.iter().map(|&km| estimate_ms(km)));
            return;
        }
        let ms = |row: u32| self.policy.rtt[row as usize].ms;
        let nearest = (0..distance_km.len()).min_by(|&a, &b| distance_km[a].total_cmp(&distance_km[b]));
        let measured = rows.iter().flatten().map(|&row| ms(row));
        let best = measured.clone().fold(f64::INFINITY, f64::min);
        let worst = measured.fold(0.0, f64::max);
        // Without coordinates, the first cluster of the file counts as the nearest.
        let normal = rows.get(nearest.unwrap_or(0)).copied().flatten().map(ms);
        if normal.is_some_and(|normal| best + self.margin_ms < normal) {
            *basis = Basis::Measured;
            // An unmeasured cluster keeps its estimate, but cannot beat the best measured one.
            let unmeasured =
                |position| distance_km.get(position).map_or(worst, |&km| estimate_ms(km).max(best));
            cost_ms.extend(
                rows.iter().enumerate().map(|(position, row)| row.map_or_else(|| unmeasured(position), ms)),
            );
        } else if nearest.is_some() {
            *basis = Basis::Estimate;
            cost_ms.extend(distance_km.iter().map(|&km| estimate_ms(km)));
        } else {
            *basis = Basis::File;
            cost_ms.resize(self.candidates.len(), 0.0);
        }
    }

    /// Computes the class of a client to which `rule` applies. Overwrites `class` to reuse its memory.
    pub(super) fn class(&self, rule: Option<usize>, weighed: &mut Weighed, grain: Grain, class: &mut Class) {
        let Class { head, named, gaps, vantage, share, allowed, is_unlocated, tail } = class;
        *allowed = rule.map_or(AllowedClusters::Policy, |rule| self.allowed[rule]);
        // A rule for all clients says nothing about this one.
        *is_unlocated = weighed.is_unlocated && rule.is_none_or(|rule| *self.whom(rule) == From::default());
        *vantage = weighed.vantage;
        *share = self.policy.share_of(rule).map_or(NO_SHARE, |share| share.0);
        head.clear();
        self.extend_by_rule(head, rule, grain, weighed);
        *named = head.len();
        let only = rule.is_some_and(|rule| matches!(self.policy.rules[rule].order, Order::Only(_)));
        *tail = match weighed.basis {
            _ if only => Tail::None,
            Basis::File => Tail::File,
            Basis::Estimate | Basis::Measured => {
                let len = grain.head.max(*named + grain.unnamed);
                self.extend_by_cost(head, len, None, weighed);
                // At the coarsest grain, the first cluster of the rule counts as the best.
                head.get(*named).or(head.first()).map_or(Tail::None, |&best| Tail::Near(best))
            }
        };
        *gaps = [0; HEAD];
        if grain.gaps && weighed.basis != Basis::File {
            let mut costs = std::mem::take(&mut weighed.head_ms);
            self.costs(class, &class.head, weighed, &mut costs);
            for (gap, cost) in class.gaps.iter_mut().zip(&costs) {
                *gap = GAPS_MS.iter().filter(|&&edge| cost - costs[0] >= edge).count() as u8;
            }
            weighed.head_ms = costs;
        }
    }

    /// Sorts the candidates by cost, which pays off where several kinds of clients share the costs.
    pub(super) fn sort(&self, weighed: &mut Weighed) {
        if weighed.cheapest.is_empty() {
            let mut cheapest: Vec<usize> = (0..weighed.cost_ms.len()).collect();
            cheapest.sort_by(|&a, &b| weighed.better(a, b)); // Stable: equals keep their order.
            weighed.cheapest = cheapest;
        }
    }

    /// Appends the clusters that the rule names. Of its first group, the cheapest ones come first, as many as `grain`
    /// distinguishes. The rest of that group, and all later groups, are sorted by distance to the cheapest one, so that
    /// groups add no classes beyond those that nearness makes.
    fn extend_by_rule(&self, head: &mut Vec<usize>, rule: Option<usize>, grain: Grain, weighed: &Weighed) {
        let mut cheapest = None;
        for group in rule.iter().flat_map(|&rule| &self.named[rule]) {
            if group.len() == 1 || weighed.basis == Basis::File {
                head.extend(group);
                continue;
            }
            let first = head.len();
            if cheapest.is_none() {
                let len = first + grain.head.min(group.len());
                self.extend_by_cost(head, len, Some(group), weighed);
            }
            let cheapest = *cheapest.get_or_insert_with(|| head[first]);
            let rest = self.neighbours[cheapest].iter().filter(|position| group.contains(position));
            for position in rest {
                if !head[first..].contains(position) {
                    head.push(*position);
                }
            }
        }
    }

    /// Appends the cheapest clusters that `head` lacks until it has `len`: those of `group`, or of all candidates.
    fn extend_by_cost(&self, head: &mut Vec<usize>, len: usize, group: Option<&[usize]>, weighed: &Weighed) {
        let Weighed { cost_ms, cheapest, .. } = weighed;
        let better = |a: usize, b: usize| weighed.better(a, b);
        let named = head.len();
        if named == len {
            return;
        }
        if !cheapest.is_empty() {
            let missing = len - named;
            let is_free = |position: &&usize| {
                !head[..named].contains(position) && group.is_none_or(|group| group.contains(position))
            };
            let best: Vec<usize> = cheapest.iter().filter(is_free).take(missing).copied().collect();
            head.extend(best);
            return;
        }
        let among: &mut dyn Iterator<Item = usize> = match group {
            Some(group) => &mut group.iter().copied(),
            None => &mut (0..cost_ms.len()),
        };
        // Inserts into the best clusters so far, which are sorted; of equals, the first one wins.
        for position in among {
            if head[..named].contains(&position)
                || head.len() == len && better(head[len - 1], position).is_le()
            {
                continue;
            }
            head.truncate(len - 1);
            let behind = head[named..].iter().rev().take_while(|best| better(**best, position).is_gt());
            head.insert(head.len() - behind.count(), position);
        }
    }

    /// The whole list of clusters for a class.
    pub(super) fn order(&self, class: &Class) -> Vec<usize> {
        let all: &mut dyn Iterator<Item = usize> = match class.tail {
            Tail::Near(best) => &mut self.neighbours[best].iter().copied(),
            Tail::File => &mut (0..self.candidates.len()),
            Tail::None => &mut std::iter::empty(),
        };
        let mut behind = vec![true; self.candidates.len()];
        for &position in &class.head {
            behind[position] = false;
        }
        class.head.iter().copied().chain(all.filter(|&position| behind[position])).collect()
    }

    /// The costs of a client's clusters in the order of its list, or of the list's head, adjusted so as never to fall.
    ///
    /// A cluster that a rule names costs at most as much as those behind it, since the rule prefers it. One behind the
    /// head costs at least as much as those before it.
    pub(super) fn costs(&self, class: &Class, order: &[usize], weighed: &Weighed, costs: &mut Vec<f64>) {
        costs.clear();
        costs.extend(order.iter().map(|&position| weighed.cost_ms[position]));
        for rank in (1..costs.len().min(class.named + 1)).rev() {
            costs[rank - 1] = costs[rank - 1].min(costs[rank]);
        }
        for rank in class.head.len().max(1)..costs.len() {
            costs[rank] = costs[rank].max(costs[rank - 1]);
        }
        // Nobody knows how far a cluster without a place is: it costs as much as the one before it, or as the next one.
        let is_known = |rank: &usize| self.is_known(order[*rank], weighed);
        let first = (0..costs.len()).find(is_known).map_or(0.0, |rank| costs[rank]);
        for rank in (0..costs.len()).filter(|rank| !is_known(rank)) {
            costs[rank] = if rank == 0 { first } else { costs[rank - 1] };
        }
    }

    /// Whether the cost of a candidate is estimated or measured: else the candidate has no place.
    pub(super) fn is_known(&self, position: usize, weighed: &Weighed) -> bool {
        let is_measured = weighed.basis == Basis::Measured && weighed.rows[position].is_some();
        self.points[position].is_some() || is_measured || weighed.basis == Basis::File
    }
}

/// The clusters that the clients of the rule with this index may use. `position` has the candidates.
fn allowed_by(rule: &Rule, index: u32, position: &HashMap<ClusterId, usize>) -> AllowedClusters {
    match &rule.order {
        Order::Prefer(_) => AllowedClusters::Policy,
        Order::Only(named) if named.iter().all(|id| position.contains_key(id)) => AllowedClusters::Listed,
        Order::Only(_) => AllowedClusters::Rule(index),
    }
}

/// The candidates that a rule names, each once, as groups: single clusters, or several that are sorted by distance.
/// `position` gives the candidates' indices.
fn groups(rule: &Rule, position: &HashMap<ClusterId, usize>) -> Vec<Vec<usize>> {
    let (Order::Prefer(named) | Order::Only(named)) = &rule.order;
    let mut groups: Vec<(Option<usize>, Vec<usize>)> = Vec::with_capacity(named.len());
    let mut taken = HashSet::with_capacity(named.len());
    for (at, id) in named.iter().enumerate() {
        let Some(&position) = position.get(id).filter(|position| taken.insert(**position)) else { continue };
        let run = rule.nearest.iter().position(|run| run.contains(&at));
        match groups.last_mut().filter(|(last, _)| run.is_some() && *last == run) {
            Some((_, group)) => group.push(position),
            None => groups.push((run, vec![position])),
        }
    }
    groups.into_iter().map(|(_, group)| group).collect()
}
