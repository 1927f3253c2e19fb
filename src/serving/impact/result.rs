//! The result of a simulated failure, in terms of the files.

use std::cmp::Ordering;

use serde::Serialize;

pub use super::spread::Spread;

/// What a failure would do. All shares are 0..=1.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Impact {
    /// The targets that fail, as they were given.
    pub killed: Vec<String>,
    /// The targets that were down already.
    pub down: Vec<String>,
    /// The number of nodes that fail.
    pub nodes: usize,
    /// Services with changes; those with the same answers are grouped.
    pub services: Vec<Affected>,
    /// The number of services, with A and AAAA counted separately.
    pub answered: usize,
    /// The share of all clients of all services that another cluster answers. Excludes clients who lose their answer.
    pub moved: f64,
    /// The share of clients who lose their answer, in the service with the most of them.
    pub unanswered: f64,
    /// The mean increase of all clients' costs, in ms.
    pub added_ms: f64,
    /// Moved, unanswered and added ms weighted by actual queries; `null` where a server's query counts were not read.
    pub queries: Option<Queries>,
    /// The load of the fullest cluster afterwards, relative to its capacity; `None` where no cluster with a capacity has demand.
    pub fullest: Option<f64>,
    /// The load of each cluster.
    pub clusters: Vec<Carried>,
    /// Whether load is balanced. If so, `share_after` and `full_after` of clusters are those after load is balanced again.
    pub balanced: bool,
    /// Where the demand figures come from, as a phrase.
    pub demand: String,
}

/// The effect of a failure weighted by the queries that a server counted, instead of by clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Queries {
    /// The share of all queries that another cluster answers.
    pub moved: f64,
    /// The share of queries that lose their answer, in the group of services with the most of them.
    pub unanswered: f64,
    /// The mean increase of the cost of all queries, in ms.
    pub added_ms: f64,
}

/// A group of services with the same answers, and the changes for them.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Affected {
    /// The services' names.
    pub services: Vec<String>,
    /// `A` or `AAAA`.
    pub family: &'static str,
    /// The services' policy.
    pub policy: String,
    /// Clients whom another cluster answers.
    pub moved: Part,
    /// The moves between clusters, the largest first.
    pub moves: Vec<Move>,
    /// Clients who now get no address or those of dead nodes, but did not before.
    pub unanswered: Part,
    /// What the services answer when all nodes are down: `serve-all`, `servfail` or `fallback to …`.
    pub all_down: String,
    /// Clusters that now have fewer nodes than `min_nodes`.
    pub short: Vec<String>,
    /// Clusters that continue to answer, with fewer nodes.
    pub thinned: Vec<Thinned>,
}

/// A share of clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Part {
    /// The mean of both families' shares; a family without known clients does not count.
    pub share: f64,
    /// The share of IPv4 clients, counted by address.
    pub ipv4: f64,
    /// The share of IPv6 clients, counted by /48.
    pub ipv6: f64,
    /// The share of the queries for these services; `null` where a server's query counts were not read.
    pub queries: Option<f64>,
}

/// Clients who move from one cluster to another.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Move {
    /// The old cluster; `null`: the clients had no answer.
    pub from: Option<String>,
    /// The new cluster; `null`: the clients get no answer.
    pub to: Option<String>,
    /// What the clients get: `answered`, `dead nodes`, `nodata` (only the other address family works) or `servfail`.
    #[serde(rename = "answer")]
    pub gets: &'static str,
    /// The same in the values that scripts know from the first release: `nodata` counts as `dead nodes`, since only dead nodes are left in
    /// that family.
    #[serde(rename = "gets")]
    pub outcome_class: &'static str,
    /// The share of clients who make this move.
    #[serde(flatten)]
    pub part: Part,
    /// The increase of the clients' costs by the policy, in ms; `null` where no costs are known.
    pub added_ms: Option<Spread>,
    /// The increase in km of great-circle distance, where costs are estimated from distance.
    pub added_km: Option<Spread>,
}

/// A cluster that continues to answer, with fewer nodes.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Thinned {
    /// The cluster.
    pub cluster: String,
    /// The share of the cluster's answers that had a failed node.
    pub lost: f64,
    /// The share of all clients that each of the cluster's nodes gets, before and after.
    pub nodes: Vec<NodeShare>,
}

