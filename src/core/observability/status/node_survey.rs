//! Determines whether nodes are back in rotation, for `clear`.
//!
//! A node that has just stopped is still listed as up. A status therefore counts only once it is *confirmed*: a probe that
//! started after the operator's command agrees with it. One member of a fleet is enough for that, because not all of them
//! probe every node, but each must have the node in rotation.
//!
//! An *obstacle* is a reason why a node would be out of rotation even without its `drain` or `down` override. A node is
//! *absent* if it has an obstacle or such an override. It is *pending* while it is absent on any member, or unconfirmed.
//!
//! Consul and Kubernetes delist a node while it restarts, and it may then be removed. A selection without nodes is therefore
//! pending too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::authority::snapshot::{Snapshot, TargetState};
use crate::health::overrides::{EffectiveOverride, NodeSelector};
use crate::health::quality::LatestResult;
use crate::health::quorum::{VoteStatus, hash_target};
use crate::health::target::TargetKey;
use crate::health::verdict::Verdict;
use crate::observability::alert::condition::node_health::{PoolEvaluation, PoolMember};
use crate::topology::cluster::{Cluster, ClusterId, Node, NodeOrigin, OverrideKind};

/// The maximum number of probe targets in a survey, so that a [`PeerSurvey`] fits into one message.
pub const SURVEYED_TARGETS_MAX: usize = 2048;

/// A node that is not known to be back in rotation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PendingNode {
    /// As `cluster/node`, or the selector if that selects no node.
    pub node: String,
    /// A phrase that follows the node's name.
    pub cause: String,
    /// Whether a `drain` or `down` override applies on this nameserver.
    pub is_withdrawn: bool,
    /// Whether a runtime override of any kind applies on this nameserver.
    pub has_override: bool,
    /// Whether recent probes confirm the node's health status, be it up or down.
    pub is_confirmed: bool,
    /// Whether the node fails its health check, or is missing.
    pub is_failing: bool,
}

/// One nameserver's view of the selected nodes.
#[derive(Debug)]
pub struct NodeSurvey {
    /// Omits the nodes that have left their inventory and only await removal.
    nodes: BTreeMap<(ClusterId, usize), SurveyedNode>,
    /// What is reported as pending if `nodes` is empty.
    missing: Option<PendingNode>,
    /// The [hashes](hash_target) of the targets whose status this nameserver confirms.
    confirmed: BTreeSet<u64>,
}

#[derive(Debug)]
struct SurveyedNode {
    name: String,
    withdrawal: Option<OverrideKind>,
    has_override: bool,
    obstacle: Option<String>,
    targets: Vec<u64>,
    /// Whether any target is down, other than because of a hold-down.
    has_failing_target: bool,
}

/// What a nameserver tells a peer about its [`NodeSurvey`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PeerSurvey {
    node_count: usize,
    /// The name of the first absent node, and the cause.
    first_absent: Option<(String, String)>,
    confirmed: BTreeSet<u64>,
}

impl NodeSurvey {
    /// `latest_result` returns the result of a target's latest probe, if that is recent enough.
    pub fn new(
        snapshot: &Snapshot,
        selector: &NodeSelector,
        latest_result: impl Fn(&TargetKey) -> Option<LatestResult>,
    ) -> NodeSurvey {
        let mut nodes = BTreeMap::new();
        let mut confirmed = BTreeSet::new();
        for id in snapshot.plan.inventory.ids() {
            let cluster = snapshot.plan.inventory.cluster(id);
            let pools = &snapshot.pools[id];
            for (index, (node, effective)) in cluster.nodes.iter().zip(&pools.overrides).enumerate() {
                if selector.matches_node(cluster, node) && node.origin != NodeOrigin::Draining {
                    nodes.insert((id, index), SurveyedNode::new(cluster, node, effective.as_ref()));
                }
            }

            for state in &pools.targets {
                let Some(node) = nodes.get_mut(&(id, usize::from(state.target.node))) else { continue };
                let hash = hash_target(&state.target);
                node.targets.push(hash);
                node.has_failing_target |=
                    state.effective_verdict == Verdict::Down && state.vote.status != VoteStatus::HeldDown;
                if is_status_confirmed(state, latest_result(&state.target.spec.key)) {
                    confirmed.insert(hash);
                }
            }
        }

        for pool in PoolEvaluation::evaluate_all(snapshot).iter().filter(|pool| pool.is_used) {
            for member in pool.all_members() {
                if let Some(node) = nodes.get_mut(&(pool.id, member.node_index))
                    && node.obstacle.is_none()
                {
                    node.obstacle = find_obstacle(pool, &member, node.withdrawal);
                }
            }
        }

        let missing = nodes.is_empty().then(|| PendingNode::for_empty_selection(snapshot, selector));
        NodeSurvey { nodes, missing, confirmed }
    }

    pub fn count_targets(&self) -> usize {
        self.nodes.values().map(|node| node.targets.len()).sum()
    }

    /// Returns a sentence for each node that has an obstacle.
    pub fn describe_obstacles(&self) -> impl Iterator<Item = String> {
        self.nodes.values().filter_map(|node| Some(format!("{} {}", node.name, node.obstacle.as_ref()?)))
    }

    pub fn into_peer_survey(self) -> PeerSurvey {
        let first_absent = self.nodes.values().find_map(|node| Some((node.name.clone(), node.absence()?)));
        // The peer may select fewer targets than this nameserver.
        let confirmed = self.confirmed.into_iter().take(SURVEYED_TARGETS_MAX).collect();
        PeerSurvey { node_count: self.nodes.len(), first_absent, confirmed }
    }

