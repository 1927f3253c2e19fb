//! Turns an [`IncidentReport`] into the summary, chart and tables of a postmortem document.

mod alerts;
mod changes;
mod chart;
mod events;
mod shifts;
mod summary;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::document::{ReportDocument, ReportRow, ReportSection};
use super::entry::TrafficShiftKey;
use super::period::WallTime;
use super::report::{IncidentReport, NodeFailure};
use crate::authority::impact::displaced::DisplacementReason;
use crate::authority::impact::text::format_percent;
use crate::base::text::{format_count, format_time_span, join_truncated};
use crate::base::time::format_rfc3339;
use crate::observability::shares::ClusterShareBasis;
use crate::steering::path_trouble::TroubleKind;

/// The maximum number of rows in a table. Nobody reads more in a meeting, and the JSON output has them all.
const MAX_TABLE_ROWS: usize = 200;
/// How many names a cell lists. The rest are only counted.
const MAX_NAMES_PER_CELL: usize = 4;
/// Failures in a cluster share a row if they start and end within this many ms of each other.
const FAILURE_MERGE_WINDOW_MS: u64 = 5000;

/// Times are shown `utc_offset_secs` ahead of UTC.
pub fn build_report_document(report: &IncidentReport, utc_offset_secs: i64) -> ReportDocument {
    let builder = ReportSectionBuilder { report, utc_offset_secs };
    let activity = [builder.alerts_section(), builder.changes_section(), builder.events_section()];
    // One paragraph replaces the empty sections. The summary covers those that are not in `activity`.
    let empty = activity.iter().filter(|section| section.rows.is_empty());
    let remarks = empty.flat_map(|section| section.remarks.clone()).collect();
    let incident = [
        builder.other_incidents_section(),
        builder.failures_section(),
        builder.traffic_shifts_section(),
        builder.paths_section(),
    ];
    let sections = incident.into_iter().chain(activity).chain([builder.gaps_section()]);

    // The summary is valid only outside the gaps.
    let warning = (!report.gaps.is_empty()).then(|| {
        format!(
            "This report is incomplete because the history recorded by {} has {}. See the last section for \
             details.",
            format_name_list(report.servers.iter().cloned().collect()),
            format_count(report.gaps.len(), "data gap")
        )
    });
    ReportDocument {
        title: format!(
            "Incident report ({} to {} {})",
            builder.format_date_time(report.since),
            builder.format_time(report.until),
            builder.format_zone()
        ),
        findings: warning.into_iter().chain(builder.describe_isolations()).collect(),
        summary: builder.summary_lines(),
        chart: builder.build_chart(),
        remarks,
        sections: sections.filter(|section| !section.rows.is_empty()).collect(),
    }
}

/// Groups items that have the same key, and that start and end within `within_ms` of the first item in the
/// group. `items` must be sorted by start time, and `key_and_span` returns an item's key, start and end.
fn group_similar<'s, T, Key: Ord>(
    items: &'s [T],
    within_ms: u64,
    key_and_span: impl Fn(&'s T) -> (Key, WallTime, WallTime),
) -> Vec<Vec<&'s T>> {
    let (mut groups, mut recent): (Vec<Vec<&T>>, BTreeMap<Key, Vec<usize>>) = Default::default();
    for item in items {
        let (key, since, until) = key_and_span(item);
        let recent = recent.entry(key).or_default();
        recent.retain(|index| key_and_span(groups[*index][0]).1.0.abs_diff(since.0) <= within_ms);
        match recent.iter().find(|index| key_and_span(groups[**index][0]).2.0.abs_diff(until.0) <= within_ms)
        {
            Some(index) => groups[*index].push(item),
            None => {
                recent.push(groups.len());
                groups.push(vec![item]);
            }
        }
    }
    groups
}

struct ReportSectionBuilder<'s> {
    report: &'s IncidentReport,
    utc_offset_secs: i64,
}

