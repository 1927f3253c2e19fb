//! Renders an incident report as one self-contained HTML file without scripts, so that it can be emailed or
//! attached to a ticket.

use maud::{DOCTYPE, Markup, PreEscaped, html};

use super::render_attribution;
use steerdns_core::observability::history::document::{ReportDocument, ReportRow, ReportSection};

/// The report's Content Security Policy (CSP 3), which allows only inline styles.
const CSP: &str = "default-src 'none'; style-src 'unsafe-inline'";
/// A cell up to this length is not wrapped, so that a number stays with its unit.
const MAX_NOWRAP_BYTES: usize = 20;
const STYLESHEET: &str = "\
:root { color-scheme: light dark; --line: #8886; --bar: #3b7fb0; --bad: #d0453a; }
body { margin: 0 auto; max-width: 110rem; padding: 1rem 1.5rem 3rem; font: 15px/1.45 system-ui, sans-serif; }
footer { margin-top: 2rem; font-size: .87em; } h1 { font-size: 1.4rem; } h2 { font-size: 1.1rem; margin: 2rem 0 .5rem; }
section { overflow-x: auto; } section p { margin: .5rem 0; opacity: .75; }
table { border-collapse: collapse; width: 100%; font-size: .92em; font-variant-numeric: tabular-nums; }
th, td { padding: .3rem .6rem; border-bottom: 1px solid var(--line); text-align: left; vertical-align: top; }
td:first-child, td.short { white-space: nowrap; } .grave td:first-child { box-shadow: inset 3px 0 var(--bad); }
.timeline { width: 14rem; min-width: 14rem; vertical-align: middle; }
.timeline span { display: block; height: .6rem; min-width: 3px; background: var(--bar); print-color-adjust: exact; }
.grave .timeline span { background: var(--bad); }
";

/// Renders an incident report as an HTML page. All tables share one timeline, which spans all of their rows.
pub fn render_report_html(document: &ReportDocument) -> String {
    let spans = || document.sections.iter().flat_map(|section| &section.rows).filter_map(|row| row.span);
    let timeline_ms =
        (spans().map(|span| span.0).min().unwrap_or(0), spans().map(|span| span.1).max().unwrap_or(0));
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta http-equiv="Content-Security-Policy" content=(CSP);
                title { (document.title) }
                style { (PreEscaped(STYLESHEET)) }
            }
            body {
                h1 { (document.title) }
                ul { @for finding in &document.findings { li { (finding) } } }
                @for section in &document.sections { (render_section(section, timeline_ms)) }
                (render_attribution())
            }
        }
    };
    page.into_string() + "\n"
}

/// Renders a section of an incident report as an HTML table and remarks. `timeline_ms` is the start and end
/// of the timeline on which all sections draw their rows' time spans.
fn render_section(section: &ReportSection, timeline_ms: (u64, u64)) -> Markup {
    let has_timeline = section.rows.iter().any(|row| row.span.is_some());
    html! {
        section {
            h2 { (section.title) }
            @if !section.rows.is_empty() {
                table {
                    thead { tr {
                        @for column in &section.columns { th scope="col" { (column) } }
                        @if has_timeline { th scope="col" { "Timeline" } }
                    } }
                    tbody { @for row in &section.rows { (render_row(row, timeline_ms)) } }
                }
            }
            @for remark in &section.remarks { p { (remark) } }
        }
    }
}

/// Renders a row of an incident report table, with a bar for its time span on the timeline from `start_ms` to
/// `end_ms`.
fn render_row(row: &ReportRow, (start_ms, end_ms): (u64, u64)) -> Markup {
    let percent = |ms: u64| 100.0 * ms as f64 / end_ms.saturating_sub(start_ms).max(1) as f64;
    html! {
        tr.grave[row.is_severe] {
            @for cell in &row.cells { td.short[cell.len() <= MAX_NOWRAP_BYTES] { (cell) } }
            @if let Some((since, until)) = row.span {
                @let (left, width) = (percent(since.saturating_sub(start_ms)), percent(until.saturating_sub(since)));
                td.timeline { span style=(format!("margin-left:{left:.1}%;width:{width:.1}%")) {} }
            }
        }
    }
}
