//! Renders the dashboard section for events, from the history on disk and the server's event buffer. Outages and
//! overrides come from the history wherever it has them, so that the list agrees with timelines and reports.

use std::cmp::Reverse;
use std::time::Duration;

use maud::{Html, html};
use serde::Deserialize;
use serde_json::Value;

use super::format::{date_part, format_count, json_str, render_command, render_message, time_part};
use super::graphs::is_override_of;
use super::{DashboardData, render_heading};
use steerdns_core::base::time::{duration_to_millis, format_rfc3339, parse_rfc3339};
use steerdns_core::observability::event::EventPayload;
use steerdns_core::observability::history::activity::{ActivityEvent, ActivitySubject};
use steerdns_core::observability::legacy::mentions_cluster;
use steerdns_core::observability::status::ClusterStatus;

/// How many recent events the dashboard reads from memory.
pub const MAX_DASHBOARD_EVENTS: usize = 2000;
/// How many rows a page of the list has.
const MAX_ROWS: usize = 25;

/// Nodes of one cluster share a row if their verdicts change within this time for the same reason. A row shows
/// only one time, so this allows for little more than the spread of their probes.
const GROUPING_WINDOW_MS: u64 = 10_000;
/// An override's event and its entry in the history are at most this far apart.
const SAME_OVERRIDE_MS: u64 = 5000;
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
/// Alerts that may concern any cluster, and are listed for all.
const CROSS_CLUSTER_ALERTS: [&str; 4] = ["CheckBlind", "CapacityShort", "AnswersRemoved", "SegmentsDiffer"];

/// Returns whether an event reports a change of a node's health between `up`, `suspect` and `unknown`, which
/// usually has no effect on answers.
pub fn is_minor_verdict_change(event: &Value) -> bool {
    let is_minor = |verdict: &str| ["up", "suspect", "unknown"].contains(&verdict);
    matches!(EventPayload::deserialize(event), Ok(EventPayload::Verdict { from, to, .. }) if is_minor(&from) && is_minor(&to))
}

/// Removes the digits from a failure cause, so that `no answer within 1883 ms` equals the same cause with
/// another duration.
pub fn strip_digits(cause: &str) -> String {
    cause.chars().filter(|c| !c.is_ascii_digit()).collect()
}

