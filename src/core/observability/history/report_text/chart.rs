//! Lays out the incident report's timeline chart.

use std::collections::{BTreeMap, BTreeSet};

use super::{ReportSectionBuilder, format_count};
use crate::observability::alert::notification::AlertEvent;
use crate::observability::history::document::{
    ReportChart, ReportChartLane, ReportChartStep, ReportLaneKind,
};
use crate::observability::history::period::{WallTime, round_step_ms};
use crate::observability::history::report::NodeFailure;

/// The horizontal resolution, which limits the number of shapes in each part of the chart.
const CHART_COLUMNS: usize = 500;
/// The maximum number of lanes for clusters. The last one combines the clusters that do not fit.
const MAX_CLUSTER_LANES: usize = 8;
/// The maximum number of labels on the time axis, which is as many as fit on a phone.
const MAX_TIME_TICKS: u64 = 5;
const DAY_MS: u64 = 86_400_000;
/// The possible tops of the vertical axis, as shares. Half of each is a round percentage too.
const AXIS_TOP_SHARES: [f64; 7] = [0.01, 0.04, 0.1, 0.2, 0.4, 0.6, 0.8];

/// The time range that a chart shows, in Unix milliseconds. It is never empty.
#[derive(Clone, Copy)]
struct ChartTimeRange {
    since_ms: u64,
    until_ms: u64,
}

impl ChartTimeRange {
    fn position(self, ms: u64) -> f64 {
        (ms.clamp(self.since_ms, self.until_ms) - self.since_ms) as f64
            / (self.until_ms - self.since_ms) as f64
    }

    /// Builds a lane with a bar for each of `spans` (a start and an end) within this range. Joins bars that
    /// touch.
    fn build_lane(
        self,
        label: String,
        kind: ReportLaneKind,
        spans: impl Iterator<Item = (WallTime, WallTime)>,
    ) -> ReportChartLane {
        let visible = spans.filter(|(since, until)| since.0 <= self.until_ms && until.0 >= self.since_ms);
        let mut bars: Vec<(f64, f64)> = Vec::new();
        for (since, until) in visible.collect::<BTreeSet<_>>() {
            let left = self.position(since.0);
            let right = self.position(until.0.max(since.0));
            match bars.last_mut().filter(|last| left - last.1 < 1.0 / CHART_COLUMNS as f64) {
                Some(last) => last.1 = last.1.max(right),
                None => bars.push((left, right)),
            }
        }
        ReportChartLane { label, kind, bars }
    }
}

impl ReportSectionBuilder<'_> {
    /// The chart covers the incident and not the whole period, and is `None` without an incident.
    pub(super) fn build_chart(&self) -> Option<ReportChart> {
        let report = self.report;
        let traffic = &self.report.summary.traffic;
        let since = report.summary.since?.max(report.since);
        let until = report.summary.until?;
        let margin_ms = (until.0.saturating_sub(since.0) / 20).max(1000);
        let since_ms = since.0.saturating_sub(margin_ms).max(report.since.0);
        let until_ms = until.0.saturating_add(margin_ms).min(report.until.0);
        let range = (since_ms < until_ms).then_some(ChartTimeRange { since_ms, until_ms })?;

        let steps = traffic.split_into_intervals(CHART_COLUMNS).into_iter().map(|interval| ReportChartStep {
            left: range.position(interval.since_ms),
            right: range.position(interval.until_ms),
            affected_share: interval.peak_share,
            failed_share: interval.failed_peak_share,
        });
        let changes = report.changes.iter().map(|change| (change.at, change.at));
        let fired = report.alerts.iter().filter(|alert| alert.content.event == AlertEvent::Fired);
        let gaps = report.gaps.iter().map(|gap| (gap.since, gap.until));

        let mut lanes = self.cluster_lanes(range);
        lanes.extend([
            range.build_lane("Changes".into(), ReportLaneKind::Events, changes),
            range.build_lane(
                "Alerts fired".into(),
                ReportLaneKind::Events,
                fired.map(|alert| (alert.at, alert.at)),
            ),
            range.build_lane("Data gaps".into(), ReportLaneKind::Gaps, gaps),
        ]);
        lanes.retain(|lane| !lane.bars.is_empty());

        Some(ReportChart {
            share_label: format!("Share of {}", traffic.basis.label()),
            top_share: AXIS_TOP_SHARES.into_iter().find(|top| *top >= traffic.peak_share).unwrap_or(1.0),
            steps: steps.collect(),
            lanes,
            time_label: format!(
                "{} to {} {}",
                self.format_date_time(WallTime(since_ms)),
                self.format_time(WallTime(until_ms)),
                self.format_zone()
            ),
            ticks: self.time_ticks(range),
        })
    }

    /// Builds a lane for each cluster that had nodes down, in the order of their first failures. If there are
    /// too many, the last share one.
    fn cluster_lanes(&self, range: ChartTimeRange) -> Vec<ReportChartLane> {
        let mut by_cluster: BTreeMap<&str, Vec<&NodeFailure>> = BTreeMap::new();
        for failure in self.report.failures_of(&self.report.summary) {
            by_cluster.entry(&failure.cluster).or_default().push(failure);
        }
        let mut clusters: Vec<(String, Vec<&NodeFailure>)> =
            by_cluster.into_iter().map(|(name, failures)| (name.to_owned(), failures)).collect();
        clusters.sort_by_key(|(_, failures)| failures[0].since);
        if clusters.len() > MAX_CLUSTER_LANES {
            let others = clusters.split_off(MAX_CLUSTER_LANES - 1);
            let name = format_count(others.len(), "other cluster");
            clusters.push((name, others.into_iter().flat_map(|(_, failures)| failures).collect()));
        }
        let lanes = clusters.into_iter().map(|(name, failures)| {
            let nodes: BTreeSet<_> = failures.iter().map(|failure| failure.machine()).collect();
            let spans = failures.iter().map(|failure| (failure.since, failure.until));
            let label = format!("{name}: {} down", format_count(nodes.len(), "node"));
            range.build_lane(label, ReportLaneKind::Failures, spans)
        });
        lanes.collect()
    }

    /// Returns the position and the label of each mark on the time axis. The marks are at round times in the
    /// report's time zone, and those at midnight show the date.
    fn time_ticks(&self, range: ChartTimeRange) -> Vec<(f64, String)> {
        let min_step_ms = (range.until_ms - range.since_ms) / MAX_TIME_TICKS + 1;

        let step_ms = round_step_ms(min_step_ms);
        let local_ms = |ms: u64| ms.saturating_add_signed(self.utc_offset_secs * 1000);
        let first_ms =
            range.since_ms.saturating_add((step_ms - local_ms(range.since_ms) % step_ms) % step_ms);
        let times = (0..MAX_TIME_TICKS).map(|index| first_ms.saturating_add(index * step_ms));
        let ticks = times.filter(|ms| *ms <= range.until_ms).map(|ms| {
            // These are parts of `2027-01-10 03:00:07`.
            let part = match (step_ms, local_ms(ms) % DAY_MS) {
                (..60_000, _) => 11..19,
                (_, 0) => 5..10,
                _ => 11..16,
            };
            let date_time = self.format_date_time(WallTime(ms));
            (range.position(ms), date_time.get(part).unwrap_or_default().to_owned())
        });
        ticks.collect()
    }
}
