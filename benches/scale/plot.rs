//! Renders the scale benchmark as one SVG with three log-log plots.

use std::fmt::Write as _;

/// The measurements for one configuration.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DataPoint {
    /// The configuration's size as a fraction of the largest on its axis.
    pub(crate) relative_size: f64,
    /// The measured values, one per panel.
    pub(crate) values: [f64; 3],
}

/// The measurements for one axis, drawn as a line in each panel.
#[derive(Debug)]
pub(crate) struct DataSeries {
    pub(crate) label: String,
    pub(crate) points: Vec<DataPoint>,
}

const PANEL_TITLES: [&str; 3] = ["load, s", "resident, MB", "ns per answer"];
/// Colors that most people can tell apart. In black and white, their order distinguishes them.
const COLORS: [&str; 6] = ["#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#000000"];
const PANEL_SIZE: f64 = 210.0;
const PANEL_GAP: f64 = 70.0;
const TOP_MARGIN: f64 = 30.0;
/// The range of the x axis, in powers of ten.
const DECADES: f64 = 3.0;

/// Renders all panels and the legend as an SVG document.
pub(crate) fn render_svg(lines: &[DataSeries]) -> String {
    let width = PANEL_GAP + PANEL_TITLES.len() as f64 * (PANEL_SIZE + PANEL_GAP);
    let height = TOP_MARGIN + PANEL_SIZE + 60.0 + 16.0 * lines.len().div_ceil(3) as f64;
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {width} {height}' font-family='sans-serif' font-size='11'>\n\
         <rect width='100%' height='100%' fill='white'/>\n"
    );
    for (panel, title) in PANEL_TITLES.into_iter().enumerate() {
        draw_panel(&mut svg, panel, title, lines);
    }
    for (i, (line, color)) in lines.iter().zip(COLORS).enumerate() {
        let (x, y) = (
            PANEL_GAP + (i % 3) as f64 * (PANEL_SIZE + PANEL_GAP),
            TOP_MARGIN + PANEL_SIZE + 60.0 + 16.0 * (i / 3) as f64,
        );
        push_line(&mut svg, format_args!("<path d='M{x:.0} {y:.0}h20' stroke='{color}' stroke-width='2'/>"));
        push_line(
            &mut svg,
            format_args!("<text x='{:.0}' y='{:.0}'>{}</text>", x + 26.0, y + 4.0, line.label),
        );
    }
    svg.push_str("</svg>\n");
    svg
}

/// Appends the plot with index `panel` to `svg`, with its title, frame, grid and lines.
fn draw_panel(svg: &mut String, panel: usize, title: &str, lines: &[DataSeries]) {
    let left = PANEL_GAP + panel as f64 * (PANEL_SIZE + PANEL_GAP);
    let logs = lines.iter().flat_map(|line| &line.points).map(|point| point.values[panel].log10());
    let (low, high) =
        logs.fold((f64::MAX, f64::MIN), |(low, high), log| (low.min(log.floor()), high.max(log.ceil())));
    let x = |relative_size: f64| left + PANEL_SIZE * (1.0 + relative_size.log10() / DECADES);
    let y = |value: f64| TOP_MARGIN + PANEL_SIZE * (high - value.log10()) / (high - low).max(1.0);
    push_line(svg, format_args!("<text x='{left:.0}' y='18' font-weight='bold'>{title}</text>"));
    push_line(
        svg,
        format_args!(
            "<rect x='{left}' y='{TOP_MARGIN}' width='{PANEL_SIZE}' height='{PANEL_SIZE}' fill='none' stroke='#999'/>"
        ),
    );
    for decade in low as i32..=high as i32 {
        let (value, grid_y) = (10f64.powi(decade), y(10f64.powi(decade)));
        push_line(svg, format_args!("<path d='M{left} {grid_y:.1}h{PANEL_SIZE}' stroke='#ddd'/>"));
        push_line(
            svg,
            format_args!(
                "<text x='{:.0}' y='{:.0}' text-anchor='end'>{value}</text>",
                left - 5.0,
                grid_y + 4.0
            ),
        );
    }
    for (relative_size, label) in [(1e-3, "1/1000"), (1e-2, "1/100"), (1e-1, "1/10"), (1.0, "all")] {
        let (tick_x, tick_y) = (x(relative_size), TOP_MARGIN + PANEL_SIZE + 16.0);
        push_line(
            svg,
            format_args!("<text x='{tick_x:.0}' y='{tick_y:.0}' text-anchor='middle'>{label}</text>"),
        );
    }
    for (line, color) in lines.iter().zip(COLORS) {
        let format_point =
            |point: &DataPoint| format!("{:.1},{:.1}", x(point.relative_size), y(point.values[panel]));
        let points: Vec<String> = line.points.iter().map(format_point).collect();
        push_line(
            svg,
            format_args!(
                "<polyline points='{}' fill='none' stroke='{color}' stroke-width='2'/>",
                points.join(" ")
            ),
        );
    }
}

fn push_line(text: &mut String, line: std::fmt::Arguments<'_>) {
    writeln!(text, "{line}").expect("a String takes everything");
}
