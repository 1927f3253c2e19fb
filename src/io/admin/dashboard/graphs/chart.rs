//! Renders one graph: its plot, axes, legend and table.
//!
//! The outer SVG has no `viewBox`, and its labels are positioned in percent, so text has the same size at any
//! width. Only the inner SVG with the data is stretched.

use std::fmt::Write;
use std::ops::Range;

use maud::{Html, html};

use super::axes::{TimeAxis, format_plain, format_tick, format_value, value_ticks};

/// The height of the plot in SVG units, to which values are rounded. Its width is one unit per step.
const PLOT_HEIGHT: f64 = 500.0;
/// The number of periods in a graph's table, and in its tooltips without JavaScript.
const SUMMARY_PERIODS: usize = 24;

pub(super) struct ChartSpec {
    /// The ID of the HTML element.
    pub(super) id: &'static str,
    /// The title, including the unit.
    pub(super) title: &'static str,
    pub(super) quantity: ChartQuantity,
    /// The areas among these are stacked from the bottom up.
    pub(super) layers: Vec<ChartLayer>,
    pub(super) thresholds: Vec<ChartThreshold>,
}

/// A dashed line across the plot.
pub(super) struct ChartThreshold {
    pub(super) label: &'static str,
    /// The CSS class that selects the color.
    pub(super) color: &'static str,
    pub(super) value: f64,
}

/// What kind of values a graph shows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ChartQuantity {
    /// A rate or duration. A longer period is summarized by its average.
    Continuous,
    /// A number of nodes. A longer period is summarized by its minimum, so that an outage stays visible.
    NodeCount,
    /// A load. A longer period is summarized by its maximum.
    Load,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ChartShape {
    Area,
    Line,
}

pub(super) struct ChartLayer {
    pub(super) label: String,
    /// The CSS classes that select the color.
    pub(super) color: String,
    pub(super) shape: ChartShape,
    /// The URL that the legend links to, if any.
    pub(super) link: Option<String>,
    /// One value for each step of the time axis. `None` is a gap.
    pub(super) values: Vec<Option<f64>>,
    /// The value for the legend, if the step in progress has an earlier minimum or maximum instead.
    pub(super) current: Option<f64>,
}

impl ChartLayer {
    /// Defaults to the value of the step in progress, or else that of the one before.
    fn latest_value(&self) -> Option<f64> {
        self.current.or_else(|| self.values.iter().rev().take(2).find_map(|value| *value))
    }

    /// Joins the values with commas, for `graphs.js`. A missing value is an empty field.
    fn join_values(&self) -> String {
        let fields = self.values.iter().map(|value| value.map_or_default(format_plain));
        fields.collect::<Vec<_>>().join(",")
    }

    /// Returns the average, minimum or maximum, depending on `quantity`. Ignores gaps, and returns `None` if there is
    /// nothing else.
    fn summarize(&self, steps: Range<usize>, quantity: ChartQuantity) -> Option<f64> {
        let values = self.values.get(steps)?.iter().flatten().copied();
        match (quantity, values.clone().count()) {
            (_, 0) => None,
            (ChartQuantity::Continuous, count) => Some(values.sum::<f64>() / count as f64),
            (ChartQuantity::NodeCount, _) => values.reduce(f64::min),
            (ChartQuantity::Load, _) => values.reduce(f64::max),
        }
    }
}

