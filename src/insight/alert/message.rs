//! The contents of messages: values for templates, texts for robots, alerts for Alertmanager, and mails.

use std::fmt::Write;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::notification::{Alert, Event, Notification};
use super::receiver::Secret;
use super::runbook::Runbook;

/// The placeholders of a webhook body.
pub const NAMES: [&str; 18] = [
    "summary", "status", "event", "action", "severity", "alert", "key", "scope", "server", "since",
    "details", "chat", "speech", "runbook", TOKEN, "count", "firing", "alerts",
];
/// The placeholder of the secret in `token_file`.
pub const TOKEN: &str = "token";
/// Placeholders whose value is JSON itself, each with an example.
pub const RAW: [(&str, &str); 3] = [("alerts", "[\"\"]"), ("count", "1"), ("firing", "1")];

/// The default body for webhooks.
pub const WEBHOOK: &str = r#"{"version": 1, "status": "{{status}}", "event": "{{event}}", "key": "{{key}}", "alert": "{{alert}}", "severity": "{{severity}}", "summary": "{{summary}}", "scope": "{{scope}}", "server": "{{server}}", "since": "{{since}}", "runbook": "{{runbook}}", "count": {{count}}, "firing": {{firing}}, "alerts": {{alerts}}}"#;
/// The body for Slack, and for Mattermost, which shows `text` and ignores blocks. Text from a dead node cannot notify a whole channel.
pub const SLACK: &str = r#"{"text": "steerdns {{server}}: {{severity}}: {{chat}}", "blocks": [{"type": "section", "text": {"type": "plain_text", "text": "{{severity}}: {{summary}}"}}, {"type": "context", "elements": [{"type": "plain_text", "text": "{{details}}"}, {"type": "mrkdwn", "text": "what to do: {{runbook}}"}]}]}"#;
/// The body for PagerDuty (Events API v2): one incident for each group, which ends with its last alert.
pub const PAGERDUTY: &str = r#"{"routing_key": "{{token}}", "event_action": "{{action}}", "dedup_key": "{{key}}", "client": "steerdns", "payload": {"summary": "{{summary}}", "source": "{{server}}", "severity": "{{severity}}", "timestamp": "{{since}}", "class": "{{alert}}", "group": "{{scope}}", "custom_details": {"details": "{{details}}", "runbook": "{{runbook}}"}}}"#;

/// The longest list of details, in characters: Slack accepts 3000.
const DETAILS_CHARS_MAX: usize = 2000;
/// The length of a summary that was refused whole, in characters: with some words around it, it fits Opsgenie's 130 and an SMS.
const SHORT_CHARS: usize = 100;
/// The label `server` of alerts that all nameservers of a fleet report.
const FLEET: &str = "fleet";
/// Alertmanager considers an alert ended this long after its last report: four times the interval of reports.
const ENDS_AFTER: Duration = Duration::from_secs(240);

/// What messages say beside their alerts.
#[derive(Clone, Copy, Debug)]
pub struct Letterhead<'a> {
    /// The name of this nameserver.
    pub server: &'a str,
    /// The runbook that messages link.
    pub runbook: &'a Runbook,
}

/// The value of a placeholder.
pub fn value(
    name: &str,
    notification: &Notification,
    Letterhead { server, runbook }: Letterhead<'_>,
    token: Option<&Secret>,
) -> Option<String> {
    let text = |text: &str| Some(text.to_owned());
    match name {
        "summary" => text(&notification.summary),
        "status" => text(status(notification)),
        "event" => text(event(notification)),
        // An incident ends with the last of its alerts.
        "action" => text(if notification.firing == 0 { "resolve" } else { "trigger" }),
        "severity" => text(notification.kind.severity().word()),
        "alert" => text(notification.kind.name()),
        "key" => {
            let own = || format!("{server}/{}", notification.group.name);
            Some(notification.incident.as_ref().map_or_else(own, ToString::to_string))
        }
        "scope" => {
            Some(notification.group.scope.as_ref().map(|scope| scope.key().to_string()).unwrap_or_default())
        }
        "server" => text(server),
        "since" => Some(moment(notification.since)),
        "details" => Some(details(notification)),
        "chat" => Some(chat(notification)),
        "speech" => Some(speech(notification)),
        "runbook" => Some(runbook.page(notification.kind)),
        TOKEN => token.map(|token| token.0.clone()),
        "count" => Some(notification.count.to_string()),
        "firing" => Some(notification.firing.to_string()),
        "alerts" => Some(Value::from(notification.alerts.iter().map(plain).collect::<Vec<_>>()).to_string()),
        _ => None,
    }
}

fn status(notification: &Notification) -> &'static str {
    if notification.event == Event::Resolved { "resolved" } else { "firing" }
}

