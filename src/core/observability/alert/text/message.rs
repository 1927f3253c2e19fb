//! Formats notifications: template values, chat bot messages, Alertmanager alerts, and email.

use std::fmt::Write;
use std::time::Duration;

use serde_json::{Value, json};

use super::outage::merge_alerts;
use super::runbook::RunbookLink;
use crate::base::time::format_rfc3339;
use crate::observability::alert::delivery::receiver::SecretString;
use crate::observability::alert::legacy;
use crate::observability::alert::notification::{Alert, AlertEvent, Notification, SummaryFacts};

/// The placeholders of a webhook body.
pub const PLACEHOLDERS: [&str; 19] = [
    "summary",
    "status",
    "event",
    "action",
    "severity",
    "alert",
    "key",
    "scope",
    "server",
    "since",
    "details",
    "chat",
    "message",
    "speech",
    "runbook",
    TOKEN_PLACEHOLDER,
    "count",
    "firing",
    "alerts",
];
/// The placeholder for the secret in `token_file`.
pub const TOKEN_PLACEHOLDER: &str = "token";
/// The placeholders whose value is itself JSON, each with an example.
pub const RAW_JSON_PLACEHOLDERS: [(&str, &str); 3] = [("alerts", "[\"\"]"), ("count", "1"), ("firing", "1")];

pub const WEBHOOK_BODY: &str = r#"{"version": 1, "status": "{{status}}", "event": "{{event}}", "key": "{{key}}", "alert": "{{alert}}", "severity": "{{severity}}", "summary": "{{summary}}", "scope": "{{scope}}", "server": "{{server}}", "since": "{{since}}", "runbook": "{{runbook}}", "count": {{count}}, "firing": {{firing}}, "alerts": {{alerts}}}"#;
/// The body for Slack, and for Mattermost, which shows `text` and ignores blocks. Text from a failed node
/// cannot mention a whole channel.
pub const SLACK_BODY: &str = r#"{"text": "steerdns {{server}}: {{message}}", "blocks": [{"type": "section", "text": {"type": "plain_text", "text": "{{message}}"}}, {"type": "context", "elements": [{"type": "plain_text", "text": "Since {{since}}"}, {"type": "mrkdwn", "text": "Runbook: {{runbook}}"}]}]}"#;
/// The body for PagerDuty (Events API v2). Each group is one incident, which resolves with its last alert.
pub const PAGERDUTY_BODY: &str = r#"{"routing_key": "{{token}}", "event_action": "{{action}}", "dedup_key": "{{key}}", "client": "steerdns", "payload": {"summary": "{{summary}}", "source": "{{server}}", "severity": "{{severity}}", "timestamp": "{{since}}", "class": "{{alert}}", "group": "{{scope}}", "custom_details": {"details": "{{details}}", "runbook": "{{runbook}}"}}}"#;

/// The maximum length of the details, in characters. Slack accepts 3000.
const MAX_DETAILS_CHARS: usize = 2000;
/// The length, in characters, to which a summary is truncated after a receiver rejected it. With a few
/// surrounding words, it fits Opsgenie's limit of 130 and an SMS.
const SHORT_SUMMARY_CHARS: usize = 100;
/// The value of the `server` label for alerts that all nameservers of a fleet report.
const FLEET_SERVER_LABEL: &str = "fleet";
/// Alertmanager considers an alert resolved this long after its last report. This is four times the reporting
/// interval.
const ALERTMANAGER_TIMEOUT: Duration = Duration::from_mins(4);

/// What every message includes in addition to its alerts.
#[derive(Clone, Copy, Debug)]
pub struct MessageContext<'a> {
    pub server: &'a str,
    /// Starts the key of an incident that no other nameserver shares.
    pub key_prefix: &'a str,
    pub runbook: &'a RunbookLink,
}

