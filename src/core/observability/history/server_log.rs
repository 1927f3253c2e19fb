//! Parses one server's history log, and derives its timeline for a period: outages, traffic shifts, and gaps
//! in the log.

use std::collections::BTreeMap;

use serde::Serialize;

use super::entry::{
    HISTORY_HEARTBEAT_INTERVAL, HistoryEntry, HistoryEvent, PathIncident, TargetOutage, TrafficShiftKey,
    TrafficShiftState,
};
use super::period::{ReportPeriod, WallTime};
use super::traffic_impact::ShiftPhase;
use crate::authority::impact::displaced::DisplacementReason;
use crate::base::time::duration_to_millis;
use crate::steering::path_trouble::PathKey;

/// How many consecutive [`HistoryEvent::Alive`] entries must be missing to count as a gap. A busy machine
/// writes them late.
const MISSED_HEARTBEATS_FOR_GAP: u64 = 3;
/// The clock is assumed to have been set back if an entry is older than its predecessor by more than this
/// many ms.
const CLOCK_STEP_BACK_MS: u64 = 2000;
/// Earlier releases recorded countries only at the start of a traffic shift. They are assumed to apply while
/// its share stays within this factor of the first one.
const SAME_CLIENTS_FACTOR: f64 = 2.0;

/// The history entries of one server, in the order in which it wrote them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServerLog {
    pub name: String,
    /// The entries, without [`HistoryEvent::Server`].
    pub entries: Vec<HistoryEntry>,
}

impl ServerLog {
    /// Parses history logs in JSON lines, which may come from several servers, into one log per server. Lines
    /// before the first [`HistoryEvent::Server`] are skipped, so input that is not a history yields no log.
    pub fn parse_all(lines: &[u8]) -> Vec<ServerLog> {
        let mut logs: Vec<ServerLog> = Vec::new();
        for line in lines.split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii().is_empty()) {
            let entry = serde_json::from_slice(line).unwrap_or_else(|_| {
                let last = logs.last().and_then(|log| log.entries.last());
                HistoryEntry { ms: last.map_or(0, |last| last.ms), event: HistoryEvent::Damaged }
            });
            match (entry.event, logs.last_mut()) {
                (HistoryEvent::Server { name }, Some(log)) if log.name == name => {}
                (HistoryEvent::Server { name }, _) => logs.push(ServerLog { name, entries: Vec::new() }),
                (event, Some(log)) => log.entries.push(HistoryEntry { ms: entry.ms, event }),
                (_, None) => {}
            }
        }
        logs
    }

    /// Puts all entries into one log named `name`, even those written under the server's earlier names.
    pub fn parse(name: &str, lines: &[u8]) -> ServerLog {
        let entries = ServerLog::parse_all(lines).into_iter().flat_map(|log| log.entries);
        ServerLog { name: name.into(), entries: entries.collect() }
    }

    /// Returns the mean of the query rates, in steered queries per second, that the server recorded during or
    /// just around `period`. Returns `None` if it recorded none.
    pub(super) fn mean_query_rate(&self, period: ReportPeriod) -> Option<f64> {
        let rates = self.entries.iter().filter_map(|entry| match entry.event {
            HistoryEvent::Traffic { queries_per_s } if period.needs_entry("traffic", entry.ms) => {
                Some(queries_per_s)
            }
            _ => None,
        });
        let rates: Vec<f64> = rates.collect();
        (!rates.is_empty()).then(|| rates.iter().sum::<f64>() / rates.len() as f64)
    }

    /// Starts with a line that names the server. [`ServerLog::parse_all`] parses this format.
    pub fn to_json_lines(&self) -> Vec<u8> {
        let ms = self.entries.first().map_or(0, |first| first.ms);
        let header = HistoryEntry { ms, event: HistoryEvent::Server { name: self.name.clone() } };
        [&header].into_iter().chain(&self.entries).flat_map(HistoryEntry::to_json_line).collect()
    }
}

/// A time range for which a server's log is missing or incomplete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HistoryGap {
    pub server: String,
    pub since: WallTime,
    pub until: WallTime,
    /// The cause, as far as it is known.
    pub why: String,
}

