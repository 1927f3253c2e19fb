//! An in-memory index of a server's history log, for the dashboard's event list and health timeline. Each
//! entry is added once, so a page view never parses the log again.

use std::collections::{HashMap, HashSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use serde::Deserialize;

use super::entry::{
    AuditSummary, HISTORY_HEARTBEAT_INTERVAL, HistoryEntry, HistoryEvent, StoredEvent, TargetOutage,
};
use crate::health::overrides::{NodeSelector, OverrideStage};
use crate::observability::event::EventPayload;
use crate::observability::legacy;

/// How many events are kept, and separately how many reloads, overrides and starts, so that flapping nodes do
/// not displace those from the timeline.
const MAX_EVENTS: usize = 10_000;
/// How many ended outages are kept. The timeline shows the time of older ones as unknown.
const MAX_ENDED_OUTAGES: usize = 20_000;
/// How many separate periods with a complete log are kept.
const MAX_COVERED_PERIODS: usize = 1000;
/// How long an event is listed, in ms. This is also how long the log is stored.
const RETENTION_MS: u64 = 7 * 86_400_000;
/// A longer time between two entries, in ms, is a gap in the log: three heartbeats are missing.
const MAX_SILENCE_MS: u64 = 3 * 1000 * HISTORY_HEARTBEAT_INTERVAL.as_secs();
/// How long after an occurrence the entry about it may be written, in ms.
const MAX_ENTRY_DELAY_MS: u64 = 60_000;
/// Audited changes that are not listed: commits and drills have events of their own, and dynamic records change
/// too often.
const UNLISTED_CHANGES: [&str; 4] = ["commit", "drill", "update", "challenge"];
/// The kinds of events that the timeline marks, except for the reloads of an RTT table.
const MARKED_KINDS: [&str; 4] = ["reload", "commit", "override", "start"];

/// Something that happened on the server, as the dashboard lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActivityEvent {
    /// The Unix time in milliseconds.
    pub ms: u64,
    /// The kind, as `steerdns events` or the audit log names it.
    pub kind: String,
    pub message: String,
    pub subject: ActivitySubject,
}