impl ReportSectionBuilder<'_> {
    /// Similar failures in a cluster share a row.
    fn failures_section(&self) -> ReportSection {
        let groups = group_similar(&self.report.failures, FAILURE_MERGE_WINDOW_MS, |failure| {
            (
                (&failure.cluster, failure.stayed, failure.optional, failure.ended),
                failure.since,
                failure.until,
            )
        });
        let rows = groups.iter().map(|group| {
            let first = group[0];
            let failures = || group.iter().copied();
            let until = failures().map(|failure| failure.until).max().unwrap_or(first.until);

            let max_by_field =
                |field: fn(&NodeFailure) -> Option<f64>| failures().filter_map(field).max_by(f64::total_cmp);
            let bound = failures().filter_map(|failure| failure.promise_s).min_by(f64::total_cmp);
            let is_late = failures().any(|failure| failure.late);
            let removal_time =
                match (max_by_field(|failure| failure.removal_s), max_by_field(|failure| failure.unseen_s)) {
                    _ if first.optional => "not applicable (optional check)".into(),
                    _ if first.stayed => "not removed".into(),
                    (Some(removal), Some(undetected)) => format!("{removal:.1} s ({undetected:.1} s)"),
                    (Some(removal), None) => format!("{removal:.1} s"),
                    (None, _) if failures().any(|failure| failure.out.is_some()) => {
                        "removed when marked down".into()
                    }
                    (None, _) => "not in rotation".into(),
                };

            let notes: BTreeSet<&str> =
                failures().flat_map(|failure| &failure.notes).map(String::as_str).collect();
            let cause = format!(
                "{}: {}",
                format_name_list(failures().map(|failure| failure.check.clone()).collect()),
                first.cause
            );
            let cells = vec![
                first.cluster.clone(),
                format_name_list(failures().map(|failure| failure.node.clone()).collect()),
                [cause.as_str()].into_iter().chain(notes).collect::<Vec<_>>().join("; "),
                removal_time,
                bound.map_or("-".into(), |bound| {
                    format!("{bound} s{}", if is_late { " (exceeded)" } else { "" })
                }),
                format_interval_length(first.since, until, first.ended),
            ];
            self.build_row(
                first.since,
                cells,
                failures().flat_map(|failure| &failure.servers),
                is_late || first.stayed,
            )
        });

        let columns = ["Cluster", "Nodes", "Cause", "Time to removal", "Detection target", "Downtime"];
        let mut section = self.build_section("Node failures", &columns, rows.collect(), "");
        let note = "Time to removal is measured from the first failed probe to the node's removal from rotation. \
     Values in parentheses are measured from the last successful probe instead. Neither includes time in which \
     a service failed open.";
        section.remarks.push(note.into());
        section
    }

    fn paths_section(&self) -> ReportSection {
        let rows = self.report.paths.iter().map(|path| {
            let cells = vec![
                path.clients.clone(),
                path.key.cluster.clone(),
                path.key.trouble.name().into(),
                if path.ended { self.format_time(path.until) } else { "not recorded".into() },
                format_interval_length(path.since, path.until, path.started && path.ended),
            ];
            self.build_row(path.since, cells, &path.servers, path.key.trouble == TroubleKind::Blocked)
        });
        self.build_section(
            "Network paths",
            &["Clients", "Cluster", "Status", "End", "Duration"],
            rows.collect(),
            "",
        )
    }

    /// Returns one sentence for each server.
    fn describe_isolations(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        for periods in self.report.isolations.chunk_by(|a, b| a.server == b.server) {
            let times = periods.iter().map(|period| {
                format!("{} to {}", self.format_time(period.since), self.format_time(period.until))
            });
            sentences.push(format!(
                "{} was isolated or cut off from its fleet ({}), so the failures and moves of that time are those \
                 that the other nameservers recorded.",
                periods[0].server,
                join_truncated(times, MAX_NAMES_PER_CELL)
            ));
        }
        sentences
    }

    fn gaps_section(&self) -> ReportSection {
        let rows = self.report.gaps.iter().map(|gap| {
            let cells = vec![format_duration_ms(gap.until.0 - gap.since.0), gap.why.clone()];
            self.build_row(gap.since, cells, [&gap.server], true)
        });
        self.build_section("Data gaps", &["Duration", "Reason"], rows.collect(), "")
    }

    /// Returns whether the report involves several servers, in which case each row must name the servers that
    /// logged it.
    fn has_multiple_servers(&self) -> bool {
        let servers = &self.report.servers;
        servers.len() > 1 || self.report.gaps.iter().any(|gap| !servers.contains(&gap.server))
    }

    /// Builds a row of the start time, `cells` and, if the report involves several, the `servers`.
    fn build_row<'n>(
        &self,
        since: WallTime,
        mut cells: Vec<String>,
        servers: impl IntoIterator<Item = &'n String>,
        is_severe: bool,
    ) -> ReportRow {
        cells.insert(0, self.format_time(since));
        cells.extend(
            self.has_multiple_servers().then(|| format_name_list(servers.into_iter().cloned().collect())),
        );
        ReportRow { cells, is_severe }
    }

    /// Builds a table of the incident report with at most [`MAX_TABLE_ROWS`] rows. If there are more, rows
    /// marked as severe are kept in preference to others. `empty_text` is the remark of an empty table.
    fn build_section(
        &self,
        title: &str,
        columns: &[&'static str],
        mut rows: Vec<ReportRow>,
        empty_text: &str,
    ) -> ReportSection {
        let count = rows.len();
        let severe = rows.iter().filter(|row| row.is_severe).count();
        let mut quota = [MAX_TABLE_ROWS.saturating_sub(severe), MAX_TABLE_ROWS];
        rows.retain(|row| {
            quota[usize::from(row.is_severe)]
                .checked_sub(1)
                .map(|remaining| quota[usize::from(row.is_severe)] = remaining)
                .is_some()
        });
        let remark = match count - rows.len() {
            0 => rows.is_empty().then(|| empty_text.to_owned()),
            more => Some(format!(
                "{} not shown. Select a shorter period, or use --format json for the full list.",
                format_count(more, "more row")
            )),
        };
        let servers = self.has_multiple_servers().then_some("Nameservers");
        let columns = ["Time"].into_iter().chain(columns.iter().copied()).chain(servers).collect();
        ReportSection { title: title.into(), columns, rows, remarks: remark.into_iter().collect() }
    }

    /// Formats the report's time zone: `UTC` or `UTC+07:00`.
    fn format_zone(&self) -> String {
        let sign = if self.utc_offset_secs < 0 { '-' } else { '+' };
        let minutes = self.utc_offset_secs.abs() / 60;
        if minutes == 0 { "UTC".into() } else { format!("UTC{sign}{:02}:{:02}", minutes / 60, minutes % 60) }
    }

    /// Formats a time in the report's time zone: `2027-01-10 03:00:07`.
    fn format_date_time(&self, time: WallTime) -> String {
        let shifted =
            format_rfc3339(Duration::from_millis(time.0.saturating_add_signed(self.utc_offset_secs * 1000)));
        shifted.split('.').next().unwrap_or_default().replacen('T', " ", 1)
    }

    /// Formats a time as `03:00:07`, and includes the date unless the whole period falls on that date.
    fn format_time(&self, timestamp: WallTime) -> String {
        let [full, since, until] = [timestamp, self.report.since, self.report.until]
            .map(|wall_time| self.format_date_time(wall_time));
        match full.split_once(' ') {
            Some((date, time)) if since.starts_with(date) && until.starts_with(date) => time.into(),
            _ => full,
        }
    }
}

