//! The incident report's table of the entries in the audit log.

use std::collections::{BTreeMap, HashMap};

use super::ReportSectionBuilder;
use crate::observability::history::document::{ReportRow, ReportSection};
use crate::observability::history::entry::{AuditSummary, format_actor};
use crate::observability::history::report::MergedEntry;

/// The changes of one table row, in time order.
type ChangeGroup<'s> = Vec<&'s MergedEntry<AuditSummary>>;

impl ReportSectionBuilder<'_> {
    pub(super) fn changes_section(&self) -> ReportSection {
        let rows =
            group_changes(&self.report.changes).iter().map(|group| self.build_change_row(group)).collect();
        self.build_section(
            "Changes",
            &["User", "Action", "Parameters", "Result"],
            rows,
            "No changes were made.",
        )
    }

    fn build_change_row(&self, group: &ChangeGroup<'_>) -> ReportRow {
        let change = &group[0].content;
        let mut outcome =
            if change.done { change.outcome.clone() } else { format!("rejected: {}", change.outcome) };

        // Each server of a fleet loads the same tables, but not always at the same time.
        let mut counts: BTreeMap<&String, usize> = BTreeMap::new();
        for server in group.iter().flat_map(|entry| &entry.servers) {
            *counts.entry(server).or_default() += 1;
        }
        if let Some(count @ 2..) = counts.values().max() {
            outcome += &format!(" ({count} times, until {})", self.format_time(group[group.len() - 1].at));
        }

        let cells = vec![
            format_actor(&change.who, &change.from),
            change.what.clone(),
            change.parameters.clone(),
            outcome,
        ];
        self.build_row(group[0].at, cells, counts.into_keys(), false)
    }
}

/// A job may replace an RTT table every five minutes, so its reloads with the same result share a row.
fn group_changes(changes: &[MergedEntry<AuditSummary>]) -> Vec<ChangeGroup<'_>> {
    let mut groups: Vec<ChangeGroup<'_>> = Vec::new();
    let mut table_rows: HashMap<(&str, &str), usize> = HashMap::new();
    for entry in changes {
        let index = match entry.content.reloaded_table() {
            Some(table) => *table_rows.entry((table, &entry.content.outcome)).or_insert(groups.len()),
            None => groups.len(),
        };
        match groups.get_mut(index) {
            Some(group) => group.push(entry),
            None => groups.push(vec![entry]),
        }
    }
    groups
}