impl ActivityEvent {
    /// Adds who set an override, and why, to its `message`.
    pub fn new(ms: u64, kind: String, mut message: String, payload: Option<EventPayload>) -> ActivityEvent {
        if let Some(EventPayload::Override { who, why, .. }) = &payload
            && !who.is_empty()
        {
            message = format!("{message} (set by {who}: {why})");
        }
        let subject = payload.map_or(ActivitySubject::Server, ActivitySubject::from_payload);
        ActivityEvent { ms, kind, message, subject }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ActivitySubject {
    Server,
    /// The cluster with this key, or one of its nodes.
    Cluster(String),
    /// The health of one of a node's addresses changed.
    Health {
        cluster: String,
        node: String,
        /// The new health status, such as `down`.
        to: String,
        /// Why the health check failed, or empty.
        cause: String,
    },
    /// An override of these nodes was set, was cleared or expired.
    Override(NodeSelector),
    /// The alert with this name fired or resolved for these nodes, which earlier releases did not store.
    Alert(String, Option<Vec<NodeSelector>>),
    /// Only this RTT table was reloaded.
    Table(String),
    /// A drill on these nodes started or ended.
    Drill(Vec<NodeSelector>),
}

impl ActivitySubject {
    /// Returns what the event with this payload is about.
    fn from_payload(payload: EventPayload) -> ActivitySubject {
        match payload {
            EventPayload::Verdict { target, to, cause, .. } => {
                ActivitySubject::Health { cluster: target.cluster, node: target.node, to, cause }
            }
            EventPayload::Override { target, .. } => ActivitySubject::from_override_target(&target),
            EventPayload::Alert { alert, targets, .. } => {
                ActivitySubject::Alert(alert, Some(parse_selectors(targets)))
            }
            EventPayload::Drill { kill, .. } => ActivitySubject::Drill(parse_selectors(kill.split(", "))),
            EventPayload::Failback { cluster, .. }
            | EventPayload::Limit { cluster, .. }
            | EventPayload::Eviction { cluster, .. } => ActivitySubject::Cluster(cluster),
            EventPayload::Path { key, .. } => ActivitySubject::Cluster(key.cluster),
            EventPayload::Reload { table: Some(table), .. } => ActivitySubject::Table(table),
            EventPayload::Shedding(event) => ActivitySubject::Cluster(event.cluster),
            EventPayload::Quality(event) => ActivitySubject::Cluster(event.cluster),
            EventPayload::Inventory(change) => ActivitySubject::Cluster(change.cluster.to_string()),
            EventPayload::Certificate { target, .. } => ActivitySubject::Cluster(target.cluster),
            _ => ActivitySubject::Server,
        }
    }

    fn from_override_target(target: &str) -> ActivitySubject {
        NodeSelector::parse(target).map_or(ActivitySubject::Server, ActivitySubject::Override)
    }
}

fn parse_selectors(texts: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<NodeSelector> {
    texts.into_iter().filter_map(|text| NodeSelector::parse(text.as_ref()).ok()).collect()
}

/// All that the index needs of the most frequent kinds of [`HistoryEntry`]. It parses several times faster.
#[derive(Deserialize)]
struct EntryHeader<'l> {
    ms: u64,
    kind: &'l str,
}

/// The cluster, node, address and health check that an outage is about.
type OutageSubject = Arc<[String; 4]>;

/// The recent events and node outages in one server's history log.
#[derive(Clone, Debug, Default)]
pub struct ActivityIndex {
    /// Whether the newest part of the log has not been added yet.
    pub is_behind: bool,
    /// Oldest first.
    events: VecDeque<Arc<ActivityEvent>>,
    /// The events of [`MARKED_KINDS`], oldest first.
    marks: VecDeque<Arc<ActivityEvent>>,
    /// The events of overrides that took effect. The audited change that caused one replaces it.
    applied_overrides: VecDeque<Arc<ActivityEvent>>,
    /// The outages that have not ended, with their start.
    ongoing: HashMap<OutageSubject, u64>,
    /// In the order in which they ended.
    ended: VecDeque<(OutageSubject, Range<u64>)>,
    /// The outages that were ongoing at `break_ms`, and have not been recorded again since.
    interrupted: HashSet<OutageSubject>,
    /// The time of the latest start or checkpoint, after which the log repeats all ongoing outages.
    break_ms: u64,
    /// The periods for which the log is complete, oldest first.
    covered: VecDeque<Range<u64>>,
    /// Outages before this time may have been discarded.
    complete_since_ms: u64,
}

impl ActivityIndex {
    /// Adds the next complete JSON lines of the server's history log. Skips lines that are corrupt.
    pub fn add_lines(&mut self, lines: &[u8]) {
        for line in lines.split(|byte| *byte == b'\n') {
            match serde_json::from_slice(line) {
                Ok(EntryHeader { ms, kind: "alive" }) => self.extend_covered_period(ms),
                Ok(EntryHeader { kind: "traffic" | "move" | "countries", .. }) | Err(_) => {}
                Ok(_) => serde_json::from_slice(line).into_iter().for_each(|entry| self.add_entry(entry)),
            }
        }
    }

    fn add_entry(&mut self, HistoryEntry { ms, event }: HistoryEntry) {
        let last_ms = self.covered.back().map_or(ms, |period| period.end);
        match event {
            HistoryEvent::Start => self.start_covered_period(last_ms, ms),
            HistoryEvent::Dropped { since_ms, .. } => self.start_covered_period(since_ms.min(last_ms), ms),
            HistoryEvent::Checkpoint => {
                self.extend_covered_period(ms);
                self.interrupt_outages(ms, ms);
            }
            HistoryEvent::Alive | HistoryEvent::Stop => self.extend_covered_period(ms),
            HistoryEvent::Outage(outage) => {
                self.extend_covered_period(ms);
                self.add_outage(ms, *outage);
            }
            HistoryEvent::Change(change) => self.add_change(ms, *change),
            HistoryEvent::Event(event) => self.add_stored_event(ms, *event),
            HistoryEvent::Alert(alert) => {
                let targets = alert.subject.map(|subject| parse_selectors(subject.targets));
                let subject = ActivitySubject::Alert(alert.alert, targets);
                self.add_event(ActivityEvent { ms, kind: "alert".into(), message: alert.summary, subject });
            }
            // `add_lines` skips these by their header.
            HistoryEvent::Traffic { .. } | HistoryEvent::Move(_) | HistoryEvent::Countries(_) => {}
            HistoryEvent::Server { .. }
            | HistoryEvent::Skipped { .. }
            | HistoryEvent::Damaged
            | HistoryEvent::Path(_)
            | HistoryEvent::Notification(_)
            | HistoryEvent::Unknown => {}
        }
    }

    /// Iterates over the events of the seven days before Unix time `now_ms`, newest first.
    pub fn recent_events(&self, now_ms: u64) -> impl Iterator<Item = &ActivityEvent> {
        let events = self.events.iter().rev().map(|event| &**event);
        events.filter(move |event| event.ms >= now_ms.saturating_sub(RETENTION_MS))
    }

    /// Oldest first.
    pub fn marks(&self) -> impl Iterator<Item = &ActivityEvent> {
        self.marks.iter().map(|event| &**event)
    }

    /// Returns the outages of `node` in `cluster` that overlap `period`, in Unix milliseconds. A node has a
    /// separate outage for each address and health check. An ongoing outage lasts until the end of `period`.
    pub fn node_outages(&self, cluster: &str, node: &str, period: &Range<u64>) -> Vec<Range<u64>> {
        let ended = self.ended.iter().map(|(subject, span)| (subject, span.clone()));
        let ongoing = self.ongoing.iter().map(|(subject, since_ms)| (subject, *since_ms..period.end));
        let outages = ended.chain(ongoing).filter(|(subject, span)| {
            span.start < period.end && span.end > period.start && subject[1] == node && subject[0] == cluster
        });
        outages.map(|(_, span)| span).collect()
    }

    /// Returns whether the index has all outages for at least a part of `period`, in Unix milliseconds. It has
    /// none for a time when the server was not running or its log is missing.
    pub fn has_data_for(&self, period: &Range<u64>) -> bool {
        let newest = self.covered.len().saturating_sub(1);
        let overlaps = |(index, covered): (usize, &Range<u64>)| {
            // The next heartbeat of a running server is not due yet.
            let end = covered.end.saturating_add(if index == newest { MAX_SILENCE_MS } else { 0 });
            covered.start < period.end && end >= period.start
        };
        period.start >= self.complete_since_ms && self.covered.iter().enumerate().rev().any(overlaps)
    }

    /// Records a gap in the log from `last_ms` to `ms`, and ends the ongoing outages at its start.
    fn start_covered_period(&mut self, last_ms: u64, ms: u64) {
        self.interrupt_outages(last_ms, ms);
        push_bounded(&mut self.covered, ms..ms, MAX_COVERED_PERIODS);
    }

    /// Starts a new period instead if the previous entry is much older or, because the clock was set back,
    /// much newer.
    fn extend_covered_period(&mut self, ms: u64) {
        match self.covered.back_mut() {
            Some(period) if period.end.abs_diff(ms) <= MAX_SILENCE_MS => period.end = period.end.max(ms),
            _ => {
                push_bounded(&mut self.covered, ms..ms, MAX_COVERED_PERIODS);
            }
        }
    }

    /// Ends all ongoing outages at a gap or checkpoint at `last_ms`. An outage that the log lists again
    /// continues from `resume_ms`.
    fn interrupt_outages(&mut self, last_ms: u64, resume_ms: u64) {
        let ongoing = std::mem::take(&mut self.ongoing);
        self.interrupted = ongoing.keys().cloned().collect();
        self.break_ms = resume_ms;
        for (subject, since_ms) in ongoing {
            self.end_outage(subject, since_ms..last_ms);
        }
    }

    /// `span` is in Unix milliseconds. Discards the oldest outage if there are too many.
    fn end_outage(&mut self, subject: OutageSubject, span: Range<u64>) {
        if let Some((_, discarded)) = push_bounded(&mut self.ended, (subject, span), MAX_ENDED_OUTAGES) {
            self.complete_since_ms = self.complete_since_ms.max(discarded.end);
        }
    }

    /// Adds an event if the outage has just started or ended, but not if the entry only repeats or amends it.
    fn add_outage(&mut self, ms: u64, outage: TargetOutage) {
        let TargetOutage { cluster, node, address, check, cause, down_ms, up_ms, removed, notes, .. } =
            outage;
        let subject: OutageSubject = Arc::new([cluster, node, address, check]);
        let known_since_ms = self.ongoing.remove(&subject);
        let is_repeated = self.interrupted.remove(&subject) && down_ms < self.break_ms;
        let since_ms = known_since_ms.unwrap_or(down_ms.max(self.break_ms));
        if let Some(up_ms) = up_ms {
            if !removed && !notes.iter().any(|note| legacy::is_removal_note(note)) {
                self.add_event(health_event(up_ms, &subject, "up", String::new()));
            }
            self.end_outage(subject, since_ms..up_ms);
            return;
        }
        if known_since_ms.is_none() && !is_repeated && ms.saturating_sub(down_ms) <= MAX_ENTRY_DELAY_MS {
            self.add_event(health_event(down_ms, &subject, "down", cause));
        }
        self.ongoing.insert(subject, since_ms);
    }

    fn add_stored_event(&mut self, ms: u64, event: StoredEvent) {
        let payload = event.payload();
        let is_applied = matches!(payload, Some(EventPayload::Override { stage: OverrideStage::Active, .. }));
        self.add_event(ActivityEvent::new(ms, event.kind, event.message, payload));
        if is_applied && let Some(event) = self.events.back() {
            push_bounded(&mut self.applied_overrides, Arc::clone(event), MAX_EVENTS);
        }
    }

    /// Adds an event unless the change was rejected.
    fn add_change(&mut self, ms: u64, change: AuditSummary) {
        if !change.done || UNLISTED_CHANGES.contains(&change.what.as_str()) {
            return;
        }
        let details = change.details();
        // The outcome of a peer's override says only that it was applied.
        let outcome = match (&details.server, details.verdict.as_str()) {
            (None, _) | (_, "") => change.outcome.clone(),
            (Some(server), "clear") => format!("{}: override cleared on {server}", details.target),
            (Some(server), verdict) => format!("{}: `{verdict}` override set on {server}", details.target),
        };
        let message = match details.why.as_str() {
            "" => format!("{outcome} (by {})", change.who),
            reason => format!("{outcome} (by {}: {reason})", change.who),
        };
        let subject = match change.what.as_str() {
            "override" => ActivitySubject::from_override_target(&details.target),
            _ => change
                .reloaded_table()
                .map_or(ActivitySubject::Server, |table| ActivitySubject::Table(table.into())),
        };
        if matches!(subject, ActivitySubject::Override(_)) && details.verdict != "clear" {
            self.remove_applied_override(ms, &subject);
        }
        self.add_event(ActivityEvent { ms, kind: change.what, message, subject });
    }

    /// Removes the event that reported the same override shortly before Unix time `ms`, without its user and
    /// reason.
    fn remove_applied_override(&mut self, ms: u64, subject: &ActivitySubject) {
        let remove = |events: &mut VecDeque<Arc<ActivityEvent>>,
                      is_match: &dyn Fn(&ActivityEvent) -> bool| {
            let mut recent =
                events.iter().rev().take_while(|event| event.ms.abs_diff(ms) <= MAX_ENTRY_DELAY_MS);
            let age = recent.position(|event| is_match(event))?;
            events.remove(events.len() - 1 - age)
        };
        if let Some(applied) = remove(&mut self.applied_overrides, &|event| event.subject == *subject) {
            remove(&mut self.events, &|event| *event == *applied);
            remove(&mut self.marks, &|event| *event == *applied);
        }
    }

    fn add_event(&mut self, event: ActivityEvent) {
        let event = Arc::new(event);
        if MARKED_KINDS.contains(&event.kind.as_str()) && !matches!(event.subject, ActivitySubject::Table(_))
        {
            push_bounded(&mut self.marks, Arc::clone(&event), MAX_EVENTS);
        }
        push_bounded(&mut self.events, event, MAX_EVENTS);
    }
}

/// Appends `item` to `queue`. If that makes the queue longer than `limit`, removes and returns the oldest item.
fn push_bounded<T>(queue: &mut VecDeque<T>, item: T, limit: usize) -> Option<T> {
    queue.push_back(item);
    if queue.len() > limit { queue.pop_front() } else { None }
}

fn health_event(
    ms: u64,
    [cluster, node, address, check]: &[String; 4],
    to: &str,
    cause: String,
) -> ActivityEvent {
    let suffix = if cause.is_empty() { String::new() } else { format!(": {cause}") };
    ActivityEvent {
        ms,
        kind: "verdict".into(),
        message: format!("{cluster}/{node} {address} (health check \"{check}\") is {to}{suffix}"),
        subject: ActivitySubject::Health {
            cluster: cluster.clone(),
            node: node.clone(),
            to: to.into(),
            cause,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index_of(entries: impl IntoIterator<Item = (u64, HistoryEvent)>) -> ActivityIndex {
        let mut index = ActivityIndex::default();
        for (ms, event) in entries {
            index.add_lines(&HistoryEntry { ms, event }.to_json_line());
        }
        index
    }

    /// Returns an entry about an outage of the node `sin/sin-1`.
    fn outage(down_ms: u64, up_ms: Option<u64>, notes: &[&str]) -> HistoryEvent {
        HistoryEvent::Outage(Box::new(TargetOutage {
            cluster: "sin".into(),
            node: "sin-1".into(),
            down_ms,
            up_ms,
            notes: notes.iter().map(ToString::to_string).collect(),
            ..TargetOutage::default()
        }))
    }

    fn event_times(index: &ActivityIndex) -> Vec<u64> {
        index.recent_events(0).map(|event| event.ms).collect()
    }

    #[test]
    fn outage_is_listed_once_across_amendments_checkpoints_and_restarts() {
        let index = index_of([
            (1000, HistoryEvent::Start),
            (2000, outage(2000, None, &[])),
            (2100, outage(2000, None, &["amended"])),
            (3000, HistoryEvent::Checkpoint),
            (3000, outage(2000, None, &[])),
            (4000, HistoryEvent::Stop),
            (9000, HistoryEvent::Start),
            (9001, outage(2001, None, &[])),
            (9500, outage(2001, Some(9500), &[])),
        ]);
        assert_eq!(event_times(&index), [9500, 2000]);
        assert_eq!(index.node_outages("sin", "sin-1", &(0..10_000)), [2000..3000, 3000..4000, 9000..9500]);
        let covered = [0..1000, 1000..2000, 5000..8000, 9600..10_000, 50_000..60_000];
        assert_eq!(covered.map(|period| index.has_data_for(&period)), [false, true, false, true, false]);
    }

    #[test]
    fn removed_node_is_not_listed_as_recovered() {
        let index = index_of([
            (2000, outage(2000, None, &[])),
            (
                3000,
                outage(
                    2000,
                    Some(3000),
                    &["the outage ended when the node was removed or its health check was changed"],
                ),
            ),
        ]);
        assert_eq!(event_times(&index), [2000]);
    }

    #[test]
    fn override_is_listed_once_with_its_user_and_reason_despite_a_corrupt_line() {
        let mut index = ActivityIndex::default();
        index.add_lines(
            br#"{"ms":1,"kind":"event","of":"override","what":"override applied: sin/sin-1 drain"}
{"ms":2,"kind":"cha
{"ms":3,"kind":"change","who":"ana","from":"uid 0","what":"override","asked":"for=1h target=sin/sin-1 verdict=drain why=not target=fra yes=true","done":true,"outcome":"sin/sin-1: drain for 1h"}
{"ms":4,"kind":"change","who":"ana","from":"uid 0","what":"reload","asked":"","done":false,"outcome":"invalid"}
"#,
        );
        let expected = ActivityEvent {
            ms: 3,
            kind: "override".into(),
            message: "sin/sin-1: drain for 1h (by ana: not target=fra)".into(),
            subject: ActivitySubject::Override(NodeSelector::parse("sin/sin-1").unwrap()),
        };
        assert_eq!(index.recent_events(0).collect::<Vec<_>>(), [&expected]);
        assert_eq!(index.marks().collect::<Vec<_>>(), [&expected]);
        assert_eq!(index.recent_events(RETENTION_MS + 4).count(), 0);
    }

    #[test]
    fn flapping_node_neither_grows_the_index_nor_displaces_marks() {
        let start = StoredEvent { kind: "start".into(), message: "started".into(), details: None };
        let mut index = index_of([(0, HistoryEvent::Event(start.into()))]);
        for ms in (0..MAX_ENDED_OUTAGES as u64 + 10).map(|flap| flap * 10) {
            index.add_entry(HistoryEntry { ms, event: outage(ms, Some(ms + 5), &[]) });
        }
        assert_eq!(
            (index.events.len(), index.ended.len(), index.marks().count()),
            (MAX_EVENTS, MAX_ENDED_OUTAGES, 1)
        );
        assert!(!index.has_data_for(&(50..60)), "a discarded outage must not appear as healthy time");
        assert!(index.has_data_for(&(100..110)));
    }
}