/// Returns a phrase such as "sin was down".
fn describe_shift_cause(key: &TrafficShiftKey) -> String {
    let reason =
        if key.scaled_to_zero { "scaled to zero or starting up" } else { describe_skip_reason(key.why) };
    format!("{} was {reason}", key.from)
}

/// Returns a phrase to follow "the cluster was", such as "down".
fn describe_skip_reason(reason: DisplacementReason) -> &'static str {
    match reason {
        DisplacementReason::Down => "down",
        DisplacementReason::Drill => "in a simulated outage (drill)",
        DisplacementReason::Short => "below min_nodes",
        DisplacementReason::Unprobed => "not yet probed",
        DisplacementReason::Failing => "failing most probes",
        DisplacementReason::Override => "drained or forced down",
        DisplacementReason::HeldBack => "awaiting manual failback",
        DisplacementReason::SlowStart => "ramping up after recovery (slow start)",
        DisplacementReason::Waiting => "waiting for other clusters to recover",
        DisplacementReason::Load => "shedding load",
        DisplacementReason::Quality => "degraded by high latency or packet loss",
    }
}

/// Formats the time from `since` to `until`, adding "or longer" if the interval has not ended.
fn format_interval_length(since: WallTime, until: WallTime, has_ended: bool) -> String {
    format!(
        "{}{}",
        format_duration_ms(until.0.saturating_sub(since.0)),
        if has_ended { "" } else { " or longer" }
    )
}

/// Formats a duration, with tenths of a second below one minute: `2.5 s`, `3 min 20 s`.
fn format_duration_ms(ms: u64) -> String {
    if ms < 60_000 {
        format!("{:.1} s", ms as f64 / 1000.0)
    } else {
        format_time_span(Duration::from_millis(ms))
    }
}

/// Formats a duration in seconds for display: `2.5 s`, `3 min 20 s`.
fn format_secs(seconds: f64) -> String {
    format_duration_ms((seconds * 1000.0).round() as u64)
}

/// Formats a share with what it is a share of: `46.0% of queries`, `4.1% of address space`.
fn format_share(share: f64, basis: ClusterShareBasis) -> String {
    format!("{} of {}", format_percent(share), basis.label())
}

/// Lists the first few names and counts the rest: `a, b, c, d and 36 more`.
fn format_name_list(names: BTreeSet<String>) -> String {
    join_truncated(names, MAX_NAMES_PER_CELL)
}
