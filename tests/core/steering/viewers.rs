//! The viewers in the load balancer's tests. They stay on a cluster until they reconnect.

use std::collections::VecDeque;
use std::ops::Range;

#[derive(Clone, Copy, Debug)]
pub(super) struct Conditions {
    pub(super) connection_secs: f64,
    /// The mean time for which a resolver still returns the previous answer.
    pub(super) cache_secs: usize,
    /// The time over which a node averages its load.
    pub(super) window_secs: usize,
    pub(super) report_secs: u32,
    /// The time between the reports of two nodes of a cluster.
    pub(super) stagger_secs: u32,
    /// The highest load that a node can report.
    pub(super) ceiling: f64,
}

pub(super) const NO_LAG: Conditions = Conditions {
    connection_secs: 30.0,
    cache_secs: 0,
    window_secs: 1,
    report_secs: 1,
    stagger_secs: 0,
    ceiling: 1.05,
};
/// Resolvers cache, and nodes report a byte counter's rate.
pub(super) const BOTH_LAGS: Conditions = Conditions { cache_secs: 2, window_secs: 6, ..NO_LAG };

/// Connects the viewers to the code under test.
pub(super) trait Steering: Sized {
    /// Simulates one second, in which it calls [`Event::move_viewers`] and updates [`Event::answers`].
    fn step(event: &mut Event<Self>);
}

pub(super) struct Event<S> {
    pub(super) steering: S,
    pub(super) conditions: Conditions,
    pub(super) capacities: Vec<f64>,
    /// The size of each audience, in the unit of the capacities.
    pub(super) audience: Vec<f64>,
    /// Load at the first cluster that is not from viewers, such as a backup job.
    pub(super) background: f64,
    /// By audience and cluster, the share of the nameserver's answers, and the connected viewers.
    pub(super) answers: Vec<Vec<f64>>,
    pub(super) viewers: Vec<Vec<f64>>,
    /// The loads in each second.
    pub(super) history: Vec<Vec<f64>>,
    cached_answers: VecDeque<Vec<Vec<f64>>>,
    window: VecDeque<Vec<f64>>,
}

impl<S: Steering> Event<S> {
    pub(super) fn new(steering: S, conditions: Conditions, capacities: Vec<f64>, audience: Vec<f64>) -> Self {
        Event {
            answers: vec![vec![0.0; capacities.len()]; audience.len()],
            viewers: vec![vec![0.0; capacities.len()]; audience.len()],
            steering,
            conditions,
            capacities,
            audience,
            background: 0.0,
            history: Vec::new(),
            cached_answers: VecDeque::new(),
            window: VecDeque::new(),
        }
    }

    /// Returns the smallest share of the first audience's answers that the first cluster had.
    pub(super) fn run(&mut self, seconds: u32) -> f64 {
        let mut smallest_share = self.answers[0][0];
        for _ in 0..seconds {
            S::step(self);
            smallest_share = smallest_share.min(self.answers[0][0]);
        }
        smallest_share
    }

    /// Changes an audience at a constant rate, and returns the lowest load of the first cluster on the way.
    pub(super) fn ramp_to(&mut self, audience: usize, size: f64, seconds: u32) -> f64 {
        let mut lowest = f64::INFINITY;
        for remaining in (1..=seconds).rev() {
            self.audience[audience] += (size - self.audience[audience]) / f64::from(remaining);
            S::step(self);
            lowest = lowest.min(self.load(0));
        }
        lowest
    }

    pub(super) fn move_viewers(&mut self) {
        self.cached_answers.push_front(self.answers.clone());
        self.cached_answers.truncate(self.conditions.cache_secs + 1);
        let answers = self.cached_answers.back().unwrap();
        for ((viewers, shares), audience) in self.viewers.iter_mut().zip(answers).zip(&self.audience) {
            let connected: f64 = viewers.iter().sum();
            let staying = (1.0 - 1.0 / self.conditions.connection_secs).min(audience / connected);
            for (viewers, share) in viewers.iter_mut().zip(shares) {
                *viewers = *viewers * staying + share * (audience - connected * staying);
            }
        }

        let mut loads: Vec<f64> = (0..self.capacities.len()).map(|cluster| self.load(cluster)).collect();
        loads[0] += self.background;
        self.window.push_front(loads.iter().map(|load| load.min(self.conditions.ceiling)).collect());
        self.window.truncate(self.conditions.window_secs);
        self.history.push(loads);
    }

    pub(super) fn load(&self, cluster: usize) -> f64 {
        self.viewers.iter().map(|audience| audience[cluster]).sum::<f64>() / self.capacities[cluster]
    }

    pub(super) fn measured_load(&self, cluster: usize) -> f64 {
        self.window.iter().map(|loads| loads[cluster]).sum::<f64>() / self.window.len() as f64
    }

    pub(super) fn peak_load(&self, clusters: Range<usize>) -> f64 {
        self.history.iter().flat_map(|loads| &loads[clusters.clone()]).copied().fold(0.0, f64::max)
    }
}
