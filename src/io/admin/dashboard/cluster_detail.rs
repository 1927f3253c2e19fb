//! Renders the detail view of one cluster: its state, traffic, problems, nodes, graphs, events and overrides.

use maud::{Html, html};

use super::clusters::{ClusterRow, render_cluster_table, render_unused_reason};
use super::format::{format_count, format_percent, render_message};
use super::health::{ClusterUtilization, HealthBadge};
use super::traffic::{
    describe_share_basis, render_failover, render_load, render_load_notices, render_routing_notices,
    render_share, render_shed_destinations, render_traffic,
};
use super::{DashboardData, actions, events, graphs, machines, nodes, overrides, problems};
use steerdns_core::observability::shares::format_destination_shares;
use steerdns_core::observability::status::ClusterStatus;

/// The maximum number of clusters that are named as sources of a cluster's additional traffic.
const MAX_NAMED_SOURCES: usize = 10;

/// Lists the parts and machines if `name` is a site with several roles, and an error if there is no cluster `name`, which
/// happens when a reload removes it.
pub(super) fn render_cluster_detail(data: &DashboardData, name: &str) -> Html {
    let summary = &data.status.account;
    let parts: Vec<&ClusterStatus> =
        data.status.clusters.iter().filter(|cluster| *cluster.site == *name).collect();
    html! {
        nav.trail #trail aria-label="Breadcrumb" {
            a href=(data.params.cluster_url("")) { "← Overview" }
            span.refused[summary.problem_count() > 0] { (render_message(&summary.one_line_summary())) }
        }
        @if let Some(cluster) = data.status.clusters.iter().find(|cluster| *cluster.cluster == *name) {
            section #wrong {
                div.title {
                    h2 { "Cluster " (cluster.cluster) }
                    (HealthBadge::from_cluster(cluster).to_markup())
                    div.actions { (actions::render_cluster_actions(data, name, &[cluster])) }
                }
                (render_facts(data, cluster))
                (problems::render_problem_list(data, Some(cluster)))
            }
            section #nodes { (nodes::render_nodes(data, cluster)) }
            (graphs::render_graphs(data, Some(cluster)))
            div.pair #activity {
                section #events { (events::render_events(data, Some(cluster))) }
                section #overrides { (overrides::render_overrides(data, &[cluster])) }
            }
        } @else if !parts.is_empty() {
            section #wrong {
                div.title {
                    h2 { "Cluster " (name) }
                    div.actions { (actions::render_cluster_actions(data, name, &parts)) }
                }
                p.small { "Select a role to see its health checks, graphs and events." }
                @let rows = Vec::from_iter(parts.iter().map(|&part| ClusterRow::new(&part.cluster, vec![part])));
                (render_cluster_table(data, &rows))
            }
            section #nodes { (machines::render_machines(data, &parts)) }
            section #overrides { (overrides::render_overrides(data, &parts)) }
        } @else {
            section #wrong {
                h2 { "Cluster not found" }
                p { "The active configuration has no cluster named " code { (name) } "." }
            }
        }
    }
}

fn render_facts(data: &DashboardData, cluster: &ClusterStatus) -> Html {
    let params = &data.params;
    let count = cluster.count_nodes();
    let sources = find_sources(&data.status.clusters, &cluster.cluster);
    let loads = cluster.targets.iter().filter_map(|target| Some((&*target.node, target.load?)));
    let fullest = loads.max_by(|a, b| a.1.total_cmp(&b.1));

    html! {
        dl {
            @if let Some(region) = &cluster.region { dt { "Region" } dd { (region) } }
            dt { "In rotation" }
            dd {
                (count.in_rotation) " of " (format_count(count.total as u64, "node", "nodes"))
                @if !count.other_states.is_empty() { " (" (count.other_states) ")" }
            }
            dt { "Share" }
            dd {
                (render_share(&[cluster]))
                @if cluster.failover.is_none() { p.small { (describe_share_basis(&data.status)) } }
                @if let Some(notices) = render_routing_notices(cluster) { p { (notices) } }
                @if let Some(reason) = render_unused_reason(data, cluster) { p { (reason) } }
            }
            @if let Some(utilization) = ClusterUtilization::from_cluster(cluster) {
                dt { "Load" }
                dd {
                    (render_load(utilization)) (render_traffic(cluster))
                    @if let Some((node, load)) = fullest { p { "Fullest node: " (node) ", " (format_percent(load)) " used" } }
                    @if let Some(notices) = render_load_notices(cluster) { p { (notices) } }
                    @if let Some(destinations) = render_shed_destinations(cluster, usize::MAX, params) { p { (destinations) } }
                }
            }
            @if let Some(failover) = &cluster.failover { dt { "Failover" } dd { (render_failover(failover, failover.to.len(), params)) } }
            @if !sources.is_empty() {
                dt { "Took over from" }
                dd {
                    @for (index, (source, share)) in sources.iter().take(MAX_NAMED_SOURCES).enumerate() {
                        @if index > 0 { ", " }
                        a href=(params.cluster_url(source)) { (source) } " (" (share) ")"
                    }
                    @if sources.len() > MAX_NAMED_SOURCES { " and others" }
                }
            }
        }
    }
}

/// Returns the clusters whose clients go to `name`, each with a phrase such as `25% of its queries`.
fn find_sources<'s>(clusters: &'s [ClusterStatus], name: &str) -> Vec<(&'s str, String)> {
    let mut sources = Vec::new();
    for source in clusters {
        let (destinations, basis) = match &source.failover {
            Some(failover) => (failover.to.as_slice(), failover.to_of.label()),
            None => (source.shed_destinations(), "shed clients"),
        };
        for (destination, share) in format_destination_shares(destinations) {
            if destination == name {
                sources.push((&*source.cluster, format!("{share} of its {basis}")));
            }
        }
    }
    sources
}
