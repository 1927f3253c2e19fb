//! Renders the dashboard section for the fleet's nameservers.

use maud::{Html, html};

use super::format::{format_count, format_duration, render_message};
use super::{render_heading, render_state};
use steerdns_core::observability::alert::condition::git_sync::short_commit_id;
use steerdns_core::observability::status::{FleetStatus, NameserverStatus};

/// Unreachable nameservers come first.
pub(super) fn render_fleet(fleet: &FleetStatus) -> Html {
    let mut servers: Vec<(usize, &NameserverStatus)> = fleet.servers.iter().enumerate().collect();
    servers.sort_by_key(|(_, server)| server.heard);
    let has_regions = fleet.servers.iter().any(|server| !server.region.is_empty());
    let fleet_differences = fleet.describe_differences();

    html! {
        (render_heading("Nameservers", "status"))
        @if let Some(reason) = &fleet.outside { p.refused { "This nameserver has not joined its fleet and is running standalone: " (render_message(reason)) } }
        @else if fleet.alone { p.refused { "This nameserver cannot reach any other fleet member and is relying on its own health checks." } }
        @if !fleet_differences.is_empty() { p.excess { "Out of sync: " (fleet_differences.join(", ")) "." } }
        @if let Some(local) = fleet.servers.first() {
            table.rows {
                thead { tr { th scope="col" { "Nameserver" } th scope="col" { "State" } @if has_regions { th.region scope="col" { "Probe region" } } th scope="col" { "Version" } th scope="col" { "Synchronization" } } }
                @for (index, server) in servers {
                    @let differences = list_differences(server, local, fleet);
                    tbody.is-down[!server.heard] { tr {
                        th scope="row" { (server.server) }
                        td.health {
                            @match (server.heard, server.heard_s_ago) {
                                (true, _) => (render_state("up", "reachable")),
                                (_, None) => (render_state("down", "never seen")),
                                (_, Some(seconds)) => { (render_state("down", "unreachable")) " for " (format_duration(seconds)) }
                            }
                        }
                        @if has_regions { td.region { (server.region) } }
                        td { (server.version) @if let Some(commit) = &server.commit { " " span.quiet { "commit " code { (short_commit_id(commit)) } } } }
                        td {
                            @if index == 0 { span.quiet { "this nameserver" } @if let Some(overrides) = describe_local_overrides(server) { ", " span.excess { (overrides) } } }
                            @else if !differences.is_empty() { span.excess { (differences.join(", ")) } }
                            @else if server.heard { "in sync" }
                            @else { span.quiet { "unknown" } }
                        }
                    } }
                }
            }
        }
    }
}

/// Returns a phrase for each way in which `server` differs from `local`. Ignores state that it has not
/// reported.
fn list_differences(server: &NameserverStatus, local: &NameserverStatus, fleet: &FleetStatus) -> Vec<String> {
    let mut differences = Vec::new();
    if server.lacks > 0 {
        differences.push(format!("behind by {}", format_count(server.lacks, "change", "changes")));
    }
    if !server.has_same_config(local) {
        differences.push(format!("different {}", FleetStatus::difference_label("files")));
    }
    for (what, theirs, ours) in [
        ("databases", &server.geoip, &local.geoip),
        ("verdicts", &server.verdicts, &local.verdicts),
        ("records", &server.records, &local.records),
    ] {
        // Health status and records differ briefly whenever they change, and always for an unreachable
        // nameserver.
        let is_significant =
            what == "databases" || server.heard && fleet.differ.iter().any(|differing| differing == what);
        if is_significant && !theirs.is_empty() && theirs != ours {
            differences.push(format!("different {}", FleetStatus::difference_label(what)));
        }
    }
    differences.extend(describe_local_overrides(server));
    differences
}

fn describe_local_overrides(server: &NameserverStatus) -> Option<String> {
    let count = server.local_overrides as u64;
    (count > 0).then(|| format_count(count, "local override", "local overrides"))
}
