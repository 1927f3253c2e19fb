//! Adds to the alerts about a failed cluster how much traffic it had, and where that traffic went.

use super::condition::{AlertCondition, AlertKind, sanitize_line};
use crate::authority::snapshot::Snapshot;
use crate::observability::shares::{ClusterShareBasis, ClusterShares, is_out_of_rotation};

// The starts of the clauses that predict where a cluster's traffic goes. A measurement replaces them.
pub(super) const FAILED_OVER_TO: &str = "; traffic has failed over to ";
pub(super) const FAILS_OVER_WHERE_POSSIBLE: &str = "; traffic fails over where possible";
pub(super) const SERVED_BY_OTHERS: &str = "; other clusters are serving all traffic";

/// Skips a cluster that still serves one address family or some services, because the share covers all of
/// them.
pub fn add_traffic_shares(conditions: &mut [AlertCondition], snapshot: &Snapshot, shares: &ClusterShares) {
    for condition in conditions {
        let is_outage = matches!(condition.identity.kind, AlertKind::ClusterDown | AlertKind::ClusterShort);
        let place = condition.place.as_ref().filter(|_| is_outage);
        if let Some(place) = place {
            add_traffic(&mut condition.summary, &place.cluster, snapshot, shares);
        }
    }
}

/// Appends a clause such as `; sin had 46.0% of queries` to `summary`, unless the cluster is in rotation or its
/// share is not known yet.
fn add_traffic(summary: &mut String, cluster: &str, snapshot: &Snapshot, shares: &ClusterShares) {
    let pools = snapshot.plan.inventory.find_id(cluster).and_then(|id| snapshot.pools.get(usize::from(id.0)));
    let failover = shares.failovers.get(cluster);
    // If the shares do not list the outage yet, they are from just before it.
    let before = failover.map(|failover| &failover.before).or(shares.current.get(cluster));
    let Some(before) = before.filter(|_| pools.is_some_and(|pools| is_out_of_rotation(pools))) else {
        return;
    };
    let mut note = format!("; {cluster} had {before}");
    if let Some(failover) = failover
        && failover.to_of == ClusterShareBasis::Queries
        && !failover.to.is_empty()
    {
        remove_prediction(summary);
        note += &match before.of {
            ClusterShareBasis::Queries => format!(", which now go to {}", failover.list_destinations()),
            ClusterShareBasis::AddressSpace => format!(", and {}", failover.describe_destinations()),
        };
    }
    *summary += &sanitize_line(&note);
}

fn remove_prediction(summary: &mut String) {
    let starts =
        [FAILED_OVER_TO, FAILS_OVER_WHERE_POSSIBLE, SERVED_BY_OTHERS].map(|lead| summary.rfind(lead));
    if let Some(start) = starts.into_iter().flatten().max() {
        let end = summary[start + 1..].find(';').map_or(summary.len(), |offset| start + 1 + offset);
        summary.replace_range(start..end, "");
    }
}
