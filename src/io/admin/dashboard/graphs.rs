//! Renders the dashboard's graphs and health timelines as SVG, so that they need no JavaScript. `graphs.js`
//! only adds a cursor that shows the values of each step.
//!
//! ```text
//! /series --> panels: what each graph shows --> chart: plot, legend and table <-- axes
//!        \--> timeline: health strips <-- /history --> marks: reloads, overrides and starts
//! ```

mod axes;
mod chart;
mod marks;
mod panels;
mod timeline;

use std::sync::Arc;
use std::time::Duration;

use maud::{Html, html};

pub(super) use self::marks::is_override_of;
pub(super) use self::timeline::{render_cluster_timeline, render_node_timeline};

use self::axes::TimeAxis;
use self::chart::{render_chart, render_sparkline};
use super::format::format_duration;
use super::{DashboardData, DashboardParams, render_heading};
use crate::admin::backend::AdminBackend;
use crate::admin::error::AdminError;
use steerdns_core::observability::history::activity::ActivityIndex;
use steerdns_core::observability::series::store::{SeriesRange, SeriesStore};
use steerdns_core::observability::series::view::{ClusterSeries, SeriesRequest, SeriesView};
use steerdns_core::observability::status::ClusterStatus;

/// The shortest automatic period, two minutes, so that the first samples are not stretched across the graph.
const MIN_AUTO_STEPS: usize = 12;
/// The maximum number of points in a table row's line of load. Beyond that, neighboring steps are combined.
const MAX_SPARKLINE_POINTS: usize = 60;

/// A period that the graphs can show.
#[derive(Clone, Copy, PartialEq)]
enum GraphPeriod {
    /// [`SeriesRange::Hour`] from its first sample, which may precede a restart.
    Auto,
    /// The end of [`SeriesRange::Hour`], in which an outage of two minutes is a sliver.
    QuarterHour,
    Whole(SeriesRange),
}

impl GraphPeriod {
    /// All periods, each with its value of the `range` query parameter and its label.
    const ALL: [(GraphPeriod, &str, &str); 5] = [
        (GraphPeriod::Auto, "", "Auto"),
        (GraphPeriod::QuarterHour, "15m", "15 min"),
        (GraphPeriod::Whole(SeriesRange::Hour), "hour", "Hour"),
        (GraphPeriod::Whole(SeriesRange::Day), "day", "Day"),
        (GraphPeriod::Whole(SeriesRange::Week), "week", "Week"),
    ];

    fn from_params(params: &DashboardParams) -> GraphPeriod {
        let selected = GraphPeriod::ALL.into_iter().find(|(_, name, _)| *name == params.get("range"));
        selected.map_or(GraphPeriod::Auto, |(period, ..)| period)
    }

    fn range(self) -> SeriesRange {
        match self {
            GraphPeriod::Auto | GraphPeriod::QuarterHour => SeriesRange::Hour,
            GraphPeriod::Whole(range) => range,
        }
    }

    /// Returns how many of the last steps of `view`, which covers the whole range, are shown.
    fn count_steps(self, view: &SeriesView) -> usize {
        let steps = view.answers_per_s.iter();
        match self {
            GraphPeriod::Auto => steps.skip_while(|rate| rate.is_none()).count().max(MIN_AUTO_STEPS),
            GraphPeriod::QuarterHour => steps.len() / 4,
            GraphPeriod::Whole(_) => steps.len(),
        }
    }
}

/// What the server has recorded about the past, for the dashboard's graphs, timelines and event list.
#[derive(Debug)]
pub struct RecordedData {
    /// The time series for the selected period.
    pub series: SeriesView,
    /// The events and node outages in the history on disk, or why it cannot be read.
    pub activity: Result<Arc<ActivityIndex>, String>,
}

impl Default for RecordedData {
    fn default() -> RecordedData {
        let series = SeriesView::new(&SeriesStore::default(), &SeriesRequest::default(), Duration::ZERO);
        RecordedData { series, activity: Ok(Arc::default()) }
    }
}

impl RecordedData {
    /// An unknown period selects the automatic one, and an unknown cluster selects all. Reads the disk.
    pub(crate) fn collect(
        backend: &dyn AdminBackend,
        params: &DashboardParams,
    ) -> Result<RecordedData, AdminError> {
        let period = GraphPeriod::from_params(params);
        let range = period.range();
        let cluster = Some(params.get("cluster")).filter(|name| !name.is_empty()).map(str::to_owned);
        let mut series = backend
            .series(&SeriesRequest { range, cluster })
            .or_else(|_| backend.series(&SeriesRequest { range, cluster: None }))?;
        series.keep_last(period.count_steps(&series));
        Ok(RecordedData { series, activity: backend.activity().map_err(|error| error.message) })
    }

