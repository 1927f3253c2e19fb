//! Distinguishes a recovery from an alert that resolves because its nodes were overridden or removed, or now fail
//! in another way.

use std::collections::BTreeMap;

use super::evaluate::candidate_keys;
use super::node_health::PoolEvaluation;
use super::{AlertKey, AlertKind, AlertLabel};
use crate::authority::plan::ServiceGroup;
use crate::authority::snapshot::Snapshot;
use crate::health::verdict::Verdict;
use crate::steering::choose::PoolStatus;

/// Returns whether the pool or service of an [outage alert](crate::observability::alert::text::outage) has enough healthy nodes in
/// rotation, the alert's node is healthy, or an overload has ended. The alert's condition must have cleared.
pub fn has_recovered(snapshot: &Snapshot, key: &AlertKey) -> bool {
    let plan = &*snapshot.plan;
    let label = |label| key.label(label).map_or("", |value| &**value);
    let pools_of = |id| PoolEvaluation::evaluate_cluster(snapshot, id, &BTreeMap::new());

    if key.kind == AlertKind::AllDown {
        let is_subject = |group: &ServiceGroup| {
            let mut owners = group.services.iter().map(|id| &plan.service(*id).owner);
            plan.pool_kinds[usize::from(group.kind)].family.label() == label(AlertLabel::Family)
                && owners.any(|owner| owner.to_string() == label(AlertLabel::Service))
        };
        let groups = plan.groups.iter().zip(&snapshot.all_down);
        return groups
            .filter(|(group, is_down)| !**is_down && is_subject(group))
            .flat_map(|(group, _)| candidate_keys(snapshot, group))
            .any(|key| {
                pools_of(key.0).iter().any(|pool| pool.key() == key && !pool.healthy_nodes().is_empty())
            });
    }

    let Some(id) = plan.inventory.find_id(label(AlertLabel::Cluster)) else { return false };
    let cluster = plan.inventory.cluster(id);
    let pools = &snapshot.pools[id];

    // An overload also clears when the cluster fails or its reports stop.
    if key.kind == AlertKind::ClusterOverloaded {
        let balance = snapshot.rank_adjustments.cluster_balances.get(usize::from(id.0));
        return pools.has_node_in_rotation()
            && balance.is_none_or(|balance| balance.reported > 0.0 && balance.reported <= balance.capacity);
    }

    if matches!(key.kind, AlertKind::NodeDown | AlertKind::NodePartlyFailing) {
        let node = label(AlertLabel::Node);
        let Some(index) = cluster.nodes.iter().position(|other| *other.key == *node) else { return false };
        let mut targets = pools.targets.iter().filter(|state| *state.target.spec.key.node == *node);

        // Each of the two alerts clears when the other starts, and when the node is overridden or stopping.
        let may_be_down = key.kind == AlertKind::NodePartlyFailing
            || matches!(pools.overrides.get(index), Some(Some(_)))
            || cluster.nodes[index].origin.is_expected_to_stop();
        return !targets.any(|state| {
            state.health.status.is_partially_failing()
                || may_be_down && state.effective_verdict == Verdict::Down
        });
    }

    pools_of(id).iter().any(|pool| {
        let is_forced_up = pool.members().any(|member| member.is_forced_up());
        pool.family.label() == label(AlertLabel::Family)
            && **pool.check_key() == *label(AlertLabel::Check)
            && pool.status == PoolStatus::Up
            && !pool.is_failback_pending
            && (!is_forced_up || pool.has_enough_healthy_nodes())
    })
}
