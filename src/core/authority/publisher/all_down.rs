//! Tracks outages of entire services: detects and reports them, preserves them across reloads, and ends them
//! without sending all clients to the first cluster that recovers.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Publisher;
use super::changes::AllDownEvent;
use crate::authority::plan::{Plan, PoolKind, ServiceGroup};
use crate::authority::snapshot::{ClusterPools, Snapshot, TargetState};
use crate::dns::wire::name::Name;
use crate::health::check::leaf_checks;
use crate::health::scheduler::IsolationLevel;
use crate::health::verdict::Verdict;
use crate::steering::admission::STEP_INTERVAL;
use crate::steering::choose::PoolStatus;
use crate::topology::cluster::{ClusterId, IpFamily};

/// Maximum time that recovered clusters wait for the others, regardless of probe intervals.
pub(super) const RECOVERY_WAIT_MAX: Duration = Duration::from_secs(30);

impl Publisher {
    /// Updates which service groups are all down or have just recovered, and records an event for each
    /// change.
    pub(super) fn update_all_down(&mut self, now: Instant) {
        for index in 0..self.plan.groups.len() {
            self.update_own_nodes_down(index, now);

            let group = &self.plan.groups[index];
            let is_down = self.has_outage(index, now);
            if group.cname_group.is_some() || self.all_down[index] == is_down {
                continue;
            }

            match self.recovery_deadline(group) {
                Some(until) if !is_down && until > now => _ = self.recovery_deadlines.insert(index, until),
                _ => _ = self.recovery_deadlines.remove(&index),
            }
            if is_down {
                self.revert_limits_after_shared_failure(index, group.kind, now);
            }
            self.record_all_down(index, is_down);
        }
    }

    /// Completes `snapshot`, whose answers determine the clients of the groups after a CNAME. Their outages are only
    /// reported, because the CNAME's group decides how the clients return.
    pub(super) fn update_all_down_after_cname(&mut self, snapshot: &mut Snapshot, now: Instant) {
        for index in 0..self.plan.groups.len() {
            if self.plan.groups[index].cname_group.is_none() {
                continue;
            }

            let is_down = self.has_outage(index, now) && is_outage_reported(snapshot, index);
            if self.all_down[index] != is_down {
                self.record_all_down(index, is_down);
                snapshot.all_down[index] = is_down;
            }
        }
    }

    /// Without saved state, nodes from an inventory are out of rotation until their first probes. That neither starts
    /// an outage nor ends one.
    fn has_outage(&self, index: usize, now: Instant) -> bool {
        let group = &self.plan.groups[index];
        let is_starting = |id: &ClusterId| {
            self.is_awaiting_first_list(*id) || !self.pools[*id].pool(group.kind).starting.is_empty()
        };
        let is_undecided = self.warmup_deadline.is_some() && group.candidates.iter().any(is_starting);
        (!is_undecided || self.all_down[index]) && self.is_group_down(group, &self.pools, now)
    }

    /// Returns whether every candidate cluster is down or has no address that may be served. Services with IPv4
    /// addresses are not down for IPv6 just because their inventories list no IPv6 address, or only the first, booting ones.
    pub(super) fn is_group_down(
        &self,
        group: &ServiceGroup,
        pools: &[Arc<ClusterPools>],
        now: Instant,
    ) -> bool {
        if group.candidates.iter().any(|id| is_alive(&pools[*id], group.kind)) {
            return false;
        }

        let plan = &self.plan;
        let lacks_ipv6 = |id: &ClusterId| {
            !plan.inventory.cluster(*id).has_family(IpFamily::V6) || self.is_first_boot(*id, group.kind, now)
        };
        let is_unused_ipv6 = plan.pool_kinds[usize::from(group.kind)].family == IpFamily::V6
            && group.candidates.iter().all(lacks_ipv6)
            && plan
                .routes
                .iter()
                .any(|route| route.service == group.services[0] && route.family == IpFamily::V4);
        !is_unused_ipv6
    }

    fn record_all_down(&mut self, index: usize, is_down: bool) {
        self.all_down[index] = is_down;

        let group = &self.plan.groups[index];
        self.changes.all_down.push(AllDownEvent {
            service: self.plan.service(group.services[0]).owner.clone(),
            other_count: group.services.len() - 1,
            family: self.plan.pool_kinds[usize::from(group.kind)].family,
            is_down,
        });
    }

