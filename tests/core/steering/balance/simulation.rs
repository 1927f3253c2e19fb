//! Simulates days of traffic: demand follows a daily cycle, clients follow the table only when their TTL
//! expires, and load reports are delayed.

use std::time::Duration;

use steerdns_core::steering::balance::balancer::LoadBalancer;
use steerdns_core::steering::balance::input::UtilizationReport;
use steerdns_core::steering::balance::output::BalanceSummary;
use steerdns_core::steering::balance::settings::BalanceConfig;

use super::fixtures::TestTopology;

const DAY_SECS: f64 = 86_400.0;

/// A load balancer and its clients in virtual time.
pub struct BalanceSimulation {
    pub topology: TestTopology,
    pub balancer: LoadBalancer,
    settings: BalanceConfig,
    /// The average time that clients take to follow a change in the table.
    ttl_secs: f64,
    /// The peak demand of each list, in units of capacity.
    pub peaks: Vec<f64>,
    /// The start of each list's day, as a fraction of a day.
    day_offsets: Vec<f64>,
    /// The demand at night, as a fraction of the peak.
    night_ratio: f64,
    pub now_secs: u64,
    /// The length of a step, at most the TTL.
    pub step_secs: u64,
    /// The fraction of each list's clients at each cluster, indexed by list and then by cluster.
    client_shares: Vec<Vec<f64>>,
    /// Each cluster's latest report: the time of measurement, in seconds, and the load.
    reports: Vec<Option<(u64, f64)>>,
    /// The interval between a cluster's reports.
    report_interval_secs: u64,
    /// The false load that each cluster reports instead of its true load, if any.
    pub false_loads: Vec<Option<f64>>,
    /// The time of each slot's last move, indexed by list and then by slot.
    last_moved_secs: Vec<[Option<u64>; 64]>,
    /// Whether the slot's home was closed at that time.
    is_displaced: Vec<[bool; 64]>,
    /// When slots of each list last left a full cluster.
    last_relieved_secs: Vec<Option<u64>>,
    /// The number of voluntary moves made before the slot's hold had expired, except failbacks, moves away from a
    /// full cluster, and the returns that follow those.
    pub hold_violations: usize,
    /// The number of moves caused by load alone, rather than by a failure.
    pub voluntary_moves: usize,
    /// The result of the last step.
    pub last_summary: BalanceSummary,
}

impl BalanceSimulation {
    /// Creates a simulation in which the peaks of all lists add up to `used` times the total capacity. The
    /// lists peak at different times of day.
    pub fn new(
        topology: TestTopology,
        settings: BalanceConfig,
        used: f64,
        night_ratio: f64,
        ttl_secs: f64,
    ) -> BalanceSimulation {
        let per_weight = used * topology.total_capacity() / topology.total_weight();
        let peaks = topology.lists.iter().map(|list| list.weight * per_weight).collect();
        let (lists, clusters) = (topology.lists.len(), topology.clusters.len());
        let day_offsets = topology.lists.iter().map(|list| {
            let position = topology.points[usize::from(list.clusters[0].0)];
            position[0] / 300.0
        });
        let mut shares = vec![vec![0.0; clusters]; lists];
        for (shares, list) in shares.iter_mut().zip(&topology.lists) {
            shares[usize::from(list.clusters[0].0)] = 1.0;
        }
        BalanceSimulation {
            balancer: LoadBalancer::new(settings),
            settings,
            ttl_secs,
            peaks,
            day_offsets: day_offsets.collect(),
            night_ratio,
            now_secs: 0,
            step_secs: 1,
            client_shares: shares,
            reports: vec![None; clusters],
            report_interval_secs: 10,
            false_loads: vec![None; clusters],
            last_moved_secs: vec![[None; 64]; lists],
            is_displaced: vec![[false; 64]; lists],
            last_relieved_secs: vec![None; lists],
            hold_violations: 0,
            voluntary_moves: 0,
            last_summary: BalanceSummary::default(),
            topology,
        }
    }

    /// Returns the current demand of a list.
    pub fn current_demand(&self, list: usize) -> f64 {
        let fraction = (self.now_secs as f64 / DAY_SECS + self.day_offsets[list]).fract();
        // A parabola is a close enough model of the daily cycle.
        let daylight = 4.0 * fraction * (1.0 - fraction);
        self.peaks[list] * (self.night_ratio + (1.0 - self.night_ratio) * daylight)
    }