/// Returns `None` if `name` is unknown, or if it is `token` and there is none.
pub fn placeholder_value(
    name: &str,
    notification: &Notification,
    MessageContext { server, key_prefix, runbook }: MessageContext<'_>,
    token: Option<&SecretString>,
) -> Option<String> {
    let text = |text: &str| Some(text.to_owned());
    match name {
        "summary" => text(&notification.summary),
        "status" => text(status_name(notification)),
        "event" => text(event_name(notification)),
        // An incident resolves with the last of its alerts.
        "action" => text(if notification.firing == 0 { "resolve" } else { "trigger" }),
        "severity" => text(notification.severity().name()),
        "alert" => text(notification.kind.name()),
        "key" => {
            let local_key = || format!("{key_prefix}/{}", notification.group.name);
            Some(notification.incident.as_ref().map_or_else(local_key, ToString::to_string))
        }
        "scope" => {
            Some(notification.group.scope.as_ref().map(|scope| scope.key().to_string()).unwrap_or_default())
        }
        "server" => text(server),
        "since" => Some(format_rfc3339(notification.since)),
        "details" => Some(format_details(&merge_outages(notification))),
        "chat" => Some(format_chat_text(&merge_outages(notification))),
        "message" => Some(severity_label(notification) + &format_chat_text(&merge_outages(notification))),
        "speech" => Some(format_speech_text(notification)),
        "runbook" => Some(runbook.link_for(notification.kind)),
        TOKEN_PLACEHOLDER => token.map(|token| token.0.clone()),
        "count" => Some(notification.count.to_string()),
        "firing" => Some(notification.firing.to_string()),
        "alerts" => {
            Some(Value::from(notification.alerts.iter().map(alert_to_json).collect::<Vec<_>>()).to_string())
        }
        _ => None,
    }
}

/// Returns a text such as "critical: ". A resolution or a drill has none, because its summary starts by saying so.
fn severity_label(notification: &Notification) -> String {
    match notification.event == AlertEvent::Resolved || notification.is_drill() {
        true => String::new(),
        false => format!("{}: ", notification.severity().name()),
    }
}

fn status_name(notification: &Notification) -> &'static str {
    if notification.event == AlertEvent::Resolved { "resolved" } else { "firing" }
}

fn event_name(notification: &Notification) -> &'static str {
    match notification.event {
        AlertEvent::Fired => "fired",
        AlertEvent::Repeated => "repeated",
        AlertEvent::Resolved => "resolved",
    }
}

/// Converts an alert to the JSON that `/status` and webhooks use.
pub(crate) fn alert_to_json(alert: &Alert) -> Value {
    let labels =
        alert.identity.labels.iter().map(|(label, value)| (label.name().to_owned(), json!(&**value)));
    json!({
        "alert": alert.identity.kind.name(),
        "severity": alert.severity().name(),
        "labels": labels.collect::<serde_json::Map<_, _>>(),
        "region": alert.region.as_deref(),
        "summary": alert.summary,
        "since": format_rfc3339(alert.since),
    })
}

/// Returns a notification with one alert for each outage, for text that people read.
fn merge_outages(notification: &Notification) -> Notification {
    let merged = merge_alerts(notification.alerts.iter().map(Alert::text));
    let count = notification.count.saturating_sub(notification.alerts.len() - merged.len());
    let alerts =
        merged.into_iter().map(|(index, summary)| Alert { summary, ..notification.alerts[index].clone() });
    Notification { alerts: alerts.collect(), count, ..notification.clone() }
}

/// Formats one line per alert up to the length limit, followed by the number of omitted alerts.
fn format_details(notification: &Notification) -> String {
    if notification.alerts.is_empty() {
        return "details omitted (too long for this receiver); run `steerdns status` to see them".into();
    }
    let mut text = String::new();
    for (alert, index) in notification.alerts.iter().zip(0..) {
        let line = format!("{}, since {}\n", alert.summary, format_rfc3339(alert.since));
        if text.chars().count() + line.chars().count() > MAX_DETAILS_CHARS {
            write!(text, "and {} more", notification.count - index).expect("writing to a String cannot fail");
            return text;
        }
        text += &line;
    }
    if notification.count > notification.alerts.len() {
        write!(text, "and {} more", notification.count - notification.alerts.len())
            .expect("writing to a String cannot fail");
    }
    text.trim_end().to_owned()
}

/// Returns whether the notification has one alert, which its summary quotes instead of counting it.
fn is_stated_by_summary(notification: &Notification) -> bool {
    let [only] = &notification.alerts[..] else { return false };
    notification
        .facts
        .map_or_else(|| legacy::quotes_alert(&notification.summary, &only.summary), |facts| facts.is_quote)
}

/// Formats the summary, followed by one line per alert unless it states the only one. Neutralizes anything that chat
/// services treat as a mention, a link or code.
fn format_chat_text(notification: &Notification) -> String {
    let text = match notification.alerts.len() {
        0 => notification.summary.clone(),
        1 if notification.count > 1 || is_stated_by_summary(notification) => notification.summary.clone(),
        _ => format!("{}\n{}", notification.summary, format_details(notification)),
    };
    // A zero-width space separates `@` from the name.
    let text = text.replace('@', "@\u{200b}").replace('<', "‹").replace('>', "›").replace('`', "'");
    disable_links(&text)
}

