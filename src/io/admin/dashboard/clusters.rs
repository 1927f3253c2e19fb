//! Renders the searchable list of clusters. Their nodes are listed in each cluster's detail view.

use std::collections::BTreeSet;

use maud::{Html, html};

use super::format::{format_count, format_number, render_message};
use super::health::{ClusterUtilization, HealthBadge, HealthCategory, describe_overload};
use super::list::{
    ListPage, OptionalColumn, SearchTerms, matches_state, render_filter_buttons, render_search_field,
    render_select, render_state_select,
};
use super::nodes::NodeRow;
use super::traffic::{
    describe_share_basis, render_failover, render_load, render_load_notices, render_routing_notices,
    render_share, render_shed_destinations,
};
use super::{DashboardData, DashboardParams, actions, graphs, map, render_heading};
use steerdns_core::observability::alert::display_state::DisplayState;
use steerdns_core::observability::status::{ClusterStatus, ServerStatus};

/// The number of clusters on one page.
const CLUSTERS_PER_PAGE: usize = 25;
/// The maximum number of nodes, and of destinations, that a cluster's row names.
const MAX_NAMED: usize = 3;
/// The values of the `sort` query parameter, with their labels.
const ORDERS: [(&str, &str); 4] =
    [("", "problems first"), ("name", "name"), ("share", "share"), ("load", "load")];

/// A cluster that passes the filters.
struct ClusterRow<'s> {
    cluster: &'s ClusterStatus,
    badge: HealthBadge,
    /// The nodes that the search found, if it did not find the cluster by its own name or region.
    found_nodes: Vec<NodeRow<'s>>,
}

impl ClusterRow<'_> {
    /// Returns the share of traffic that the cluster had before it left rotation, or `None` if it is in
    /// rotation.
    fn lost_share(&self) -> Option<f64> {
        self.cluster.failover.as_ref().map(|failover| failover.before.fraction)
    }
}

/// Returns the clusters that pass the search and filters in the dashboard's URL, in the order that it selects.
fn select_clusters<'s>(status: &'s ServerStatus, params: &DashboardParams) -> Vec<ClusterRow<'s>> {
    let search = SearchTerms::parse(params.get("q"));
    let wanted_region = params.get("region");
    let mut rows = Vec::new();
    for cluster in &status.clusters {
        let badge = HealthBadge::from_cluster(cluster);
        let region = cluster.region.as_deref().unwrap_or_default();
        let has_state = matches_state(params, badge.category)
            || matches_state(params, HealthCategory::Overloaded) && describe_overload(cluster).is_some();
        if !has_state || !["", region].contains(&wanted_region) {
            continue;
        }

        let mut found_nodes = Vec::new();
        if !search.matches([&*cluster.cluster, region]) {
            found_nodes
                .extend(NodeRow::collect(cluster).into_iter().filter(|node| node.matches(&search, cluster)));
            if found_nodes.is_empty() {
                continue;
            }
        }
        rows.push(ClusterRow { cluster, badge, found_nodes });
    }

    let lost = |row: &ClusterRow| row.lost_share().unwrap_or(0.0);
    let share =
        |row: &ClusterRow| row.lost_share().or(row.cluster.share.map(|share| share.fraction)).unwrap_or(0.0);
    let load = |row: &ClusterRow| {
        ClusterUtilization::from_cluster(row.cluster).map_or(0.0, ClusterUtilization::fraction)
    };
    rows.sort_by(|a, b| match params.get("sort") {
        "name" => a.cluster.cluster.cmp(&b.cluster.cluster),
        "share" => share(b).total_cmp(&share(a)),
        "load" => load(b).total_cmp(&load(a)),
        // Current shares are not used, so that rows stay in place between refreshes.
        _ => a.badge.category.cmp(&b.badge.category).then(lost(b).total_cmp(&lost(a))),
    });
    rows
}

pub(super) fn render_clusters(data: &DashboardData) -> Html {
    let status = &data.status;
    let params = &data.params;
    let rows = select_clusters(status, params);
    let total = status.clusters.len();
    let page = ListPage::new(&rows, params, "page", CLUSTERS_PER_PAGE);
    let names: BTreeSet<&str> =
        status.clusters.iter().filter_map(|cluster| cluster.region.as_deref()).collect();
    let mut regions = vec![("", "all regions")];
    regions.extend(names.into_iter().map(|region| (region, region)));
    html! {
        (render_heading("Clusters", "/nodes"))
        form.filters method="get" action="/#clusters" role="search" aria-label="Clusters" {
            (render_search_field(params, "q", "Search", "Cluster, node, address or error"))
            (render_state_select(params))
            @if regions.len() > 1 { (render_select(params, "region", "Region", &regions)) }
            (render_select(params, "sort", "Order", &ORDERS))
            (render_filter_buttons(params, "clusters"))
        }
        p.small {
            span role="status" {
                @if rows.len() < total { (format_number(rows.len() as u64)) " of " } (format_count(total as u64, "cluster", "clusters")) "."
            }
            @if !rows.is_empty() { " " (describe_share_basis(status)) }
        }
        @if !rows.is_empty() { (render_cluster_table(data, page.items)) }
        (page.render_links(params, "clusters", "clusters"))
    }
}

