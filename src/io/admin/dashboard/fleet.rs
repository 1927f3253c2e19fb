//! Renders the dashboard section for the fleet's nameservers.

use maud::{Markup, html};

use super::format::format_duration;
use super::{render_heading, render_state};
use steerdns_core::observability::alert::git_sync::short_commit_id;
use steerdns_core::observability::status::FleetStatus;

/// Renders a row for each nameserver: whether it is reachable, has all changes, and runs the same
/// configuration.
pub(super) fn render_fleet(fleet: &FleetStatus) -> Markup {
    html! {
        (render_heading("Nameservers", "status"))
        @if let Some(reason) = &fleet.outside { p { "This nameserver is outside its fleet, and serves alone: " (reason) } }
        @else if fleet.alone { p { "This nameserver hears no other, and goes on with its own view." } }
        @if !fleet.differ.is_empty() { p { "They differ in " (fleet.differ.join(", ")) "." } }
        ul {
            @for server in &fleet.servers {
                li {
                    b { (server.server) } " "
                    @match (server.heard, server.heard_s_ago) {
                        (true, _) => (render_state("up", "heard")),
                        (_, None) => (render_state("down", "never heard")),
                        (_, Some(seconds)) => { (render_state("down", "silent")) " for " (format_duration(seconds)) }
                    }
                    @if server.lacks > 0 { ", lacks " (server.lacks) @if server.lacks == 1 { " change" } @else { " changes" } }
                    @if let Some(commit) = &server.commit { ", commit " code { (short_commit_id(commit)) } }
                    @if server.files != fleet.servers[0].files { ", other files" }
                    @if server.geoip != fleet.servers[0].geoip { ", other databases" }
                }
            }
        }
    }
}
