//! Renders the dashboard section for throughput reported by viewers' players.

use std::cmp::Reverse;

use maud::{Html, html};

use super::format::format_number;
use super::render_heading;
use steerdns_core::observability::status::PlayerReportStatus;

/// How many rows are displayed. Rows with the most reports come first.
const MAX_ROWS: usize = 12;

/// Formats a mean throughput, such as `6.2 Mbit/s`. Returns an empty string for `None`.
pub fn format_throughput(bits_per_s: Option<f64>) -> String {
    bits_per_s.map(|bits| format!("{:.1} Mbit/s", bits / 1e6)).unwrap_or_default()
}

pub(super) fn render_players(players: &[PlayerReportStatus]) -> Html {
    let mut rows: Vec<&PlayerReportStatus> = players.iter().collect();
    rows.sort_by_key(|row| Reverse(row.reports));
    html! {
        (render_heading("Player throughput", "status"))
        div.wide { table {
            thead { tr { th scope="col" { "Cluster" } th scope="col" { "Country" } th scope="col" { "Reports" } th scope="col" { "Mean throughput" } } }
            tbody {
                @for row in rows.iter().take(MAX_ROWS) {
                    tr {
                        th scope="row" { (row.cluster) }
                        td { (row.country.as_deref().unwrap_or("unknown")) }
                        td { (format_number(row.reports)) }
                        td { (format_throughput(row.bits_per_s)) }
                    }
                }
            }
        } }
        @if rows.len() > MAX_ROWS { p { "and " (rows.len() - MAX_ROWS) " more" } }
    }
}