    fn find_cluster(&self, name: &str) -> Option<&ClusterSeries> {
        self.series.clusters.iter().find(|series| *series.cluster == *name)
    }
}

pub(super) fn render_graphs(data: &DashboardData, cluster: Option<&ClusterStatus>) -> Html {
    let view = &data.recorded.series;
    let axis = TimeAxis::from_view(view);
    let selected = GraphPeriod::from_params(&data.params);
    let length = if axis.steps < view.range.point_count() {
        format_duration(axis.steps as u64 * view.step_s)
    } else {
        view.range.name().to_owned()
    };
    let (answers, others) = match cluster {
        Some(cluster) => panels::build_cluster_charts(data, &cluster.cluster),
        None => panels::build_server_charts(data),
    };
    let load = match cluster {
        Some(cluster) => panels::build_cluster_load_chart(data, cluster),
        None => panels::build_server_load_chart(data),
    };
    let filter = cluster.map_or_else(String::new, |cluster| format!("&cluster={}", cluster.cluster));

    html! {
        section #graphs {
            div.graph-head {
                (render_heading("Traffic and health", &format!("/series?range={}{filter}", view.range.name())))
                p.small { "Last " (length) " in steps of " (format_duration(view.step_s)) ", times in UTC" }
                nav.graph-ranges aria-label="Period of the graphs" {
                    @for (period, name, label) in GraphPeriod::ALL {
                        a data-view href={ (data.params.url_with(&[("range", name)])) "#graphs" }
                            aria-current=[(period == selected).then_some("true")] { (label) }
                    }
                }
            }
            @if let Some(load) = &load { (render_chart(load, axis, &html! {})) }
            (render_chart(&answers, axis, &marks::render_chart_marks(data, cluster)))
            (timeline::render_timelines(data, cluster))
            div.graph-row {
                @for chart in &others { (render_chart(chart, axis, &html! {})) }
            }
        }
    }
}

/// Renders how the load of `cluster` developed, for its row. Renders nothing if it stayed below all thresholds.
pub(super) fn render_load_history(data: &DashboardData, cluster: &ClusterStatus) -> Html {
    let Some(series) = data.recorded.find_cluster(&cluster.cluster) else { return html! {} };
    let mut thresholds = panels::list_load_thresholds(&data.status);
    let peak = f64::from((100.0 * panels::find_peak(&series.load)).round());
    if thresholds.iter().all(|threshold| peak < threshold.value) {
        return html! {};
    }

    let mut percents = Vec::new();
    for steps in series.load.chunks(series.load.len().div_ceil(MAX_SPARKLINE_POINTS).max(1)) {
        let highest = steps.iter().flatten().copied().reduce(f32::max);
        percents.push(highest.map(|load| 100.0 * f64::from(load)));
    }
    let description = format!("Load of {}: up to {peak}%", cluster.cluster);
    render_sparkline(&percents, thresholds.pop().as_slice(), &description)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `recorded` lists the steps that have data, of the hour's 360.
    fn count_shown_steps(query: &str, recorded: impl Iterator<Item = usize>) -> usize {
        let mut view = RecordedData::default().series;
        for step in recorded {
            view.answers_per_s[step] = Some(0.0);
        }
        GraphPeriod::from_params(&DashboardParams::parse(query)).count_steps(&view)
    }

    #[test]
    fn default_period_grows_with_the_data_from_two_minutes_to_an_hour() {
        let shown = [0_usize, 1, 12, 13, 200, 360].map(|count| count_shown_steps("", 360 - count..360));
        assert_eq!(shown, [12, 12, 12, 13, 200, 360]);
    }

    #[test]
    fn default_period_includes_the_data_from_before_a_restart() {
        assert_eq!(count_shown_steps("", (100..200).chain(358..360)), 260);
        assert_eq!(count_shown_steps("", 100..200), 260);
    }

    #[test]
    fn selected_period_does_not_depend_on_the_data() {
        for first in [0, 359] {
            assert_eq!(count_shown_steps("range=15m", first..360), 90);
            assert_eq!(count_shown_steps("range=hour", first..360), 360);
        }
    }
}
