//! Accumulates the clients that move from one cluster to another in a simulated failure.

use super::assignment::ClientAssignment;
use super::client_weights::ClientShare;
use super::report::{FailoverMove, ShareBreakdown, WeightedPercentiles};
use crate::authority::plan::Plan;
use crate::steering::client_classes::RankedList;
use crate::steering::rules::Policy;

/// Clients that have the same old and new assignment.
pub(super) struct ClientFlow {
    pub(super) from: ClientAssignment,
    pub(super) to: ClientAssignment,
    pub(super) share: ClientShare,
    /// The combined `share`, weighted by the rate of each client's ranked list.
    pub(super) weighted_share: f64,
    /// The cost that the move adds, as `(ms, weight)` pairs.
    pub(super) deltas: Vec<(f64, f64)>,
}

impl ClientFlow {
    pub(super) fn new(from: ClientAssignment, to: ClientAssignment) -> ClientFlow {
        ClientFlow { from, to, share: ClientShare::default(), weighted_share: 0.0, deltas: Vec::new() }
    }

    /// Returns whether the clients move from one working cluster to another.
    pub(super) fn is_cluster_change(&self) -> bool {
        matches!((self.from, self.to), (ClientAssignment::Healthy(_), ClientAssignment::Healthy(_)))
    }

    /// Returns whether these clients had a healthy cluster before the failure, and now get no address or only
    /// those of down nodes.
    pub(super) fn loses_answer(&self) -> bool {
        matches!(self.from, ClientAssignment::Healthy(_)) && !matches!(self.to, ClientAssignment::Healthy(_))
    }

    /// If `policy` has no measured RTTs, the entry also reports the added km.
    pub(super) fn into_move(mut self, plan: &Plan, share: ShareBreakdown, policy: &Policy) -> FailoverMove {
        let key = |assignment: ClientAssignment| {
            assignment.cluster().map(|id| plan.inventory.cluster(id).key.to_string())
        };
        let added_ms = WeightedPercentiles::from_samples(&mut self.deltas);
        FailoverMove {
            from: key(self.from),
            to: key(self.to),
            outcome: self.to.outcome_label(),
            part: share,
            added_km: added_ms
                .filter(|_| policy.rtt_rows.is_empty())
                .map(|ms| ms.map_values(|ms| ms / policy.distance.estimate_rtt_ms(1.0))),
            added_ms,
        }
    }
}

/// Returns the latency in ms that the clients of `list` add by moving from cluster `from` to `to`. Returns `None` if either
/// is not a healthy cluster, or the RTT to `to` is unknown, as for most CDNs. Such a `from` counts as near as the nearest cluster.
pub(super) fn added_cost_ms(list: &RankedList, from: ClientAssignment, to: ClientAssignment) -> Option<f64> {
    let (ClientAssignment::Healthy(from), ClientAssignment::Healthy(to)) = (from, to) else { return None };
    let nearest_ms = || list.clusters.iter().filter_map(|id| list.rtt_ms(*id)).min_by(f64::total_cmp);
    Some(list.rtt_ms(to)? - list.rtt_ms(from).or_else(nearest_ms)?)
}
