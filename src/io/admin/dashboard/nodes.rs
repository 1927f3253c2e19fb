//! Renders the searchable list of a cluster's nodes.

use std::collections::HashMap;

use maud::{Html, html};

use super::checks::{distinct_values, render_check_results};
use super::format::format_count;
use super::health::{ClusterUtilization, HealthBadge};
use super::list::{
    ListPage, OptionalColumn, SearchTerms, matches_state, render_filter_buttons, render_search_field,
    render_state_select,
};
use super::traffic::render_load;
use super::{DashboardData, actions, graphs, render_heading};
use steerdns_core::observability::full_nodes::FULL_NODE_NOTICE;
use steerdns_core::observability::status::{ClusterStatus, NodeStatus, TargetStatus};

/// The number of nodes on one page.
pub(super) const NODES_PER_PAGE: usize = 50;
pub(super) const HOLD_DOWN_NOTICE: &str = "responds again, but is in hold-down after flapping";

/// A node with everything that the dashboard shows about it.
pub(super) struct NodeRow<'s> {
    pub(super) status: NodeStatus,
    pub(super) badge: HealthBadge,
    /// The load that the node reports, if any.
    utilization: Option<ClusterUtilization>,
    /// One health check result for each combination of the node's addresses and checks.
    targets: Vec<&'s TargetStatus>,
}

impl<'s> NodeRow<'s> {
    /// Nodes with problems come first, and the order is otherwise that of the configuration.
    pub(super) fn collect(cluster: &'s ClusterStatus) -> Vec<NodeRow<'s>> {
        let mut by_node: HashMap<&str, Vec<&TargetStatus>> = HashMap::new();
        for target in &cluster.targets {
            by_node.entry(&*target.node).or_default().push(target);
        }
        let mut rows = Vec::new();
        for status in cluster.nodes.iter().cloned() {
            let targets = by_node.get(&*status.node).cloned().unwrap_or_default();
            let load = targets.iter().filter_map(|target| target.load).reduce(f64::max);
            let utilization = load.map(ClusterUtilization::Reported);
            let badge = HealthBadge::new(status.state, utilization);
            rows.push(NodeRow { status, badge, utilization, targets });
        }
        rows.sort_by_key(|row| row.badge.category);
        rows
    }

    pub(super) fn cause(&self) -> Option<&str> {
        let mut failing = self.targets.iter().filter(|target| !target.is_only_held_down);
        let hold_down =
            self.targets.iter().any(|target| target.is_only_held_down).then_some(HOLD_DOWN_NOTICE);
        failing.find_map(|target| target.health.cause.as_deref()).or(hold_down)
    }

    /// Returns whether a search finds this node by its name, addresses or health check errors, or by the name
    /// or region of its `cluster`. The name may be written as `cluster/node`, as in commands and alerts.
    pub(super) fn matches(&self, search: &SearchTerms, cluster: &ClusterStatus) -> bool {
        let name = format!("{}/{}", cluster.cluster, self.status.node);
        let mut fields = vec![name.as_str(), cluster.region.as_deref().unwrap_or_default()];
        for target in &self.targets {
            fields.extend([target.address.as_str(), target.health.cause.as_deref().unwrap_or_default()]);
        }
        search.matches(fields)
    }
}

pub(super) fn render_nodes(data: &DashboardData, cluster: &ClusterStatus) -> Html {
    let params = &data.params;
    let mut rows = NodeRow::collect(cluster);
    let total = rows.len();
    let search = SearchTerms::parse(params.get("q"));
    rows.retain(|row| matches_state(params, row.badge.category) && row.matches(&search, cluster));
    let page = ListPage::new(&rows, params, "page", NODES_PER_PAGE);
    html! {
        (render_heading("Nodes", "/nodes"))
        form.filters method="get" action="/#nodes" role="search" aria-label="Nodes" {
            (render_search_field(params, "q", "Search", "Node, address or error"))
            (render_state_select(params))
            (render_filter_buttons(params, "nodes"))
        }
        p.small role="status" {
            @if rows.len() < total { (rows.len()) " of " } (format_count(total as u64, "node", "nodes")) "."
        }
        @if !rows.is_empty() { (render_node_table(data, cluster, page.items)) }
        (page.render_links(params, "nodes", "nodes"))
    }
}

fn render_node_table(data: &DashboardData, cluster: &ClusterStatus, rows: &[NodeRow]) -> Html {
    let loads = rows.iter().map(|row| row.utilization.map_or_default(render_load));
    let timelines = rows.iter().map(|row| graphs::render_node_timeline(data, cluster, &row.status.node));
    let controls = rows.iter().map(|row| actions::render_node_actions(data, cluster, &row.status));
    let columns = [
        OptionalColumn::new("Load", "load", loads),
        OptionalColumn::new("History", "timeline", timelines),
        OptionalColumn::new("Actions", "actions", controls),
    ];
    html! {
        table.rows #node-table {
            thead { tr {
                th scope="col" { "Node" } th scope="col" { "State" } th scope="col" { "Addresses" } th scope="col" { "Health checks" }
                @for column in &columns { (column.render_header()) }
            } }
            @for (index, row) in rows.iter().enumerate() {
                tbody id={ "node-" (row.status.node) } class={ "is-" (row.badge.icon) } { tr {
                    th scope="row" { (row.status.node) }
                    td.health {
                        (row.badge.to_markup())
                        @if row.targets.iter().any(|target| target.is_full) { br; span.small { (FULL_NODE_NOTICE) } }
                    }
                    td.addresses { @for address in distinct_values(&row.targets, |target| &target.address) { code { (address) } " " } }
                    td.checks { @if !row.targets.is_empty() { (render_check_results(&row.targets)) } }
                    @for column in &columns { (column.render_cell(index)) }
                } }
            }
        }
    }
}
