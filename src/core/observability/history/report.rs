//! Merges the logs of all servers into one incident report for a period. Its JSON form is the output of
//! `steerdns report --format json`.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::entry::{
    AlertRecord, AuditSummary, DeliveryOutcome, DeliveryRecord, HistoryEvent, PathIncident, TargetOutage,
    TrafficShiftKey,
};
use super::incidents::find_incidents;
use super::isolation::{IsolatedPeriod, discard_isolated_records};
use super::outages::is_drill_cause;
use super::period::{ReportPeriod, WallTime};
use super::server_log::{HistoryGap, LoggedInterval, ServerLog, ServerTimeline, TrafficShiftSummary};
use super::summary::{IncidentSummary, summarize_incidents};
use super::traffic_impact::{
    PhasedShift, ServerQueryWeight, ShiftPhase, TrafficImpact, mean_added_ms, mean_countries,
};
use crate::observability::alert::notification::AlertEvent;
use crate::observability::alert::subject::AlertSubject;
use crate::observability::event::EventPayload;
use crate::observability::legacy;
use crate::steering::path_trouble::PathKey;

/// Identical entries from different servers are treated as one event if they are within this many ms.
const DEDUP_WINDOW_MS: u64 = 15_000;

/// What happened during a period, merged from the logs of all servers.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct IncidentReport {
    pub since: WallTime,
    pub until: WallTime,
    /// The servers whose logs were read.
    pub servers: Vec<String>,
    /// The most severe incident.
    pub summary: IncidentSummary,
    /// In time order.
    pub other_incidents: Vec<IncidentSummary>,
    /// The times for which the logs are missing or incomplete.
    pub gaps: Vec<HistoryGap>,
    /// The times for which `failures` and `moves` omit a server's records.
    pub isolations: Vec<IsolatedPeriod>,
    /// The nodes that were down.
    pub failures: Vec<NodeFailure>,
    /// The clients that did not get their preferred cluster.
    pub moves: Vec<TrafficShift>,
    /// The network paths that RTT tables reported as blocked or slow.
    pub paths: Vec<TroubledPathPeriod>,
    /// Changes made by operators or by the servers themselves.
    pub changes: Vec<MergedEntry<AuditSummary>>,
    pub events: Vec<MergedEntry<ReportEvent>>,
    /// The alerts that fired or resolved.
    pub alerts: Vec<MergedEntry<ReportAlert>>,
    pub notifications: Vec<MergedEntry<ReportNotification>>,
    /// For each of `servers`, its weight in shares of queries.
    #[serde(skip)]
    pub(super) query_weights: Vec<ServerQueryWeight>,
}

/// A node that was down under one check, merged across its addresses and across the servers that detected it.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct NodeFailure {
    pub cluster: String,
    /// See [`Cluster::part_of`](crate::topology::cluster::Cluster::part_of).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
    pub node: String,
    pub check: String,
    /// The addresses that were down.
    pub addresses: BTreeSet<String>,
    /// Why the first address went down.
    pub cause: String,
    /// The time of the first failed probe, or else of the first verdict. It may be before the period.
    pub since: WallTime,
    /// When the last server removed the last address from rotation. `None` if an address stayed in rotation,
    /// or none was in rotation before.
    pub out: Option<WallTime>,
    /// The longest time from an address's first failed probe until it was marked down.
    pub detection_s: Option<f64>,
    /// The longest time from an address's first failed probe until its removal from rotation.
    pub removal_s: Option<f64>,
    /// The longest time from an address's last successful probe until its removal from rotation. This is an
    /// upper bound on how long it was served while down.
    pub unseen_s: Option<f64>,
    /// The limit that the TTL, or `detect_within`, sets for that time.
    pub promise_s: Option<f64>,
    /// Whether an address was removed after its detection deadline.
    pub late: bool,
    /// Whether an address that was in rotation was never removed.
    pub stayed: bool,
    /// Whether the node was still healthy based on its other checks. Such a failure has no times, and is not part of
    /// the summary.
    pub optional: bool,
    /// When the node recovered, or else the last time it is known to have been down.
    pub until: WallTime,
    /// Whether the node had recovered at `until`.
    pub ended: bool,
    /// Notes that explain the times.
    pub notes: BTreeSet<String>,
    /// The servers that found the node down.
    pub servers: BTreeSet<String>,
}

impl NodeFailure {
    pub(super) fn site_key(&self) -> &str {
        self.site.as_deref().unwrap_or(&self.cluster)
    }

