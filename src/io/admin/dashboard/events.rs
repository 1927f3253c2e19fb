//! Renders the dashboard section for events.

use maud::{Markup, html};
use serde_json::Value;

use super::format::{date_part, json_str, render_message, time_part};
use super::{DashboardData, render_heading};
use steerdns_core::observability::status::ClusterStatus;

/// How many recent events the dashboard reads.
pub const MAX_DASHBOARD_EVENTS: usize = 2000;
/// How many rows are displayed.
const MAX_ROWS: usize = 25;

/// Nodes of one cluster share a row if their verdicts change within this time for the same reason.
const GROUPING_WINDOW_MS: u64 = 60_000;
/// How many nodes a row lists by name.
const MAX_NAMED_NODES: usize = 4;
/// Alerts whose cause already appears as a separate event, such as a verdict change, an override or a reload.
const REDUNDANT_ALERTS: [&str; 11] = [
    "NodeDown",
    "ClusterDown",
    "AllDown",
    "ClusterHeldBack",
    "VantageInDoubt",
    "CertificateExpiring",
    "OverrideExpiring",
    "OverrideExpired",
    "ReloadRefused",
    "CommitRefused",
    "CommitPinned",
];

/// Returns whether an event reports a change of a node's health between `up`, `suspect` and `unknown`, which
/// usually has no effect on answers.
pub fn is_minor_verdict_change(event: &Value) -> bool {
    let is_minor = |verdict: &Value| ["up", "suspect", "unknown"].contains(&json_str(verdict));
    event["kind"] == "verdict" && is_minor(&event["from"]) && is_minor(&event["to"])
}

/// Returns whether two events belong in the same dashboard row: both are health changes in the same cluster,
/// to the same state, with a similar cause, and close in time.
fn is_same_group(one: &Value, other: &Value) -> bool {
    // An ID is the event's time in milliseconds, or slightly more.
    let apart_ms = one["id"].as_u64().zip(other["id"].as_u64()).map_or(0, |(one, other)| one.abs_diff(other));
    let is_alike = ["kind", "cluster", "to"].iter().all(|key| one[key] == other[key]);
    let cause = |event: &Value| strip_digits(json_str(&event["cause"]));
    one["kind"] == "verdict" && apart_ms < GROUPING_WINDOW_MS && is_alike && cause(one) == cause(other)
}

/// Removes the digits from a failure cause, so that `no answer within 1883 ms` equals the same cause with
/// another duration.
pub fn strip_digits(cause: &str) -> String {
    cause.chars().filter(|c| !c.is_ascii_digit()).collect()
}

/// Groups server events into dashboard rows, newest first, so that similar health changes in one cluster
/// share a row. Omits redundant alerts and health changes between `up`, `suspect` and `unknown`.
fn group_events(events: &[Value]) -> Vec<Vec<&Value>> {
    let mut groups: Vec<Vec<&Value>> = Vec::new();
    let is_redundant =
        |event: &Value| event["kind"] == "alert" && REDUNDANT_ALERTS.contains(&json_str(&event["alert"]));
    for event in events.iter().rev().filter(|event| !is_minor_verdict_change(event) && !is_redundant(event)) {
        match groups.iter().position(|group| is_same_group(group[0], event)) {
            Some(index) => groups[index].push(event),
            None if groups.len() == MAX_ROWS => break,
            None => groups.push(vec![event]),
        }
    }
    groups
}

/// Returns the text of the dashboard row for `group`, which is one event or several similar health changes.
/// For an operator's override, it includes who set it and why.
fn describe_group(group: &[&Value]) -> String {
    let event = group[0];
    if group.len() > 1 {
        return describe_verdict_changes(group);
    }
    // Non-breaking spaces around an arrow.
    let message = json_str(&event["what"]).replace(" -> ", "\u{a0}→\u{a0}");
    match (event["kind"] == "override", json_str(&event["who"]), json_str(&event["why"])) {
        (true, who, reason) if !who.is_empty() => format!("{message} (set by {who}: {reason})"),
        _ => message,
    }
}

/// Summarizes a group of similar node health events in one cluster, such as `sin-1, sin-2 and sin-3 in sin
/// are down: connect: refused`.
fn describe_verdict_changes(group: &[&Value]) -> String {
    let mut nodes: Vec<&str> = group.iter().map(|event| json_str(&event["node"])).collect();
    nodes.sort_unstable();
    nodes.dedup();
    let [cluster, to, cause] = ["cluster", "to", "cause"].map(|key| json_str(&group[0][key]));
    let subject = match &nodes[..] {
        [one] => format!("{cluster}/{one} is"),
        [all @ .., last] if nodes.len() <= MAX_NAMED_NODES => {
            format!("{} and {last} in {cluster} are", all.join(", "))
        }
        all => format!("{} nodes in {cluster} are", all.len()),
    };
    match (to, cause) {
        ("up", _) => format!("{subject} up again"),
        (to, "") => format!("{subject} {to}"),
        (to, cause) => format!("{subject} {to}: {cause}"),
    }
}

/// Returns the dashboard's label for the `kind` field of a server event, such as `health` for `verdict`. Most
/// kinds are shown unchanged.
fn kind_label(kind: &str) -> &str {
    match kind {
        "verdict" => "health",
        "vantage" => "network",
        "refused" => "rejected",
        other => other,
    }
}

/// Renders the dashboard's list of recent server events. Omits minor health changes, such as a node that was
/// only briefly suspected of being down.
pub(super) fn render_events(data: &DashboardData, _cluster: Option<&ClusterStatus>) -> Markup {
    let events = &data.events;
    let groups = group_events(events);
    html! {
        (render_heading("Recent events", "/events?format=json"))
        @if groups.is_empty() { p.quiet { @if events.is_empty() { "No events." } @else { "No significant events. Nodes that were only briefly suspect are not shown." } } }
        ol.events {
            @for group in groups {
                @let timestamp = json_str(&group[0]["at"]);
                li {
                    time datetime=(timestamp) title=(date_part(timestamp)) { (time_part(timestamp)) }
                    span.kind { (kind_label(json_str(&group[0]["kind"]))) }
                    span { (render_message(&describe_group(&group))) }
                }
            }
        }
    }
}
