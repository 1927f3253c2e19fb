//! The nodes of a cluster under the check that services use: which are down, since when, and in which layer.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use super::condition::Condition;
use crate::health::check::{CheckKind, leaf_checks};
use crate::health::composite::combine_verdicts;
use crate::health::overrides::EffectiveOverride;
use crate::health::verdict::Verdict;
use crate::places::cluster::{CheckId, Cluster, ClusterId, IpFamily, Node, OverrideKind};
use crate::serving::plan::Plan;
use crate::serving::snapshot::{ClusterPools, Snapshot, TargetState};
use crate::steering::choose::PoolStatus;

/// Drops conditions of clusters that no service chooses: no viewer notices them.
pub(super) fn retain_used(found: &mut Vec<Condition>, snapshot: &Snapshot) {
    let inventory = &snapshot.plan.inventory;
    let used: HashSet<_> =
        used(&snapshot.plan).into_iter().map(|(id, ..)| &inventory.cluster(id).key).collect();
    found.retain(|condition| condition.place.as_ref().is_none_or(|place| used.contains(&place.cluster)));
}

/// The addresses of one family in a cluster, with their verdicts under a check that services use.
pub(super) struct Judged<'s> {
    pub(super) id: ClusterId,
    pub(super) cluster: &'s Cluster,
    pub(super) check: CheckId,
    pub(super) family: IpFamily,
    pub(super) standing: PoolStatus,
    /// Whether a service chooses this cluster by this check: otherwise no viewer notices its state.
    pub(super) is_used: bool,
    plan: &'s Plan,
    pools: &'s ClusterPools,
    /// The cluster's targets of this family, by check and member.
    held: HashMap<(CheckId, u8), &'s TargetState>,
}

/// An address of a node.
#[derive(Clone, Copy)]
pub(super) struct Member<'s> {
    pub(super) node: &'s Node,
    /// The node's index in its cluster.
    pub(super) at: usize,
    pub(super) address: IpAddr,
    /// The override in force for the node.
    pub(super) effective: Option<&'s EffectiveOverride>,
    number: u8,
}

impl Member<'_> {
    /// Whether an override keeps the node out of the answers.
    pub(super) fn is_withdrawn(&self) -> bool {
        self.effective
            .is_some_and(|effective| matches!(effective.kind, OverrideKind::Drain | OverrideKind::Down))
    }

    /// Whether an override keeps the node in the answers.
    pub(super) fn is_forced(&self) -> bool {
        self.effective.is_some_and(|effective| effective.kind == OverrideKind::Up)
    }
}

/// A missing node, and since when; `None`: unknown.
pub(super) type Gone<'s> = (Option<Instant>, &'s Node);

/// A cluster with the check and the family under which it is judged.
pub(super) type Key = (ClusterId, CheckId, IpFamily);

/// The clusters among which services choose, fallbacks included, each with its check and family. Names of single
/// clusters (`expose`) choose nothing.
fn used(plan: &Plan) -> BTreeSet<Key> {
    let groups = plan.groups.iter().flat_map(|group| group.candidates.iter().map(|id| (*id, group.kind)));
    let steering = plan.routes.iter().filter(|route| route.is_steering());
    let fallbacks = steering.filter_map(|route| Some((route.all_down.fallback_cluster()?, route.kind)));
    let keys = groups.chain(fallbacks).filter_map(|(id, kind)| {
        let kind = &plan.pool_kinds[usize::from(kind)];
        Some((id, kind.effective_check(plan.inventory.cluster(id))?, kind.family))
    });
    keys.collect()
}

impl<'s> Judged<'s> {
    /// All combinations of cluster, check and family in a Snapshot, each once.
    pub(super) fn all(snapshot: &'s Snapshot) -> Vec<Judged<'s>> {
        let plan = &*snapshot.plan;
        let (used, mut all) = (used(plan), Vec::new());
        for (id, pools) in plan.inventory.ids().zip(&snapshot.pools) {
            let cluster = plan.inventory.cluster(id);
            let mut seen = BTreeSet::new();
            for (kind, live) in plan.pool_kinds.iter().zip(&pools.pools) {
                let Some(check) = kind.effective_check(cluster) else { continue };
                // Kinds that differ only in the number of answers have the same members.
                if !seen.insert((check, kind.family)) {
                    continue;
                }
                let (family, standing) = (kind.family, live.pool.status);
                let held = pools.targets.iter().filter(|held| held.target.family() == family);
                let held = held.map(|held| ((held.target.check, held.target.member), held)).collect();
                let is_used = used.contains(&(id, check, family));
                all.push(Judged { id, cluster, check, family, standing, is_used, plan, pools, held });
            }
        }
        all
    }

    /// The cluster, the check and the family.
    pub(super) fn key(&self) -> Key {
        (self.id, self.check, self.family)
    }

    /// The check's key.
    pub(super) fn check_key(&self) -> &'s Arc<str> {
        &self.plan.checks[usize::from(self.check.0)].key
    }

