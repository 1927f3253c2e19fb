//! Renders the dashboard section for the overrides that operators set at run time.

use maud::{Html, html};

use super::format::{format_duration, render_command, render_message};
use super::list::{ListPage, OptionalColumn};
use super::{DashboardData, actions, render_heading};
use steerdns_core::base::time::humanize_rfc3339;
use steerdns_core::observability::status::{ClusterStatus, OverrideStatus};

/// The number of overrides on one page.
const OVERRIDES_PER_PAGE: usize = 10;

/// Renders one page of the runtime overrides that apply to nodes of `clusters`, or of all if that is empty.
pub(super) fn render_overrides(data: &DashboardData, clusters: &[&ClusterStatus]) -> Html {
    let mut entries: Vec<&OverrideStatus> = data.status.overrides.iter().collect();
    if !clusters.is_empty() {
        let is_listed = |key: &str| clusters.iter().any(|cluster| *cluster.cluster == *key);
        entries.retain(|entry| {
            let mut targets =
                entry.nodes.iter().chain(entry.market.iter().flat_map(|market| &market.clusters));
            targets.any(|target| target.split('/').next().is_some_and(is_listed))
        });
    }
    let page = ListPage::new(&entries, &data.params, "overrides", OVERRIDES_PER_PAGE);
    let controls = page.items.iter().map(|entry| actions::render_override_actions(data, entry));
    let controls = OptionalColumn::new("Actions", "actions", controls);
    html! {
        (render_heading("Overrides", "/overrides"))
        @if entries.is_empty() {
            p.quiet { "No overrides. To remove a node from rotation, run " (render_command("steerdns drain CLUSTER/NODE --duration 30m --reason 'new kernel'")) }
        } @else {
            table.rows {
                thead { tr { th scope="col" { "Target" } th scope="col" { "Override" } (controls.render_header()) } }
                @for (index, entry) in page.items.iter().enumerate() {
                    tbody id={ "override-" (entry.target) "-" (entry.begins.as_deref().unwrap_or_default()) } { tr {
                        th scope="row" { (entry.target) }
                        td.checks { (render_description(entry)) }
                        (controls.render_cell(index))
                    } }
                }
            }
        }
        (page.render_links(&data.params, "overrides", "overrides"))
    }
}

fn render_description(entry: &OverrideStatus) -> Html {
    html! {
        p { b { (entry.verdict) } ": " (render_message(&entry.why)) }
        p.small {
            "Set " (format_duration(entry.age_s)) " ago by " (entry.who)
            @if let Some(start_time) = entry.begins.as_ref().filter(|_| entry.begins_in_s.is_some()) { " · starts " (humanize_rfc3339(start_time)) }
            @if let Some(remaining_secs) = entry.ends_in_s { " · expires in " (format_duration(remaining_secs)) } @else { " · never expires" }
        }
        @if let Some(progress) = &entry.progress { p.small { (render_message(&progress.describe(format_duration))) } }
        @if !entry.is_persisted { p.small { "Not saved to disk yet; a restart would lose this override." } }
    }
}