/// Also renders the legend, and a table of the same data as a text alternative. `overlay` is SVG that is
/// drawn over the plot.
pub(super) fn render_chart(chart: &ChartSpec, axis: TimeAxis, overlay: &Html) -> Html {
    let outlines = stack_layers(&chart.layers, axis.steps);
    let peak = outlines.iter().flatten().flatten().copied().reduce(f64::max);
    let (min_interval, summary_name) = match chart.quantity {
        ChartQuantity::Continuous => (0.001, "average"),
        ChartQuantity::NodeCount => (1.0, "minimum"),
        ChartQuantity::Load => (1.0, "maximum"),
    };
    let highest =
        chart.thresholds.iter().map(|threshold| threshold.value).fold(peak.unwrap_or(0.0), f64::max);
    let ticks = value_ticks(highest, min_interval);
    let top = ticks.last().copied().unwrap_or(1.0);

    let summaries = summarize_periods(chart, axis);
    let description = match peak {
        Some(_) => format!("{}, up to {}. The table below has the values.", chart.title, format_value(peak)),
        None => format!("{}: no data for this period", chart.title),
    };

    // Each area reaches down to zero, so the highest is drawn first. Lines are drawn last.
    let mut drawn: Vec<(&ChartLayer, &Vec<Option<f64>>)> = chart.layers.iter().zip(&outlines).rev().collect();
    drawn.sort_by_key(|(layer, _)| layer.shape == ChartShape::Line);

    html! {
        div.graph id=(chart.id) data-start=(axis.start_secs) data-step=(axis.step_secs) {
            h3 { (chart.title) }
            svg.graph-plot role="img" tabindex="0" aria-label=(description) {
                @for tick in &ticks {
                    @let y = format_height(*tick, top);
                    line.graph-grid x2="100%" y1=(y) y2=(y) {}
                    text.graph-y x="-6" y=(y) dy="4" { (format_tick(*tick)) }
                }
                @for tick in axis.ticks() {
                    line.graph-grid x1=(tick.x) x2=(tick.x) y2="100%" {}
                    text.graph-x.graph-minor[tick.is_minor] x=(tick.x) y="100%" dy="18" { (tick.label) }
                }
                svg.graph-data viewBox={ "0 0 " (axis.steps) " " (PLOT_HEIGHT) } preserveAspectRatio="none" {
                    @for (layer, outline) in drawn {
                        @let shape = if layer.shape == ChartShape::Area { "graph-area" } else { "graph-line" };
                        path class={ (shape) " " (layer.color) } d=(trace_outline(outline, top, layer.shape)) {}
                    }
                }
                (render_thresholds(&chart.thresholds, top))
                @if peak.is_none() { text.graph-x x="50%" y="42%" { "No data for this period" } }
                g.graph-periods {
                    @for (steps, values) in &summaries {
                        rect x=(axis.format_position(steps.start as f64)) width=(axis.format_position(steps.len() as f64)) height="100%" {
                            title {
                                (axis.format_period(steps)) " (" (summary_name) ")"
                                @for (layer, value) in chart.layers.iter().zip(values) { "\n" (layer.label) ": " (value) }
                            }
                        }
                    }
                }
                (overlay)
            }
            (render_legend(chart))
            details.graph-table {
                summary { "Table" }
                div.graph-scroll tabindex="0" role="group" aria-label=(chart.title) { table {
                    caption { (chart.title) ": " (summary_name) " of each period" }
                    thead { tr { th scope="col" { "Period (UTC)" } @for layer in &chart.layers { th scope="col" { (layer.label) } } } }
                    tbody {
                        @for (steps, values) in summaries.iter().rev() {
                            tr { th scope="row" { (axis.format_period(steps)) } @for value in values { td { (value) } } }
                        }
                    }
                } }
            }
        }
    }
}

/// Renders `values` as a small line without axes. `description` is its text alternative.
pub(super) fn render_sparkline(
    values: &[Option<f64>],
    thresholds: &[ChartThreshold],
    description: &str,
) -> Html {
    let limits = thresholds.iter().map(|threshold| threshold.value);
    let top = values.iter().flatten().copied().chain(limits).fold(1.0, f64::max);
    html! {
        svg.sparkline role="img" aria-label=(description) {
            title { (description) }
            (render_thresholds(thresholds, top))
            svg viewBox={ "0 0 " (values.len()) " " (PLOT_HEIGHT) } preserveAspectRatio="none" {
                path.graph-line.graph-accent d=(trace_outline(values, top, ChartShape::Line)) {}
            }
        }
    }
}

fn render_thresholds(thresholds: &[ChartThreshold], top: f64) -> Html {
    html! {
        @for threshold in thresholds {
            @let y = format_height(threshold.value, top);
            line class={ "graph-threshold " (threshold.color) } x2="100%" y1=(y) y2=(y) {}
        }
    }
}

/// Returns the vertical position of `value` in a plot whose upper edge has the value `top`.
fn format_height(value: f64, top: f64) -> String {
    format!("{:.1}%", 100.0 * (1.0 - value / top).max(0.0))
}