/// Renders one page of events, newest first, for the whole server or for `cluster`. Omits minor health
/// changes.
pub(super) fn render_events(data: &DashboardData, cluster: Option<&ClusterStatus>) -> Html {
    let buffered = collect_buffered_events(data);
    let buffered_since_ms = data.events.first().map_or(u64::MAX, event_time_ms);
    let stored = stored_events(data).filter(|event| {
        event.ms < buffered_since_ms
            || matches!(event.subject, ActivitySubject::Health { .. } | ActivitySubject::Override(_))
    });
    let mut events: Vec<&ActivityEvent> =
        buffered.iter().chain(stored).filter(|event| is_listed(event, cluster)).collect();
    events.sort_by_key(|event| Reverse(event.ms));

    let page = usize::from(data.params.get("events").parse::<u16>().unwrap_or(1).max(1));
    let (groups, has_older) = group_events(events, page * MAX_ROWS);
    // A page beyond the end shows the last one.
    let page = page.min(groups.len().div_ceil(MAX_ROWS).max(1));
    let rows: Vec<(String, &Vec<&ActivityEvent>)> = groups[(page - 1) * MAX_ROWS..]
        .iter()
        .map(|group| (format_rfc3339(Duration::from_millis(group[0].ms)), group))
        .collect();
    let page_url =
        |page: usize| format!("{}#events", data.params.url_with(&[("events", page.to_string().as_str())]));

    html! {
        (render_heading("Recent events", "/events?format=json"))
        @match &data.recorded.activity {
            Err(message) => { p.refused { "Earlier events and node timelines are unavailable: " (render_message(message)) } }
            Ok(activity) => {
                @if activity.is_behind { p.quiet { "The history is still loading. Refresh the page to see the rest." } }
            }
        }
        @if rows.is_empty() { p.quiet { "No events in the last 7 days. Nodes that were only briefly suspect are not shown." } }
        ol.events {
            @for (index, (timestamp, group)) in rows.iter().enumerate() {
                @if index == 0 || date_part(&rows[index - 1].0) != date_part(timestamp) {
                    li.event-day { (date_part(timestamp)) " (UTC)" }
                }
                li {
                    time datetime=(timestamp) { (time_part(timestamp)) }
                    span.kind { (kind_label(&group[0].kind)) }
                    span { (render_message(&describe_group(group))) }
                }
            }
        }
        @if page > 1 || has_older {
            nav.event-pages aria-label="Pages of events" {
                @if page > 1 { a #newer-events data-view href=(page_url(page - 1)) { "Newer events" } }
                @if has_older { a #older-events data-view href=(page_url(page + 1)) { "Older events" } }
            }
        }
        p.small { "For an incident report, run " (render_command("steerdns report --since 2h")) }
    }
}

/// Newest first.
fn stored_events(data: &DashboardData) -> impl Iterator<Item = &ActivityEvent> {
    let now_ms = parse_rfc3339(&data.timestamp).map_or(0, duration_to_millis);
    data.recorded.activity.iter().flat_map(move |activity| activity.recent_events(now_ms))
}

/// Newest first. Omits minor health changes, and the outages and overrides that the history has.
fn collect_buffered_events(data: &DashboardData) -> Vec<ActivityEvent> {
    let overrides: Vec<&ActivityEvent> =
        stored_events(data).filter(|event| matches!(event.subject, ActivitySubject::Override(_))).collect();

    let mut events = Vec::new();
    for json in data.events.iter().rev().filter(|json| !is_minor_verdict_change(json)) {
        let event = parse_event(json);
        let is_stored = match (&event.subject, &data.recorded.activity) {
            // A node that is still starting has no outage.
            (ActivitySubject::Health { .. }, Ok(activity)) => {
                json["starting"] != true && activity.has_data_for(&(event.ms..event.ms + 1))
            }
            (ActivitySubject::Override(_), _) => overrides.iter().any(|stored| {
                stored.ms.abs_diff(event.ms) <= SAME_OVERRIDE_MS && stored.subject == event.subject
            }),
            _ => false,
        };
        if !is_stored {
            events.push(event);
        }
    }
    events
}

fn event_time_ms(event: &Value) -> u64 {
    // An ID is the event's time in milliseconds, or slightly more.
    parse_rfc3339(json_str(&event["at"])).map(duration_to_millis).or(event["id"].as_u64()).unwrap_or(0)
}

/// Converts an event from `GET /events`.
fn parse_event(event: &Value) -> ActivityEvent {
    // An oversized event has no details.
    let payload = EventPayload::deserialize(event).ok();
    // Non-breaking spaces around an arrow.
    let message = json_str(&event["what"]).replace(" -> ", "\u{a0}→\u{a0}");
    ActivityEvent::new(event_time_ms(event), json_str(&event["kind"]).into(), message, payload)
}

/// Omits alerts that repeat another event. For `cluster`, lists only its own events, configuration changes
/// and server starts.
fn is_listed(event: &ActivityEvent, cluster: Option<&ClusterStatus>) -> bool {
    match (&event.subject, cluster) {
        (ActivitySubject::Alert(name, _), _) if REDUNDANT_ALERTS.contains(&name.as_str()) => false,
        (_, None) | (ActivitySubject::Table(_), _) => true,
        (ActivitySubject::Cluster(name) | ActivitySubject::Health { cluster: name, .. }, Some(cluster)) => {
            **name == *cluster.cluster
        }
        (ActivitySubject::Override(selector), Some(cluster)) => is_override_of(selector, cluster, None),
        (ActivitySubject::Alert(_, None), Some(cluster)) => {
            mentions_cluster(&event.message, &cluster.cluster)
        }
        (ActivitySubject::Alert(name, _), _) if CROSS_CLUSTER_ALERTS.contains(&name.as_str()) => true,
        (ActivitySubject::Alert(_, Some(targets)) | ActivitySubject::Drill(targets), Some(cluster)) => {
            targets.iter().any(|selector| is_override_of(selector, cluster, None))
        }
        (ActivitySubject::Server, _) => {
            ["start", "reload", "refused", "commit"].contains(&event.kind.as_str())
        }
    }
}

/// Groups `events` (newest first) so that similar health changes in one cluster share a row, as do successive
/// reloads of RTT tables. Also returns whether there are more than `max_rows` rows.
fn group_events(events: Vec<&ActivityEvent>, max_rows: usize) -> (Vec<Vec<&ActivityEvent>>, bool) {
    let mut groups = Vec::<Vec<&ActivityEvent>>::new();
    for event in events {
        let is_close = |group: &Vec<&ActivityEvent>| group[0].ms.abs_diff(event.ms) < GROUPING_WINDOW_MS;
        if groups.len() > max_rows && !is_close(&groups[max_rows - 1]) {
            break;
        }

        if let Some(last) = groups.last_mut()
            && matches!(
                (&last[0].subject, &event.subject),
                (ActivitySubject::Table(_), ActivitySubject::Table(_))
            )
        {
            last.push(event);
            continue;
        }

        let similar = groups
            .iter_mut()
            .rev()
            .take_while(|group| is_close(group) && !is_opposite_health_change(group[0], event))
            .find(|group| is_similar_health_change(group[0], event));
        match similar {
            Some(group) => group.push(event),
            None => groups.push(vec![event]),
        }
    }

    let has_more = groups.len() > max_rows;
    groups.truncate(max_rows);
    (groups, has_more)
}

/// Returns whether two events are health changes in the same cluster, but to different states.
fn is_opposite_health_change(one: &ActivityEvent, other: &ActivityEvent) -> bool {
    match (&one.subject, &other.subject) {
        (
            ActivitySubject::Health { cluster, to, .. },
            ActivitySubject::Health { cluster: other_cluster, to: other_to, .. },
        ) => cluster == other_cluster && to != other_to,
        _ => false,
    }
}

/// Returns whether two events are both health changes in the same cluster and to the same state, with causes
/// that differ at most in their digits.
fn is_similar_health_change(one: &ActivityEvent, other: &ActivityEvent) -> bool {
    match (&one.subject, &other.subject) {
        (
            ActivitySubject::Health { cluster, to, cause, .. },
            ActivitySubject::Health { cluster: other_cluster, to: other_to, cause: other_cause, .. },
        ) => cluster == other_cluster && to == other_to && strip_digits(cause) == strip_digits(other_cause),
        _ => false,
    }
}

/// Describes one event, or several similar ones: `sin-1, sin-2 and sin-3 in sin are down: connect: refused`.
fn describe_group(group: &[&ActivityEvent]) -> String {
    if let ActivitySubject::Table(table) = &group[0].subject {
        let others = match group.len() - 1 {
            0 => String::new(),
            count => format!(" (and {})", format_count(count as u64, "earlier table", "earlier tables")),
        };
        return format!("RTT table `{table}`{others}: {}", group[0].message);
    }

    let (ActivitySubject::Health { cluster, to, cause, .. }, 2..) = (&group[0].subject, group.len()) else {
        return group[0].message.clone();
    };
    let mut nodes: Vec<&str> = Vec::new();
    for event in group {
        if let ActivitySubject::Health { node, .. } = &event.subject {
            nodes.push(node);
        }
    }
    nodes.sort_unstable();
    nodes.dedup();
    let subject = match &nodes[..] {
        [one] => format!("{cluster}/{one} is"),
        [all @ .., last] if nodes.len() <= MAX_NAMED_NODES => {
            format!("{} and {last} in {cluster} are", all.join(", "))
        }
        all => format!("{} nodes in {cluster} are", all.len()),
    };
    match (to.as_str(), cause.as_str()) {
        ("up", _) => format!("{subject} up again"),
        (to, "") => format!("{subject} {to}"),
        (to, cause) => format!("{subject} {to}: {cause}"),
    }
}

/// Returns a label such as `health` for `verdict`. Most kinds are shown unchanged.
fn kind_label(kind: &str) -> &str {
    match kind {
        "verdict" => "health",
        "vantage" => "network",
        "refused" => "rejected",
        other => other,
    }
}