/// An outage, traffic shift or path incident, and how long the log shows it to have lasted.
#[derive(Clone, Debug)]
pub(super) struct LoggedInterval<T> {
    pub(super) value: T,
    /// The end, or else the last time at which it is known to have been ongoing.
    pub(super) until_ms: u64,
    pub(super) has_ended: bool,
    /// Whether the log stops covering it, because the server exited or dropped entries.
    is_truncated: bool,
}

/// A traffic shift from its start to its end.
#[derive(Clone, Debug)]
pub(super) struct TrafficShiftSummary {
    /// The last state that started before the end of the period, with `share` set to the peak during the
    /// period.
    pub(super) state: TrafficShiftState,
    /// All states before the end of the shift, by the time at which they took effect.
    steps: BTreeMap<u64, LoggedShiftStep>,
    /// The clients' countries, by the time from which they apply. An earlier release did not record that
    /// time.
    countries: BTreeMap<Option<u64>, Vec<(String, f64)>>,
}

/// The figures of one [`TrafficShiftState`].
#[derive(Clone, Copy, Debug)]
struct LoggedShiftStep {
    share: f64,
    query_share: Option<f64>,
    added_ms: Option<f64>,
}

impl LoggedInterval<TrafficShiftSummary> {
    /// `server` is the index of the nameserver that logged the shift.
    pub(super) fn split_into_phases(&self, server: usize, period: ReportPeriod) -> Vec<ShiftPhase> {
        let TrafficShiftSummary { state, steps, countries } = &self.value;
        let first_share = steps.values().next().map_or(0.0, |first| first.share);
        let ends = steps.keys().skip(1).copied().chain([self.until_ms]);
        let phases = steps.iter().zip(ends).filter_map(|((&at_ms, step), end_ms)| {
            let since_ms = at_ms.max(period.since_ms);
            let until_ms = end_ms.min(self.until_ms).min(period.until_ms);
            // A slow start returns clients from all countries evenly.
            let has_first_clients = state.key.why == DisplacementReason::SlowStart
                || (1.0 / SAME_CLIENTS_FACTOR..=SAME_CLIENTS_FACTOR).contains(&(step.share / first_share));
            let known = countries.range(..=Some(at_ms)).next_back();
            let known = known.filter(|(recorded_ms, _)| recorded_ms.is_some() || has_first_clients);
            (since_ms <= until_ms).then(|| ShiftPhase {
                server,
                since_ms,
                until_ms,
                share: step.share,
                query_share: step.query_share,
                added_ms: step.added_ms,
                countries: known.map(|(_, countries)| countries.clone()).unwrap_or_default(),
            })
        });
        phases.collect()
    }
}

