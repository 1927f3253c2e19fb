//! Renders the dashboard's graphs and health timelines.

use maud::{Markup, html};

use super::DashboardData;
use steerdns_core::observability::status::ClusterStatus;

/// Renders the sections with graphs and timelines: for the whole server, or for the detail view of `cluster`.
pub(super) fn render_graphs(_data: &DashboardData, _cluster: Option<&ClusterStatus>) -> Markup {
    html! {}
}

/// Renders the health timeline in a cluster's row of the cluster list.
pub(super) fn render_cluster_timeline(_data: &DashboardData, _cluster: &ClusterStatus) -> Markup {
    html! {}
}

/// Renders the health timeline in a node's row of a cluster's detail view.
pub(super) fn render_node_timeline(_data: &DashboardData, _cluster: &ClusterStatus, _node: &str) -> Markup {
    html! {}
}
