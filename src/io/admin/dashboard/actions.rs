//! Renders the dashboard's controls for draining nodes and clearing overrides.

use maud::{Markup, html};

use super::DashboardData;
use steerdns_core::observability::status::{ClusterStatus, NodeStatus, OverrideStatus};

/// Renders the controls in the page header.
pub(super) fn render_header_actions(_data: &DashboardData) -> Markup {
    html! {}
}

/// Renders the controls for a cluster, in its row of the cluster list and in its detail view.
pub(super) fn render_cluster_actions(_data: &DashboardData, _cluster: &ClusterStatus) -> Markup {
    html! {}
}

/// Renders the controls in a node's row of a cluster's detail view.
pub(super) fn render_node_actions(
    _data: &DashboardData,
    _cluster: &ClusterStatus,
    _node: &NodeStatus,
) -> Markup {
    html! {}
}

/// Renders the controls in a row of the table of overrides.
pub(super) fn render_override_actions(_data: &DashboardData, _entry: &OverrideStatus) -> Markup {
    html! {}
}