/// The share of all clients that a node gets.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct NodeShare {
    /// The node's key.
    pub node: String,
    /// The node's share before the failure.
    pub before: f64,
    /// The node's share after the failure.
    pub after: f64,
}

/// The load of a cluster, before and after.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Carried {
    /// The cluster's key.
    pub cluster: String,
    /// The cluster's share of all demand before the failure.
    pub share_before: f64,
    /// The cluster's share of all demand after the failure.
    pub share_after: f64,
    /// The cluster's load before the failure, relative to its capacity: 1 is full. `null` where the capacity is
    /// unknown.
    pub full_before: Option<f64>,
    /// The cluster's load right after the failure, when each client has moved to the next cluster of its list.
    pub full_at_once: Option<f64>,
    /// The cluster's load after load is balanced again; where load is not balanced, equal to `full_at_once`.
    pub full_after: Option<f64>,
}

impl Carried {
    /// Whether the failure overloads the cluster.
    pub fn is_over(&self) -> bool {
        is_over(self.full_before, self.full_after)
    }
}

/// Whether a failure overloads a cluster: 1 is full.
pub(super) fn is_over(before: Option<f64>, after: Option<f64>) -> bool {
    after.is_some_and(|full| full > FULL) && after > before
}

/// The numbers of an [`Impact`] that decide which failure is worse. Each is 0..=1, except for ms and `over`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sums {
    /// [`Impact::queries`]; zero where that is `None`.
    pub queries: Queries,
    /// [`Impact::unanswered`].
    pub unanswered: f64,
    /// The load of the fullest cluster that the failure overloads; 0 without one.
    pub over: f64,
    /// [`Impact::added_ms`].
    pub added_ms: f64,
    /// [`Impact::moved`].
    pub moved: f64,
    /// The largest share of a cluster's answers that had a failed node.
    pub lost: f64,
}

impl Sums {
    /// Compares two failures by severity. Compares in this order: unanswered clients, overload, added ms, moved clients,
    /// answers that lost a node. Query-based numbers come first where they exist.
    pub fn gravity(&self, other: &Sums) -> Ordering {
        let ranked = |of: &Sums| {
            let Queries { unanswered, added_ms, moved } = of.queries;
            [unanswered, of.unanswered, of.over, added_ms, of.added_ms, moved, of.moved, of.lost]
        };
        let pairs = ranked(self).into_iter().zip(ranked(other));
        pairs.map(|(a, b)| a.total_cmp(&b)).find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    }
}

impl Affected {
    /// Whether `other` has the same changes for other services.
    pub fn changes_as(&self, other: &Affected) -> bool {
        let names = |of: &Affected| Affected { services: Vec::new(), family: "", ..of.clone() };
        names(self) == names(other)
    }
}

/// A full cluster, with a margin for rounding errors.
const FULL: f64 = 1.0 + 1e-9;

impl Thinned {
    /// The node whose share of clients grows most, and by which factor.
    pub fn busiest(&self) -> Option<(&NodeShare, f64)> {
        let grown = self.nodes.iter().filter(|node| node.after > 0.0 && node.before > 0.0);
        grown.map(|node| (node, node.after / node.before)).max_by(|a, b| a.1.total_cmp(&b.1))
    }
}

impl Impact {
    /// Whether no answer changes.
    pub fn is_none(&self) -> bool {
        self.services.is_empty()
    }

    /// Clusters that the failure overloads.
    pub fn over(&self) -> impl Iterator<Item = &Carried> {
        self.clusters.iter().filter(|cluster| cluster.is_over())
    }

    /// The numbers for comparison.
    pub fn sums(&self) -> Sums {
        let thinned = self.services.iter().flat_map(|of| &of.thinned);
        Sums {
            queries: self.queries.unwrap_or_default(),
            unanswered: self.unanswered,
            over: self.over().filter_map(|cluster| cluster.full_after).fold(0.0, f64::max),
            added_ms: self.added_ms,
            moved: self.moved,
            lost: thinned.map(|thinned| thinned.lost).fold(0.0, f64::max),
        }
    }

    /// Compares two failures by severity: see [`Sums::gravity`].
    pub fn gravity(&self, other: &Impact) -> Ordering {
        self.sums().gravity(&other.sums())
    }
}
