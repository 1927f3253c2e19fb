//! Renders the totals at the top of the dashboard: clusters, nodes, queries, overrides and nameservers.

use maud::{Markup, html};

use super::DashboardData;
use super::format::{format_duration, format_number};
use super::health::{HealthBadge, HealthCategory};
use steerdns_core::observability::status::ClusterStatus;

/// Renders a row of tiles with the server's totals. The numbers of clusters in each state link to the
/// filtered list.
pub(super) fn render_totals(data: &DashboardData) -> Markup {
    let status = &data.status;
    let categories: Vec<HealthCategory> =
        status.clusters.iter().map(|cluster| HealthBadge::from_cluster(cluster).category).collect();
    let count = |wanted: HealthCategory| categories.iter().filter(|category| **category == wanted).count();
    let state_links = html! {
        @for (category, name) in HealthCategory::ALL {
            @if category != HealthCategory::Healthy && count(category) > 0 {
                @let url = data.params.url_with(&[("state", name), ("q", ""), ("region", ""), ("page", "")]);
                a href={ (url) "#clusters" } data-view { (count(category)) " " (name) } " "
            }
        }
    };
    let counts = status.clusters.iter().map(ClusterStatus::count_nodes);
    let (nodes_up, nodes) = counts.fold((0, 0), |(up, total), count| (up + count.up, total + count.total));
    html! {
        dl.totals #totals {
            div {
                dt { "Healthy clusters" }
                (render_ratio(count(HealthCategory::Healthy), categories.len()))
                dd.small { (state_links) }
            }
            div { dt { "Nodes up" } (render_ratio(nodes_up, nodes)) }
            div {
                dt { "Steered queries" }
                @if let Some(window) = status.share_window {
                    @let rate = window.queries as f64 / window.seconds.max(1) as f64;
                    dd { b { @if rate < 10.0 { (format!("{rate:.1}")) } @else { (format_number(rate.round() as u64)) } } " per second" }
                    dd.small { "in the last " (format_duration(window.seconds)) }
                } @else {
                    dd { b { "–" } }
                    dd.small { "too few to measure" }
                }
            }
            div {
                dt { "Overrides" }
                dd { b { (format_number(status.overrides.len() as u64)) } }
                @if !status.overrides.is_empty() { dd.small { a href="#overrides" { "View overrides" } } }
            }
            @if let Some(fleet) = status.parse_fleet() {
                div {
                    dt { "Reachable nameservers" }
                    (render_ratio(fleet.servers.iter().filter(|server| server.heard).count(), fleet.servers.len()))
                    dd.small { a href="#fleet" { @if fleet.differ.is_empty() { "View nameservers" } @else { "Out of sync" } } }
                }
            }
        }
    }
}

/// Renders `part` and `total` as text such as `10 of 12`, for one of the dashboard's summary tiles.
fn render_ratio(part: usize, total: usize) -> Markup {
    html! { dd { b { (format_number(part as u64)) } " of " (format_number(total as u64)) } }
}