    /// A CDN that stays up does not show that the other clusters were overloaded. Its services have no steering group for
    /// IPv6, so this covers both families.
    fn update_own_nodes_down(&mut self, index: usize, now: Instant) {
        let plan = Arc::clone(&self.plan);
        let group = &plan.groups[index];
        let is_own = |id: &&ClusterId| !plan.inventory.cluster(**id).is_external();
        if group.candidates.iter().all(|id| is_own(&id)) {
            return;
        }

        for family in IpFamily::ALL {
            let wanted = PoolKind { family, ..plan.pool_kinds[usize::from(group.kind)] };
            let Some((_, kind)) = plan.pool_kinds.iter().zip(0..).find(|(kind, _)| **kind == wanted) else {
                continue;
            };
            if group.candidates.iter().filter(is_own).any(|id| is_alive(&self.pools[*id], kind)) {
                self.own_nodes_down.remove(&(index, kind));
            } else if self.own_nodes_down.insert((index, kind)) {
                self.revert_limits_after_shared_failure(index, kind, now);
            }
        }
    }

    /// Returns the time until which a service group that recovered from a total outage keeps serving its
    /// outage answers.
    ///
    /// Nodes that recover together are detected one by one, because each is probed once per interval, and the
    /// first would get all clients. Returns `None` if the group recovered for another reason: a new cluster, an
    /// override, or the end of this server's network isolation.
    fn recovery_deadline(&self, group: &ServiceGroup) -> Option<Instant> {
        let plan = &self.plan;
        let kind = &self.plan.pool_kinds[usize::from(group.kind)];
        let mut first = None;
        let mut longest = Duration::ZERO;
        for id in &group.candidates {
            let Some(check) = kind.effective_check(plan.inventory.cluster(*id)) else { continue };
            for member in self.health.pool_verdicts(&plan.checks, *id, check, kind.family) {
                if let Verdict::Up | Verdict::Suspect { .. } = member.without_hold_down {
                    let recovered_at = member.recovered_at?;
                    first = Some(first.map_or(recovered_at, |first: Instant| first.min(recovered_at)));
                }
            }
            let checks = leaf_checks(&plan.checks, check).into_iter().map(|id| plan.check(id));
            longest = checks.map(|check| check.interval + check.timeout).fold(longest, Duration::max);
        }
        // Overloaded clusters share the clients meanwhile, and recover only after those have moved.
        let pools = group.candidates.iter().map(|id| self.pools[*id].pool(group.kind));
        if pools.filter(|pool| pool.is_overloaded()).count() > 1 {
            longest = longest.max(STEP_INTERVAL);
        }
        Some(first? + longest.min(RECOVERY_WAIT_MAX))
    }

    /// Carries outages over to the reloaded `plan`, so that it neither reports one again nor ends the wait of
    /// recovered clusters.
    pub(super) fn transfer_outages(&mut self, plan: &Plan) {
        let until = self.remap_group_values(plan, |group| self.recovery_deadlines.get(&group).copied());
        self.recovery_deadlines =
            until.into_iter().enumerate().filter_map(|(group, until)| Some((group, until?))).collect();
        let down =
            self.remap_group_values(plan, |group| self.all_down.get(group).filter(|down| **down).map(|_| ()));
        self.all_down = down.iter().map(Option::is_some).collect();
        self.own_nodes_down.clear();
    }

    /// For each group of the reloaded `plan`, returns the minimum `value` over the old groups of its
    /// services, or `None` if any had none. `value` takes an old group index.
    fn remap_group_values<T: Copy + Ord>(
        &self,
        plan: &Plan,
        value: impl Fn(usize) -> Option<T>,
    ) -> Vec<Option<T>> {
        let names = |plan: &Plan, group: &ServiceGroup| -> Vec<(Name, IpFamily)> {
            let family = plan.pool_kinds[usize::from(group.kind)].family;
            group.services.iter().map(|id| (plan.service(*id).owner.clone(), family)).collect()
        };
        let groups = self.plan.groups.iter().enumerate();
        let by_service: HashMap<(Name, IpFamily), T> = groups
            .filter_map(|(index, group)| Some((group, value(index)?)))
            .flat_map(|(group, value)| names(&self.plan, group).into_iter().map(move |name| (name, value)))
            .collect();
        let min_value = |group| {
            let values = names(plan, group).into_iter().map(|name| by_service.get(&name).copied());
            values.collect::<Option<Vec<T>>>()?.into_iter().min()
        };
        plan.groups.iter().map(|group| if by_service.is_empty() { None } else { min_value(group) }).collect()
    }

