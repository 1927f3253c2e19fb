//! The incident report's table of alerts, which has one row for an alert, its notifications and its end.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::{ReportSectionBuilder, format_duration_ms, format_name_list};
use crate::base::text::join_truncated;
use crate::observability::alert::notification::AlertEvent;
use crate::observability::history::document::ReportSection;
use crate::observability::history::entry::DeliveryOutcome;
use crate::observability::history::period::WallTime;
use crate::observability::history::report::{IncidentReport, MergedEntry, ReportAlert, ReportNotification};

/// How many receivers a row lists, and separately how many failed deliveries.
const MAX_LISTED_DELIVERIES: usize = 8;

/// An alert's name with its ID or, for records without IDs, its scope.
#[derive(PartialEq, Eq, Hash)]
enum RowKey<'s> {
    Alert(&'s str, u64),
    Scope(&'s str, &'s str),
}

/// The index of a row, and the IDs of its alerts that have not resolved.
type FiringRow = (usize, Vec<u64>);

/// One occurrence of an alert.
struct AlertRow<'s> {
    at: WallTime,
    record: &'s ReportAlert,
    servers: BTreeSet<&'s String>,
    /// The servers that have logged the alert, but not its end.
    firing_on: BTreeSet<&'s String>,
    resolved_at: Option<WallTime>,
    /// For each receiver, how many ms after the start of the problem it was first notified.
    delivered: BTreeMap<&'s str, Option<u64>>,
    failures: BTreeSet<String>,
}

/// The rows of the table, while the history is replayed.
#[derive(Default)]
struct AlertTable<'s> {
    rows: Vec<AlertRow<'s>>,
    latest: HashMap<RowKey<'s>, usize>,
    /// By alert name, scope and server.
    firing: HashMap<[&'s str; 3], Vec<FiringRow>>,
}

impl ReportSectionBuilder<'_> {
    pub(super) fn alerts_section(&self) -> ReportSection {
        let rows = AlertTable::from_report(self.report).rows.into_iter().map(|row| {
            let resolved = match row.resolved_at.map(|at| self.format_time(at)) {
                None => "-".into(),
                Some(time) if row.firing_on.is_empty() => time,
                Some(time) => {
                    let servers = format_name_list(row.firing_on.iter().copied().cloned().collect());
                    format!("{time} (not on {servers})")
                }
            };
            let cells = vec![
                row.record.alert.clone(),
                row.record.summary.clone(),
                resolved,
                row.describe_deliveries(),
            ];
            self.build_row(row.at, cells, row.servers, !row.failures.is_empty())
        });
        let columns = ["Alert", "Summary", "Resolved", "Notifications"];
        let mut section =
            self.build_section("Alerts", &columns, rows.collect(), "No alerts fired or resolved.");
        let note = "Delivery times are measured from the start of the problem.";
        if !self.report.notifications.is_empty() {
            section.remarks.push(note.into());
        }
        section
    }
}

