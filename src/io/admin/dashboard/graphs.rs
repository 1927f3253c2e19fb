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

use maud::{Markup, html};

pub(super) use self::marks::is_override_of;
pub(super) use self::timeline::{render_cluster_timeline, render_node_timeline};

use self::axes::TimeAxis;
use self::chart::render_chart;
use super::format::format_duration;
use super::{DashboardData, DashboardParams, render_heading};
use crate::admin::backend::AdminBackend;
use crate::admin::error::AdminError;
use steerdns_core::observability::history::activity::ActivityIndex;
use steerdns_core::observability::series::store::{SeriesRange, SeriesStore};
use steerdns_core::observability::series::view::{ClusterSeries, SeriesRequest, SeriesView};
use steerdns_core::observability::status::ClusterStatus;

/// A period that the graphs can show.
#[derive(Clone, Copy, PartialEq)]
enum GraphPeriod {
    /// The end of [`SeriesRange::Hour`], in which an outage of two minutes is a sliver.
    QuarterHour,
    Whole(SeriesRange),
}

impl GraphPeriod {
    /// All periods, each with its value of the `range` query parameter and its label.
    const ALL: [(GraphPeriod, &str, &str); 4] = [
        (GraphPeriod::QuarterHour, "15m", "15 min"),
        (GraphPeriod::Whole(SeriesRange::Hour), "hour", "Hour"),
        (GraphPeriod::Whole(SeriesRange::Day), "day", "Day"),
        (GraphPeriod::Whole(SeriesRange::Week), "week", "Week"),
    ];

    fn from_params(params: &DashboardParams) -> GraphPeriod {
        let selected = GraphPeriod::ALL.into_iter().find(|(_, name, _)| *name == params.get("range"));
        selected.map_or(GraphPeriod::Whole(SeriesRange::default()), |(period, ..)| period)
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
    /// An unknown period selects the last hour, and an unknown cluster selects all. Reads the disk.
    pub(crate) fn collect(
        backend: &dyn AdminBackend,
        params: &DashboardParams,
    ) -> Result<RecordedData, AdminError> {
        let (range, steps) = match GraphPeriod::from_params(params) {
            GraphPeriod::QuarterHour => (SeriesRange::Hour, SeriesRange::Hour.point_count() / 4),
            GraphPeriod::Whole(range) => (range, range.point_count()),
        };
        let cluster = Some(params.get("cluster")).filter(|name| !name.is_empty()).map(str::to_owned);
        let mut series = backend
            .series(&SeriesRequest { range, cluster })
            .or_else(|_| backend.series(&SeriesRequest { range, cluster: None }))?;
        series.keep_last(steps);
        Ok(RecordedData { series, activity: backend.activity().map_err(|error| error.message) })
    }

    fn find_cluster(&self, name: &str) -> Option<&ClusterSeries> {
        self.series.clusters.iter().find(|series| *series.cluster == *name)
    }
}

pub(super) fn render_graphs(data: &DashboardData, cluster: Option<&ClusterStatus>) -> Markup {
    let view = &data.recorded.series;
    let (axis, selected) = (TimeAxis::from_view(view), GraphPeriod::from_params(&data.params));
    let length = if selected == GraphPeriod::QuarterHour { "15 minutes" } else { view.range.name() };
    let (answers, others) = match cluster {
        Some(cluster) => panels::build_cluster_charts(data, &cluster.cluster),
        None => panels::build_server_charts(data),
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
            (render_chart(&answers, axis, &marks::render_chart_marks(data, cluster)))
            (timeline::render_timelines(data, cluster))
            div.graph-row {
                @for chart in &others { (render_chart(chart, axis, &html! {})) }
            }
        }
    }
}