    /// Returns, for IPv4 and IPv6, whether this server has lost its own connectivity. A suspected loss counts
    /// only if no peer has a result in that family, because the votes otherwise settle it.
    pub(super) fn isolated_families(&self) -> [bool; 2] {
        IpFamily::ALL.map(|family| match self.isolation.levels[family as usize] {
            IsolationLevel::None => false,
            IsolationLevel::Suspected => !self.health.has_peer_result_in(family),
            IsolationLevel::Confirmed => true,
        })
    }

    /// Returns, for each group, whether it answers as if all down, because it has just recovered or is failing as a
    /// whole. Empty if no group does.
    pub(super) fn recovering_groups(&self, now: Instant) -> Vec<bool> {
        let is_waiting =
            |group| self.recovery_deadlines.contains_key(&group) || self.is_failing_as_a_whole(group, now);
        let groups: Vec<bool> = (0..self.plan.groups.len()).map(is_waiting).collect();
        if groups.contains(&true) { groups } else { Vec::new() }
    }

    /// Returns whether several of a group's clusters have just gone down, and all nodes of the others failed with them. Nodes
    /// that fail together are detected one by one, and the last would get all clients for a TTL.
    fn is_failing_as_a_whole(&self, index: usize, now: Instant) -> bool {
        let plan = &*self.plan;
        let group = &plan.groups[index];
        let is_down = |id: &&ClusterId| !is_alive(&self.pools[**id], group.kind);
        if self.all_down[index]
            || group.cname_group.is_some()
            || group.candidates.iter().filter(is_down).count() < 2
        {
            return false;
        }

        let kind = &plan.pool_kinds[usize::from(group.kind)];
        let check_of = |id: &ClusterId| kind.effective_check(plan.inventory.cluster(*id));
        let is_suspect = |id: &ClusterId| {
            let Some(check) = check_of(id) else { return false };
            let members = self.health.pool_verdicts(&plan.checks, *id, check, kind.family).into_iter();
            let mut verdicts = members
                .map(|member| member.without_hold_down)
                .filter(|verdict| *verdict != Verdict::Down)
                .peekable();
            !self.pools[*id].pool(group.kind).is_forced_up
                && verdicts.peek().is_some()
                && verdicts.all(|verdict| matches!(verdict, Verdict::Suspect { .. }))
        };
        let targets = |id: &ClusterId| {
            let checks = check_of(id).map_or_default(|check| leaf_checks(&plan.checks, check));
            self.pools[*id].targets.iter().filter(move |state| checks.contains(&state.target.check))
        };
        let recent_failure = |id: &ClusterId| {
            let recent = targets(id).filter(|state| {
                let check = &state.target.spec.check;
                state.effective_verdict == Verdict::Down
                    && now < state.health.status.since + check.interval + check.timeout
            });
            recent.map(|state| state.health.status.since).min()
        };

        let failures: Vec<Instant> =
            group.candidates.iter().filter(is_down).filter_map(recent_failure).collect();
        let Some(first_failure) = failures.iter().min().filter(|_| failures.len() >= 2) else { return false };

        // A node that became suspect later may only be slow, for example under the clients of the others.
        let has_failed_with_them = |state: &TargetState| {
            let check = &state.target.spec.check;
            !matches!(state.effective_verdict, Verdict::Suspect { .. })
                || state.health.status.since + check.timeout <= *first_failure + check.interval
        };
        group
            .candidates
            .iter()
            .all(|id| is_down(&id) || is_suspect(id) && targets(id).all(has_failed_with_them))
    }
}

/// Returns `false` while a CDN has all clients of a group, unless it has them because the CNAME's group is down too.
pub(super) fn is_outage_reported(snapshot: &Snapshot, group: usize) -> bool {
    let Some(cname) = snapshot.plan.groups[group].cname_group.map(usize::from) else { return true };
    snapshot.all_down[cname]
        || snapshot.recovering.get(cname) == Some(&true)
        || snapshot.group_has_clients(group)
}

fn is_alive(pools: &ClusterPools, kind: u16) -> bool {
    !matches!(pools.pool(kind).pool.status, PoolStatus::Down | PoolStatus::Withdrawn)
}
