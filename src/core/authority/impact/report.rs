//! The report of a simulated failure, with services and clusters under their configured names.

use std::cmp::Ordering;

use serde::Serialize;

use super::baseline::AudienceImpact;
pub use super::percentiles::WeightedPercentiles;
use crate::topology::traffic::Traffic;

/// The effect of a simulated failure. All shares are 0..=1. Those across services omit the noncritical ones.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct ImpactReport {
    /// The targets that fail, as the user specified them.
    pub killed: Vec<String>,
    /// The targets that were already down.
    pub down: Vec<String>,
    /// The number of nodes that fail.
    pub nodes: usize,
    /// The affected services. Those with the same answers are grouped.
    pub services: Vec<ServiceImpact>,
    /// The number of services, with A and AAAA counted separately.
    pub answered: usize,
    /// The share of all clients of all services that move to another cluster. Excludes clients that lose
    /// their answer.
    pub moved: f64,
    /// The share of clients that lose their answer, in the worst affected service.
    pub unanswered: f64,
    /// The mean added cost over all clients, in ms.
    pub added_ms: f64,
    /// The same three figures weighted by actual queries. `null` if no query counters were read from a
    /// server.
    pub queries: Option<QueryImpact>,
    /// The same three figures weighted by cluster size, if the demand is estimated from that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by_size: Option<QueryImpact>,
    /// What the viewers of an event get, if the demand is theirs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audience: Option<AudienceImpact>,
    /// The highest cluster utilization after the failure. `None` if no cluster with a capacity has demand.
    pub fullest: Option<f64>,
    /// The load of each cluster.
    pub clusters: Vec<ClusterLoadImpact>,
    /// Whether load balancing is enabled. If so, each cluster's `share_after` and `full_after` are the values
    /// after rebalancing.
    pub balanced: bool,
    /// A description of the source of the demand figures.
    pub demand: String,
}

/// The effect of a failure, weighted by a server's query counts or by cluster size instead of by address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct QueryImpact {
    /// The share of all queries that move to another cluster.
    pub moved: f64,
    /// The share of queries that lose their answer, in the worst affected service group.
    pub unanswered: f64,
    /// The mean added cost over all queries, in ms.
    pub added_ms: f64,
}

/// The effect of a failure on a group of services that have the same answers.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ServiceImpact {
    pub services: Vec<String>,
    /// Whether any of them is critical.
    #[serde(skip)]
    pub is_critical: bool,
    /// `A` or `AAAA`.
    pub family: &'static str,
    pub policy: String,
    /// Clients that move to another cluster.
    pub moved: ShareBreakdown,
    /// The moves between clusters, largest first.
    pub moves: Vec<FailoverMove>,
    /// Clients that now get no address, or only those of down nodes, but did not before.
    pub unanswered: ShareBreakdown,
    /// What the services answer when all nodes are down: `serve-all`, `servfail` or `fallback to …`.
    pub all_down: String,
    /// Clusters that now have fewer nodes than `min_nodes`.
    pub short: Vec<String>,
    /// Clusters that stay in rotation with fewer nodes.
    pub thinned: Vec<DegradedCluster>,
}

/// A share of clients, overall and per family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct ShareBreakdown {
    /// The mean of both families' shares. A family without known clients is ignored.
    pub share: f64,
    /// The share of IPv4 clients, counted by address.
    pub ipv4: f64,
    /// The share of IPv6 clients, counted by /48.
    pub ipv6: f64,
    /// The share of the queries for these services. `null` if no query counters were read from a server.
    pub queries: Option<f64>,
    /// For a configuration change, the share with each cluster's clients weighted by its size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by_size: Option<f64>,
}

impl ShareBreakdown {
    /// Returns `by_size` if it differs much from `share`, unless `queries` is known.
    pub(super) fn notable_size_share(&self) -> Option<f64> {
        self.by_size.filter(|by_size| self.queries.is_none() && differs_much(self.share, *by_size))
    }
}

/// Returns whether one share exceeds the other by half, and by at least a percentage point.
pub(super) fn differs_much(a: f64, b: f64) -> bool {
    (a - b).abs() >= f64::max(a.min(b) / 2.0, 0.01)
}

/// Clients that a failure moves from one cluster to another.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct FailoverMove {
    /// The old cluster, or `null` if the clients had no answer.
    pub from: Option<String>,
    /// The new cluster, or `null` if the clients get no answer.
    pub to: Option<String>,
    /// What the clients get: `answered`, `dead nodes`, `nodata` (only the other address family works) or
    /// `servfail`.
    #[serde(rename = "answer")]
    pub outcome: &'static str,
    /// The share of clients that make this move.
    #[serde(flatten)]
    pub part: ShareBreakdown,
    /// The added cost under the policy, in ms. `null` if no costs are known.
    pub added_ms: Option<WeightedPercentiles>,
    /// The added distance in km, if costs are estimated from distance.
    pub added_km: Option<WeightedPercentiles>,
}

/// A cluster that stays in rotation with fewer nodes.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct DegradedCluster {
    pub cluster: String,
    /// The share of the cluster's answers that contained a failed node.
    pub lost: f64,
    /// The share of all clients that each of the cluster's nodes gets, before and after.
    pub nodes: Vec<NodeShare>,
}

/// The share of all clients that a node gets.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct NodeShare {
    pub node: String,
    pub before: f64,
    pub after: f64,
}

