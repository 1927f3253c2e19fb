//! Renders the dashboard section for the overrides that operators set at run time.

use maud::{Markup, html};

use super::format::{format_duration, render_command};
use super::render_heading;
use steerdns_core::observability::alert::message::humanize_rfc3339;
use steerdns_core::observability::status::OverrideStatus;

/// Renders the dashboard's table of the overrides (drain, down or up) that operators set on nodes at run
/// time.
pub(super) fn render_overrides(overrides: &[OverrideStatus]) -> Markup {
    html! {
        (render_heading("Overrides", "/overrides"))
        @if overrides.is_empty() {
            p.quiet { "No overrides. To remove a node from rotation, run " (render_command("steerdns drain sin/sin-1 --for 30m --reason 'new kernel'")) }
        } @else {
            div.wide { table {
                thead { tr { th scope="col" { "Target" } th scope="col" { "Action" } th scope="col" { "Reason" } th scope="col" { "Expires" } th scope="col" { "Progress" } } }
                tbody {
                    @for entry in overrides {
                        tr {
                            th scope="row" { (entry.target) }
                            td { (entry.verdict)
                                @if let Some(start_time) = entry.begins.as_ref().filter(|_| entry.begins_in_s.is_some()) { " " span.small { "starts " (humanize_rfc3339(start_time)) } } }
                            td { (entry.why) " " span.small { "by " (entry.who) ", " (format_duration(entry.age_s)) " ago" }
                                @if !entry.is_persisted { " " span.small { "Not saved to disk yet; a restart would lose this override." } } }
                            td { @if let Some(remaining_secs) = entry.ends_in_s { "in " (format_duration(remaining_secs)) } @else { "never" } }
                            td { @if let Some(progress) = &entry.progress { (progress.describe(format_duration)) } }
                        }
                    }
                }
            } }
        }
    }
}
