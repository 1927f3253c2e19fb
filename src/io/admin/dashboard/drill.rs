//! Renders the dashboard section for the latest drill.

use maud::{Html, html};

use super::format::{format_duration, render_command, render_message};
use super::render_heading;
use crate::admin::responses::{DrillState, DrillStatus};

/// The maximum number of addresses that are listed.
const MAX_ADDRESSES: usize = 20;

pub(super) fn render_drill(drill: Option<&DrillStatus>) -> Html {
    let format_seconds =
        |seconds: Option<f64>| seconds.map_or("pending".into(), |seconds| format!("{seconds:.1} s"));
    html! {
        (render_heading("Drill", if drill.is_some() { "/drill" } else { "" }))
        @if let Some(drill) = drill {
            p {
                @if drill.state == DrillState::Running { b { "Running" } " for " (format_duration(drill.elapsed_secs as u64)) }
                @else { b { "Ended" } " after " (format_duration(drill.ended_secs.unwrap_or(0.0) as u64)) ": " (render_message(drill.end_reason.as_deref().unwrap_or_default())) }
            }
            div.wide { table {
                thead { tr { th scope="col" { "Address" } th scope="col" { "Time to removal" } th scope="col" { "Time to recovery" } } }
                tbody {
                    @for address in drill.addresses.iter().take(MAX_ADDRESSES) {
                        // All times are relative to the start of the drill.
                        @let recovery_secs = address.restored_secs.zip(drill.ended_secs).map(|(recovery_secs, ended)| recovery_secs - ended);
                        tr { th scope="row" { code { (address.address) } } td { (format_seconds(address.removed_secs)) } td { (format_seconds(recovery_secs)) } }
                    }
                }
            } }
            @if drill.addresses.len() > MAX_ADDRESSES { p.small { "and " (drill.addresses.len() - MAX_ADDRESSES) " more" } }
        } @else {
            p.quiet { "No drills since the server started. To simulate a cluster failure, run " (render_command("steerdns drill --worst cluster")) }
        }
    }
}
