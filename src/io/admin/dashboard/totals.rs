//! Renders the totals at the top of the dashboard: clusters, nodes, queries, overrides and nameservers.

use std::collections::BTreeMap;

use maud::{Html, html};

use super::DashboardData;
use super::clusters::{ClusterRow, count_machines};
use super::fleet::describe_faulty_nameservers;
use super::format::{format_duration, format_number};
use super::health::HealthCategory;
use steerdns_core::base::text::format_and_more;

/// The maximum number of nameservers that their tile names.
const MAX_NAMED_NAMESERVERS: usize = 3;

/// Renders a row of tiles with the server's totals. The numbers of clusters in each state link to the
/// filtered list.
pub(super) fn render_totals(data: &DashboardData) -> Html {
    let status = &data.status;
    let sites = ClusterRow::collect(status);
    // The links use the labels of the cluster table, so that a state has one name.
    let mut states: BTreeMap<(HealthCategory, &str), usize> = BTreeMap::new();
    for badge in sites.iter().map(|site| site.badge) {
        *states.entry((badge.category, badge.label)).or_default() += 1;
    }
    states.retain(|(category, _), _| *category != HealthCategory::Healthy);
    let state_links = html! {
        @for ((category, label), count) in states {
            @let name = category.name();
            @let url = data.params.url_with(&[("state", name), ("q", ""), ("region", ""), ("page", "")]);
            a href={ (url) "#clusters" } data-view { (count) " " (label) } " "
        }
    };

    let is_in_rotation =
        |site: &&ClusterRow| site.badge.category != HealthCategory::Down && site.count_machines().0 > 0;
    let sites_in_rotation = sites.iter().filter(is_in_rotation).count();
    let (nodes_in_rotation, nodes) = count_machines(status.clusters.iter());
    let window = status.recent_queries;

    html! {
        dl.totals #totals {
            div {
                dt { "Clusters in rotation" }
                (render_ratio(sites_in_rotation, sites.len()))
                dd.small { (state_links) }
            }
            div { dt { "Nodes in rotation" } (render_ratio(nodes_in_rotation, nodes)) }
            div {
                dt { "Steered queries" }
                @let rate = window.queries as f64 / window.seconds.max(1) as f64;
                dd { b { @if rate < 10.0 { (format!("{rate:.1}")) } @else { (format_number(rate.round() as u64)) } } " per second" }
                dd.small { (format_number(window.queries)) " in the last " (format_duration(window.seconds.max(1))) }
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
                    @let faults = describe_faulty_nameservers(&fleet);
                    dd.small {
                        @if faults.is_empty() { a href="#fleet" { "View nameservers" } }
                        @for fault in faults.iter().take(MAX_NAMED_NAMESERVERS) { a.excess href="#fleet" { (fault) } " " }
                        (format_and_more(faults.len().saturating_sub(MAX_NAMED_NAMESERVERS)))
                    }
                }
            }
        }
    }
}

/// Renders `part` and `total` as text such as `10 of 12`, for one of the dashboard's summary tiles.
fn render_ratio(part: usize, total: usize) -> Html {
    html! { dd { b { (format_number(part as u64)) } " of " (format_number(total as u64)) } }
}