fn event(notification: &Notification) -> &'static str {
    match notification.event {
        Event::Fired => "fired",
        Event::Repeated => "repeated",
        Event::Resolved => "resolved",
    }
}

/// An alert as `/status` and webhooks show it.
pub fn plain(alert: &Alert) -> Value {
    let labels =
        alert.identity.labels.iter().map(|(label, value)| (label.word().to_owned(), json!(&**value)));
    json!({
        "alert": alert.identity.kind.name(),
        "severity": alert.identity.kind.severity().word(),
        "labels": labels.collect::<serde_json::Map<_, _>>(),
        "region": alert.region.as_deref(),
        "summary": alert.summary,
        "since": moment(alert.since),
    })
}

/// One line for each listed alert.
fn details(notification: &Notification) -> String {
    if notification.alerts.is_empty() {
        return "the details are too long for this receiver: see steerdns status".into();
    }
    let mut text = String::new();
    for (alert, at) in notification.alerts.iter().zip(0..) {
        let line = format!("{}, since {}\n", alert.summary, moment(alert.since));
        if text.chars().count() + line.chars().count() > DETAILS_CHARS_MAX {
            write!(text, "and {} more", notification.count - at).expect("a String takes all");
            return text;
        }
        text += &line;
    }
    if notification.count > notification.alerts.len() {
        write!(text, "and {} more", notification.count - notification.alerts.len())
            .expect("a String takes all");
    }
    text.trim_end().to_owned()
}

/// The summary, with a line for each alert if there are several, and without anything that chats treat as a mention, a link or code.
fn chat(notification: &Notification) -> String {
    let text = match notification.alerts.len() {
        0 | 1 => notification.summary.clone(),
        _ => format!("{}\n{}", notification.summary, details(notification)),
    };
    // A zero-width space separates `@` from the name.
    text.replace('@', "@\u{200b}").replace('<', "‹").replace('>', "›").replace('`', "'")
}

/// The summary for a voice, without the characters that are markup in XML, such as TwiML and SSML.
fn speech(notification: &Notification) -> String {
    notification.summary.replace(['<', '>', '&', '"', '\'', '`'], " ")
}

/// The text for a group robot, of at most `octets_max` octets: it lists as many alerts as fit. It begins with `steerdns`, which can be
/// the keyword that a robot demands.
pub fn text(notification: &Notification, letterhead: Letterhead<'_>, octets_max: usize) -> String {
    let Letterhead { server, runbook } = letterhead;
    let (severity, page) = (notification.kind.severity().word(), runbook.page(notification.kind));
    let mut listed = notification.clone();
    loop {
        let mut text = format!("steerdns {server}: {severity}: {}\nwhat to do: {page}", chat(&listed));
        if text.len() <= octets_max || listed.alerts.pop().is_none() {
            let end = (0..=octets_max.min(text.len())).rev().find(|end| text.is_char_boundary(*end));
            text.truncate(end.unwrap_or_default());
            return text;
        }
    }
}

/// The next shorter form of a notification that a receiver refused: the summary alone, then its beginning. `None`: it is short already.
pub fn shorter(notification: &Notification) -> Option<Notification> {
    let mut summary = notification.summary.clone();
    if notification.alerts.len() < 2 {
        summary.chars().nth(SHORT_CHARS)?;
        summary = summary.chars().take(SHORT_CHARS - 3).chain("...".chars()).collect();
    }
    Some(Notification { summary, alerts: Vec::new(), ..notification.clone() })
}

/// The subject and the text of a mail.
pub fn mail(notification: &Notification, Letterhead { server, runbook }: Letterhead<'_>) -> (String, String) {
    let severity = notification.kind.severity();
    let subject = format!("[steerdns {server}] {}: {}", severity.word(), notification.summary);
    let again = if notification.event == Event::Repeated { "It has been firing for long.\n\n" } else { "" };
    let name = notification.kind.name();
    let text = format!(
        "{}\n\n{again}{}\n\nalert {name}, {} of this group still firing, reported by {server}\nwhat to do: {}\n",
        notification.summary,
        details(notification),
        notification.firing,
        runbook.page(notification.kind)
    );
    (subject, text)
}