/// The load of a cluster before and after a failure.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ClusterLoadImpact {
    pub cluster: String,
    /// The cluster's share of all demand before the failure.
    pub share_before: f64,
    /// The cluster's share of all demand after the failure.
    pub share_after: f64,
    /// Utilization before the failure, as a fraction of the capacity in rotation. `null` if the capacity is unknown.
    pub full_before: Option<f64>,
    /// Utilization immediately after the failure, when each client has moved to the next cluster in its list.
    pub full_at_once: Option<f64>,
    /// Utilization after rebalancing. Equals `full_at_once` if load balancing is disabled.
    pub full_after: Option<f64>,
    /// The load before the failure. `null` if no cluster has a capacity.
    pub traffic_before: Option<Traffic>,
    /// The load after rebalancing.
    pub traffic_after: Option<Traffic>,
    /// The capacity that remains in rotation. `None` if it is unknown or unlimited.
    #[serde(skip)]
    pub capacity_after: Option<f64>,
    #[serde(skip)]
    pub is_cdn: bool,
    /// Whether this is a CDN that takes any load, or a cluster of only noncritical services.
    #[serde(skip)]
    pub is_exempt: bool,
}

impl ClusterLoadImpact {
    /// Returns whether this cluster ends up above its capacity, whatever the cause.
    pub fn exceeds_capacity(&self) -> bool {
        !self.is_exempt && causes_overload(None, self.full_after)
    }

    /// Returns whether the failure raises this cluster's utilization to above its capacity.
    pub fn is_overloaded(&self) -> bool {
        !self.is_exempt && causes_overload(self.full_before, self.full_after)
    }
}

/// Returns whether utilization rises and ends up above 1. `None` means that it is unknown.
pub(super) fn causes_overload(before: Option<f64>, after: Option<f64>) -> bool {
    after.is_some_and(|after| after > before.unwrap_or(0.0).max(1.0) + UTILIZATION_TOLERANCE)
}

/// The figures of an [`ImpactReport`] that rank failures by severity. Each is 0..=1, except times in ms and
/// `overload`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ImpactScore {
    /// [`ImpactReport::queries`], or else [`ImpactReport::by_size`], or else zero.
    pub weighted: QueryImpact,
    /// [`ImpactReport::unanswered`].
    pub unanswered: f64,
    /// The highest utilization among the clusters that the failure overloads, or 0 if there are none.
    pub overload: f64,
    /// [`ImpactReport::added_ms`].
    pub added_ms: f64,
    /// [`ImpactReport::moved`].
    pub moved: f64,
    /// The largest share of any cluster's answers that contained a failed node.
    pub failed_answer_share: f64,
}

impl ImpactScore {
    /// Compares two simulated failures by severity, and returns `Greater` if `self` is worse. The criteria
    /// are, in this order: unanswered clients, overload, added latency, moved clients, answers that lost a
    /// node. Figures weighted by queries or cluster size take precedence if they exist.
    pub fn cmp_severity(&self, other: &ImpactScore) -> Ordering {
        let sort_key = |score: &ImpactScore| {
            let QueryImpact { unanswered, added_ms, moved } = score.weighted;
            [
                unanswered,
                score.unanswered,
                score.overload,
                added_ms,
                score.added_ms,
                moved,
                score.moved,
                score.failed_answer_share,
            ]
        };
        let pairs = sort_key(self).into_iter().zip(sort_key(other));
        pairs.map(|(a, b)| a.total_cmp(&b)).find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    }
}

impl ServiceImpact {
    /// Ignores service names and address family.
    pub(crate) fn has_same_effects(&self, other: &ServiceImpact) -> bool {
        let without_names =
            |impact: &ServiceImpact| ServiceImpact { services: Vec::new(), family: "", ..impact.clone() };
        without_names(self) == without_names(other)
    }
}

/// A smaller difference is a rounding error.
const UTILIZATION_TOLERANCE: f64 = 1e-9;

impl DegradedCluster {
    /// Returns the remaining node whose share grows the most, and the growth factor.
    pub fn largest_node_increase(&self) -> Option<(&NodeShare, f64)> {
        let grown = self.nodes.iter().filter(|node| node.after > 0.0 && node.before > 0.0);
        grown.map(|node| (node, node.after / node.before)).max_by(|a, b| a.1.total_cmp(&b.1))
    }
}

impl ImpactReport {
    pub fn is_empty(&self) -> bool {
        self.services.is_empty()
    }

    pub(super) fn critical_services(&self) -> impl Iterator<Item = &ServiceImpact> {
        self.services.iter().filter(|service| service.is_critical)
    }

    pub fn overloaded_clusters(&self) -> impl Iterator<Item = &ClusterLoadImpact> {
        self.clusters.iter().filter(|cluster| cluster.is_overloaded())
    }

    pub fn has_overload(&self) -> bool {
        self.overloaded_clusters().next().is_some()
    }

    pub fn score(&self) -> ImpactScore {
        let degraded = self.critical_services().flat_map(|service| &service.thinned);
        ImpactScore {
            weighted: self.queries.or(self.by_size).unwrap_or_default(),
            unanswered: self.unanswered,
            overload: self.overloaded_clusters().filter_map(|cluster| cluster.full_after).fold(0.0, f64::max),
            added_ms: self.added_ms,
            moved: self.moved,
            failed_answer_share: degraded.map(|degraded| degraded.lost).fold(0.0, f64::max),
        }
    }

    /// See `ImpactScore::cmp_severity`.
    pub fn cmp_severity(&self, other: &ImpactReport) -> Ordering {
        self.score().cmp_severity(&other.score())
    }
}
