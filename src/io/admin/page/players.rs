//! What viewers get, as their players report it.

use std::cmp::Reverse;

use maud::{Markup, html};

use super::heading;
use super::shown::number;
use crate::insight::status::PlayerReportStatus;

/// How many rows are shown, those with the most reports.
const ROWS_MAX: usize = 12;

/// A mean throughput: `6.2 Mbit/s`; empty where none was reported.
pub fn throughput(bits_per_s: Option<f64>) -> String {
    bits_per_s.map(|bits| format!("{:.1} Mbit/s", bits / 1e6)).unwrap_or_default()
}

/// A row for each cluster and country.
pub(super) fn markup(players: &[PlayerReportStatus]) -> Markup {
    let mut rows: Vec<&PlayerReportStatus> = players.iter().collect();
    rows.sort_by_key(|row| Reverse(row.reports));
    html! {
        (heading("What players get", "status"))
        div.wide { table {
            thead { tr { th scope="col" { "From" } th scope="col" { "In" } th scope="col" { "Reports" } th scope="col" { "Throughput" } } }
            tbody {
                @for row in rows.iter().take(ROWS_MAX) {
                    tr {
                        th scope="row" { (row.cluster) }
                        td { (row.country.as_deref().unwrap_or("unknown")) }
                        td { (number(row.reports)) }
                        td { (throughput(row.bits_per_s)) }
                    }
                }
            }
        } }
        @if rows.len() > ROWS_MAX { p { "and " (rows.len() - ROWS_MAX) " more" } }
    }
}
