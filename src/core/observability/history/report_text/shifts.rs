//! The incident report's table of traffic shifts: periods in which clients did not get healthy nodes of
//! their preferred cluster.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    ReportSectionBuilder, describe_shift_cause, describe_skip_reason, format_name_list, format_secs,
    format_share,
};
use crate::authority::impact::displaced::DisplacementReason;
use crate::authority::impact::text::format_percent;
use crate::observability::history::document::{ReportRow, ReportSection};
use crate::observability::history::entry::{IdleCluster, TrafficShiftKey};
use crate::observability::history::report::TrafficShift;
use crate::observability::history::traffic_impact::{TrafficImpact, mean_added_ms, mean_countries};

/// Similar shifts share a row if one starts within this many ms of the end of the other.
const SHIFT_MERGE_GAP_MS: u64 = 60_000;
/// Shifts that last less than this many seconds in total are brief, and share a row with other brief ones.
const BRIEF_SHIFT_SECS: f64 = 10.0;
/// A shift is not brief if it lasts this fraction of the longest one, so a short incident keeps its details.
const BRIEF_SHIFT_FRACTION: f64 = 0.25;
/// The columns of the traffic shift table.
const SHIFT_COLUMNS: [&str; 9] = [
    "Duration",
    "From",
    "To",
    "Average share",
    "Peak share",
    "Top countries",
    "Added latency",
    "Reason",
    "Services",
];

impl ReportSectionBuilder<'_> {
    pub(super) fn traffic_shifts_section(&self) -> ReportSection {
        let shifts: Vec<&TrafficShift> = self.report.moves.iter().collect();
        let rows = self.traffic_shift_rows(&shifts);
        let mut section = self.build_section("Rerouted traffic", &SHIFT_COLUMNS, rows, "");
        let note = "A share of queries refers only to the nameservers in this report; others can differ widely. \
                    It is estimated from the queries that each cluster received before its clients moved, and \
                    a sample of them gives the destinations' shares and the countries. If too few queries were counted, \
                    all shares are of the client IP addresses of the most affected service. Clients receive a new \
                    DNS answer within one TTL.";
        let avoidable: Vec<_> = shifts.into_iter().filter(|shift| shift.key.idle.is_some()).collect();
        section.remarks.extend((!avoidable.is_empty()).then(|| {
            format!(
                "Clients were routed away from a closer cluster that was operational for a total of {}.",
                format_secs(total_duration_secs(&avoidable))
            )
        }));
        section.remarks.push(note.into());
        section
    }

    /// Builds the incident report's table rows for `shifts`, the periods in which clients did not get healthy
    /// nodes of their preferred cluster, in time order. Shifts share a row if they differ only in their
    /// services, repeat within a minute, belong to one slow start, or are brief.
    fn traffic_shift_rows(&self, shifts: &[&TrafficShift]) -> Vec<ReportRow> {
        let mut similar: BTreeMap<_, Vec<Vec<&TrafficShift>>> = BTreeMap::new();
        for shift in shifts {
            let key = &shift.key;
            let to = if key.why != DisplacementReason::SlowStart { key.to.as_ref() } else { None };
            similar.entry((&key.from, to, &key.gets, describe_reason(key))).or_default().push(vec![*shift]);
        }
        let groups = similar.into_values().flat_map(merge_adjacent_groups);
        let groups: Vec<_> = groups.map(|group| (total_duration_secs(&group), group)).collect();
        let longest_secs = groups.iter().map(|(seconds, _)| *seconds).fold(0.0, f64::max);
        let brief_secs = BRIEF_SHIFT_SECS.min(longest_secs * BRIEF_SHIFT_FRACTION);
        // Clients that got no healthy node never share a row with those that were only rerouted.
        let mut rows = Vec::new();
        let mut brief = [Vec::new(), Vec::new()];
        for (seconds, group) in groups {
            match seconds < brief_secs {
                true => brief[usize::from(group[0].key.is_failure())].push(group),
                false => rows.push(group),
            }
        }
        rows.extend(brief.into_iter().flat_map(merge_adjacent_groups));

        let size = |group: &[&TrafficShift]| group[0].query_share.unwrap_or(group[0].share);
        rows.sort_by(|a, b| a[0].since.cmp(&b[0].since).then(size(b).total_cmp(&size(a))));
        rows.iter().map(|group| self.traffic_shift_row(group)).collect()
    }

    /// Builds one row of the incident report's rerouting table for a `group` of traffic shifts (periods in
    /// which clients did not get healthy nodes of their preferred cluster), which must be non-empty and start
    /// with the earliest. The duration, shares of traffic,
    /// countries and latency all describe the group's clients within the report's period.
    fn traffic_shift_row(&self, group: &[&TrafficShift]) -> ReportRow {
        let keys = || group.iter().map(|shift| &shift.key);
        let phases: Vec<_> = group.iter().map(|shift| shift.as_phased()).collect();
        let impact = TrafficImpact::measure(&phases, &self.report.query_weights);

        let countries = mean_countries(&phases).into_iter();
        let countries: Vec<String> =
            countries.map(|(country, share)| format!("{country} {:.0}%", share * 100.0)).collect();
        let services = keys().flat_map(|key| &key.services).map(|name| name.trim_end_matches('.').to_owned());
        let services = format_name_list(services.collect());
        let types = format_name_list(keys().map(|key| key.rtype.clone()).collect());
        let others = if keys().any(|key| key.other_services > 0) { " and other services" } else { "" };

        let reasons: BTreeSet<Vec<String>> = keys().map(describe_reason).collect();
        // With their second clauses, several reasons would fill half a printed page.
        let (prefix, reasons) = match reasons.len() > 1 {
            true => {
                ("brief moves: ", reasons.iter().filter_map(|clauses| clauses.first().cloned()).collect())
            }
            false => ("", reasons.iter().map(|clauses| clauses.join("; ")).collect()),
        };
        let suffix = if group.iter().all(|shift| shift.ended) { "" } else { " or longer" };

        let cells = vec![
            format!("{}{suffix}", format_secs(impact.duration_s)),
            format_name_list(keys().map(|key| key.from.clone()).collect()),
            format_name_list(keys().map(describe_destination).collect()),
            format_share(impact.mean_share, impact.basis),
            format!("{} for {}", format_percent(impact.peak_share), format_secs(impact.peak_s)),
            countries.join(", "),
            mean_added_ms(&phases).map_or("-".into(), |ms| format!("{ms:+.0} ms")),
            format!("{prefix}{}", format_name_list(reasons)),
            format!("{services}{others} ({types})"),
        ];
        self.build_row(
            group[0].since.max(self.report.since),
            cells,
            group.iter().flat_map(|shift| &shift.servers),
            keys().any(|key| key.gets != "answered"),
        )
    }
}

