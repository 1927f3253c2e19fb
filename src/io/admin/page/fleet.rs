//! The nameservers of the fleet.

use maud::{Markup, html};

use super::shown::ago;
use super::{heading, state};
use crate::insight::alert::git_sync::short_commit_id;
use crate::insight::status::FleetStatus;

/// A line for each nameserver: whether it is heard, and has all changes and the same files.
pub(super) fn markup(fleet: &FleetStatus) -> Markup {
    html! {
        (heading("Nameservers", "status"))
        @if let Some(why) = &fleet.outside { p { "This nameserver is outside its fleet, and serves alone: " (why) } }
        @else if fleet.alone { p { "This nameserver hears no other, and goes on with its own view." } }
        @if !fleet.differ.is_empty() { p { "They differ in " (fleet.differ.join(", ")) "." } }
        ul {
            @for server in &fleet.servers {
                li {
                    b { (server.server) } " "
                    @match (server.heard, server.heard_s_ago) {
                        (true, _) => (state("up", "heard")),
                        (_, None) => (state("down", "never heard")),
                        (_, Some(seconds)) => { (state("down", "silent")) " for " (ago(seconds)) }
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
