//! Evaluates the nodes of a cluster under the check that services use: which are down, since when, and in
//! which layer.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use hashbrown::HashMap;

use super::AlertCondition;
use crate::authority::plan::{Plan, RouteRole};
use crate::authority::snapshot::{ClusterPools, Snapshot, TargetState};
use crate::health::check::{CheckKind, leaf_checks};
use crate::health::composite::combine_verdicts;
use crate::health::overrides::EffectiveOverride;
use crate::health::verdict::Verdict;
use crate::steering::choose::PoolStatus;
use crate::topology::cluster::{CheckId, Cluster, ClusterId, IpFamily, Node, OverrideKind};
use crate::topology::member_set::MemberSet;

/// Drops the alert conditions about clusters that no service uses, because they affect no end user, and marks those
/// about clusters that no critical service uses.
pub(super) fn apply_cluster_uses(conditions: &mut Vec<AlertCondition>, snapshot: &Snapshot) {
    let mut uses: HashMap<&Arc<str>, PoolUse> = HashMap::new();
    for ((id, ..), pool_use) in find_pool_uses(&snapshot.plan) {
        let highest = uses.entry(&snapshot.plan.inventory.cluster(id).key).or_insert(pool_use);
        *highest = pool_use.max(*highest);
    }

    conditions.retain_mut(|condition| {
        let Some(affected) = &condition.place else { return true };
        let cluster_use = uses.get(&affected.cluster).copied();
        condition.is_noncritical |= cluster_use == Some(PoolUse::NoncriticalService);
        cluster_use >= Some(PoolUse::NoncriticalService)
    });
}

/// A cluster's addresses of one family, with their verdicts under a check that services use.
pub(crate) struct PoolEvaluation<'s> {
    pub(crate) id: ClusterId,
    pub(crate) cluster: &'s Cluster,
    pub(super) check: CheckId,
    pub(super) family: IpFamily,
    pub(super) status: PoolStatus,
    pub(crate) is_failback_pending: bool,
    /// Whether any service selects this cluster by this check. If not, its state affects no viewer.
    pub(crate) is_used: bool,
    /// Whether one of those services is critical.
    pub(super) is_critical: bool,
    /// The members from an inventory that have never been up.
    starting: MemberSet,
    /// The members of a new cluster that have never been up.
    unbooted: MemberSet,
    /// For each node, how many slots it may serve.
    slots: &'s [u8],
    plan: &'s Plan,
    pools: &'s ClusterPools,
    /// The cluster's targets of this family, by check and member.
    target_states: HashMap<(CheckId, u8), &'s TargetState>,
}

/// One address of a node.
#[derive(Clone, Copy)]
pub(crate) struct PoolMember<'s> {
    pub(crate) node: &'s Node,
    /// The node's index in its cluster.
    pub(crate) node_index: usize,
    pub(super) address: IpAddr,
    pub(super) active_override: Option<&'s EffectiveOverride>,
    index: u8,
}

impl PoolMember<'_> {
    /// Returns whether the node has a `drain` or `down` override.
    pub(super) fn is_withdrawn(&self) -> bool {
        self.active_override.is_some_and(|effective| effective.kind.is_withdrawal())
    }

    pub(super) fn is_forced_up(&self) -> bool {
        self.active_override.is_some_and(|effective| effective.kind == OverrideKind::Up)
    }
}

/// An unavailable node, and when it became unavailable, if known.
pub(super) type UnavailableNode<'s> = (Option<Instant>, &'s Node);

/// A cluster, with the check and the family under which it is evaluated.
pub(super) type EvaluationKey = (ClusterId, CheckId, IpFamily);

/// Which names return a pool's addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PoolUse {
    /// Only names from `expose`, which make no choice.
    ExposedName,
    /// Only services with `critical = false`.
    NoncriticalService,
    /// A critical service, by its policy or as its fallback.
    Service,
}

