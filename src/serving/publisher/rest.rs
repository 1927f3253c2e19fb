//! Foresees what a running server answers after a failure: its own balance runs here until it has divided clients among the remaining
//! clusters.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Publisher;
use crate::health::check::{CheckKind, HttpCheck};
use crate::health::quality::ReportedLoad;
use crate::health::target::ProbeTarget;
use crate::places::cluster::ClusterId;
use crate::places::geo::location_table::LocationTable;
use crate::serving::bending::{Bending, Measured};
use crate::serving::impact::stage::{Demand, Stage};
use crate::serving::plan::Plan;
use crate::serving::snapshot::Snapshot;
use crate::steering::balance::input::UTILIZATION_MAX;
use crate::steering::balance::settings::BalanceConfig;

/// The most steps before the failure, and again after it. In each step, up to an eighth of a full cluster's load leaves it, so any
/// balance that settles does so far earlier.
const STEPS_MAX: usize = 120;
/// How many steps without a change mean that the balance has settled.
const QUIET: usize = 3;
/// The change of a cluster's demand, as a share of its capacity, below which it counts as unchanged.
const LEARNT: f64 = 1e-3;

/// The Snapshot of a server some minutes after these targets died, with all others up. Where clusters report their load, the fullest one is
/// taken to be at `fullest` of its capacity before: 1 is full.
pub fn foreseen(
    plan: &Arc<Plan>,
    dead: impl Fn(&ProbeTarget) -> bool,
    places: &LocationTable,
    fullest: f64,
    now: Instant,
) -> Snapshot {
    let mut publisher = Publisher::rehearsed(Arc::clone(plan), |_| false, now);
    let before = publisher.publish(now).0.unwrap_or_default();
    let after = publisher.without(dead, now);
    if !is_load_known(plan) {
        return after; // The balance moves nobody for a load that it can only assume.
    }
    let stage = Stage::new(&before, places, &Demand::Space, fullest);
    at_rest(&stage, &before, &after, now).unwrap_or(after)
}

/// Whether load is balanced and any cluster reports its own, as far as the files show.
pub fn is_load_known(plan: &Plan) -> bool {
    plan.balance.is_some() && reports_load(plan).contains(&true)
}

/// A sentence on how many clusters report their load; `None` where load is not balanced.
pub fn known(plan: &Plan) -> Option<String> {
    plan.balance?;
    let reporting = reports_load(plan);
    let some = reporting.iter().filter(|tells| **tells).count();
    Some(match some {
        0 => "no cluster tells its load, so nobody moves because of it".into(),
        _ => format!("load is balanced, {some} of {} clusters tell theirs", reporting.len()),
    })
}

/// Whether each cluster reports its load, as far as the files show: through its checks, or by a token for pushing.
fn reports_load(plan: &Plan) -> Vec<bool> {
    let tells = |id: ClusterId| {
        let mut targets = plan.targets.iter().filter(|target| target.cluster == id);
        plan.settings.access.tells_load() || targets.any(|target| pulls_load(&target.spec.check.kind))
    };
    plan.inventory.ids().map(tells).collect()
}

/// Whether a check is configured to read a node's load. Nodes may also send it unasked in a header, which the files cannot show.
fn pulls_load(kind: &CheckKind) -> bool {
    match kind {
        CheckKind::Http(HttpCheck { load, .. }) | CheckKind::Https(HttpCheck { load, .. }, _) => {
            load.is_some()
        }
        CheckKind::Exec(_) | CheckKind::Agent => true,
        _ => false,
    }
}

/// The Snapshot `after` a failure, once the balance has settled again; `None` where load is not balanced. See [`Resting`].
pub fn at_rest(stage: &Stage<'_>, before: &Snapshot, after: &Snapshot, now: Instant) -> Option<Snapshot> {
    Some(Resting::new(stage, before, now)?.after(stage, after))
}

/// A settled balance that has learnt the demand of clients from the loads that the stage computes.
///
/// Each step lasts as long as a slot is held, so that all clients have followed, and clusters report the effect of the last step.
#[derive(Clone, Debug)]
pub struct Resting {
    settings: BalanceConfig,
    reporting: Vec<bool>,
    bending: Bending,
    now: Instant,
}

impl Resting {
    /// Lets a balance settle in the world `before`; `None` where load is not balanced.
    pub fn new(stage: &Stage<'_>, before: &Snapshot, now: Instant) -> Option<Resting> {
        let settings = before.plan.balance?;
        let mut resting =
            Resting { settings, reporting: reports_load(&before.plan), bending: Bending::default(), now };
        resting.rest(stage, before);
        Some(resting)
    }

    /// The Snapshot of another world with the same Plan, once its load is divided again.
    pub fn after(&self, stage: &Stage<'_>, after: &Snapshot) -> Snapshot {
        self.clone().rest(stage, after)
    }

    /// Steps until nothing moves, and returns the Snapshot.
    fn rest(&mut self, stage: &Stage<'_>, snapshot: &Snapshot) -> Snapshot {
        let mut snapshot = snapshot.clone();
        let clusters = &snapshot.plan.inventory.clusters;
        let mut capacities: Vec<f64> = clusters.iter().map(|of| of.capacity.unwrap_or(1) as f64).collect();
        let mut quiet = 0;
        for _ in 0..STEPS_MAX {
            let loads = self.loads(&snapshot, &stage.carried(&snapshot), &capacities);
            let measured = Measured { ways: vec![[None; 2]; capacities.len()], apart: Vec::new(), loads };
            let bends = self.bending.step(&snapshot, &measured, self.now);
            self.now += self.settings.hold_time.max(self.settings.follow_time).max(Duration::from_secs(1));
            let last = &snapshot.bends.cluster_balances;
            let is_learnt = last.len() == bends.cluster_balances.len()
                && last.iter().zip(&bends.cluster_balances).all(|(last, share)| {
                    (last.home_demand - share.home_demand).abs() <= LEARNT * share.capacity
                });
            quiet = if is_learnt && bends.groups == snapshot.bends.groups { quiet + 1 } else { 0 };
            // The capacities of the nodes that are up.
            capacities = bends.cluster_balances.iter().map(|share| share.capacity).collect();
            snapshot.bends = Arc::new(bends);
            if quiet == QUIET || capacities.is_empty() {
                break;
            }
        }
        snapshot
    }

    /// The loads that nodes report, in clusters that do so.
    fn loads(&self, snapshot: &Snapshot, carried: &[f64], capacities: &[f64]) -> Vec<ReportedLoad> {
        let clusters = snapshot.plan.inventory.clusters.iter().zip(carried.iter().zip(capacities));
        let reporting = clusters.zip(&self.reporting).filter(|(_, tells)| **tells);
        let loads = reporting.flat_map(|((cluster, (carried, capacity)), _)| {
            let used = (carried / capacity).min(UTILIZATION_MAX);
            cluster.nodes.iter().map(move |node| ReportedLoad {
                cluster: Arc::clone(&cluster.key),
                node: Arc::clone(&node.key),
                used,
                reported_at: self.now,
            })
        });
        loads.collect()
    }
}
