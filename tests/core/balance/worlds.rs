//! Worlds on a flat map: clusters and clients at points, costs by distance.

use std::time::Duration;

use steerdns::places::cluster::ClusterId;
use steerdns::steering::balance::balancer::LoadBalancer;
use steerdns::steering::balance::input::{BalanceInput, ClusterCapacity, UtilizationReport, WeightedList};
use steerdns::steering::balance::output::{BalanceSummary, BalanceTable};

use crate::support::dice::Dice;

/// All 64 slots.
pub const ALL: u64 = u64::MAX;

/// A ranked list, and the weight of its clients.
#[derive(Clone, Debug)]
pub struct MadeList {
    pub clusters: Vec<ClusterId>,
    pub costs_ms: Vec<f32>,
    pub weight: f64,
    pub kind: usize,
}

/// The state of a cluster.
#[derive(Clone, Debug)]
pub struct MadeCluster {
    pub capacity: f64,
    /// The share of it that is up.
    pub share: f64,
    pub open: Vec<u64>,
    pub report: Option<UtilizationReport>,
}

/// A world that a test may change from step to step.
#[derive(Clone, Debug)]
pub struct Made {
    pub points: Vec<[f64; 2]>,
    pub lists: Vec<MadeList>,
    pub clusters: Vec<MadeCluster>,
}

/// 0.0..1.0.
pub fn unit(dice: &mut Dice) -> f64 {
    (dice.next() >> 11) as f64 / (1u64 << 53) as f64
}

impl Made {
    /// A random world on a map 300 ms wide. A list ranks all clusters, or, with a chance of `only` percent, some of them. Most clusters can
    /// carry their own clients.
    pub fn random(dice: &mut Dice, lists: usize, clusters: usize, only: usize) -> Made {
        let points: Vec<[f64; 2]> = (0..clusters).map(|_| [unit(dice) * 300.0, unit(dice) * 100.0]).collect();
        let list = |dice: &mut Dice| {
            let home = [unit(dice) * 300.0, unit(dice) * 100.0];
            let mut ranked: Vec<(f32, u16)> = (0..)
                .zip(&points)
                .map(|(id, at)| ((at[0] - home[0]).hypot(at[1] - home[1]) as f32, id))
                .collect();
            ranked.sort_by(|a, b| a.0.total_cmp(&b.0));
            if dice.chance(only) {
                let keep = 1 + dice.below(clusters);
                while ranked.len() > keep {
                    ranked.remove(dice.below(ranked.len()));
                }
            }
            MadeList {
                clusters: ranked.iter().map(|ranked| ClusterId(ranked.1)).collect(),
                costs_ms: ranked.iter().map(|ranked| ranked.0).collect(),
                weight: 0.2 + unit(dice).powi(3) * 5.0,
                kind: 0,
            }
        };
        let lists: Vec<MadeList> = (0..lists).map(|_| list(dice)).collect();
        let cluster = |dice: &mut Dice, id: u16| {
            let own = lists.iter().filter(|list| list.clusters[0].0 == id);
            let own: f64 = own.map(|list| list.weight).sum();
            let capacity = (2.0 + own) * (0.7 + 2.0 * unit(dice));
            MadeCluster { capacity, share: 1.0, open: vec![ALL], report: None }
        };
        let clusters = (0..clusters as u16).map(|id| cluster(dice, id)).collect();
        Made { points, lists, clusters }
    }

    /// One step of a balance in this world.
    pub fn step(&self, balance: &mut LoadBalancer, elapsed: Duration) -> BalanceSummary {
        self.told(|world| balance.step(world, elapsed))
    }

    /// Passes the world to a function in the form that the balance takes.
    pub fn told<T>(&self, to: impl FnOnce(&BalanceInput<'_>) -> T) -> T {
        let lists: Vec<WeightedList<'_>> = self
            .lists
            .iter()
            .map(|list| WeightedList::new(&list.clusters, &list.costs_ms, list.weight, list.kind).unwrap())
            .collect();
        let clusters: Vec<ClusterCapacity<'_>> = self
            .clusters
            .iter()
            .map(|cluster| {
                ClusterCapacity::new(cluster.capacity, &cluster.open, cluster.report)
                    .unwrap()
                    .with_available_fraction(cluster.share)
            })
            .collect();
        to(&BalanceInput::new(&lists, &clusters).unwrap())
    }

    /// Whether the cluster at a rank is open to a slot of a list.
    pub fn is_open(&self, list: usize, rank: usize, slot: u8) -> bool {
        let of = &self.lists[list];
        let cluster = &self.clusters[usize::from(of.clusters[rank].0)];
        cluster.open.get(of.kind).copied().unwrap_or(0) >> slot & 1 == 1
    }

    /// The rank that answers a query: the first open one from the table's rank down, or else from the top.
    pub fn chosen(&self, table: &BalanceTable, list: usize, slot: u8) -> Option<usize> {
        let ranks = self.lists[list].clusters.len();
        let first = usize::from(table.start_rank(list, slot));
        (0..ranks).map(|step| (first + step) % ranks).find(|&rank| self.is_open(list, rank, slot))
    }

    /// How many of a list's slots each cluster answers, as [`Made::chosen`] says: with masks, since simulated days ask this millions of times.
    pub fn slots(&self, table: &BalanceTable, list: usize) -> impl Iterator<Item = (usize, f64)> {
        let of = &self.lists[list];
        let ranks = of.clusters.len();
        let mut begin = vec![0u64; ranks];
        match table.start_ranks(list) {
            None => begin[0] = ALL,
            Some(row) => (0..)
                .zip(row.iter())
                .for_each(|(slot, &first)| begin[usize::from(first) % ranks] |= 1 << slot),
        }
        let mut slots = vec![0; ranks];
        for (first, mut left) in begin.into_iter().enumerate() {
            for rank in (first..ranks).chain(0..first) {
                if left == 0 {
                    break;
                }
                let open =
                    self.clusters[usize::from(of.clusters[rank].0)].open.get(of.kind).copied().unwrap_or(0);
                slots[rank] += (left & open).count_ones();
                left &= !open;
            }
        }
        of.clusters.iter().map(|id| usize::from(id.0)).zip(slots.into_iter().map(f64::from))
    }

    /// The load of clusters under a table if each slot of a list has the demand `per_slot`.
    pub fn loads(&self, table: &BalanceTable, per_slot: impl Fn(usize) -> f64) -> Vec<f64> {
        let mut loads = vec![0.0; self.clusters.len()];
        for list in 0..self.lists.len() {
            let per_slot = per_slot(list);
            self.slots(table, list).for_each(|(cluster, slots)| loads[cluster] += slots * per_slot);
        }
        loads
    }

    /// The sum of all weights.
    pub fn weight(&self) -> f64 {
        self.lists.iter().map(|list| list.weight).sum()
    }

    /// The sum of all capacities.
    pub fn capacity(&self) -> f64 {
        self.clusters.iter().map(|cluster| cluster.capacity).sum()
    }

    /// Sets whether a cluster is up.
    pub fn set_up(&mut self, cluster: usize, is_up: bool) {
        self.clusters[cluster].open.fill(if is_up { ALL } else { 0 });
    }

    /// Lets each cluster that is up report its load.
    pub fn report(&mut self, loads: &[f64]) {
        for (cluster, load) in self.clusters.iter_mut().zip(loads) {
            let used = load / cluster.capacity;
            let is_up = cluster.open.iter().any(|&open| open != 0);
            cluster.report = is_up.then_some(UtilizationReport { utilization: used, age: Duration::ZERO });
        }
    }
}
