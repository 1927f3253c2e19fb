//! Adds to the alerts about a failed cluster how much traffic it had, and where that traffic went.

use super::condition::{AlertCondition, AlertKind, sanitize_line};
use crate::authority::snapshot::Snapshot;
use crate::observability::shares::{ClusterShareBasis, ClusterShares, is_out_of_rotation};

/// Adds traffic figures to the summary of each of the alert `conditions` about a cluster that is out of
/// rotation in `snapshot`: the share of traffic that the cluster had, from `shares`, and which clusters get
/// its queries now, once that is measured. Skips a cluster that still serves one address family or some
/// services, because the share covers all of them.
pub fn add_traffic_shares(conditions: &mut [AlertCondition], snapshot: &Snapshot, shares: &ClusterShares) {
    for condition in conditions {
        let is_outage = matches!(condition.identity.kind, AlertKind::ClusterDown | AlertKind::ClusterShort);
        let place = condition.place.as_ref().filter(|_| is_outage);
        if let Some(note) = place.and_then(|place| describe_traffic(&place.cluster, snapshot, shares)) {
            condition.summary += &sanitize_line(&note);
        }
    }
}

/// Returns the end of an alert summary that says how much traffic `cluster` had according to `shares`, such
/// as `; sin had 46.0% of queries`. Returns `None` if the cluster is in rotation in `snapshot`, or if its
/// share is not known yet.
fn describe_traffic(cluster: &str, snapshot: &Snapshot, shares: &ClusterShares) -> Option<String> {
    let id = snapshot.plan.inventory.find_id(cluster)?;
    if !is_out_of_rotation(snapshot.pools.get(usize::from(id.0))?) {
        return None;
    }
    let failover = shares.failovers.get(cluster);
    // If the shares do not list the outage yet, they are from just before it.
    let before = failover.map(|failover| &failover.before).or(shares.current.get(cluster))?;
    let measured =
        failover.filter(|failover| failover.to_of == ClusterShareBasis::Queries && !failover.to.is_empty());
    let destinations = measured.map(|failover| format!(", and {}", failover.describe_destinations()));
    Some(format!("; {cluster} had {before}{}", destinations.unwrap_or_default()))
}
