//! The incident report's table of the events that have no section of their own.

use std::collections::HashMap;

use super::{ReportSectionBuilder, format_duration_ms};
use crate::authority::publisher::changes::MembershipEvent;
use crate::observability::event::{EventPayload, describe_inventory_change};
use crate::observability::history::document::ReportSection;
use crate::observability::history::report::{MergedEntry, ReportEvent};

/// Changes to a cluster's inventory share a row if they are within this many ms of the first one.
const INVENTORY_MERGE_WINDOW_MS: u64 = 300_000;

/// The events of one table row, in time order.
type EventGroup<'s> = Vec<&'s MergedEntry<ReportEvent>>;

impl ReportSectionBuilder<'_> {
    /// The steps in which a cluster scaled up or down share a row.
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
        // Paths have their own section.
        if matches!(entry.content.payload, Some(EventPayload::Path { .. })) {
            continue;
        }
        if let Some(change) = inventory_change(&entry.content) {
            let is_recent = |index: &usize| {
                entry.at.0.saturating_sub(groups[*index][0].at.0) <= INVENTORY_MERGE_WINDOW_MS
            };
            if let Some(index) = latest.get(&*change.cluster).copied().filter(is_recent) {
                groups[index].push(entry);
                continue;
            }
            latest.insert(&change.cluster, groups.len());
        }
        groups.push(vec![entry]);
    }
    groups
}

/// Describes a single event, or a total such as `inventory of cluster sin: 8 nodes draining, 8 nodes removed
/// within 25.0 s`.
fn describe_events(group: &[&MergedEntry<ReportEvent>]) -> String {
    let first = group[0];
    let last = group[group.len() - 1];
    let Some(first_change) = inventory_change(&first.content).filter(|_| group.len() > 1) else {
        return first.content.what.clone();
    };
    // Each server of a fleet logs the same nodes, but not always in the same steps.
    let mut by_server: HashMap<&str, [usize; 4]> = HashMap::new();
    for entry in group {
        let counts = inventory_change(&entry.content).map_or_default(node_counts);
        for server in &entry.servers {
            let totals = by_server.entry(server).or_default();
            *totals = std::array::from_fn(|index| totals[index].saturating_add(counts[index]));
        }
    }
    let [added, draining, retained, removed] =
        std::array::from_fn(|index| by_server.values().map(|totals| totals[index]).max().unwrap_or(0));
    let total = MembershipEvent { cluster: first_change.cluster.clone(), added, draining, retained, removed };
    let duration = format_duration_ms(last.at.0.saturating_sub(first.at.0));
    format!("{} within {duration}", describe_inventory_change(&total))
}

/// Returns the change if `event` is about nodes that joined or left a cluster's inventory.
fn inventory_change(event: &ReportEvent) -> Option<&MembershipEvent> {
    match &event.payload {
        Some(EventPayload::Inventory(change)) if node_counts(change) != [0; 4] => Some(change),
        _ => None,
    }
}

fn node_counts(change: &MembershipEvent) -> [usize; 4] {
    [change.added, change.draining, change.retained, change.removed]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observability::history::period::WallTime;
    use crate::observability::legacy;

    #[test]
    fn steps_of_a_scale_down_share_a_row_and_count_once_in_a_fleet() {
        let event = |seconds: u64, server: &str, change: &str| {
            let what = format!("inventory of cluster {change}");
            let payload = legacy::parse_event("inventory", &what);
            MergedEntry {
                at: WallTime(seconds * 1000),
                content: ReportEvent { kind: "inventory".into(), what, payload },
                servers: [server.to_owned()].into(),
            }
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