/// The outages, traffic shifts and gaps that one server's log shows for a period.
#[derive(Debug)]
pub(super) struct ServerTimeline<'l> {
    server: &'l str,
    period: ReportPeriod,
    /// Keyed by cluster, node, address, check, and the time of the verdict.
    pub(super) outages: BTreeMap<([&'l str; 4], u64), LoggedInterval<&'l TargetOutage>>,
    /// Keyed by traffic shift and its start time.
    pub(super) shifts: BTreeMap<(&'l TrafficShiftKey, u64), LoggedInterval<TrafficShiftSummary>>,
    /// The incidents of each path, oldest first.
    pub(super) paths: BTreeMap<&'l PathKey, Vec<LoggedInterval<&'l PathIncident>>>,
    pub(super) gaps: Vec<HistoryGap>,
    /// The start and end of each time whose records were [discarded](super::isolation).
    pub(super) discarded: Vec<(u64, u64)>,
    last_entry: Option<&'l HistoryEntry>,
}

impl<'l> ServerTimeline<'l> {
    /// Keeps only the intervals that overlap `period`.
    pub(super) fn from_log(log: &'l ServerLog, period: ReportPeriod) -> ServerTimeline<'l> {
        let mut timeline = ServerTimeline {
            server: &log.name,
            period,
            outages: BTreeMap::new(),
            shifts: BTreeMap::new(),
            paths: BTreeMap::new(),
            gaps: Vec::new(),
            discarded: Vec::new(),
            last_entry: None,
        };

        for entry in &log.entries {
            // These do not prove that the server was running: a change may come from the audit log, and
            // countries may be computed after shutdown.
            if matches!(
                entry.event,
                HistoryEvent::Damaged | HistoryEvent::Countries(_) | HistoryEvent::Change(_)
            ) {
                timeline.apply_entry(entry);
                continue;
            }
            timeline.detect_gap(entry);
            timeline.apply_entry(entry);
            timeline.last_entry = Some(entry);
        }

        match timeline.last_entry {
            None => timeline.record_gap(
                period.since_ms,
                period.until_ms,
                "the server has no history for this period".into(),
            ),
            Some(last) => {
                timeline.truncate_ongoing(last.ms);
                timeline.record_gap(last.ms, period.until_ms.max(last.ms), shutdown_reason(last).into());
            }
        }

        timeline.outages.retain(|_, interval| {
            period.overlaps(interval.value.failed_ms.unwrap_or(interval.value.down_ms), interval.until_ms)
        });
        timeline.shifts.retain(|(_, since_ms), interval| period.overlaps(*since_ms, interval.until_ms));
        for intervals in timeline.paths.values_mut() {
            intervals.retain(|interval| period.overlaps(interval.value.since_ms, interval.until_ms));
        }
        timeline
    }

    /// Records a gap in the history if the time before `entry` is not reliably covered: the log begins late,
    /// entries were dropped, the server restarted or went silent, or its clock was set back.
    fn detect_gap(&mut self, entry: &HistoryEntry) {
        let Some(last) = self.last_entry else {
            let why = "no earlier history; the server was not running, or older entries were deleted";
            return self.record_gap(self.period.since_ms.min(entry.ms), entry.ms, why.into());
        };
        match entry.event {
            HistoryEvent::Dropped { since_ms, count } => {
                self.truncate_ongoing(since_ms);
                let why = match count {
                    0 => "these entries were deleted because the history reached its size limit".into(),
                    _ => format!("the server could not write its history to disk (entries dropped: {count})"),
                };
                self.record_gap(since_ms, entry.ms, why);
            }
            _ if entry.ms.saturating_add(CLOCK_STEP_BACK_MS) < last.ms => {
                self.record_gap(
                    entry.ms,
                    last.ms,
                    "the server's clock was set back, so this time range occurs twice".into(),
                );
            }
            HistoryEvent::Start => self.record_gap(last.ms, entry.ms, shutdown_reason(last).into()),
            _ if entry.ms.saturating_sub(last.ms)
                > MISSED_HEARTBEATS_FOR_GAP * duration_to_millis(HISTORY_HEARTBEAT_INTERVAL) =>
            {
                let why = "nothing was recorded; the server stalled, its clock jumped, or disk writes failed";
                self.record_gap(last.ms, entry.ms, why.into());
            }
            _ => {}
        }
    }

    fn apply_entry(&mut self, entry: &'l HistoryEntry) {
        match &entry.event {
            HistoryEvent::Start | HistoryEvent::Checkpoint => {
                self.truncate_ongoing(self.last_entry.map_or(entry.ms, |last| last.ms))
            }
            HistoryEvent::Skipped { since_ms } => {
                let why = "the server was too busy to record every change; timestamps may be late and short \
                           outages may be missing";
                self.record_gap(*since_ms, entry.ms, why.into());
            }
            HistoryEvent::Damaged => {
                self.record_gap(entry.ms, entry.ms.saturating_add(1), "a history entry is corrupt".into())
            }
            HistoryEvent::Outage(outage) => {
                // After a restart, the outage is logged again without its removal time. Keep both entries.
                let start_ms = outage.down_ms.saturating_add(outage.was_out.into());
                let key = ([&*outage.cluster, &outage.node, &outage.address, &outage.check], start_ms);
                let until_ms = outage.up_ms.unwrap_or(entry.ms);
                let has_ended = outage.up_ms.is_some();
                self.outages.insert(
                    key,
                    LoggedInterval { value: &**outage, until_ms, has_ended, is_truncated: false },
                );
            }
            HistoryEvent::Move(state) => self.apply_shift_state(state, entry.ms),
            HistoryEvent::Path(incident) => self.apply_path_incident(incident, entry.ms),
            HistoryEvent::Countries(shift) => {
                if let Some(interval) = self.shifts.get_mut(&(&shift.key, shift.since_ms)) {
                    interval.value.countries.insert(shift.at_ms, shift.countries.clone());
                }
            }
            _ => {}
        }
    }

    /// Starts, updates or ends a shift's interval, from a `state` that was logged at `ms`.
    fn apply_shift_state(&mut self, state: &'l TrafficShiftState, ms: u64) {
        let new_interval = || {
            let value = TrafficShiftSummary {
                state: state.clone(),
                steps: BTreeMap::new(),
                countries: BTreeMap::new(),
            };
            LoggedInterval { value, until_ms: ms, has_ended: false, is_truncated: false }
        };
        let interval = self.shifts.entry((&state.key, state.since_ms)).or_insert_with(new_interval);
        interval.has_ended = state.share <= 0.0;
        interval.is_truncated = false;
        interval.until_ms = if interval.has_ended { state.at_ms } else { ms };
        let summary = &mut interval.value;
        if state.share > 0.0 {
            let TrafficShiftState { share, query_share, added_ms, .. } = *state;
            summary.steps.insert(state.at_ms, LoggedShiftStep { share, query_share, added_ms });
        }
        if state.share > 0.0 && state.at_ms <= self.period.until_ms {
            // A share that was superseded before the period does not count.
            let before = if state.at_ms <= self.period.since_ms { 0.0 } else { summary.state.share };
            summary.state = TrafficShiftState { share: state.share.max(before), ..state.clone() };
        }
    }

    /// An incident that a restarted server finds in its table continues the one from before the restart.
    fn apply_path_incident(&mut self, incident: &'l PathIncident, ms: u64) {
        let intervals = self.paths.entry(&incident.key).or_default();
        let continued = intervals.pop_if(|last| {
            !last.has_ended && (last.value.since_ms == incident.since_ms || !incident.is_start_known)
        });
        intervals.push(LoggedInterval {
            value: continued.map_or(incident, |last| last.value),
            until_ms: incident.until_ms.unwrap_or(ms),
            has_ended: incident.until_ms.is_some(),
            is_truncated: false,
        });
    }

    /// Marks all ongoing intervals as known only up to Unix time `ms`, where the server's
    /// log breaks off. A later entry that mentions one of them resumes it.
    fn truncate_ongoing(&mut self, ms: u64) {
        /// Marks an unfinished interval as cut off at `ms`, unless it is already marked.
        fn truncate_interval<T>(interval: &mut LoggedInterval<T>, ms: u64) {
            if !interval.has_ended && !std::mem::replace(&mut interval.is_truncated, true) {
                interval.until_ms = interval.until_ms.max(ms);
            }
        }
        self.outages.values_mut().for_each(|outage| truncate_interval(outage, ms));
        self.shifts.values_mut().for_each(|shift| truncate_interval(shift, ms));
        self.paths.values_mut().flatten().for_each(|path| truncate_interval(path, ms));
    }

    /// Keeps only the part within the report's period.
    fn record_gap(&mut self, since_ms: u64, until_ms: u64, why: String) {
        let since = since_ms.max(self.period.since_ms);
        let until = until_ms.min(self.period.until_ms);
        if since < until {
            self.gaps.push(HistoryGap {
                server: self.server.into(),
                since: WallTime(since),
                until: WallTime(until),
                why,
            });
        }
    }
}

/// Says whether the server was stopped or exited unexpectedly, judging by the `last` entry of that run.
fn shutdown_reason(last: &HistoryEntry) -> &'static str {
    match last.event {
        HistoryEvent::Stop => "the server was stopped",
        _ => "the server exited unexpectedly (it crashed, was killed, or lost power)",
    }
}