    /// Returns the keys of the site and the node, which are the same for all roles of a machine.
    pub(super) fn machine(&self) -> (&str, &str) {
        (self.site_key(), &self.node)
    }
}

/// Clients that did not get healthy nodes of their preferred cluster.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct TrafficShift {
    #[serde(flatten)]
    pub key: TrafficShiftKey,
    /// When the first server started moving the clients. It may be before the period.
    pub since: WallTime,
    /// When the last server stopped moving them, or else the last time the shift is known to have continued.
    pub until: WallTime,
    /// Whether the shift ended at `until`.
    pub ended: bool,
    /// The peak share of the services' client address space that was moved.
    pub share: f64,
    /// How long the share of address space was at its peak.
    pub peak_s: f64,
    /// The time-weighted mean share of address space within the period.
    pub mean_share: f64,
    /// The peak share of all steered queries, or `None` if it was not recorded.
    pub query_share: Option<f64>,
    /// The time-weighted mean share of all steered queries within the period.
    pub mean_query_share: Option<f64>,
    /// The mean increase in the clients' costs, in ms.
    pub added_ms: Option<f64>,
    /// The countries with the most clients, each with its share of them over the whole shift.
    pub countries: Vec<(String, f64)>,
    /// The servers that moved the clients.
    pub servers: BTreeSet<String>,
    /// The times within the period in which each server moved a constant set of clients.
    #[serde(skip)]
    phases: Vec<ShiftPhase>,
}

impl TrafficShift {
    pub(super) fn as_phased(&self) -> PhasedShift<'_> {
        (&self.key, self.phases.as_slice())
    }
}

/// A [`PathIncident`], merged across the servers.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct TroubledPathPeriod {
    #[serde(flatten)]
    pub key: PathKey,
    pub clients: String,
    /// It may be before the period.
    pub since: WallTime,
    /// Whether the trouble started at `since`. If not, that is the first time at which it is known.
    pub started: bool,
    pub until: WallTime,
    /// Whether the trouble ended at `until`.
    pub ended: bool,
    pub servers: BTreeSet<String>,
}

/// An entry that one server logged, or that several servers logged identically.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct MergedEntry<T> {
    /// When the first server logged it.
    pub at: WallTime,
    #[serde(flatten)]
    pub content: T,
    /// The servers that logged it.
    pub servers: BTreeSet<String>,
}

/// An event, as shown by `steerdns events`.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ReportEvent {
    pub kind: String,
    pub what: String,
    #[serde(skip)]
    pub(super) payload: Option<EventPayload>,
}

/// An [`AlertRecord`] in a report.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ReportAlert {
    pub alert: String,
    pub event: AlertEvent,
    pub summary: String,
    #[serde(skip)]
    pub(super) subject: AlertSubject,
}

/// The outcome of a notification to a receiver.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ReportNotification {
    /// The receiver's name; for email, with its mailbox.
    pub receiver: String,
    #[serde(flatten)]
    pub about: ReportAlert,
    /// When the condition behind the alerts started.
    pub began: WallTime,
    pub outcome: DeliveryOutcome,
    pub why: Option<String>,
}