/// Renders the legend of a graph, with the latest value of each time series. It also carries all values for
/// the cursor of `graphs.js`.
fn render_legend(chart: &ChartSpec) -> Html {
    html! {
        ul.graph-legend {
            @for layer in &chart.layers {
                li data-values=(layer.join_values()) {
                    span class={ "graph-key " (layer.color) @if layer.shape == ChartShape::Line { " graph-thin" } } {}
                    @if let Some(link) = &layer.link { a.graph-name href=(link) { (layer.label) } }
                    @else { span.graph-name { (layer.label) } }
                    " " b { (format_value(layer.latest_value())) }
                }
            }
            @for threshold in &chart.thresholds {
                li { span class={ "graph-key graph-dashed " (threshold.color) } {} (threshold.label) " " (format_plain(threshold.value)) "%" }
            }
        }
    }
}

/// Divides the time axis into [`SUMMARY_PERIODS`] periods, and returns for each one with data its steps and
/// each layer's formatted summary.
fn summarize_periods(chart: &ChartSpec, axis: TimeAxis) -> Vec<(Range<usize>, Vec<String>)> {
    let summarize = |period: usize| {
        let steps = period * axis.steps / SUMMARY_PERIODS..(period + 1) * axis.steps / SUMMARY_PERIODS;
        let values: Vec<Option<f64>> =
            chart.layers.iter().map(|layer| layer.summarize(steps.clone(), chart.quantity)).collect();
        let has_data = values.iter().any(Option::is_some);
        has_data.then(|| (steps, values.into_iter().map(format_value).collect::<Vec<String>>()))
    };
    (0..SUMMARY_PERIODS).filter_map(summarize).collect()
}

/// Returns each layer's height in each step: for a line its value, and for an area its value plus those of
/// the areas before it. `None` is a gap.
fn stack_layers(layers: &[ChartLayer], steps: usize) -> Vec<Vec<Option<f64>>> {
    let mut totals = vec![0.0_f64; steps];
    let mut outlines = Vec::new();
    for layer in layers {
        let mut outline = layer.values.clone();
        if layer.shape == ChartShape::Area {
            for (value, total) in outline.iter_mut().zip(&mut totals) {
                *total += value.unwrap_or(0.0);
                *value = value.and(Some(*total));
            }
        }
        outlines.push(outline);
    }
    outlines
}

/// Returns the SVG path for `values` in a plot whose upper edge has the value `top`. Each value is a
/// horizontal segment one step wide, and the path breaks at every gap. An area is closed along zero.
fn trace_outline(values: &[Option<f64>], top: f64, shape: ChartShape) -> String {
    let scale = |value: f64| (PLOT_HEIGHT * (1.0 - value / top)).round() as u32;
    let heights: Vec<Option<u32>> = values.iter().map(|value| value.map(scale)).collect();
    let mut path = String::new();
    let mut x = 0;
    for stretch in heights.chunk_by(|a, b| a.is_some() == b.is_some()) {
        if let Some(first_y) = stretch[0] {
            let start_y = if shape == ChartShape::Area { PLOT_HEIGHT as u32 } else { first_y };
            let _ = write!(path, "M{x} {start_y}");
            for level in stretch.chunk_by(|a, b| a == b) {
                let _ = write!(path, "V{}h{}", level[0].unwrap_or(first_y), level.len());
            }
            if shape == ChartShape::Area {
                let _ = write!(path, "V{start_y}z");
            }
        }
        x += stretch.len();
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gap_breaks_the_path_and_zero_does_not() {
        let values = [None, Some(5.0), Some(5.0), Some(0.0), None, None, Some(10.0)];
        assert_eq!(trace_outline(&values, 10.0, ChartShape::Line), "M1 250V250h2V500h1M6 0V0h1");
        assert_eq!(trace_outline(&values, 10.0, ChartShape::Area), "M1 500V250h2V500h1V500zM6 500V0h1V500z");
    }

    #[test]
    fn areas_are_stacked_and_lines_are_not() {
        let layer = |shape, value| ChartLayer {
            label: String::new(),
            color: String::new(),
            shape,
            link: None,
            values: vec![Some(value), None],
            current: None,
        };
        let layers =
            [layer(ChartShape::Area, 1.0), layer(ChartShape::Line, 7.0), layer(ChartShape::Area, 2.0)];
        assert_eq!(stack_layers(&layers, 2), [[Some(1.0), None], [Some(7.0), None], [Some(3.0), None]]);
    }
}
