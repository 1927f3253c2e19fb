//! The predicted effect of draining nodes or clearing an override, which the dashboard shows before an
//! operator confirms the change.

use std::sync::Arc;

use steerdns_core::observability::shares::ClusterShareBasis;

/// A change of overrides that the dashboard offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OverrideAction {
    /// Take nodes out of rotation.
    Drain,
    /// Remove the overrides of a target, and release clusters that await manual failback.
    Clear,
}

impl OverrideAction {
    /// Returns the action's value for the `verdict` parameter of `POST /overrides`: `drain` or `clear`.
    pub fn keyword(self) -> &'static str {
        match self {
            OverrideAction::Drain => "drain",
            OverrideAction::Clear => "clear",
        }
    }

    pub(crate) fn parse(keyword: &str) -> Option<OverrideAction> {
        [OverrideAction::Drain, OverrideAction::Clear].into_iter().find(|action| action.keyword() == keyword)
    }
}

/// What a drain or a clear would do, given the server's current node health and overrides.
#[derive(Clone, Debug, PartialEq)]
pub struct OverridePreview {
    /// The number of nodes that the target selects.
    pub node_count: usize,
    /// Whether the change is replicated to the other nameservers of a fleet.
    pub is_fleet_wide: bool,
    /// The clients that move, largest share first.
    pub moves: Vec<PreviewedMove>,
    /// What the shares in `moves` are shares of.
    pub share_basis: ClusterShareBasis,
    /// One line for each service that loses its last node, for each cluster left with too few nodes, and for
    /// each drained cluster that has to serve clients.
    pub warnings: Vec<String>,
    /// Further facts that bear on the decision, such as existing overrides. Each is a sentence.
    pub notes: Vec<String>,
    /// Whether a service loses its last healthy node.
    pub removes_last_node: bool,
}

/// Clients that a drain or a clear would move. If `from` and `to` are the same cluster, they move between its
/// nodes.
#[derive(Clone, Debug, PartialEq)]
pub struct PreviewedMove {
    /// The cluster that serves the clients now, or `None` if they have no healthy cluster.
    pub from: Option<Arc<str>>,
    /// The cluster that serves them afterward, or `None` if they have no healthy cluster.
    pub to: Option<Arc<str>>,
    /// The clients' share of all traffic, from 0 to 1.
    pub share: f64,
    /// The mean change of their round-trip time in milliseconds, if the routing policy has such costs.
    pub added_ms: Option<f64>,
    /// The projected load of `to` as a fraction of its capacity, if its nodes report their load.
    pub utilization: Option<f64>,
}
