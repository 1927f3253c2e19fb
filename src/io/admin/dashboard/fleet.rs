//! Renders the dashboard section for the fleet's nameservers.

use maud::{Html, html};

use super::format::{format_count, format_duration, render_message};
use super::{render_heading, render_state};
use steerdns_core::observability::alert::condition::git_sync::short_commit_id;
use steerdns_core::observability::status::{FleetStatus, NameserverStatus};

/// These differ briefly whenever they change, which is not a fault. An alert reports a difference that lasts.
const TRANSIENT_ASPECTS: [&str; 2] = ["verdicts", "records"];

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
        @if !servers.is_empty() {
            table.rows {
                thead { tr { th scope="col" { "Nameserver" } th scope="col" { "State" } @if has_regions { th.region scope="col" { "Probe region" } } th scope="col" { "Version" } th scope="col" { "Synchronization" } } }
                @for (index, server) in servers {
                    @let differences = list_differences(server, &[]);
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
                            @if index == 0 { span.quiet { "this nameserver" } @if !differences.is_empty() { ", " span.excess { (differences.join(", ")) } } }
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

/// Returns a phrase such as `ns3: unreachable` for each nameserver that is, followed by those that are out of sync.
pub(super) fn describe_faulty_nameservers(fleet: &FleetStatus) -> Vec<String> {
    let unreachable = fleet.servers.iter().filter(|server| !server.heard);
    let mut phrases: Vec<String> =
        unreachable.map(|server| format!("{}: unreachable", server.server)).collect();
    for server in fleet.servers.iter().filter(|server| server.heard) {
        let differences = list_differences(server, &TRANSIENT_ASPECTS);
        if fleet.servers.len() > 1 && !differences.is_empty() {
            phrases.push(format!("{}: {}", server.server, differences.join(", ")));
        }
    }
    phrases
}

/// Returns a phrase for each way in which `server` differs from the rest of the fleet, except the `ignored` aspects.
fn list_differences(server: &NameserverStatus, ignored: &[&str]) -> Vec<String> {
    let mut differences = Vec::new();
    if server.lacks > 0 {
        differences.push(format!("behind by {}", format_count(server.lacks, "change", "changes")));
    }
    for aspect in server.differs.iter().filter(|aspect| !ignored.contains(&aspect.as_str())) {
        differences.push(format!("different {}", FleetStatus::difference_label(aspect)));
    }
    if server.local_overrides > 0 {
        differences.push(format_count(server.local_overrides as u64, "local override", "local overrides"));
    }
    differences
}