impl IncidentReport {
    /// Merges the logs of all servers into one report. `missing` lists the fleet members whose logs could not
    /// be fetched, each with the reason.
    pub fn from_logs(
        logs: &[ServerLog],
        missing: &[(String, String)],
        period: ReportPeriod,
    ) -> IncidentReport {
        let since = WallTime(period.since_ms);
        let until = WallTime(period.until_ms);
        let mut timelines: Vec<_> =
            logs.iter().map(|log| (&*log.name, ServerTimeline::from_log(log, period))).collect();
        let isolations = discard_isolated_records(logs, &mut timelines, period);

        let unavailable =
            missing.iter().cloned().map(|(server, why)| HistoryGap { server, since, until, why });
        let mut gaps: Vec<HistoryGap> =
            timelines.iter().flat_map(|(_, timeline)| timeline.gaps.clone()).chain(unavailable).collect();
        gaps.sort_by_key(|gap| gap.since);

        // A change that a server replicated to the others is reported once, by that server.
        let is_replicated = |change: &AuditSummary| {
            let author = change.details().server;
            change.done
                && logs.iter().any(|log| Some(&log.name) == author.as_ref() && !log.entries.is_empty())
        };
        // Parsed subjects match only each other, and an alert may fire before an upgrade and resolve after it.
        let has_legacy_alerts = logs.iter().flat_map(|log| &log.entries).any(|entry| {
            period.contains(entry.ms)
                && matches!(&entry.event, HistoryEvent::Alert(record) if record.subject.is_none())
        });
        let report_alert = |AlertRecord { alert, event, summary, subject }| {
            let subject = subject
                .filter(|_| !has_legacy_alerts)
                .unwrap_or_else(|| legacy::parse_alert_subject(&summary));
            ReportAlert { alert, event, summary, subject }
        };

        let query_weights = weigh_servers(logs, &timelines, period);
        let failures = collect_node_failures(&timelines, period);
        let moves = collect_traffic_shifts(&timelines, &query_weights, period);
        let incidents = find_incidents(&failures, &moves, &gaps);
        let (summary, other_incidents) = summarize_incidents(incidents, &failures, &moves, &query_weights);

        IncidentReport {
            since,
            until,
            servers: logs.iter().map(|log| log.name.clone()).collect(),
            summary,
            other_incidents,
            query_weights,
            gaps,
            isolations,
            failures,
            moves,
            paths: collect_troubled_paths(&timelines, period),
            changes: merge_entries(logs, period, |event| match event {
                HistoryEvent::Change(change) if !is_replicated(change) => Some(change.without_details()),
                _ => None,
            }),
            events: merge_entries(logs, period, |event| match event {
                HistoryEvent::Event(event) => Some(ReportEvent {
                    kind: event.kind.clone(),
                    what: event.message.clone(),
                    payload: event.payload(),
                }),
                _ => None,
            }),
            alerts: merge_entries(logs, period, |event| match event {
                HistoryEvent::Alert(alerted) => Some(report_alert(AlertRecord::clone(alerted))),
                _ => None,
            }),
            notifications: merge_entries(logs, period, |event| match event {
                HistoryEvent::Notification(delivery) => {
                    let DeliveryRecord { receiver, about, since_ms, outcome, why } =
                        DeliveryRecord::clone(delivery);
                    let about = report_alert(about);
                    Some(ReportNotification { receiver, about, began: WallTime(since_ms), outcome, why })
                }
                _ => None,
            }),
        }
    }

    pub(super) fn failures_of(&self, summary: &IncidentSummary) -> Vec<&NodeFailure> {
        summary.incident.failures.iter().map(|index| &self.failures[*index]).collect()
    }

    pub(super) fn moves_of(&self, summary: &IncidentSummary) -> Vec<&TrafficShift> {
        summary.incident.shifts.iter().map(|index| &self.moves[*index]).collect()
    }
}