/// An alert for Alertmanager (`POST /api/v2/alerts`). `ended` is when it ended; `None`: it fires.
pub fn for_alertmanager(
    alert: &Alert,
    letterhead: Letterhead<'_>,
    ended: Option<Duration>,
    now: Duration,
) -> Value {
    let Letterhead { server, runbook } = letterhead;
    let kind = alert.identity.kind;
    let mut labels = serde_json::Map::new();
    let mut label = |name: &str, value: &str| labels.insert(name.to_owned(), value.into());
    label("alertname", kind.name());
    label("job", "steerdns");
    label("server", if alert.is_shared { FLEET } else { server });
    label("severity", kind.severity().word());
    if let Some(region) = &alert.region {
        label("region", region);
    }
    for (name, value) in &alert.identity.labels {
        label(name.word(), value);
    }
    let ends = ended.unwrap_or(now.saturating_add(ENDS_AFTER));
    let mut annotations = json!({ "summary": alert.summary });
    if let Some(url) = runbook.url(kind) {
        annotations["runbook_url"] = url.into();
    }
    json!({
        "labels": labels,
        "annotations": annotations,
        // Alertmanager rejects an end before the start, which clock steps could cause.
        "startsAt": moment(alert.since.min(ends)),
        "endsAt": moment(ends),
    })
}

/// The two notifications that test a receiver: one fires, one resolves.
pub fn test(now: Duration) -> [Notification; 2] {
    use super::condition::{Identity, Kind};
    use super::notification::Group;
    let summary = "a test by `steerdns alert test`: nothing is wrong";
    let identity = Identity { kind: Kind::Test, labels: Vec::new() };
    let alert = Alert { identity, summary: summary.into(), since: now, region: None, is_shared: false };
    let fired = Notification {
        event: Event::Fired,
        kind: Kind::Test,
        group: Group { name: format!("{}/{}", Kind::Test.name(), now.as_millis()).into(), scope: None },
        summary: summary.into(),
        alerts: vec![alert],
        count: 1,
        firing: 1,
        since: now,
        incident: None,
    };
    let summary = format!("resolved: {summary}");
    let resolved = Notification { event: Event::Resolved, summary, firing: 0, ..fired.clone() };
    [fired, resolved]
}

/// A time in RFC 3339, in UTC with milliseconds: all have the same length, so they also sort as text.
pub fn moment(since_1970: Duration) -> String {
    format!("{:.3}", timestamp(since_1970))
}

/// The time since 1970 of a [`moment`]; `None`: the text is none.
pub fn since_1970_at(moment: &str) -> Option<Duration> {
    let at: Timestamp = moment.parse().ok()?;
    u64::try_from(at.as_millisecond()).ok().map(Duration::from_millis)
}

/// A [`moment`] for people: `2027-01-10 02:00 UTC`, with seconds only where there are any.
pub fn in_utc(moment: &str) -> String {
    let time = moment.trim_end_matches('Z');
    let time = time.strip_suffix(".000").unwrap_or(time);
    format!("{} UTC", time.strip_suffix(":00").unwrap_or(time).replacen('T', " ", 1))
}

/// The date of a time.
pub fn date(since_1970: Duration) -> String {
    let whole = timestamp(since_1970).to_string();
    whole.split('T').next().unwrap_or_default().to_owned()
}

