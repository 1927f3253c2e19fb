//! Hypothetical outages: computes answers with given targets down, by the same code as real ones.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use super::Publisher;
use super::down::is_down;
use super::pools::{World, pools_of};
use super::relief::{Relief, needing};
use crate::health::state_table::HealthTable;
use crate::health::target::{ProbeTarget, TargetId};
use crate::health::verdict::Verdict;
use crate::places::cluster::ClusterId;
use crate::serving::plan::{Group, Plan};
use crate::serving::snapshot::{ClusterPools, Snapshot};
use crate::steering::choose::PoolStatus;

impl Publisher {
    /// A publisher with all targets of a Plan up, except those that are `dead`.
    pub fn rehearsed(plan: Arc<Plan>, dead: impl Fn(&ProbeTarget) -> bool, now: Instant) -> Publisher {
        let mut publisher = Publisher::begin(plan, Arc::default(), &[], now);
        for id in publisher.board.target_ids() {
            let verdict = if dead(publisher.board.target(id)) { Verdict::Down } else { Verdict::Up };
            publisher.board.simulate_verdict(id, verdict, now);
        }
        publisher
    }

    /// The groups that are all down, and the clusters that are short of nodes, in `after` but not now. `after` is a Snapshot that
    /// [`Publisher::without`] made.
    pub fn missed(&self, after: &Snapshot) -> (Vec<&Group>, Vec<ClusterId>) {
        let turned = self.all_down.iter().zip(&after.all_down).map(|(was, is)| !was && *is);
        let groups =
            self.plan.groups.iter().zip(turned).filter(|(_, turned)| *turned).map(|(group, _)| group);
        let is_short = |pools: &ClusterPools| {
            pools.pools.iter().any(|pool| pool.pool.status == PoolStatus::BelowMinNodes)
        };
        let short = |id: &ClusterId| {
            let at = usize::from(id.0);
            is_short(&after.pools[at]) && !is_short(&self.pools[at])
        };
        (groups.collect(), self.plan.inventory.ids().filter(short).collect())
    }

    /// The Snapshot that would follow if these targets went down too. Changes nothing in the publisher.
    pub fn without(&self, dead: impl Fn(&ProbeTarget) -> bool, now: Instant) -> Snapshot {
        let all: Vec<ClusterId> = self.plan.inventory.ids().collect();
        self.without_some(&mut self.board.clone(), &all, dead, now)
    }

    /// The Snapshot that would follow if the targets of `clusters` that are `dead` went down too. `board` must be a copy of the
    /// publisher's, and is restored afterwards, so that thousands of failures need only one copy.
    pub fn without_some(
        &self,
        board: &mut HealthTable,
        clusters: &[ClusterId],
        dead: impl Fn(&ProbeTarget) -> bool,
        now: Instant,
    ) -> Snapshot {
        let mut touched: BTreeSet<_> = self.dirty.clone();
        let mut presumed = Vec::new();
        for id in clusters.iter().flat_map(|id| self.targets[usize::from(id.0)].clone()).map(TargetId) {
            let target = self.board.target(id);
            if dead(target) {
                touched.insert(target.cluster);
                presumed.push(board.simulate_verdict(id, Verdict::Down, now));
            }
        }
        let mut pools = self.pools.clone();
        let (plan, overrides, failbacks) = (&self.plan, &self.overrides, &self.failbacks);
        let shares = &self.fleet.shares;
        let remade = |pools: &[Arc<ClusterPools>], cluster: ClusterId| {
            let relief = Relief { inventory: &plan.inventory, pools, bends: &self.bends };
            let world =
                World { plan, board: &*board, overrides, failbacks, shares, relief, region: None, now };
            let targets = self.targets[usize::from(cluster.0)].clone().map(TargetId);
            Arc::new(pools_of(&world, cluster, targets).pools)
        };
        for cluster in touched {
            pools[usize::from(cluster.0)] = remade(&pools, cluster);
        }
        for cluster in needing(&pools) {
            pools[usize::from(cluster.0)] = remade(&pools, cluster);
        }
        // In reverse, since a target may have been presumed down twice.
        presumed.into_iter().rev().for_each(|presumed| board.undo_simulation(presumed));
        let all_down = self.plan.groups.iter().map(|group| is_down(group, &pools)).collect();
        Snapshot {
            plan: Arc::clone(&self.plan),
            commit: self.commit.clone(),
            pools,
            regional: Vec::new(),
            council: Arc::default(),
            failbacks: Arc::default(),
            warming: false,
            all_down,
            returning: Vec::new(),
            editions: self.editions.clone(),
            overrides: self.overrides.active_overrides().cloned().collect(),
            doubting: self.doubting,
            no_way: self.no_way.clone(),
            isolated: self.isolated(),
            bends: Arc::clone(&self.bends),
            proofs: Arc::clone(&self.proofs),
            dynamic: Arc::clone(&self.dynamic),
            scheduled: Vec::new(),
            expired: Vec::new(),
            signing: Arc::clone(&self.signing),
        }
    }
}