/// Returns the weight of each server in a fleet's shares of queries, which is its mean query rate. If no
/// server recorded its rate, all have the same weight. `timelines` has one entry for each of `logs`.
fn weigh_servers(
    logs: &[ServerLog],
    timelines: &[(&str, ServerTimeline<'_>)],
    period: ReportPeriod,
) -> Vec<ServerQueryWeight> {
    let rates: Vec<Option<f64>> = logs.iter().map(|log| log.mean_query_rate(period)).collect();
    let default_weight = if rates.iter().any(Option::is_some) { 0.0 } else { 1.0 };
    let weights = rates.into_iter().zip(timelines).map(|(rate, (_, timeline))| ServerQueryWeight {
        weight: rate.unwrap_or(default_weight),
        gaps: timeline
            .gaps
            .iter()
            .map(|gap| (gap.since.0, gap.until.0))
            .chain(timeline.discarded.iter().copied())
            .collect(),
    });
    weights.collect()
}

/// The result is sorted by start time.
fn collect_troubled_paths(
    timelines: &[(&str, ServerTimeline<'_>)],
    period: ReportPeriod,
) -> Vec<TroubledPathPeriod> {
    let mut by_path: BTreeMap<&PathKey, ServerObservations<'_, &PathIncident>> = BTreeMap::new();
    for (server, timeline) in timelines {
        for interval in timeline.paths.values().flatten() {
            by_path.entry(&interval.value.key).or_default().push((interval.value.since_ms, server, interval));
        }
    }

    let mut paths = Vec::new();
    for episode in by_path.into_values().flat_map(split_into_episodes) {
        let first = episode[0].2.value;
        let (until, ended) = episode_end(&episode, period);
        paths.push(TroubledPathPeriod {
            key: first.key.clone(),
            clients: first.clients.clone(),
            since: WallTime(first.since_ms),
            started: first.is_start_known,
            until,
            ended,
            servers: episode_servers(&episode),
        });
    }
    paths.sort_by_key(|path| path.since);
    paths
}

/// What servers logged about one subject, as (start time, server name, interval).
type ServerObservations<'t, T> = Vec<(u64, &'t str, &'t LoggedInterval<T>)>;

/// Groups intervals that overlap in time into episodes, in time order.
fn split_into_episodes<T>(mut observations: ServerObservations<'_, T>) -> Vec<ServerObservations<'_, T>> {
    observations.sort_by_key(|(since_ms, ..)| *since_ms);
    let mut episodes: Vec<ServerObservations<'_, T>> = Vec::new();
    let mut until_ms = 0_u64;
    for observation in observations {
        match episodes.last_mut().filter(|_| observation.0 < until_ms) {
            Some(episode) => episode.push(observation),
            None => episodes.push(vec![observation]),
        }
        until_ms = until_ms.max(observation.2.until_ms);
    }
    episodes
}

/// Returns the end, clamped to `period`, and whether the episode really ended then, as opposed to the log or
/// the period ending.
fn episode_end<T>(episode: &ServerObservations<'_, T>, period: ReportPeriod) -> (WallTime, bool) {
    let (until_ms, has_ended) = episode
        .iter()
        .map(|(.., interval)| (interval.until_ms, interval.has_ended))
        .max()
        .unwrap_or_default();
    (WallTime(until_ms.min(period.until_ms)), has_ended && until_ms <= period.until_ms)
}

fn episode_servers<T>(episode: &ServerObservations<'_, T>) -> BTreeSet<String> {
    episode.iter().map(|(_, server, _)| (*server).to_owned()).collect()
}

/// The result is sorted by start time.
fn collect_node_failures(timelines: &[(&str, ServerTimeline<'_>)], period: ReportPeriod) -> Vec<NodeFailure> {
    let mut nodes: BTreeMap<[&str; 3], ServerObservations<'_, &TargetOutage>> = BTreeMap::new();
    for (server, timeline) in timelines {
        for (([cluster, node, _, check], down_ms), outage) in &timeline.outages {
            nodes.entry([cluster, node, check]).or_default().push((*down_ms, server, outage));
        }
    }
    let mut failures: Vec<_> = nodes
        .into_values()
        .flat_map(split_into_episodes)
        .map(|episode| summarize_node_failure(&episode, period))
        .collect();
    failures.sort_by_key(|failure| failure.since);
    failures
}

/// Each duration is measured within a single server's log, so that clock skew does not distort it.
fn summarize_node_failure(
    episode: &ServerObservations<'_, &TargetOutage>,
    period: ReportPeriod,
) -> NodeFailure {
    let outages = || episode.iter().map(|(.., outage)| outage.value);
    let in_rotation = || outages().filter(|outage| !outage.was_out && !outage.optional);
    let detection_ms = |outage: &TargetOutage| Some(outage.down_ms.saturating_sub(outage.failed_ms?));
    let removal_ms = |outage: &TargetOutage| time_to_removal_ms(outage, outage.failed_ms?);
    let undetected_ms = |outage: &TargetOutage| time_to_removal_ms(outage, outage.alive_ms?);
    let is_late = |outage: &TargetOutage| {
        undetected_ms(outage)
            .or(removal_ms(outage))
            .zip(outage.promise_ms)
            .is_some_and(|(elapsed, bound)| elapsed > bound)
    };
    let seconds = |ms: u64| ms as f64 / 1000.0;

    // A server that ran the probes has a more precise cause than one that only follows votes.
    let first = outages().min_by_key(|outage| (is_drill_cause(&outage.cause), outage.alive_ms.is_none()));
    let first = first.unwrap_or(episode[0].2.value);
    let (until, ended) = episode_end(episode, period);
    let stayed = in_rotation().any(|outage| outage.out_ms.is_none());

    NodeFailure {
        cluster: first.cluster.clone(),
        site: first.site.clone(),
        node: first.node.clone(),
        check: first.check.clone(),
        addresses: outages().map(|outage| outage.address.clone()).collect(),
        cause: first.cause.clone(),
        since: WallTime(
            outages().map(|outage| outage.failed_ms.unwrap_or(outage.down_ms)).min().unwrap_or_default(),
        ),
        out: in_rotation().filter_map(|outage| outage.out_ms).max().filter(|_| !stayed).map(WallTime),
        detection_s: in_rotation().filter_map(detection_ms).max().map(seconds),
        removal_s: in_rotation().filter_map(removal_ms).max().map(seconds),
        unseen_s: in_rotation().filter_map(undetected_ms).max().map(seconds),
        promise_s: outages().filter_map(|outage| outage.promise_ms).min().map(seconds),
        late: in_rotation().any(is_late),
        stayed,
        optional: outages().all(|outage| outage.optional),
        until,
        ended,
        notes: outages().flat_map(|outage| outage.notes.iter().cloned()).collect(),
        servers: episode_servers(episode),
    }
}

/// Omits the time of failing open, in which a removal would have helped no client.
fn time_to_removal_ms(outage: &TargetOutage, since_ms: u64) -> Option<u64> {
    Some(outage.out_ms?.saturating_sub(since_ms).saturating_sub(outage.fail_open_ms.unwrap_or(0)))
}

/// The result is sorted by start time, and then by descending share of clients.
fn collect_traffic_shifts(
    timelines: &[(&str, ServerTimeline<'_>)],
    query_weights: &[ServerQueryWeight],
    period: ReportPeriod,
) -> Vec<TrafficShift> {
    let mut by_key: BTreeMap<&TrafficShiftKey, ServerObservations<'_, TrafficShiftSummary>> = BTreeMap::new();
    for (server, timeline) in timelines {
        for ((key, since_ms), shift) in &timeline.shifts {
            by_key.entry(key).or_default().push((*since_ms, server, shift));
        }
    }

    let shifts = by_key.into_values().flat_map(split_into_episodes).filter_map(|episode| {
        let summaries = || episode.iter().map(|(.., shift)| &shift.value);
        let state = &summaries().max_by(|a, b| a.state.share.total_cmp(&b.state.share))?.state;
        let (until, ended) = episode_end(&episode, period);

        let phases = episode.iter().flat_map(|(_, server, shift)| {
            let index = timelines.iter().position(|(name, _)| name == server).unwrap_or_default();
            shift.split_into_phases(index, period)
        });
        let phases: Vec<ShiftPhase> = phases.collect();
        let phased = [(&state.key, phases.as_slice())];
        let space = TrafficImpact::measure_address_space(&phased);
        let queries = TrafficImpact::measure_queries(&phased, query_weights);
        Some(TrafficShift {
            key: state.key.clone(),
            since: WallTime(episode.first()?.0),
            until,
            ended,
            share: state.share,
            peak_s: space.peak_s,
            mean_share: space.mean_share,
            query_share: queries.as_ref().map(|queries| queries.peak_share),
            mean_query_share: queries.as_ref().map(|queries| queries.mean_share),
            added_ms: mean_added_ms(&phased),
            countries: mean_countries(&phased),
            servers: episode_servers(&episode),
            phases,
        })
    });

    let mut shifts: Vec<_> = shifts.collect();
    shifts.sort_by(|a, b| a.since.cmp(&b.since).then(b.share.total_cmp(&a.share)));
    shifts
}

/// Returns what `select` extracts from the entries within `period`, in time order. Merges identical entries
/// that several servers logged at about the same time.
fn merge_entries<T: Serialize>(
    logs: &[ServerLog],
    period: ReportPeriod,
    select: impl Fn(&HistoryEvent) -> Option<T>,
) -> Vec<MergedEntry<T>> {
    let entries = logs.iter().flat_map(|log| log.entries.iter().map(move |entry| (entry, &log.name)));
    let entries = entries.filter(|(entry, _)| period.contains(entry.ms));
    let mut selected: Vec<_> =
        entries.filter_map(|(entry, server)| Some((entry.ms, server, select(&entry.event)?))).collect();
    selected.sort_by_key(|(ms, ..)| *ms);
    let (mut merged, mut latest): (Vec<MergedEntry<T>>, BTreeMap<String, usize>) = Default::default();
    for (ms, server, content) in selected {
        let text = serde_json::to_string(&content).unwrap_or_default();
        let existing = latest
            .get(&text)
            .map(|index| &mut merged[*index])
            .filter(|existing| ms - existing.at.0 <= DEDUP_WINDOW_MS);
        if !existing.is_some_and(|existing| existing.servers.insert(server.clone())) {
            latest.insert(text, merged.len());
            merged.push(MergedEntry { at: WallTime(ms), content, servers: [server.clone()].into() });
        }
    }
    merged
}
