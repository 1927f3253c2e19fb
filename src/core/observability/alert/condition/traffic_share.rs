//! Adds to the alerts about a failed cluster how much traffic it had, and where that traffic went.

use std::sync::Arc;

use super::{AlertCondition, sanitize_line};
use crate::authority::snapshot::Snapshot;
use crate::observability::alert::text::outage::{OutageEffect, OutageTraffic};
use crate::observability::shares::{ClusterShareBasis, ClusterShares, is_out_of_rotation};

/// Skips a cluster that still serves one address family or some services, because the share covers all of
/// them.
pub fn add_traffic_shares(conditions: &mut [AlertCondition], snapshot: &Snapshot, shares: &ClusterShares) {
    for condition in conditions {
        if let (Some(facts), Some(place)) = (&mut condition.facts, &condition.place)
            && facts.effect != OutageEffect::NeverUp
            && let Some(traffic) = find_traffic(&place.cluster, snapshot, shares)
        {
            Arc::make_mut(facts).traffic = Some(traffic);
            condition.summary = sanitize_line(&facts.summary(&condition.identity));
        }
    }
}

/// Returns `None` if the cluster is in rotation, or its share is not known yet.
fn find_traffic(cluster: &str, snapshot: &Snapshot, shares: &ClusterShares) -> Option<OutageTraffic> {
    let pools = snapshot.pools.get(usize::from(snapshot.plan.inventory.find_id(cluster)?.0))?;
    let failover = shares.failovers.get(cluster);
    // If the shares do not list the outage yet, they are from just before it.
    let before = failover.map(|failover| &failover.before).or(shares.current.get(cluster));
    let before = before?;
    if !is_out_of_rotation(pools) {
        return None;
    }
    let most_affected = failover.and_then(|failover| failover.most_affected.as_ref());
    let most_affected = most_affected.or(shares.most_affected.get(cluster));

    let failover =
        failover.filter(|failover| failover.to_of == ClusterShareBasis::Queries && !failover.to.is_empty());
    let measured = failover.map(|failover| match before.of {
        ClusterShareBasis::Queries => format!("which now go to {}", failover.list_destinations()),
        ClusterShareBasis::AddressSpace => format!("and {}", failover.describe_destinations()),
    });
    Some(OutageTraffic { share: before.describe(most_affected), measured })
}