/// Merges the groups that overlap or follow each other closely. The earliest shift comes first in each group,
/// in input and result.
fn merge_adjacent_groups(mut groups: Vec<Vec<&TrafficShift>>) -> Vec<Vec<&TrafficShift>> {
    groups.sort_by_key(|group| group[0].since);
    let mut merged: Vec<Vec<&TrafficShift>> = Vec::new();
    let mut until_ms = 0_u64;
    for group in groups {
        let is_adjacent = group[0].since.0 <= until_ms.saturating_add(SHIFT_MERGE_GAP_MS);
        until_ms = group.iter().map(|shift| shift.until.0).fold(until_ms, u64::max);
        match merged.last_mut().filter(|_| is_adjacent) {
            Some(last) => last.extend(group),
            None => merged.push(group),
        }
    }
    merged
}

/// Counts only time within the report's period, and overlapping times once.
fn total_duration_secs(shifts: &[&TrafficShift]) -> f64 {
    let phases: Vec<_> = shifts.iter().map(|shift| shift.as_phased()).collect();
    TrafficImpact::measure_address_space(&phases).duration_s
}

fn describe_destination(key: &TrafficShiftKey) -> String {
    match (&key.to, &*key.gets) {
        (Some(to), "answered") => to.clone(),
        (Some(to), _) => format!("unhealthy nodes in {to}"),
        (None, "nodata") => "other address family (NODATA)".into(),
        (None, _) => "no answer".into(),
    }
}

/// Returns the clauses of the "Reason" column, which also names any operational cluster that was skipped.
fn describe_reason(key: &TrafficShiftKey) -> Vec<String> {
    let idle = key.idle.iter().chain(key.unused.iter().filter(|unused| Some(*unused) != key.idle.as_ref()));
    let is_cause_idle = idle.clone().any(|idle| idle.cluster == key.from && idle.why == key.why);
    let cause = (!is_cause_idle).then(|| describe_shift_cause(key));
    cause.into_iter().chain(idle.map(describe_idle_cluster)).collect()
}

/// Returns a phrase such as "sin was operational but …".
fn describe_idle_cluster(idle: &IdleCluster) -> String {
    format!("{} was operational but {}", idle.cluster, describe_skip_reason(idle.why))
}