    /// The addresses of the family, in the order of the files.
    pub(super) fn members(&self) -> impl Iterator<Item = Member<'s>> {
        let (family, pools) = (self.family, self.pools);
        let nodes = self.cluster.nodes.iter().enumerate();
        let addresses = nodes.flat_map(move |(at, node)| {
            let own =
                node.addresses.iter().filter(move |address| IpFamily::from_address(address.ip) == family);
            own.map(move |address| (node, at, address.ip))
        });
        addresses.zip(0u8..).map(move |((node, at, address), number)| {
            let effective = pools.overrides.get(at).and_then(Option::as_ref);
            Member { node, at, address, effective, number }
        })
    }

    /// When a member went down, regardless of overrides; `None` if it is not down.
    pub(super) fn down(&self, member: &Member<'_>) -> Option<Instant> {
        self.since(self.check, member.number, &|held| held.effective_verdict == Verdict::Down)
    }

    /// Since when a member has been down, or has failed partly but stayed in the answers; `None`: neither.
    pub(super) fn partly_failing(&self, member: &Member<'_>) -> Option<Instant> {
        self.since(self.check, member.number, &is_failing)
    }

    /// The layers of a member that are down or fail partly, lowest first; for a simple check, the check itself.
    pub(super) fn failing(&self, member: &Member<'_>) -> impl Iterator<Item = &'s TargetState> {
        let layers = leaf_checks(&self.plan.checks, self.check).into_iter();
        let held = layers.filter_map(|layer| self.held.get(&(layer, member.number)).copied());
        held.filter(|held| is_failing(held))
    }

    /// The verdict of the check on a member; `None`: nothing probes it.
    pub(super) fn verdict(&self, member: &Member<'_>) -> Option<Verdict> {
        self.combined(self.check, member.number)
    }

    fn combined(&self, check: CheckId, member: u8) -> Option<Verdict> {
        let CheckKind::Composite(several) = &self.plan.checks[usize::from(check.0)].kind else {
            return Some(self.held.get(&(check, member))?.effective_verdict);
        };
        let layers: Option<Vec<_>> =
            several.components.iter().map(|layer| self.combined(*layer, member)).collect();
        Some(combine_verdicts(several.min_up, layers?))
    }

    /// The states of all targets of the cluster.
    pub(super) fn targets(&self) -> &'s [TargetState] {
        &self.pools.targets
    }

    /// Whether the check combines others.
    pub(super) fn is_layered(&self) -> bool {
        matches!(self.plan.checks[usize::from(self.check.0)].kind, CheckKind::Composite(_))
    }

    /// The nodes that are down, unknown or taken out, in the order in which they went.
    pub(super) fn gone(&self) -> Vec<Gone<'s>> {
        let members: Vec<Member<'s>> = self.members().collect();
        // The addresses of a node are adjacent.
        let nodes = members.chunk_by(|one, other| std::ptr::eq(one.node, other.node));
        let mut gone: Vec<Gone<'s>> = nodes.filter_map(|members| self.went(members)).collect();
        gone.sort_by_key(|(since, _)| *since);
        gone
    }

    /// The number of nodes with an address of the family.
    pub(super) fn nodes(&self) -> usize {
        let has = |node: &&Node| {
            node.addresses.iter().any(|address| IpFamily::from_address(address.ip) == self.family)
        };
        self.cluster.nodes.iter().filter(has).count()
    }

    /// The node to which these members belong, if all of them are down, unknown or taken out.
    fn went(&self, members: &[Member<'s>]) -> Option<Gone<'s>> {
        let first = members.first()?;
        if first.is_withdrawn() {
            let live = first.effective.and_then(|effective| effective.runtime.as_ref());
            return Some((live.map(|live| live.start_time()), first.node));
        }
        if first.is_forced() {
            return None;
        }
        let is_absent =
            |held: &TargetState| matches!(held.effective_verdict, Verdict::Down | Verdict::Unknown);
        let since = members.iter().map(|member| self.since(self.check, member.number, &is_absent));
        let since: Vec<Instant> = since.collect::<Option<_>>()?;
        Some((since.into_iter().max(), first.node))
    }

    /// When the check's verdict on a member became one that `is` accepts.
    fn since(&self, check: CheckId, member: u8, is: &impl Fn(&TargetState) -> bool) -> Option<Instant> {
        let CheckKind::Composite(several) = &self.plan.checks[usize::from(check.0)].kind else {
            let held = self.held.get(&(check, member))?;
            return is(held).then_some(held.local_verdict.since);
        };
        let layers = several.components.iter().filter_map(|layer| self.since(*layer, member, is));
        let mut layers: Vec<_> = layers.collect();
        layers.sort_unstable();
        // The loss of this layer left too few.
        layers.get(several.components.len().saturating_sub(usize::from(several.min_up))).copied()
    }
}

/// Whether a target is down, or fails partly but stays in the answers.
fn is_failing(held: &TargetState) -> bool {
    held.effective_verdict == Verdict::Down || held.is_needed && held.local_verdict.is_partially_failing()
}