    /// Returns each cluster's load based on where clients currently are, not where the table sends them.
    pub fn actual_loads(&self) -> Vec<f64> {
        let mut loads = vec![0.0; self.topology.clusters.len()];
        for (list, shares) in self.client_shares.iter().enumerate() {
            let demand = self.current_demand(list);
            loads.iter_mut().zip(shares).for_each(|(load, share)| *load += demand * share);
        }
        loads
    }

    /// Returns the load that each cluster would have if all clients had followed the table.
    pub fn table_loads(&self) -> Vec<f64> {
        self.topology.cluster_loads(self.balancer.table(), |list| self.current_demand(list) / 64.0)
    }

    /// Advances by one step. The balancer runs first, so it sees failures before clients query again.
    pub fn step(&mut self) {
        self.now_secs += self.step_secs;
        self.update_reports();
        let before = self.balancer.table().clone();
        self.last_summary =
            self.topology.step_balancer(&mut self.balancer, Duration::from_secs(self.step_secs));
        for list in 0..self.topology.lists.len() {
            if before.start_ranks(list) == self.balancer.table().start_ranks(list) {
                continue;
            }
            for slot in 0..64u8 {
                let (old_rank, new_rank) =
                    (before.start_rank(list, slot), self.balancer.table().start_rank(list, slot));
                if old_rank == new_rank {
                    continue;
                }
                let last = self.last_moved_secs[list][usize::from(slot)].replace(self.now_secs);
                let is_forced = !self.topology.is_open(list, usize::from(old_rank), slot);
                let hold_expired =
                    last.is_none_or(|last| self.now_secs - last >= self.settings.hold_time.as_secs());
                let is_displaced = &mut self.is_displaced[list][usize::from(slot)];
                let is_failback = *is_displaced && new_rank == 0;
                *is_displaced = !self.topology.is_open(list, 0, slot);
                let source = self.topology.lists[list].clusters[usize::from(old_rank)];
                let leaves_full_cluster =
                    self.reports[usize::from(source.0)].is_some_and(|(_, load)| load >= 0.95);
                if leaves_full_cluster {
                    self.last_relieved_secs[list] = Some(self.now_secs);
                }
                let is_relieved = self.last_relieved_secs[list]
                    .is_some_and(|last| self.now_secs - last < self.settings.hold_time.as_secs());
                let is_exempt =
                    is_forced || is_failback || leaves_full_cluster || is_relieved && new_rank == 0;
                self.hold_violations += usize::from(!(hold_expired || is_exempt));
                self.voluntary_moves += usize::from(!is_forced);
            }
        }
        self.move_clients();
    }

    /// Moves the clients that query again to where the table sends them. Clients of down clusters query again
    /// immediately.
    fn move_clients(&mut self) {
        let fraction = self.step_secs as f64 / self.ttl_secs;
        for (list, shares) in self.client_shares.iter_mut().enumerate() {
            let clusters = &self.topology.lists[list].clusters;
            let mut requerying = 0.0;
            for id in clusters.iter().map(|id| usize::from(id.0)) {
                let share = shares[id];
                let is_down = self.topology.clusters[id].open_slots.iter().all(|&open| open == 0);
                let leaving = if is_down { share } else { share * fraction };
                shares[id] -= leaving;
                requerying += leaving;
            }
            let slots = self.topology.slots_per_cluster(self.balancer.table(), list);
            slots.for_each(|(cluster, slots)| shares[cluster] += requerying * slots / 64.0);
        }
    }

    /// Makes the clusters report in turn, with loads that were measured a few seconds ago.
    fn update_reports(&mut self) {
        let loads = self.actual_loads();
        for (index, cluster) in self.topology.clusters.iter_mut().enumerate() {
            let is_up = cluster.open_slots.iter().any(|&open| open != 0);
            if (self.now_secs / self.step_secs + index as u64)
                .is_multiple_of(self.report_interval_secs.div_ceil(self.step_secs))
            {
                let used = self.false_loads[index]
                    .unwrap_or(loads[index] / (cluster.capacity * cluster.up_fraction));
                self.reports[index] = is_up.then_some((self.now_secs, used));
            }
            cluster.report = self.reports[index].map(|(measured_secs, used)| UtilizationReport {
                utilization: used,
                age: Duration::from_secs(self.now_secs - measured_secs + 2),
            });
        }
    }
}
