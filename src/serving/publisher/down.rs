//! Outages of whole services: finds them, reports them, carries them over reloads, and ends them without sending all clients to the first
//! cluster that recovers.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Publisher;
use super::news::AllDownNews;
use crate::dns::wire::name::Name;
use crate::health::check::leaf_checks;
use crate::health::scheduler::IsolationLevel;
use crate::health::verdict::Verdict;
use crate::places::cluster::{ClusterId, IpFamily};
use crate::serving::plan::{Group, Plan};
use crate::serving::snapshot::ClusterPools;
use crate::steering::choose::PoolStatus;

/// The longest time that recovered clusters wait for the others, however long the probes' intervals are.
const RETURNING_MAX: Duration = Duration::from_secs(30);

impl Publisher {
    /// Updates which groups are all down, and which have just recovered.
    pub(super) fn count_down(&mut self, now: Instant) {
        for number in 0..self.plan.groups.len() {
            let group = &self.plan.groups[number];
            let is = is_down(group, &self.pools);
            if std::mem::replace(&mut self.all_down[number], is) == is {
                continue;
            }
            match self.back_until(group).filter(|until| !is && *until > now) {
                Some(until) => _ = self.returning.insert(number, until),
                None => _ = self.returning.remove(&number),
            }
            let group = &self.plan.groups[number];
            self.news.all_down.push(AllDownNews {
                service: self.plan.services[group.services[0].0 as usize].owner.clone(),
                others: group.services.len() - 1,
                family: self.plan.kinds[usize::from(group.kind)].family,
                down: is,
            });
        }
    }

    /// Until when a recovered group keeps the answers that it had during its outage. Nodes that recover together turn up one after
    /// the other, since each is probed once in an interval, and the first one would get all clients. `None` where the group
    /// recovered for another reason: a reload, an override, or the end of distrust.
    fn back_until(&self, group: &Group) -> Option<Instant> {
        let (plan, kind) = (&self.plan, &self.plan.kinds[usize::from(group.kind)]);
        let (mut first, mut longest) = (None, Duration::ZERO);
        for id in &group.candidates {
            let Some(check) = kind.check_in(plan.inventory.cluster(*id)) else { continue };
            for judged in self.board.pool_verdicts(&plan.checks, *id, check, kind.family) {
                if let Verdict::Up | Verdict::Suspect { .. } = judged.without_hold_down {
                    let back = judged.recovered_at?;
                    first = Some(first.map_or(back, |first: Instant| first.min(back)));
                }
            }
            let all = leaf_checks(&plan.checks, check).into_iter().map(|id| &plan.checks[usize::from(id.0)]);
            longest = all.map(|check| check.interval + check.timeout).fold(longest, Duration::max);
        }
        Some(first? + longest.min(RETURNING_MAX))
    }

    /// Carries outages over to the groups of a new Plan, so that a reload neither reports them again, nor ends the wait of recovered
    /// clusters for the others.
    pub(super) fn carry_outages(&mut self, plan: &Plan) {
        let until = self.outlasting(plan, |group| self.returning.get(&group).copied());
        self.returning =
            until.into_iter().enumerate().filter_map(|(group, until)| Some((group, until?))).collect();
        let down = self.outlasting(plan, |group| self.all_down.get(group).filter(|down| **down).map(|_| ()));
        self.all_down = down.iter().map(Option::is_some).collect();
    }

    /// For each group of a new Plan, the least `fact` of the groups that its services were in before; `None` if one of them had none.
    fn outlasting<T: Copy + Ord>(&self, plan: &Plan, fact: impl Fn(usize) -> Option<T>) -> Vec<Option<T>> {
        let names = |plan: &Plan, group: &Group| -> Vec<(Name, IpFamily)> {
            let family = plan.kinds[usize::from(group.kind)].family;
            group.services.iter().map(|id| (plan.services[id.0 as usize].owner.clone(), family)).collect()
        };
        let groups = self.plan.groups.iter().enumerate();
        let known: HashMap<(Name, IpFamily), T> = groups
            .filter_map(|(number, group)| Some((group, fact(number)?)))
            .flat_map(|(group, fact)| names(&self.plan, group).into_iter().map(move |name| (name, fact)))
            .collect();
        let least = |group| {
            let facts = names(plan, group).into_iter().map(|name| known.get(&name).copied());
            facts.collect::<Option<Vec<T>>>()?.into_iter().min()
        };
        plan.groups.iter().map(|group| if known.is_empty() { None } else { least(group) }).collect()
    }

    /// For each address family, whether this server's health checks prove nothing about it. In a fleet, the votes of the other
    /// nameservers settle a mere suspicion.
    pub(super) fn isolated(&self) -> [bool; 2] {
        let is_alone = self.fleet.council.peers.is_empty();
        self.isolation
            .map(|own| own == IsolationLevel::Confirmed || own == IsolationLevel::Suspected && is_alone)
    }

    /// For each group, whether recovered clusters wait for the others. Empty: none does.
    pub(super) fn returning(&self) -> Vec<bool> {
        match self.returning.is_empty() {
            true => Vec::new(),
            false => (0..self.plan.groups.len()).map(|group| self.returning.contains_key(&group)).collect(),
        }
    }
}

/// Whether all of a group's clusters are down.
pub(super) fn is_down(group: &Group, pools: &[Arc<ClusterPools>]) -> bool {
    let lives = |id: &ClusterId| {
        let pool = &pools[usize::from(id.0)].pools[usize::from(group.kind)].pool;
        !matches!(pool.status, PoolStatus::Down | PoolStatus::Withdrawn)
    };
    !group.candidates.iter().any(lives)
}