/// Omits the pools that no name returns, such as a cluster's pool under the check of a service that does not use
/// the cluster. Such a check can still have a verdict, as a component of another one.
fn find_pool_uses(plan: &Plan) -> BTreeMap<EvaluationKey, PoolUse> {
    let mut uses = BTreeMap::new();
    for route in plan.distinct_routes().filter(|route| route.role != RouteRole::Backup) {
        let pool_use = match (route.is_serving(), plan.is_critical_route(route)) {
            (true, true) => PoolUse::Service,
            (true, false) => PoolUse::NoncriticalService,
            (false, _) => PoolUse::ExposedName,
        };
        for id in plan.map(route.map).candidates.iter().copied().chain(route.all_down.fallback_cluster()) {
            let cluster = plan.inventory.cluster(id);
            if cluster.may_have_family(route.family)
                && let Some(check) = plan.pool_kind(route).effective_check(cluster)
                && !plan.check(check).kind.is_for_hostname()
            {
                let entry = uses.entry((id, check, route.family)).or_insert(pool_use);
                *entry = pool_use.max(*entry);
            }
        }
    }
    uses
}

impl<'s> PoolEvaluation<'s> {
    /// Evaluates the pools that have a [`PoolUse`].
    pub(crate) fn evaluate_all(snapshot: &'s Snapshot) -> Vec<PoolEvaluation<'s>> {
        let uses = find_pool_uses(&snapshot.plan);
        let all = snapshot
            .plan
            .inventory
            .ids()
            .flat_map(|id| PoolEvaluation::evaluate_cluster(snapshot, id, &uses));
        all.filter(|pool| uses.contains_key(&pool.key())).collect()
    }

    pub(super) fn evaluate_cluster(
        snapshot: &'s Snapshot,
        id: ClusterId,
        uses: &BTreeMap<EvaluationKey, PoolUse>,
    ) -> Vec<PoolEvaluation<'s>> {
        let plan = &*snapshot.plan;
        let pools = &snapshot.pools[id];
        let cluster = plan.inventory.cluster(id);

        let mut seen = BTreeSet::new();
        let mut evaluations = Vec::new();
        for (kind, live) in plan.pool_kinds.iter().zip(&pools.pools) {
            let Some(check) = kind.effective_check(cluster) else { continue };
            // Kinds that differ only in the number of answers have the same members.
            if !seen.insert((check, kind.family)) {
                continue;
            }

            let family = kind.family;
            let status = live.pool.status;
            let mut target_states = HashMap::with_capacity(pools.targets.len());
            for state in pools.targets.iter().filter(|state| state.target.family() == family) {
                target_states.insert((state.target.check, state.target.member), state);
            }

            let pool_use = uses.get(&(id, check, family)).copied();
            evaluations.push(PoolEvaluation {
                id,
                cluster,
                check,
                family,
                status,
                is_failback_pending: live.failback_pending.is_some(),
                is_used: pool_use >= Some(PoolUse::NoncriticalService),
                is_critical: pool_use == Some(PoolUse::Service),
                starting: live.starting,
                unbooted: live.unbooted,
                slots: &live.slots,
                plan,
                pools,
                target_states,
            });
        }
        evaluations
    }

    pub(super) fn key(&self) -> EvaluationKey {
        (self.id, self.check, self.family)
    }

