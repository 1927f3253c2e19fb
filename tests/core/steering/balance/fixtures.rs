//! Test topologies on a flat map: clusters and clients are points, and cost is distance.

use std::time::Duration;

use steerdns_core::steering::balance::balancer::LoadBalancer;
use steerdns_core::steering::balance::input::{
    BalanceInput, ClusterCapacity, UtilizationReport, WeightedList,
};
use steerdns_core::steering::balance::output::{BalanceSummary, BalanceTable};
use steerdns_core::topology::cluster::ClusterId;

use crate::support::seeded_rng::SeededRng;

/// The mask of all 64 slots.
pub const ALL_SLOTS: u64 = u64::MAX;

/// A ranked list, and the weight of its clients.
#[derive(Clone, Debug)]
pub struct TestList {
    pub clusters: Vec<ClusterId>,
    pub costs_ms: Vec<f32>,
    pub weight: f64,
    pub kind: usize,
}

/// The state of a cluster.
#[derive(Clone, Debug)]
pub struct TestCluster {
    pub capacity: f64,
    /// The fraction of the cluster that is up.
    pub up_fraction: f64,
    /// For each pool kind, the mask of slots that the cluster accepts.
    pub open_slots: Vec<u64>,
    pub report: Option<UtilizationReport>,
}

/// Clusters and ranked lists that a test may change between steps.
#[derive(Clone, Debug)]
pub struct TestTopology {
    pub points: Vec<[f64; 2]>,
    pub lists: Vec<TestList>,
    pub clusters: Vec<TestCluster>,
}

/// Returns a random number in `0.0..1.0`.
pub fn random_fraction(rng: &mut SeededRng) -> f64 {
    (rng.next_u64() >> 11) as f64 / (1u64 << 53) as f64
}

impl TestTopology {
    /// Generates a topology on a map that is 300 ms wide. A list ranks all clusters or, with a probability of
    /// `subset_percent`, only some. Most clusters have enough capacity for their own clients.
    pub fn random(rng: &mut SeededRng, lists: usize, clusters: usize, subset_percent: usize) -> TestTopology {
        let points: Vec<[f64; 2]> =
            (0..clusters).map(|_| [random_fraction(rng) * 300.0, random_fraction(rng) * 100.0]).collect();
        let list = |rng: &mut SeededRng| {
            let position = [random_fraction(rng) * 300.0, random_fraction(rng) * 100.0];
            let mut ranked: Vec<(f32, u16)> = (0..)
                .zip(&points)
                .map(|(id, point)| ((point[0] - position[0]).hypot(point[1] - position[1]) as f32, id))
                .collect();
            ranked.sort_by(|a, b| a.0.total_cmp(&b.0));
            if rng.next_bool(subset_percent) {
                let list_len = 1 + rng.next_below(clusters);
                while ranked.len() > list_len {
                    ranked.remove(rng.next_below(ranked.len()));
                }
            }
            TestList {
                clusters: ranked.iter().map(|ranked| ClusterId(ranked.1)).collect(),
                costs_ms: ranked.iter().map(|ranked| ranked.0).collect(),
                weight: 0.2 + random_fraction(rng).powi(3) * 5.0,
                kind: 0,
            }
        };
        let lists: Vec<TestList> = (0..lists).map(|_| list(rng)).collect();
        let cluster = |rng: &mut SeededRng, id: u16| {
            let own = lists.iter().filter(|list| list.clusters[0].0 == id);
            let own: f64 = own.map(|list| list.weight).sum();
            let capacity = (2.0 + own) * (0.7 + 2.0 * random_fraction(rng));
            TestCluster { capacity, up_fraction: 1.0, open_slots: vec![ALL_SLOTS], report: None }
        };
        let clusters = (0..clusters as u16).map(|id| cluster(rng, id)).collect();
        TestTopology { points, lists, clusters }
    }

    /// Runs one step of `balancer` on this topology.
    pub fn step_balancer(&self, balancer: &mut LoadBalancer, elapsed: Duration) -> BalanceSummary {
        self.with_input(|input| balancer.step(input, elapsed))
    }