/// Separates the characters by which a chat service recognizes a Markdown link or image, or a bare URL. The
/// text stays readable. Backslash escapes would be visible in services that do not render Markdown.
fn disable_links(text: &str) -> String {
    let mut text = text.replace("](", "] (").replace("://", ":\u{200b}//");
    for (start, _) in text.to_ascii_lowercase().rmatch_indices("www.") {
        text.insert(start + "www".len(), '\u{200b}');
    }
    text
}

/// Formats the summary for text-to-speech, without the characters that are markup in XML formats such as
/// TwiML and SSML.
fn format_speech_text(notification: &Notification) -> String {
    notification.summary.replace(['<', '>', '&', '"', '\'', '`'], " ")
}

/// Lists as many alerts as fit in `max_bytes`. The message starts with `steerdns`, which can serve as the
/// keyword that a bot requires.
pub fn format_bot_message(
    notification: &Notification,
    context: MessageContext<'_>,
    max_bytes: usize,
) -> String {
    let MessageContext { server, runbook, .. } = context;
    let severity = severity_label(notification);
    let page = runbook.link_for(notification.kind);
    let mut listed = merge_outages(notification);
    loop {
        let mut text = format!("steerdns {server}: {severity}{}\nRunbook: {page}", format_chat_text(&listed));
        if text.len() <= max_bytes || listed.alerts.pop().is_none() {
            let end = (0..=max_bytes.min(text.len())).rev().find(|end| text.is_char_boundary(*end));
            text.truncate(end.unwrap_or_default());
            return text;
        }
    }
}

/// Shortens a rejected notification: first to only the summary, then to a truncated summary. Returns `None`
/// if it is already short.
pub fn shorten_notification(notification: &Notification) -> Option<Notification> {
    let mut summary = notification.summary.clone();
    if notification.alerts.len() < 2 {
        summary.chars().nth(SHORT_SUMMARY_CHARS)?;
        summary = summary.chars().take(SHORT_SUMMARY_CHARS - 3).chain("...".chars()).collect();
    }
    Some(Notification { summary, alerts: Vec::new(), ..notification.clone() })
}

/// Returns the subject and the body.
pub fn format_email(
    notification: &Notification,
    MessageContext { server, runbook, .. }: MessageContext<'_>,
) -> (String, String) {
    let notification = &merge_outages(notification);
    let subject = format!("[steerdns {server}] {}{}", severity_label(notification), notification.summary);
    let reminder =
        if notification.event == AlertEvent::Repeated { "Reminder: still firing.\n\n" } else { "" };
    let name = notification.kind.name();
    let details = match is_stated_by_summary(notification) {
        true => format!("Since {}", format_rfc3339(notification.since)),
        false => format_details(notification),
    };
    let text = format!(
        "{}\n\n{reminder}{details}\n\nAlert: {name}\nFiring in this group: {}\nReported by: {server}\nRunbook: {}\n",
        notification.summary,
        notification.firing,
        runbook.link_for(notification.kind)
    );
    (subject, text)
}

/// Converts an alert for `POST /api/v2/alerts`. Times are Unix times, and `resolved_at` is `None` while the
/// alert is firing.
pub fn to_alertmanager_json(
    alert: &Alert,
    context: MessageContext<'_>,
    resolved_at: Option<Duration>,
    now: Duration,
) -> Value {
    let MessageContext { server, runbook, .. } = context;
    let kind = alert.identity.kind;
    let mut labels = serde_json::Map::new();
    let mut label = |name: &str, value: &str| labels.insert(name.to_owned(), value.into());
    label("alertname", kind.name());
    label("job", "steerdns");
    label("server", if alert.is_shared { FLEET_SERVER_LABEL } else { server });
    label("severity", alert.severity().name());
    if let Some(region) = &alert.region {
        label("region", region);
    }
    for (name, value) in &alert.identity.labels {
        label(name.name(), value);
    }
    let ends_at = resolved_at.unwrap_or(now.saturating_add(ALERTMANAGER_TIMEOUT));
    let mut annotations = json!({ "summary": alert.summary });
    if let Some(url) = runbook.http_url_for(kind) {
        annotations["runbook_url"] = url.into();
    }
    json!({
        "labels": labels,
        "annotations": annotations,
        // Alertmanager rejects an end before the start, which clock steps could cause.
        "startsAt": format_rfc3339(alert.since.min(ends_at)),
        "endsAt": format_rfc3339(ends_at),
    })
}