    pub(super) fn check_key(&self) -> &'s Arc<str> {
        &self.plan.check(self.check).key
    }

    /// Returns the addresses in configuration order, without discovered ones that have never been up.
    pub(super) fn members(&self) -> impl Iterator<Item = PoolMember<'s>> {
        self.all_members().filter(|member| !self.is_starting(member))
    }

    /// Returns whether `member` comes from an inventory and has never passed this check, so that it is
    /// assumed to be booting.
    pub(crate) fn is_starting(&self, member: &PoolMember<'_>) -> bool {
        self.starting.contains(member.index.into())
    }

    /// Returns whether members are unavailable, but only because a new cluster is still booting.
    pub(super) fn lacks_only_new_nodes(&self) -> bool {
        let unavailable =
            self.members().filter(|member| member.is_withdrawn() || self.down_since(member).is_some());
        let unavailable: MemberSet = unavailable.map(|member| usize::from(member.index)).collect();
        !unavailable.is_empty() && unavailable.is_subset(self.unbooted)
    }

    /// Returns the weight of each node that passes its check and is not withdrawn, by the node's index.
    pub(super) fn healthy_nodes(&self) -> BTreeMap<usize, u32> {
        node_weights(
            self.members().filter(|member| !member.is_withdrawn() && self.down_since(member).is_none()),
        )
    }

    /// Returns whether the healthy nodes meet `min_nodes`, or are all that the cluster has.
    pub(super) fn has_enough_healthy_nodes(&self) -> bool {
        let (healthy, all) = (self.healthy_nodes(), node_weights(self.members()));
        let weight = |nodes: &BTreeMap<usize, u32>| f64::from(nodes.values().sum::<u32>());
        let min_nodes = self.cluster.min_nodes;
        healthy.len() >= all.len().min(min_nodes.count.into())
            && min_nodes.is_enough_weight(weight(&healthy), weight(&all))
    }

    /// Returns whether failures have left less than half of the weight. Nodes that are out on purpose count for neither part.
    pub(super) fn has_lost_most_weight(&self) -> bool {
        let is_working = |member: &PoolMember<'_>| member.is_forced_up() || self.down_since(member).is_none();
        let may_be_down = |member: &PoolMember<'_>| {
            member.node.origin.is_expected_to_stop() || self.unbooted.contains(member.index.into())
        };
        let expected = || {
            self.members()
                .filter(|member| !member.is_withdrawn() && (is_working(member) || !may_be_down(member)))
        };

        let working_weight: u32 = node_weights(expected().filter(is_working)).values().sum();
        2 * working_weight < node_weights(expected()).values().sum()
    }

    /// Returns whether the cluster is below `min_nodes` only because discovered nodes are still booting.
    pub(super) fn is_scaling_up(&self) -> bool {
        !self.starting.is_empty()
            && self.node_count() < usize::from(self.cluster.min_nodes.count)
            && self.unavailable_nodes().is_empty()
    }

    /// Returns the addresses in configuration order, including those that are still booting.
    pub(crate) fn all_members(&self) -> impl Iterator<Item = PoolMember<'s>> {
        let family = self.family;
        let pools = self.pools;
        let nodes = self.cluster.nodes.iter().enumerate();
        let addresses = nodes.flat_map(move |(node_index, node)| {
            let in_family =
                node.addresses.iter().filter(move |address| IpFamily::from_address(address.ip) == family);
            in_family.map(move |address| (node, node_index, address.ip))
        });
        addresses.zip(0u8..).map(move |((node, node_index, address), index)| {
            let active_override = pools.overrides.get(node_index).and_then(Option::as_ref);
            PoolMember { node, node_index, address, active_override, index }
        })
    }

    /// Ignores overrides. Returns `None` if `member` is not down.
    pub(super) fn down_since(&self, member: &PoolMember<'_>) -> Option<Instant> {
        self.matching_since(self.check, member.index, &|state| state.effective_verdict == Verdict::Down)
    }

    /// Returns when `member` went down, or started to fail some of its probes while staying in rotation.
    pub(super) fn failing_since(&self, member: &PoolMember<'_>) -> Option<Instant> {
        self.matching_since(self.check, member.index, &is_failing)
    }

    /// Returns the component checks under which `member` is down or partially failing, lowest protocol layer
    /// first. A simple check is its own only component.
    pub(crate) fn failing_layers(&self, member: &PoolMember<'_>) -> impl Iterator<Item = &'s TargetState> {
        let layers = leaf_checks(&self.plan.checks, self.check).into_iter();
        let states = layers.filter_map(|layer| self.target_states.get(&(layer, member.index)).copied());
        states.filter(|states| is_failing(states))
    }

    pub(crate) fn is_in_rotation(&self, member: &PoolMember<'_>) -> bool {
        self.slots[member.node_index] > 0
    }

    pub(super) fn has_healthy_withdrawn_node(&self) -> bool {
        self.members().any(|member| member.is_withdrawn() && self.verdict(&member) == Some(Verdict::Up))
    }

    /// Returns `None` if nothing probes `member`.
    pub(crate) fn verdict(&self, member: &PoolMember<'_>) -> Option<Verdict> {
        self.combined_verdict(self.check, member.index)
    }

    /// Recursively combines the components of a composite check. Returns `None` if any of them does not probe
    /// `member`.
    fn combined_verdict(&self, check: CheckId, member: u8) -> Option<Verdict> {
        let CheckKind::Composite(several) = &self.plan.check(check).kind else {
            return Some(self.target_states.get(&(check, member))?.effective_verdict);
        };
        let layers: Option<Vec<_>> =
            several.components.iter().map(|layer| self.combined_verdict(*layer, member)).collect();
        Some(combine_verdicts(several.min_up, layers?))
    }

    /// Includes checks and families other than this evaluation's.
    pub(crate) fn targets(&self) -> &'s [TargetState] {
        &self.pools.targets
    }

    /// Returns whether the check is a composite of other checks.
    pub(super) fn is_layered(&self) -> bool {
        matches!(self.plan.check(self.check).kind, CheckKind::Composite(_))
    }

    /// Returns the nodes that are down, unknown or removed by an override, in the order in which they became
    /// unavailable.
    pub(super) fn unavailable_nodes(&self) -> Vec<UnavailableNode<'s>> {
        let members: Vec<PoolMember<'s>> = self.members().collect();
        // The addresses of a node are adjacent.
        let nodes = members.chunk_by(|a, b| std::ptr::eq(a.node, b.node));
        let mut unavailable: Vec<UnavailableNode<'s>> =
            nodes.filter_map(|members| self.check_unavailable(members)).collect();
        unavailable.sort_by_key(|(since, _)| *since);
        unavailable
    }

    /// Returns the number of nodes that have an address of this family, without those that are still booting.
    pub(super) fn node_count(&self) -> usize {
        self.members().map(|member| member.node_index).collect::<BTreeSet<_>>().len()
    }

    /// `members` are all addresses of one node. It is unavailable if each is down, unknown or removed by an
    /// override.
    fn check_unavailable(&self, members: &[PoolMember<'s>]) -> Option<UnavailableNode<'s>> {
        let first = members.first()?;
        if first.is_withdrawn() {
            let live = first.active_override.and_then(|effective| effective.runtime.as_ref());
            return Some((live.map(|live| live.start_time()), first.node));
        }
        if first.is_forced_up() {
            return None;
        }
        let is_absent =
            |state: &TargetState| matches!(state.effective_verdict, Verdict::Down | Verdict::Unknown);
        let since = members.iter().map(|member| self.matching_since(self.check, member.index, &is_absent));
        let since: Vec<Instant> = since.collect::<Option<_>>()?;
        Some((since.into_iter().max(), first.node))
    }

    /// Returns when the health of `member` started to satisfy `predicate`, or `None` if it does not. For a
    /// composite check, this is when enough components satisfied it to leave fewer than the required number.
    fn matching_since(
        &self,
        check: CheckId,
        member: u8,
        predicate: &impl Fn(&TargetState) -> bool,
    ) -> Option<Instant> {
        let CheckKind::Composite(several) = &self.plan.check(check).kind else {
            let state = self.target_states.get(&(check, member))?;
            return predicate(state).then_some(state.health.status.since);
        };
        let layers =
            several.components.iter().filter_map(|layer| self.matching_since(*layer, member, predicate));
        let mut layers: Vec<_> = layers.collect();
        layers.sort_unstable();
        // Losing this layer left too few.
        layers.get(several.components.len().saturating_sub(usize::from(several.min_up))).copied()
    }
}

fn node_weights<'s>(members: impl Iterator<Item = PoolMember<'s>>) -> BTreeMap<usize, u32> {
    members.map(|member| (member.node_index, member.node.weight)).collect()
}

/// Returns whether a probed address is down, or fails intermittently but stays in DNS responses because its
/// cluster needs it.
fn is_failing(state: &TargetState) -> bool {
    state.effective_verdict == Verdict::Down || state.is_needed && state.health.status.is_partially_failing()
}