fn timestamp(since_1970: Duration) -> Timestamp {
    let ms = i64::try_from(since_1970.as_millis()).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    ms.unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::insight::alert::condition::{Identity, Kind, Label};
    use crate::insight::alert::notification::{Group, Scope};
    use crate::insight::alert::template::Template;

    const NOW: Duration = Duration::from_secs(1_795_000_000);

    #[test]
    fn moments_sort_as_text() {
        let moments = [0, 7, 120, 1000].map(|ms| moment(NOW + Duration::from_millis(ms)));
        let expected = ["40.000", "40.007", "40.120", "41.000"].map(|of| format!("2026-11-18T11:06:{of}Z"));
        assert_eq!(moments, expected);
        let read = [0, 20_000, 20_007].map(|ms| in_utc(&moment(NOW - Duration::from_millis(ms))));
        assert_eq!(
            read,
            ["2026-11-18 11:06:40 UTC", "2026-11-18 11:06:20 UTC", "2026-11-18 11:06:19.993 UTC"]
        );
        assert_eq!(in_utc("2026-11-18T11:00:00.000Z"), "2026-11-18 11:00 UTC");
    }

    fn notification(summary: &str, count: usize, firing: usize) -> Notification {
        let identity = Identity { kind: Kind::NodeDown, labels: vec![(Label::Cluster, "sin".into())] };
        let alert = Alert {
            identity,
            summary: summary.into(),
            since: NOW,
            region: Some("asia".into()),
            is_shared: false,
        };
        Notification {
            event: if firing == 0 { Event::Resolved } else { Event::Fired },
            kind: Kind::NodeDown,
            group: Group { name: "NodeDown/sin/1".into(), scope: Some(Scope::Cluster("sin".into())) },
            summary: summary.into(),
            alerts: vec![alert; count.min(50)],
            count,
            firing,
            since: NOW,
            incident: None,
        }
    }

    fn ns1() -> Letterhead<'static> {
        Letterhead { server: "ns1", runbook: Box::leak(Box::default()) }
    }

    fn filled(body: &str, notification: &Notification) -> Value {
        let template = Template::parse(body, &NAMES).unwrap();
        let token = Secret("s3cret".into());
        let text = template.filled_json(&|name| value(name, notification, ns1(), Some(&token)), &RAW);
        serde_json::from_str(&text).unwrap()
    }

    #[test]
    fn pagerduty_has_an_incident_for_each_group_that_ends_with_its_last_alert() {
        let [fired, ended] =
            [1, 0].map(|firing| filled(PAGERDUTY, &notification("sin-1 is down", 1, firing)));
        assert_eq!((&fired["event_action"], &ended["event_action"]), (&json!("trigger"), &json!("resolve")));
        assert_eq!(
            (&fired["dedup_key"], &fired["routing_key"]),
            (&json!("ns1/NodeDown/sin/1"), &json!("s3cret"))
        );
        assert_eq!(fired["dedup_key"], ended["dedup_key"]);
        assert_eq!(fired["payload"]["timestamp"], "2026-11-18T11:06:40.000Z");
    }

    #[test]
    fn mattermost_shows_what_is_wrong_and_nobody_is_called() {
        let sent = notification("sin-1 is down: @channel <!here> `x`", 1, 1);
        let text = "steerdns ns1: warning: sin-1 is down: @\u{200b}channel ‹!here› 'x'";
        assert_eq!(filled(SLACK, &sent)["text"], text);
        let several = filled(SLACK, &notification("sin: 2 of 8 nodes are down", 2, 2));
        assert_eq!(several["text"].as_str().unwrap().lines().count(), 3);
    }

    #[test]
    fn what_is_long_is_cut_and_says_how_much_more_there_is() {
        let sent = notification(&"x".repeat(250), 120, 120);
        let details = details(&sent);
        assert!(details.chars().count() < DETAILS_CHARS_MAX + 50, "{details}");
        assert!(details.ends_with("and 113 more"), "{details}");
        assert!(super::details(&notification("short", 60, 60)).ends_with("and 10 more"));
    }

    #[test]
    fn a_refused_notification_shrinks_to_its_summary_and_then_to_the_beginning_of_that() {
        let alone = shorter(&notification(&"节".repeat(200), 9, 9)).unwrap();
        assert_eq!((chat(&alone), alone.count), ("节".repeat(200), 9));
        let cut = shorter(&alone).unwrap();
        assert_eq!(cut.summary, "节".repeat(97) + "...");
        assert_eq!((shorter(&cut), shorter(&notification("sin-1 is down", 1, 1))), (None, None));
    }

    #[test]
    fn a_text_loses_whole_alerts_before_its_link() {
        let text = text(&notification(&"节".repeat(100), 40, 40), ns1(), 2048);
        assert!(
            text.len() <= 2048 && text.ends_with("and 35 more\nwhat to do: docs/runbook.md#nodedown"),
            "{text}"
        );
    }

    #[test]
    fn an_alertmanager_gets_every_label_and_an_end_behind_the_start() {
        let sent = notification("sin-1 is down", 1, 1);
        let alert = for_alertmanager(&sent.alerts[0], ns1(), None, NOW);
        let labels = json!({
            "alertname": "NodeDown", "job": "steerdns", "server": "ns1", "severity": "warning", "region": "asia", "cluster": "sin",
        });
        assert_eq!(alert["labels"], labels);
        assert_eq!(
            (&alert["startsAt"], &alert["endsAt"]),
            (&json!("2026-11-18T11:06:40.000Z"), &json!("2026-11-18T11:10:40.000Z"))
        );
        // A clock that was set back.
        let early = NOW - Duration::from_secs(1000);
        let early = for_alertmanager(&sent.alerts[0], ns1(), Some(early), early);
        assert_eq!(early["startsAt"], early["endsAt"]);
    }

    proptest! {
        // A robot's text keeps its limit in octets, and is cut between characters.
        #[test]
        fn no_text_is_too_long(summary in any::<String>(), octets_max in 0..600_usize) {
            prop_assert!(text(&notification(&summary, 3, 3), ns1(), octets_max).len() <= octets_max);
        }

        // The built-in bodies are valid JSON, whatever text a dead node sent, and times of any age are formatted.
        #[test]
        fn no_text_breaks_a_body(summary in any::<String>(), since in any::<u64>()) {
            let sent = Notification { since: Duration::from_millis(since), ..notification(&summary, 3, 3) };
            for body in [WEBHOOK, SLACK, PAGERDUTY] {
                filled(body, &sent);
            }
            prop_assert_eq!(&filled(WEBHOOK, &sent)["summary"], &json!(summary));
        }
    }
}
