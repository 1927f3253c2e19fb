//! Renders the dashboard section for the fleet's nameservers.

use maud::{Markup, html};

use super::format::format_duration;
use super::{render_heading, render_state};
use steerdns_core::observability::alert::git_sync::short_commit_id;
use steerdns_core::observability::status::FleetStatus;

/// Returns the dashboard's label for a kind of state in which the fleet's nameservers disagree (an entry of
/// [`FleetStatus::differ`]), such as `configuration` for `files`.
fn difference_label(what: &str) -> &str {
    match what {
        "files" => "configuration",
        "databases" => "GeoIP databases",
        "verdicts" => "health status",
        "records" => "dynamic records",
        other => other,
    }
}

/// Renders a row for each nameserver: whether it is reachable, has all changes, and runs the same
/// configuration.
pub(super) fn render_fleet(fleet: &FleetStatus) -> Markup {
    html! {
        (render_heading("Nameservers", "status"))
        @if let Some(reason) = &fleet.outside { p { "This nameserver has not joined its fleet and is running standalone: " (reason) } }
        @else if fleet.alone { p { "This nameserver cannot reach any other fleet member and is relying on its own health checks." } }
        @if !fleet.differ.is_empty() { p { "Out of sync: " (fleet.differ.iter().map(|what| difference_label(what)).collect::<Vec<_>>().join(", ")) "." } }
        ul {
            @for server in &fleet.servers {
                li {
                    b { (server.server) } " "
                    @match (server.heard, server.heard_s_ago) {
                        (true, _) => (render_state("up", "reachable")),
                        (_, None) => (render_state("down", "never seen")),
                        (_, Some(seconds)) => { (render_state("down", "unreachable")) " for " (format_duration(seconds)) }
                    }
                    @if server.lacks > 0 { ", behind by " (server.lacks) @if server.lacks == 1 { " change" } @else { " changes" } }
                    @if let Some(commit) = &server.commit { ", commit " code { (short_commit_id(commit)) } }
                    @if server.files != fleet.servers[0].files { ", different configuration" }
                    @if server.geoip != fleet.servers[0].geoip { ", different GeoIP databases" }
                }
            }
        }
    }
}