/// Renders the table of the clusters in `rows`. A second line explains a cluster's problems, if it has any.
fn render_cluster_table(data: &DashboardData, rows: &[ClusterRow]) -> Html {
    let clusters = || rows.iter().map(|row| row.cluster);
    let loads =
        clusters().map(|cluster| ClusterUtilization::from_cluster(cluster).map_or_default(render_load));
    let timelines = clusters().map(|cluster| {
        html! { (graphs::render_load_history(data, cluster)) (graphs::render_cluster_timeline(data, cluster)) }
    });
    let controls = clusters().map(|cluster| actions::render_cluster_actions(data, cluster));
    let columns = [
        OptionalColumn::new("Load", "load", loads),
        OptionalColumn::new("History", "timeline", timelines),
        OptionalColumn::new("Actions", "actions", controls),
    ];
    let column_count = 5 + columns.iter().filter(|column| column.is_shown()).count();

    let hues = data.map.as_ref().map_or_default(map::assign_hues);
    let find_hue = |cluster: &ClusterStatus| {
        let served = &data.map.as_ref().ok()?.clusters;
        hues.get(served.iter().position(|served| *served.cluster == *cluster.cluster)?).copied()
    };

    html! {
        table.rows #cluster-table {
            thead { tr {
                th scope="col" { "Cluster" } th scope="col" { "State" } th.region scope="col" { "Region" } th scope="col" { "In rotation" } th scope="col" { "Share" }
                @for column in &columns { (column.render_header()) }
            } }
            @for (index, row) in rows.iter().enumerate() {
                @let (cluster, count, notes) = (row.cluster, row.cluster.count_nodes(), collect_notes(data, row));
                tbody id={ "cluster-" (cluster.cluster) } class={ "is-" (row.badge.icon) } {
                    tr {
                        th scope="row" {
                            @if let Some(hue) = find_hue(cluster) {
                                svg class={ "swatch hue" (hue) } viewBox="0 0 10 10" aria-hidden="true" { circle cx="5" cy="5" r="4.5" {} }
                            }
                            a href=(data.params.cluster_url(&cluster.cluster)) { (cluster.cluster) }
                        }
                        td.health { (row.badge.to_markup()) }
                        td.region { (cluster.region.as_deref().unwrap_or_default()) }
                        td.count { (count.in_rotation) " of " (format_count(count.total as u64, "node", "nodes")) }
                        td.share { (render_share(cluster)) }
                        @for column in &columns { (column.render_cell(index)) }
                    }
                    @if !notes.is_empty() {
                        tr.notes { td colspan=(column_count) { @for note in &notes { p { (note) } } } }
                    }
                }
            }
        }
    }
}

/// Returns the notes below a cluster's row: the nodes that match the search or else those with problems,
/// which clusters took over its traffic, and why it has no clients although it is up.
fn collect_notes(data: &DashboardData, row: &ClusterRow) -> Vec<Html> {
    let cluster = row.cluster;
    let params = &data.params;
    let mut notes = Vec::new();
    if row.found_nodes.is_empty() {
        let mut nodes = NodeRow::collect(cluster);
        nodes.retain(|node| node.badge.category <= HealthCategory::Drained);
        notes.extend(render_node_summary(&nodes));
    } else {
        let url =
            params.url_with(&[("cluster", &*cluster.cluster), ("state", ""), ("region", ""), ("page", "")]);
        let count = format_count(row.found_nodes.len() as u64, "matching node", "matching nodes");
        let summary = render_node_summary(&row.found_nodes).unwrap_or_default();
        notes.push(html! { a href={ (url) "#nodes" } { (count) } ": " (summary) });
    }
    notes.extend(cluster.failover.as_ref().map(|failover| render_failover(failover, MAX_NAMED, params)));
    notes.extend(render_load_notices(cluster));
    notes.extend(render_shed_destinations(cluster, MAX_NAMED, params));
    notes.extend(render_routing_notices(cluster));
    notes.extend(render_unused_reason(data, cluster));
    notes
}

/// Renders the first few `nodes`, such as `sin-1, sin-2 down (connect: refused)`. Groups consecutive nodes
/// with the same state and error.
fn render_node_summary(nodes: &[NodeRow]) -> Option<Html> {
    let named = &nodes[..nodes.len().min(MAX_NAMED)];
    let groups = named.chunk_by(|a, b| a.badge.label == b.badge.label && a.cause() == b.cause());
    let summary = html! {
        @for (index, group) in groups.enumerate() {
            @if index > 0 { "; " }
            (group.iter().map(|node| &*node.status.node).collect::<Vec<_>>().join(", ")) " " (group[0].badge.label)
            @if let Some(cause) = group[0].cause() { " (" (render_message(cause)) ")" }
        }
        @if nodes.len() > named.len() { "; and " (nodes.len() - named.len()) " more" }
    };
    (!nodes.is_empty()).then_some(summary)
}

/// Renders why a cluster gets no clients of the map's service. Returns `None` if it has clients, or is not
/// up, which is explanation enough.
pub(super) fn render_unused_reason(data: &DashboardData, cluster: &ClusterStatus) -> Option<Html> {
    let served =
        data.map.as_ref().ok()?.clusters.iter().find(|served| *served.cluster == *cluster.cluster)?;
    // A cluster with a tiny share of the address space can still get many queries.
    let has_queries = data.status.share_window.is_some()
        && cluster.failover.is_none()
        && cluster.share.is_some_and(|share| share.fraction > 0.0);
    if cluster.state != DisplayState::Up || has_queries {
        return None;
    }
    let reason = served.unused?;
    Some(html! { "No clients: " (render_message(reason.description())) })
}
