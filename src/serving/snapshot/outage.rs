//! What a client gets when none of its clusters is usable in the queried address family.
//!
//! | the other family | answer |
//! | --- | --- |
//! | works for this client | NODATA, so that the client uses that family |
//! | works, but this server may have lost its own connectivity in the queried family | the addresses as if they were up |
//! | is down too, was never reached, or does not exist | what the service's `all_down` says |

use super::Snapshot;
use super::view::ServiceView;
use crate::places::cluster::{ClusterId, IpFamily};
use crate::serving::dynamic::nodes::NodeSet;
use crate::serving::plan::Route;
use crate::steering::choose::{
    ChoiceReason, ClusterChoice, NoClusterReason, PoolAvailability, PoolStatus, choose_last_resort,
};
use crate::steering::client_classes::{AllowedClusters, RankedList};
use crate::steering::rules::RuleOrder;
use crate::steering::service::AllDownAction;

/// One client's view of a service during an outage.
pub(super) struct Outage<'s, P> {
    pub(super) snapshot: &'s Snapshot,
    /// The route of the queried family.
    pub(super) route: &'s Route,
    /// The nodes of a dynamic name.
    pub(super) nodes: Option<&'s NodeSet>,
    /// The client's ranked list as compiled.
    pub(super) ranked: &'s RankedList,
    /// The clusters of that list in their current order.
    pub(super) list: &'s [ClusterId],
    /// Returns the pool of a cluster on either route of the service.
    pub(super) pool: P,
}

impl<P: Fn(&Route, ClusterId) -> PoolAvailability> Outage<'_, P> {
    /// The choice for an A or AAAA answer.
    #[cold]
    pub(super) fn address_choice(&self) -> Result<ClusterChoice, NoClusterReason> {
        let Outage { snapshot, route, .. } = *self;
        let resort = self.last_resort(route.all_down);
        let is_isolated = snapshot.isolated[route.family as usize];
        let policy_works = self.policy_works_in_other_family();
        // Most viewers have only IPv4, so a fallback that works is better for them than NODATA. An AAAA answer would instead draw
        // all dual-stack viewers to the fallback, away from healthy clusters.
        let needs_fallback = !policy_works || is_isolated || route.family == IpFamily::V4;
        if let Some(fallback) =
            resort.filter(|choice| choice.reason == ChoiceReason::Fallback && needs_fallback)
        {
            return Ok(fallback);
        }
        if policy_works || route.all_down.fallback_cluster().is_some_and(|id| self.works_in_other_family(id))
        {
            let unverified = if is_isolated { self.last_resort(AllDownAction::ServeAll) } else { None };
            return unverified.ok_or(NoClusterReason::FamilyDown);
        }
        // If overrides exclude this whole family, SERVFAIL would also break clients that could try the other one.
        let other_fails_open = || {
            self.other_route().filter(|_| route.all_down != AllDownAction::ServFail).is_some_and(|other| {
                self.allowed(other).iter().any(|id| (self.pool)(other, *id).status != PoolStatus::Withdrawn)
            })
        };
        resort.ok_or_else(|| {
            if other_fails_open() { NoClusterReason::FamilyDown } else { NoClusterReason::AllDown }
        })
    }

    /// The choice for the CNAME of a service, which goes by IPv4 but answers both families: a fallback that works, else a cluster
    /// that still works over IPv6, else what `all_down` says.
    pub(super) fn alias_choice(&self) -> Result<ClusterChoice, NoClusterReason> {
        let resort = self.last_resort(self.route.all_down);
        let over_ipv6 = || {
            let cluster = self.list.iter().copied().find(|id| self.works_in_other_family(*id))?;
            Some(ClusterChoice { cluster, reason: ChoiceReason::Next })
        };
        let fallback = resort.filter(|choice| choice.reason == ChoiceReason::Fallback);
        fallback.or_else(over_ipv6).or(resort).ok_or(NoClusterReason::AllDown)
    }

    /// While the first clusters to recover from a total outage wait for the others: the choice made during the outage. `None`: the
    /// usual choice applies.
    pub(super) fn choice_during_recovery(&self) -> Option<ClusterChoice> {
        let is_waiting = self.is_recovering(self.route) && !self.policy_works_in_other_family();
        if is_waiting { self.last_resort(self.route.all_down) } else { None }
    }

    fn last_resort(&self, all_down: AllDownAction) -> Option<ClusterChoice> {
        choose_last_resort(self.list, all_down, |id| (self.pool)(self.route, id))
    }

    fn other_route(&self) -> Option<&Route> {
        self.route.other_family.map(|id| self.snapshot.plan.route(id))
    }

    /// Whether any cluster of the policy that the client may use works in the other family.
    fn policy_works_in_other_family(&self) -> bool {
        self.other_route()
            .is_some_and(|other| self.allowed(other).iter().any(|id| self.works_in_other_family(*id)))
    }

    /// Whether health checks show that a cluster works in the other family. They do not while an operator overrules them, or
    /// while this server may be cut off from that family. And after a total outage, the family that recovers first must not take the other one out of DNS.
    fn works_in_other_family(&self, id: ClusterId) -> bool {
        self.other_route().is_some_and(|other| {
            let service = ServiceView { snapshot: self.snapshot, route: other, nodes: self.nodes };
            matches!(
                (self.pool)(other, id).status,
                PoolStatus::Up | PoolStatus::BelowMinNodes | PoolStatus::Drained
            ) && !service.state(&self.snapshot.pools, id).is_forced_up
                && !self.snapshot.isolated[other.family as usize]
                && !self.is_recovering(other)
        })
    }

    /// Whether a route still gives the answers of an outage that has just ended. SERVFAIL is never prolonged.
    fn is_recovering(&self, route: &Route) -> bool {
        route.all_down != AllDownAction::ServFail
            && self.snapshot.returning.get(usize::from(route.group)) == Some(&true)
    }

    /// The clusters that the client may use on the route of the other family.
    fn allowed(&self, other: &Route) -> &[ClusterId] {
        let plan = &*self.snapshot.plan;
        match self.ranked.allowed {
            AllowedClusters::Policy => &plan.maps[usize::from(other.map)].candidates,
            AllowedClusters::Listed => self.list,
            AllowedClusters::Rule(index) => {
                let policy = &plan.policies[usize::from(plan.services[other.service.0 as usize].policy.0)];
                match policy.rules.get(index as usize).map(|rule| &rule.order) {
                    Some(RuleOrder::Only(named)) => named,
                    Some(RuleOrder::Prefer(_)) | None => self.list,
                }
            }
        }
    }
}