    /// `peers` has each connected member's name and its survey, or `None` if it did not respond.
    pub fn find_pending_nodes(&self, peers: &[(Arc<str>, Option<PeerSurvey>)]) -> Vec<PendingNode> {
        let peer_surveys = peers.iter().filter_map(|(_, survey)| survey.as_ref());
        let confirmed: BTreeSet<&u64> =
            peer_surveys.flat_map(|survey| &survey.confirmed).chain(&self.confirmed).collect();

        let mut pending = Vec::from_iter(self.missing.clone());
        for node in self.nodes.values() {
            let is_confirmed = node.targets.iter().all(|target| confirmed.contains(target));
            let cause = match &node.obstacle {
                Some(obstacle) => Some(obstacle.clone()),
                None if !is_confirmed => Some("has not passed a new probe yet".into()),
                None => node.absence().or_else(|| self.find_absence_on_peers(node, peers)),
            };

            if let Some(cause) = cause {
                pending.push(PendingNode {
                    node: node.name.clone(),
                    cause,
                    is_withdrawn: node.withdrawal.is_some(),
                    has_override: node.has_override,
                    is_confirmed,
                    is_failing: node.has_failing_target && node.obstacle.is_some(),
                });
            }
        }
        pending
    }

    fn find_absence_on_peers(
        &self,
        node: &SurveyedNode,
        peers: &[(Arc<str>, Option<PeerSurvey>)],
    ) -> Option<String> {
        peers.iter().find_map(|(peer, survey)| match survey {
            None => Some(format!("may be out of rotation on {peer}, which is not responding")),
            Some(PeerSurvey { first_absent: Some((name, cause)), .. }) if *name == node.name => {
                Some(format!("is out of rotation on {peer}, where it {cause}"))
            }
            Some(survey) if survey.node_count < self.nodes.len() => Some(format!(
                "may be out of rotation on {peer}, whose configuration or inventory has fewer of these nodes"
            )),
            Some(_) => None,
        })
    }
}

impl PendingNode {
    fn for_empty_selection(snapshot: &Snapshot, selector: &NodeSelector) -> PendingNode {
        let runtime = snapshot.overrides.iter().rfind(|runtime| runtime.target == *selector);
        let cause = if selector.selects_entire_clusters() {
            "has no nodes"
        } else {
            "is not listed in an inventory or in the configuration"
        };

        PendingNode {
            node: selector.to_string(),
            cause: cause.into(),
            is_withdrawn: runtime.is_some_and(|runtime| runtime.kind.is_withdrawal()),
            has_override: runtime.is_some(),
            is_confirmed: true,
            is_failing: true,
        }
    }
}

impl SurveyedNode {
    fn new(cluster: &Cluster, node: &Node, effective: Option<&EffectiveOverride>) -> SurveyedNode {
        SurveyedNode {
            name: format!("{}/{}", cluster.key, node.key),
            withdrawal: effective.map(|effective| effective.kind).filter(|kind| kind.is_withdrawal()),
            has_override: effective.is_some_and(|effective| effective.runtime.is_some()),
            obstacle: None,
            targets: Vec::new(),
            has_failing_target: false,
        }
    }

    /// Returns why the node is absent, if it is.
    fn absence(&self) -> Option<String> {
        let withdrawal = self.withdrawal.map(|kind| format!("has a `{}` override", kind.keyword()));
        self.obstacle.clone().or(withdrawal)
    }
}

fn is_status_confirmed(state: &TargetState, latest_result: Option<LatestResult>) -> bool {
    match state.effective_verdict {
        // No probe can be expected for these.
        _ if state.follows_other_family() => true,
        Verdict::Unknown => true,
        Verdict::Up => latest_result == Some(LatestResult::Passed),
        Verdict::Suspect { .. } => false,
        // A hold-down outlasts the failures that caused it.
        Verdict::Down if state.vote.status == VoteStatus::HeldDown => {
            latest_result == Some(LatestResult::Passed)
        }
        Verdict::Down => latest_result == Some(LatestResult::Failed),
    }
}

/// A node that is forced up must still pass its check.
fn find_obstacle(
    pool: &PoolEvaluation<'_>,
    member: &PoolMember<'_>,
    withdrawal: Option<OverrideKind>,
) -> Option<String> {
    match pool.verdict(member) {
        Some(Verdict::Down) => Some(describe_failure(pool.failing_layers(member).next())),
        Some(Verdict::Unknown) => Some("has no health check result".into()),
        _ if withdrawal.is_some() || pool.is_in_rotation(member) => None,
        _ if pool.is_failback_pending => Some("is in a cluster that awaits manual failback".into()),
        _ => Some("is up, but reports that it is draining, or fails most of its probes".into()),
    }
}

fn describe_failure(state: Option<&TargetState>) -> String {
    let Some(state) = state else { return "is down".into() };
    let check = &state.target.spec.key.check;
    match state.health.cause() {
        _ if state.vote.status == VoteStatus::HeldDown => {
            format!("is held down after repeated failures of the check `{check}`")
        }
        Some(cause) => format!("is down under the check `{check}` ({cause})"),
        None => format!("is down under the check `{check}`"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reply_to_a_peer_fits_into_a_frame_however_many_targets_are_selected() {
        let confirmed = (0..10_000).map(|index| u64::MAX - index).collect();
        let survey = NodeSurvey { nodes: BTreeMap::new(), missing: None, confirmed };
        let reply = serde_json::to_vec(&survey.into_peer_survey()).unwrap();
        assert!(reply.len() < 64 * 1024, "{} bytes", reply.len());
    }
}
