//! Simulates days: demand follows the sun, clients follow a table only when their TTL ends, and clusters report late.

use std::time::Duration;

use steerdns::steering::balance::balancer::LoadBalancer;
use steerdns::steering::balance::input::UtilizationReport;
use steerdns::steering::balance::output::BalanceSummary;
use steerdns::steering::balance::settings::BalanceConfig;

use super::worlds::Made;

const DAY_S: f64 = 86_400.0;

/// A simulated world.
pub struct Life {
    pub made: Made,
    pub balance: LoadBalancer,
    settings: BalanceConfig,
    /// The average time that clients take to follow a table.
    ttl_s: f64,
    /// The peak demand of each list, in units of capacity.
    pub peaks: Vec<f64>,
    /// The start of each list's day, as a fraction of a day.
    mornings: Vec<f64>,
    /// The load at night, as a share of the peak.
    night: f64,
    pub now_s: u64,
    /// The length of a step, at most the TTL.
    pub step_s: u64,
    /// By list and cluster: the share of the list's clients at the cluster.
    there: Vec<Vec<f64>>,
    /// Reports in transit: when they were measured, and the load.
    reports: Vec<Option<(u64, f64)>>,
    /// The interval of reports.
    every_s: u64,
    /// False loads that clusters report.
    pub lies: Vec<Option<f64>>,
    /// For each list and slot when it last moved.
    moved: Vec<[Option<u64>; 64]>,
    /// Slots that moved before their hold had ended.
    pub restless: usize,
    /// Moves that were caused by load alone.
    pub by_choice: usize,
    /// The last step.
    pub last: BalanceSummary,
}

impl Life {
    /// At their peaks all lists together would need `used` of the total capacity, but their days begin at different times.
    pub fn new(made: Made, settings: BalanceConfig, used: f64, night: f64, ttl_s: f64) -> Life {
        let per_weight = used * made.capacity() / made.weight();
        let peaks = made.lists.iter().map(|list| list.weight * per_weight).collect();
        let (lists, clusters) = (made.lists.len(), made.clusters.len());
        let mornings = made.lists.iter().map(|list| {
            let home = made.points[usize::from(list.clusters[0].0)];
            home[0] / 300.0
        });
        let mut there = vec![vec![0.0; clusters]; lists];
        for (there, list) in there.iter_mut().zip(&made.lists) {
            there[usize::from(list.clusters[0].0)] = 1.0;
        }
        Life {
            balance: LoadBalancer::new(settings),
            settings,
            ttl_s,
            peaks,
            mornings: mornings.collect(),
            night,
            now_s: 0,
            step_s: 1,
            there,
            reports: vec![None; clusters],
            every_s: 10,
            lies: vec![None; clusters],
            moved: vec![[None; 64]; lists],
            restless: 0,
            by_choice: 0,
            last: BalanceSummary::default(),
            made,
        }
    }

    /// The current demand of a list.
    pub fn asked(&self, list: usize) -> f64 {
        let part = (self.now_s as f64 / DAY_S + self.mornings[list]).fract();
        // Demand rises and falls as a parabola, which is close enough to the sun.
        let sun = 4.0 * part * (1.0 - part);
        self.peaks[list] * (self.night + (1.0 - self.night) * sun)
    }

    /// The load of clusters by where clients are, not by where the table sends them.
    pub fn loads(&self) -> Vec<f64> {
        let mut loads = vec![0.0; self.made.clusters.len()];
        for (list, there) in self.there.iter().enumerate() {
            let asked = self.asked(list);
            loads.iter_mut().zip(there).for_each(|(load, share)| *load += asked * share);
        }
        loads
    }

    /// The load of clusters if all clients had followed the table.
    pub fn by_table(&self) -> Vec<f64> {
        self.made.loads(self.balance.table(), |list| self.asked(list) / 64.0)
    }

    /// Advances by one step. Deaths are known before clients ask again, since the balance steps at once.
    pub fn step(&mut self) {
        self.now_s += self.step_s;
        self.report();
        let before = self.balance.table().clone();
        self.last = self.made.step(&mut self.balance, Duration::from_secs(self.step_s));
        for list in 0..self.made.lists.len() {
            if before.start_ranks(list) == self.balance.table().start_ranks(list) {
                continue;
            }
            for slot in 0..64u8 {
                let (was, is) = (before.start_rank(list, slot), self.balance.table().start_rank(list, slot));
                if was == is {
                    continue;
                }
                let last = self.moved[list][usize::from(slot)].replace(self.now_s);
                let had_to = !self.made.is_open(list, usize::from(was), slot);
                let rested = last.is_none_or(|last| self.now_s - last >= self.settings.hold_time.as_secs());
                self.restless += usize::from(!had_to && !rested);
                self.by_choice += usize::from(!had_to);
            }
        }
        self.follow();
    }

    /// Some clients ask again; those of dead clusters do at once.
    fn follow(&mut self) {
        let part = self.step_s as f64 / self.ttl_s;
        for (list, there) in self.there.iter_mut().enumerate() {
            let clusters = &self.made.lists[list].clusters;
            let mut left = 0.0;
            for id in clusters.iter().map(|id| usize::from(id.0)) {
                let share = there[id];
                let dead = self.made.clusters[id].open.iter().all(|&open| open == 0);
                let goes = if dead { share } else { share * part };
                there[id] -= goes;
                left += goes;
            }
            let slots = self.made.slots(self.balance.table(), list);
            slots.for_each(|(cluster, slots)| there[cluster] += left * slots / 64.0);
        }
    }

    /// Clusters report in turn, with loads that were measured some seconds ago.
    fn report(&mut self) {
        let loads = self.loads();
        for (number, cluster) in self.made.clusters.iter_mut().enumerate() {
            let is_up = cluster.open.iter().any(|&open| open != 0);
            if (self.now_s / self.step_s + number as u64).is_multiple_of(self.every_s.div_ceil(self.step_s)) {
                let used = self.lies[number].unwrap_or(loads[number] / (cluster.capacity * cluster.share));
                self.reports[number] = is_up.then_some((self.now_s, used));
            }
            cluster.report = self.reports[number].map(|(at_s, used)| UtilizationReport {
                utilization: used,
                age: Duration::from_secs(self.now_s - at_s + 2),
            });
        }
    }
}