    /// Converts the topology to the balancer's input and passes that to `callback`.
    pub fn with_input<T>(&self, callback: impl FnOnce(&BalanceInput<'_>) -> T) -> T {
        let lists: Vec<WeightedList<'_>> = self
            .lists
            .iter()
            .map(|list| WeightedList::new(&list.clusters, &list.costs_ms, list.weight, list.kind).unwrap())
            .collect();
        let clusters: Vec<ClusterCapacity<'_>> = self
            .clusters
            .iter()
            .map(|cluster| {
                ClusterCapacity::new(cluster.capacity, &cluster.open_slots, cluster.report)
                    .unwrap()
                    .with_available_fraction(cluster.up_fraction)
            })
            .collect();
        callback(&BalanceInput::new(&lists, &clusters).unwrap())
    }

    /// Returns whether the cluster at `rank` in `list` accepts `slot`.
    pub fn is_open(&self, list: usize, rank: usize, slot: u8) -> bool {
        let ranked = &self.lists[list];
        let cluster = &self.clusters[usize::from(ranked.clusters[rank].0)];
        cluster.open_slots.get(ranked.kind).copied().unwrap_or(0) >> slot & 1 == 1
    }

    /// Returns the rank that answers a query: the first open one at or after the table's rank, wrapping
    /// around to the top.
    pub fn chosen_rank(&self, table: &BalanceTable, list: usize, slot: u8) -> Option<usize> {
        let ranks = self.lists[list].clusters.len();
        let first = usize::from(table.start_rank(list, slot));
        (0..ranks).map(|step| (first + step) % ranks).find(|&rank| self.is_open(list, rank, slot))
    }

    /// Returns each cluster's index and the number of the list's slots that it serves.
    ///
    /// This matches [`TestTopology::chosen_rank`], but uses bit masks because the simulation calls it
    /// millions of times.
    pub fn slots_per_cluster(&self, table: &BalanceTable, list: usize) -> impl Iterator<Item = (usize, f64)> {
        let ranked = &self.lists[list];
        let ranks = ranked.clusters.len();
        let mut start_masks = vec![0u64; ranks];
        match table.start_ranks(list) {
            None => start_masks[0] = ALL_SLOTS,
            Some(row) => (0..)
                .zip(row.iter())
                .for_each(|(slot, &first)| start_masks[usize::from(first) % ranks] |= 1 << slot),
        }
        let mut slots = vec![0; ranks];
        for (first, mut remaining) in start_masks.into_iter().enumerate() {
            for rank in (first..ranks).chain(0..first) {
                if remaining == 0 {
                    break;
                }
                let open = self.clusters[usize::from(ranked.clusters[rank].0)]
                    .open_slots
                    .get(ranked.kind)
                    .copied()
                    .unwrap_or(0);
                slots[rank] += (remaining & open).count_ones();
                remaining &= !open;
            }
        }
        ranked.clusters.iter().map(|id| usize::from(id.0)).zip(slots.into_iter().map(f64::from))
    }

    /// Returns each cluster's load under `table`. `slot_demand` maps a list to the demand of each of its
    /// slots.
    pub fn cluster_loads(&self, table: &BalanceTable, slot_demand: impl Fn(usize) -> f64) -> Vec<f64> {
        let mut loads = vec![0.0; self.clusters.len()];
        for list in 0..self.lists.len() {
            let slot_demand = slot_demand(list);
            self.slots_per_cluster(table, list)
                .for_each(|(cluster, slots)| loads[cluster] += slots * slot_demand);
        }
        loads
    }

    /// Returns the sum of all list weights.
    pub fn total_weight(&self) -> f64 {
        self.lists.iter().map(|list| list.weight).sum()
    }

    /// Returns the sum of all cluster capacities.
    pub fn total_capacity(&self) -> f64 {
        self.clusters.iter().map(|cluster| cluster.capacity).sum()
    }

    /// Marks a cluster as up or down.
    pub fn set_cluster_up(&mut self, cluster: usize, is_up: bool) {
        self.clusters[cluster].open_slots.fill(if is_up { ALL_SLOTS } else { 0 });
    }

    /// Makes each cluster that is up report its entry in `loads`.
    pub fn report_loads(&mut self, loads: &[f64]) {
        for (cluster, load) in self.clusters.iter_mut().zip(loads) {
            let used = load / cluster.capacity;
            let is_up = cluster.open_slots.iter().any(|&open| open != 0);
            cluster.report = is_up.then_some(UtilizationReport { utilization: used, age: Duration::ZERO });
        }
    }
}
