//! The incident report's table of the events that have no section of their own.

use std::collections::{BTreeMap, HashMap};

use super::{ReportSectionBuilder, format_count, format_duration_ms};
use crate::observability::history::document::ReportSection;
use crate::observability::history::report::{MergedEntry, ReportEvent};

/// Changes to a cluster's inventory share a row if they are within this many ms of the first one.
const INVENTORY_MERGE_WINDOW_MS: u64 = 300_000;

/// The events of one table row, in time order.
type EventGroup<'s> = Vec<&'s MergedEntry<ReportEvent>>;

impl ReportSectionBuilder<'_> {
    /// Builds the incident report's "Other events" table, of the logged events that have no section of
    /// their own. The steps in which a cluster scaled up or down share a row.
    pub(super) fn events_section(&self) -> ReportSection {
        let rows = group_events(&self.report.events).into_iter().map(|group| {
            let cells = vec![group[0].content.kind.clone(), describe_events(&group)];
            self.build_row(group[0].at, cells, group.iter().flat_map(|entry| &entry.servers), false)
        });
        let empty_text = "No other events were recorded.";
        self.build_section("Other events", &["Type", "Description"], rows.collect(), empty_text)
    }
}

/// Divides `events`, which are in time order, into table rows. Only changes to the nodes in the same
/// cluster's inventory share a row.
fn group_events(events: &[MergedEntry<ReportEvent>]) -> Vec<EventGroup<'_>> {
    let (mut groups, mut latest): (Vec<EventGroup<'_>>, HashMap<&str, usize>) = Default::default();
    for entry in events {
        if let Some((subject, _)) = parse_inventory_change(&entry.content) {
            let is_recent = |index: &usize| {
                entry.at.0.saturating_sub(groups[*index][0].at.0) <= INVENTORY_MERGE_WINDOW_MS
            };
            if let Some(index) = latest.get(subject).copied().filter(is_recent) {
                groups[index].push(entry);
                continue;
            }
            latest.insert(subject, groups.len());
        }
        groups.push(vec![entry]);
    }
    groups
}

/// Returns the text for one row of the incident report's event table: a single event, or the total of several
/// changes to a cluster's discovered nodes, such as `inventory of cluster sin: 8 nodes draining, 8 nodes
/// removed within 25.0 s`.
fn describe_events(group: &[&MergedEntry<ReportEvent>]) -> String {
    let (first, last) = (group[0], group[group.len() - 1]);
    let Some((subject, _)) = parse_inventory_change(&first.content).filter(|_| group.len() > 1) else {
        return first.content.what.clone();
    };
    // Each server of a fleet logs the same nodes, but not always in the same steps.
    let mut totals: BTreeMap<&str, HashMap<&str, usize>> = BTreeMap::new();
    for entry in group {
        let changes = parse_inventory_change(&entry.content).map(|(_, changes)| changes);
        for (count, change) in changes.unwrap_or_default() {
            for server in &entry.servers {
                let total = totals.entry(change).or_default().entry(server.as_str()).or_default();
                *total = total.saturating_add(count);
            }
        }
    }
    let parts = totals.into_iter().map(|(change, by_server)| {
        format!("{} {change}", format_count(by_server.into_values().max().unwrap_or(0), "node"))
    });
    let duration = format_duration_ms(last.at.0.saturating_sub(first.at.0));
    format!("{subject}: {} within {duration}", parts.collect::<Vec<_>>().join(", "))
}

/// Splits a message such as `inventory of cluster sin: 2 nodes added, 1 node draining` into the text before
/// the colon, and the number of nodes for each kind of change. Returns `None` for any other event.
fn parse_inventory_change(event: &ReportEvent) -> Option<(&str, Vec<(usize, &str)>)> {
    let (subject, changes) = event.what.split_once(": ").filter(|_| event.kind == "inventory")?;
    let changes = changes.split(", ").map(|part| {
        let mut words = part.splitn(3, ' ');
        Some((words.next()?.parse::<usize>().ok()?, words.nth(1)?))
    });
    Some((subject, changes.collect::<Option<Vec<_>>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observability::history::period::WallTime;

    #[test]
    fn steps_of_a_scale_down_share_a_row_and_count_once_in_a_fleet() {
        let event = |seconds: u64, server: &str, change: &str| MergedEntry {
            at: WallTime(seconds * 1000),
            content: ReportEvent { kind: "inventory".into(), what: format!("inventory of cluster {change}") },
            servers: [server.to_owned()].into(),
        };
        let events = [
            event(0, "ns1", "sin: 2 nodes draining, 1 node removed"),
            event(1, "ns1", "fra: 1 node added"),
            event(2, "ns1", "sin: 1 node removed"),
            event(3, "ns2", "sin: 2 nodes removed"),
            event(4, "ns1", "sin: list updated"),
            event(900, "ns1", "sin: 1 node added"),
        ];
        let rows: Vec<String> = group_events(&events).iter().map(|group| describe_events(group)).collect();
        let expected = [
            "sin: 2 nodes draining, 2 nodes removed within 3.0 s",
            "fra: 1 node added",
            "sin: list updated",
            "sin: 1 node added",
        ];
        assert_eq!(rows, expected.map(|change| format!("inventory of cluster {change}")));
    }
}