/// Returns what `steerdns alert test` sends: one firing and one resolved notification.
pub fn test_notifications(now: Duration) -> [Notification; 2] {
    use crate::observability::alert::condition::{AlertCondition, AlertKey, AlertKind};
    use crate::observability::alert::notification::AlertGroup;
    let summary = "test alert from `steerdns alert test`; no action is required";
    let identity = AlertKey { kind: AlertKind::Test, labels: Vec::new() };
    let alert = Alert::from_condition(&AlertCondition::new(identity, summary.into(), now));
    let fired = Notification {
        event: AlertEvent::Fired,
        kind: AlertKind::Test,
        group: AlertGroup {
            name: format!("{}/{}", AlertKind::Test.name(), now.as_millis()).into(),
            scope: None,
        },
        summary: summary.into(),
        facts: Some(SummaryFacts::SINGLE_ALERT),
        alerts: vec![alert],
        count: 1,
        firing: 1,
        since: now,
        incident: None,
    };
    let summary = format!("resolved: {summary}");
    let resolved = Notification { event: AlertEvent::Resolved, summary, firing: 0, ..fired.clone() };
    [fired, resolved]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::observability::alert::condition::{AlertKey, AlertKind, AlertLabel};
    use crate::observability::alert::notification::{AlertGroup, AlertScope};
    use crate::observability::alert::text::template::MessageTemplate;

    const NOW: Duration = Duration::from_secs(1_795_000_000);

    fn sample_notification(summary: &str, count: usize, firing: usize) -> Notification {
        let identity = AlertKey::with_label(AlertKind::NodeDown, AlertLabel::Cluster, "sin".into());
        let alert = Alert {
            facts: None,
            identity,
            summary: summary.into(),
            since: NOW,
            region: Some("asia".into()),
            is_shared: false,
            is_drill: false,
            is_noncritical: false,
        };
        Notification {
            event: if firing == 0 { AlertEvent::Resolved } else { AlertEvent::Fired },
            kind: AlertKind::NodeDown,
            group: AlertGroup {
                name: "NodeDown/sin/1".into(),
                scope: Some(AlertScope::Cluster("sin".into())),
            },
            summary: summary.into(),
            facts: Some(SummaryFacts::SINGLE_ALERT),
            alerts: vec![alert; count.min(50)],
            count,
            firing,
            since: NOW,
            incident: None,
        }
    }

    fn ns1_context() -> MessageContext<'static> {
        MessageContext { server: "ns1", key_prefix: "ns1", runbook: Box::leak(Box::default()) }
    }

    fn render_body(body: &str, notification: &Notification) -> Value {
        let template = MessageTemplate::parse(body, &PLACEHOLDERS).unwrap();
        let token = SecretString("s3cret".into());
        let text = template.render_json(
            &|name| placeholder_value(name, notification, ns1_context(), Some(&token)),
            &RAW_JSON_PLACEHOLDERS,
        );
        serde_json::from_str(&text).unwrap()
    }

    #[test]
    fn pagerduty_incident_per_group_resolves_with_last_alert() {
        let [fired, ended] = [1, 0]
            .map(|firing| render_body(PAGERDUTY_BODY, &sample_notification("sin-1 is down", 1, firing)));
        assert_eq!((&fired["event_action"], &ended["event_action"]), (&json!("trigger"), &json!("resolve")));
        assert_eq!(
            (&fired["dedup_key"], &fired["routing_key"]),
            (&json!("ns1/NodeDown/sin/1"), &json!("s3cret"))
        );
        assert_eq!(fired["dedup_key"], ended["dedup_key"]);
        assert_eq!(fired["payload"]["timestamp"], "2026-11-18T11:06:40.000Z");
    }

    #[test]
    fn mattermost_text_shows_problem_without_mentions() {
        let input = sample_notification("sin-1 is down: @channel <!here> `x`", 1, 1);
        let text = "steerdns ns1: warning: sin-1 is down: @\u{200b}channel ‹!here› 'x'";
        assert_eq!(render_body(SLACK_BODY, &input)["text"], text);
        let several = render_body(SLACK_BODY, &sample_notification("sin: 2 of 8 nodes are down", 2, 2));
        assert_eq!(several["text"].as_str().unwrap().lines().count(), 3);
    }

    #[test]
    fn slack_blocks_and_email_state_a_single_alert_once() {
        let input = sample_notification("sin-1 is down", 1, 1);
        for text in
            [render_body(SLACK_BODY, &input)["blocks"].to_string(), format_email(&input, ns1_context()).1]
        {
            assert_eq!(text.matches("sin-1 is down").count(), 1, "{text}");
            assert!(text.contains("Since 2026-11-18T11:06:40.000Z"), "{text}");
        }
    }

    #[test]
    fn chat_names_the_node_that_the_summary_only_counts() {
        let summary = "resolved: sin: 1 node recovered, 1 of 8 still down";
        for facts in [Some(SummaryFacts { is_quote: false, ..SummaryFacts::SINGLE_ALERT }), None] {
            let input =
                Notification { summary: summary.into(), facts, ..sample_notification("sin-1 is down", 1, 1) };
            assert!(format_chat_text(&input).contains("\nsin-1 is down, since "));
        }
    }

    #[test]
    fn links_from_a_node_are_readable_but_not_rendered_in_chat() {
        for (reason, expected) in [
            ("[ticket](https://example.net/login)", "[ticket] (https:\u{200b}//example.net/login)"),
            ("![a](/b) [c](//d)", "![a] (/b) [c] (//d)"),
            ("<http://example.net|ticket>", "‹http:\u{200b}//example.net|ticket›"),
            ("节 WWW.example.net www.example.org", "节 WWW\u{200b}.example.net www\u{200b}.example.org"),
            ("tcp [2001:db8::1]:80", "tcp [2001:db8::1]:80"),
        ] {
            assert_eq!(format_chat_text(&sample_notification(reason, 1, 1)), expected);
            let grouped = format_bot_message(&sample_notification(reason, 2, 2), ns1_context(), 2048);
            assert_eq!(grouped.matches(expected).count(), 3, "{grouped}");
        }
    }

    #[test]
    fn long_details_are_truncated_and_count_omitted_alerts() {
        let input = sample_notification(&"x".repeat(250), 120, 120);
        let details = format_details(&input);
        assert!(details.chars().count() < MAX_DETAILS_CHARS + 50, "{details}");
        assert!(details.ends_with("and 113 more"), "{details}");
        assert!(super::format_details(&sample_notification("short", 60, 60)).ends_with("and 10 more"));
    }

    #[test]
    fn rejected_notification_shrinks_to_summary_then_truncated_summary() {
        let summary_only = shorten_notification(&sample_notification(&"节".repeat(200), 9, 9)).unwrap();
        assert_eq!((format_chat_text(&summary_only), summary_only.count), ("节".repeat(200), 9));
        let truncated = shorten_notification(&summary_only).unwrap();
        assert_eq!(truncated.summary, "节".repeat(97) + "...");
        assert_eq!(
            (
                shorten_notification(&truncated),
                shorten_notification(&sample_notification("sin-1 is down", 1, 1))
            ),
            (None, None)
        );
    }

    #[test]
    fn bot_message_drops_whole_alerts_to_keep_runbook_link() {
        let text = format_bot_message(&sample_notification(&"节".repeat(100), 40, 40), ns1_context(), 2048);
        assert!(
            text.len() <= 2048 && text.ends_with("and 35 more\nRunbook: docs/runbook.md#nodedown"),
            "{text}"
        );
    }

    #[test]
    fn alertmanager_gets_all_labels_and_never_an_end_before_the_start() {
        let input = sample_notification("sin-1 is down", 1, 1);
        let alert = to_alertmanager_json(&input.alerts[0], ns1_context(), None, NOW);
        let labels = json!({
            "alertname": "NodeDown", "job": "steerdns", "server": "ns1", "severity": "warning", "region": "asia", "cluster": "sin",
        });
        assert_eq!(alert["labels"], labels);
        assert_eq!(
            (&alert["startsAt"], &alert["endsAt"]),
            (&json!("2026-11-18T11:06:40.000Z"), &json!("2026-11-18T11:10:40.000Z"))
        );
        // The clock was set back.
        let early = NOW - Duration::from_secs(1000);
        let early = to_alertmanager_json(&input.alerts[0], ns1_context(), Some(early), early);
        assert_eq!(early["startsAt"], early["endsAt"]);
    }

    proptest! {
        // A bot message stays within its byte limit, and is truncated at a character boundary.
        #[test]
        fn bot_message_never_exceeds_limit(summary in any::<String>(), max_bytes in 0..600_usize) {
            prop_assert!(format_bot_message(&sample_notification(&summary, 3, 3), ns1_context(), max_bytes).len() <= max_bytes);
        }

        // The built-in bodies are valid JSON for any text that a failed node sent, and any time can be
        // formatted.
        #[test]
        fn built_in_bodies_are_always_valid_json(summary in any::<String>(), since in any::<u64>()) {
            let input = Notification { since: Duration::from_millis(since), ..sample_notification(&summary, 3, 3) };
            for body in [WEBHOOK_BODY, SLACK_BODY, PAGERDUTY_BODY] {
                render_body(body, &input);
            }
            prop_assert_eq!(&render_body(WEBHOOK_BODY, &input)["summary"], &json!(summary));
        }
    }
}