impl<'s> AlertTable<'s> {
    fn from_report(report: &'s IncidentReport) -> AlertTable<'s> {
        let mut table = AlertTable::default();
        let mut alerts = report.alerts.iter().peekable();
        for notification in &report.notifications {
            while let Some(alert) = alerts.next_if(|alert| alert.at <= notification.at) {
                table.add_alert(alert);
            }
            table.add_notification(notification);
        }
        alerts.for_each(|alert| table.add_alert(alert));
        table
    }

    fn find_row(&self, record: &'s ReportAlert) -> Option<usize> {
        row_keys(record).filter_map(|key| self.latest.get(&key).copied()).max()
    }

    fn set_latest(&mut self, record: &'s ReportAlert, index: usize) {
        self.latest.extend(row_keys(record).map(|key| (key, index)));
    }

    fn add_row(&mut self, at: WallTime, record: &'s ReportAlert) -> usize {
        self.set_latest(record, self.rows.len());
        self.rows.push(AlertRow {
            at,
            record,
            servers: BTreeSet::new(),
            firing_on: BTreeSet::new(),
            resolved_at: None,
            delivered: BTreeMap::new(),
            failures: BTreeSet::new(),
        });
        self.rows.len() - 1
    }

    fn add_alert(&mut self, entry: &'s MergedEntry<ReportAlert>) {
        let record = &entry.content;
        let subject = &entry.content.subject;
        if record.event == AlertEvent::Resolved {
            return self.add_resolution(entry);
        }
        let is_same = |index: &usize| {
            let row = &self.rows[*index];
            // Servers may report the same alert with different figures, and its delivery may be logged first.
            let is_new_server = entry.servers.iter().all(|server| !row.firing_on.contains(server));
            // A row must not hide a larger outage, or a real one that follows a drill.
            let shown = &row.record.subject;
            let is_covered =
                subject.ids.iter().all(|id| shown.ids.contains(id)) && (subject.is_drill || !shown.is_drill);
            is_covered && row.resolved_at.is_none() && (is_new_server || record.event == AlertEvent::Repeated)
        };
        let existing = self.find_row(record).filter(is_same);
        let index = existing.unwrap_or_else(|| self.add_row(entry.at, record));
        for server in &entry.servers {
            self.rows[index].servers.insert(server);
            if self.rows[index].firing_on.insert(server) {
                let firing = self.firing.entry([&record.alert, &subject.scope, server]).or_default();
                firing.push((index, subject.ids.clone()));
            }
        }
    }

    /// Ends the rows of an alert. The recovery of part of a group, or of an alert that fired before the period,
    /// gets a row of its own.
    fn add_resolution(&mut self, entry: &'s MergedEntry<ReportAlert>) {
        let record = &entry.content;
        let subject = &entry.content.subject;
        let mut ended = Vec::new();
        for server in &entry.servers {
            let Some(firing) = self.firing.get_mut(&[&*record.alert, &subject.scope, server]) else {
                continue;
            };
            let has_ended = |(_, ids): &mut FiringRow| {
                if ids.is_empty() || subject.ids.is_empty() {
                    return !subject.is_ongoing;
                }
                ids.retain(|id| !subject.ids.contains(id));
                ids.is_empty()
            };
            for (index, _) in firing.extract_if(.., has_ended) {
                self.rows[index].firing_on.remove(server);
                ended.push(index);
            }
        }
        if ended.is_empty() {
            ended.push(self.add_row(entry.at, record));
            self.rows[ended[0]].servers.extend(&entry.servers);
        }
        self.set_latest(record, ended[0]);
        ended.into_iter().for_each(|index| self.rows[index].resolved_at = Some(entry.at));
    }

    fn add_notification(&mut self, entry: &'s MergedEntry<ReportNotification>) {
        let ReportNotification { receiver, about, began, outcome, why } = &entry.content;
        let is_resolution = about.event == AlertEvent::Resolved;
        let existing = self.find_row(about);
        let index = existing.unwrap_or_else(|| self.add_row(entry.at, about));
        let row = &mut self.rows[index];
        let reason = why.as_deref().unwrap_or_default();
        row.servers.extend(&entry.servers);
        // Alertmanager is notified of single alerts, for which the history has only their group.
        if is_resolution && row.firing_on.is_empty() {
            row.resolved_at.get_or_insert(entry.at);
        }
        let failure = match outcome {
            DeliveryOutcome::Delivered => {
                let delay_ms = (about.event == AlertEvent::Fired).then(|| entry.at.0.saturating_sub(began.0));
                row.delivered.entry(receiver).or_insert(delay_ms);
                return;
            }
            DeliveryOutcome::Failed => format!("failed, retry scheduled ({reason})"),
            DeliveryOutcome::Refused => format!("rejected ({reason})"),
            DeliveryOutcome::Dropped => "dropped (the notification queue was full)".into(),
        };
        row.failures
            .insert(format!("{receiver}: {}{failure}", if is_resolution { "resolution " } else { "" }));
    }
}

impl AlertRow<'_> {
    /// Returns a text such as `delivered to chat after 6.2 s; pager: rejected (status 404)`.
    fn describe_deliveries(&self) -> String {
        let receivers = self.delivered.iter().map(|(receiver, delay_ms)| match delay_ms {
            Some(ms) => format!("{receiver} after {}", format_duration_ms(*ms)),
            None => (*receiver).to_owned(),
        });
        let delivered = join_truncated(receivers, MAX_LISTED_DELIVERIES);
        let failures = join_truncated(&self.failures, MAX_LISTED_DELIVERIES);
        match (delivered.is_empty(), failures.is_empty()) {
            (true, true) => "-".into(),
            (true, false) => failures,
            (false, true) => format!("delivered to {delivered}"),
            (false, false) => format!("delivered to {delivered}; {failures}"),
        }
    }
}

fn row_keys(record: &ReportAlert) -> impl Iterator<Item = RowKey<'_>> {
    let by_id = record.subject.ids.iter().map(|id| RowKey::Alert(&record.alert, *id));
    by_id.chain(record.subject.ids.is_empty().then_some(RowKey::Scope(&record.alert, &record.subject.scope)))
}
