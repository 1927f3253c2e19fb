//! Renders an incident report as one self-contained HTML file without scripts, so that it can be emailed,
//! printed or attached to a ticket.

use std::fmt::Write as _;

use maud::{DOCTYPE, Html, html};

use super::format::render_message;
use super::render_attribution;
use steerdns_core::observability::history::document::{
    ReportChart, ReportChartLane, ReportChartStep, ReportDocument, ReportLaneKind, ReportSection,
};

/// The report's Content Security Policy (CSP 3), which allows only inline styles.
const CSP: &str = "default-src 'none'; style-src 'unsafe-inline'";
const STYLESHEET: &str = include_str!("report.css");
/// A cell up to this length is not wrapped, so that a number stays with its unit.
const MAX_NOWRAP_BYTES: usize = 20;
/// A cell beyond this length may wrap within a word, so that a URL or a long name fits on a printed page.
const MAX_WORD_WRAP_BYTES: usize = 60;
/// The space above the plot of shares, for its title, in pixels.
const PLOT_TOP: usize = 24;
/// The height of the plot of shares, in pixels.
const PLOT_HEIGHT: usize = 150;
/// The height of a row of bars with its label, in pixels.
const LANE_HEIGHT: usize = 32;

pub fn render_report_html(document: &ReportDocument) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta http-equiv="Content-Security-Policy" content=(CSP);
                title { (document.title) }
                style { (Html::from_already_escaped_const(STYLESHEET)) }
            }
            body {
                main {
                    h1 { (document.title) }
                    @for finding in &document.findings { p.finding { (finding) } }
                    dl { @for (label, text) in &document.summary { dt { (label) } dd { (render_message(text)) } } }
                    @if !document.remarks.is_empty() { p { (document.remarks.join(" ")) } }
                    @if let Some(chart) = &document.chart { (render_chart(chart)) }
                    @for (index, section) in document.sections.iter().enumerate() {
                        (render_section(section, index))
                    }
                }
                (render_attribution())
            }
        }
    };
    page.into_string() + "\n"
}

/// Horizontal positions are percentages and vertical ones are pixels, so the chart fills any width while its
/// text keeps its size.
fn render_chart(chart: &ReportChart) -> Html {
    let plot_height = if chart.steps.is_empty() { 0 } else { PLOT_TOP + PLOT_HEIGHT };
    let axis_y = plot_height + chart.lanes.len() * LANE_HEIGHT + 8;
    let grid_top = plot_height.min(PLOT_TOP);
    let description =
        format!("Timeline of the incident from {}. The tables contain the data.", chart.time_label);

    html! {
        figure {
            div.plot {
                svg width="100%" height=(axis_y + 22) role="img" aria-label=(description) {
                    @for (position, label) in &chart.ticks {
                        @let x = format_position(*position);
                        line x1=(x) x2=(x) y1=(grid_top) y2=(axis_y + 5) {}
                        text x=(x) y=(axis_y + 18) text-anchor="middle" { (label) }
                    }
                    line.axis x1="0" x2="100%" y1=(axis_y) y2=(axis_y) {}
                    @if !chart.steps.is_empty() { (render_share_plot(chart)) }
                    @for (index, lane) in chart.lanes.iter().enumerate() {
                        (render_lane(lane, plot_height + index * LANE_HEIGHT))
                    }
                }
            }
            figcaption {
                span { (chart.time_label) }
                @if !chart.steps.is_empty() {
                    span { i.rerouted {} "Rerouted" }
                    span { i.failed {} "Unhealthy nodes or no answer" }
                }
            }
        }
    }
}

fn render_share_plot(chart: &ReportChart) -> Html {
    let rerouted = area_path(chart, |step| step.affected_share);
    let failed = area_path(chart, |step| step.failed_share);
    html! {
        text.label x="0" y="12" { (chart.share_label) " affected" }
        @for half in 0..=2_usize {
            @let y = PLOT_TOP + PLOT_HEIGHT - half * PLOT_HEIGHT / 2;
            @let percent = (chart.top_share * 500.0 * half as f64).round() / 10.0;
            line x1="0" x2="100%" y1=(y) y2=(y) {}
            text x="-6" y=(y + 4) text-anchor="end" { (percent) "%" }
        }
        svg y=(PLOT_TOP) width="100%" height=(PLOT_HEIGHT) viewBox="0 0 1000 100" preserveAspectRatio="none" {
            path.rerouted d=(rerouted) vector-effect="non-scaling-stroke" {}
            path.failed d=(failed) vector-effect="non-scaling-stroke" {}
        }
    }
}

/// Returns the SVG path of a filled plot of `share`, in a box 1000 wide and 100 high. Omits the times in
/// which it is zero.
fn area_path(chart: &ReportChart, share: fn(&ReportChartStep) -> f64) -> String {
    let mut path = String::new();
    for run in chart.steps.split(|step| share(step) <= 0.0) {
        let Some(first) = run.first() else { continue };
        let _ = write!(path, "M{:.1} 100", first.left * 1000.0);
        for step in run {
            let _ = write!(
                path,
                "V{:.1}H{:.1}",
                100.0 - 100.0 * share(step) / chart.top_share,
                step.right * 1000.0
            );
        }
        path.push_str("V100Z");
    }
    path
}

/// `top` is in pixels.
fn render_lane(lane: &ReportChartLane, top: usize) -> Html {
    let class = match lane.kind {
        ReportLaneKind::Failures => "bars failures",
        ReportLaneKind::Events => "bars events",
        ReportLaneKind::Gaps => "bars gaps",
    };
    let middle = top + LANE_HEIGHT - 5;
    html! {
        text.label x="0" y=(middle - 9) { (lane.label) }
        g class=(class) {
            @for (left, right) in &lane.bars {
                @let x = format_position(*left);
                line x1=(x) x2=(format_position(*right)) y1=(middle) y2=(middle) {}
                line.instant x1=(x) x2=(x) y1=(middle - 5) y2=(middle + 5) {}
            }
        }
    }
}

/// Formats a horizontal position from 0 to 1 as an SVG percentage.
fn format_position(position: f64) -> String {
    format!("{:.2}%", position * 100.0)
}

/// On a phone, a checkbox opens the table.
fn render_section(section: &ReportSection, index: usize) -> Html {
    let id = format!("section-{index}");
    let count = section.rows.len();
    let count_label = format!("{count} {}", if count == 1 { "row" } else { "rows" });
    let class = |cell: &str| match cell.len() {
        ..=MAX_NOWRAP_BYTES => Some("short"),
        length => (length > MAX_WORD_WRAP_BYTES).then_some("long"),
    };

    html! {
        section {
            h2 { (section.title) }
            @if count > 0 {
                input type="checkbox" id=(id) aria-label=(format!("{}: show {count_label}", section.title));
                label for=(id) { (count_label) }
            }
            div.details {
                @if count > 0 {
                    table {
                        thead { tr { @for column in &section.columns { th scope="col" { (column) } } } }
                        tbody {
                            @for row in &section.rows {
                                tr.severe[row.is_severe] {
                                    @for (cell, column) in row.cells.iter().zip(&section.columns) {
                                        td class=[class(cell)] data-label=(column) { (render_message(cell)) }
                                    }
                                }
                            }
                        }
                    }
                }
                @for remark in &section.remarks { p { (remark) } }
            }
        }
    }
}
