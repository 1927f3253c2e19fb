//! Receivers of alerts and their settings, validated.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::notification::{Event, Notification};
use super::runbook::Runbook;
use super::selection::Selection;
use super::template::{Escaping, Template};
use super::timing::Timing;
use crate::health::check::ExpectedJsonValue;

/// The settings of alerts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Alerting {
    /// The timing of notifications.
    pub timing: Timing,
    /// The greatest accepted age of a GeoIP database; default 180 days.
    pub database_age: Duration,
    /// The greatest accepted age of the newest measurement of an RTT table; default 3 days.
    pub measurements_age: Duration,
    /// All receivers, by name.
    pub receivers: BTreeMap<Arc<str>, Arc<Receiver>>,
}

/// A receiver of notifications.
#[derive(Clone, Debug, PartialEq)]
pub struct Receiver {
    /// The receiver's name in the files.
    pub name: Arc<str>,
    /// The alerts that the receiver gets.
    pub selection: Selection,
    /// Whether the receiver gets the ends of alerts, too. A phone need not ring for those.
    pub gets_ends: bool,
    /// The runbook that its notifications link.
    pub runbook: Runbook,
    /// How the receiver is notified.
    pub way: Way,
}

impl Receiver {
    /// Whether the receiver gets a notification. An Alertmanager gets none: it is sent the list of firing alerts
    /// instead.
    ///
    /// A template with `{{action}}` opens and closes incidents. Its receiver is not sent partial ends of a group, which
    /// would reopen an incident that somebody has closed.
    pub fn wants(&self, notification: &Notification) -> bool {
        let is_end = notification.event == Event::Resolved;
        let is_in_part = is_end && notification.firing > 0;
        // The alerts of a notification have one kind and one region.
        notification.alerts.iter().any(|alert| self.selection.has(alert))
            && (self.gets_ends || !is_end)
            && match &self.way {
                Way::Alertmanager(_) => false,
                Way::Webhook(_, body, _) | Way::Exec(Notifier { body, .. }) => {
                    !(is_in_part && body.has("action"))
                }
                Way::Robot(..) | Way::Email(_) => true,
            }
    }
}

/// How a receiver is notified.
#[derive(Clone, Debug, PartialEq)]
pub enum Way {
    /// Alertmanager: all firing alerts, every minute and at each change. It groups, repeats and silences by itself.
    Alertmanager(Hook),
    /// Webhook: each notification, as JSON or a form from a template.
    Webhook(Hook, Template, Escaping),
    /// A group robot of a messenger: each notification, as a text.
    Robot(Hook, Robot),
    /// A program: each notification, as JSON on its standard input.
    Exec(Notifier),
    /// Email: each notification.
    Email(Mail),
}

/// The target of HTTP POSTs.
#[derive(Clone, Debug, PartialEq)]
pub struct Hook {
    /// Whether to use TLS.
    pub is_tls: bool,
    /// The host's name or address, without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
    /// Path and query. Some services put a secret there.
    pub path: Secret,
    /// Additional headers, names in lower case.
    pub headers: Vec<(String, Secret)>,
    /// The value of `{{token}}` in the body.
    pub token: Option<Secret>,
    /// Trusted root certificates, in PEM; `None`: the built-in ones.
    pub roots: Option<Arc<[u8]>>,
    /// The response that means "delivered"; `None`: a 2xx status with a body that is no plain refusal.
    pub expect: Option<Acceptance>,
}

/// What a receiver answers when it has accepted a notification.
#[derive(Clone, Debug, PartialEq)]
pub struct Acceptance {
    /// Ranges of HTTP statuses, ends included; empty for a program.
    pub status: Vec<(u16, u16)>,
    /// A text that the body, or the output of a program, contains.
    pub body: Option<String>,
    /// JSON pointers into it, and the value of each.
    pub json: Vec<(String, ExpectedJsonValue)>,
}

/// A robot that posts to a group chat.
#[derive(Clone, Debug, PartialEq)]
pub struct Robot {
    /// The service that has the group.
    pub messenger: Messenger,
    /// The key with which requests are signed, if the robot demands that.
    pub secret: Option<Secret>,
    /// Whom each message mentions, so that their phones sound: phone numbers or `@all`; for Feishu, IDs of users or `all`.
    pub mentions: Vec<String>,
}

/// The services that have group robots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Messenger {
    /// DingTalk (钉钉).
    DingTalk,
    /// Feishu (飞书), and Lark.
    Feishu,
    /// WeCom (企业微信).
    WeCom,
}

/// A program that delivers notifications.
#[derive(Clone, Debug, PartialEq)]
pub struct Notifier {
    /// The program by its absolute path, and its arguments.
    pub command: Vec<Secret>,
    /// The variables from `env_file`.
    pub environment: Vec<(String, Secret)>,
    /// The JSON for its standard input.
    pub body: Template,
    /// How long the program may run.
    pub timeout: Duration,
    /// The output that means "delivered", beside exit status 0.
    pub expect: Option<Acceptance>,
}

/// A mail server and the mailboxes to write to.
#[derive(Clone, Debug, PartialEq)]
pub struct Mail {
    /// The server's name or address, without brackets.
    pub host: String,
    /// The server's port.
    pub port: u16,
    /// How TLS is used.
    pub tls: MailTls,
    /// Trusted root certificates, in PEM; `None`: the built-in ones.
    pub roots: Option<Arc<[u8]>>,
    /// User and password, if the server requires them.
    pub login: Option<(String, Secret)>,
    /// The sender's address.
    pub from: String,
    /// The recipients' mailboxes; at least one.
    pub to: Vec<String>,
}

/// How TLS is used with a mail server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MailTls {
    /// STARTTLS, which is required (RFC 3207).
    StartTls,
    /// From the first octet (RFC 8314).
    Tls,
    /// No TLS.
    None,
}

impl MailTls {
    /// All variants, with their names in files.
    pub const ALL: [(&str, MailTls); 3] =
        [("starttls", MailTls::StartTls), ("tls", MailTls::Tls), ("none", MailTls::None)];

    /// The default port.
    pub fn port(self) -> u16 {
        match self {
            MailTls::StartTls => 587,
            MailTls::Tls => 465,
            MailTls::None => 25,
        }
    }
}

/// A secret text, which logs do not show.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a secret")
    }
}

#[cfg(test)]
impl Hook {
    /// A hook on this machine, without secrets.
    pub(crate) fn here() -> Hook {
        let (host, path) = ("127.0.0.1".into(), Secret("/".into()));
        Hook {
            is_tls: false,
            host,
            port: 80,
            path,
            headers: Vec::new(),
            token: None,
            roots: None,
            expect: None,
        }
    }
}

#[cfg(test)]
impl Receiver {
    /// A receiver of all alerts.
    pub(crate) fn of_all(way: Way) -> Receiver {
        let (selection, runbook) = Default::default();
        Receiver { name: "oncall".into(), selection, gets_ends: true, runbook, way }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::insight::alert::message::{NAMES, PAGERDUTY, WEBHOOK, test};

    #[test]
    fn a_partial_recovery_opens_no_incident() {
        let [fired, ended] = test(Duration::ZERO);
        let in_part = Notification { firing: 1, ..ended.clone() };
        let wants = |body: &str| {
            let way = Way::Webhook(Hook::here(), Template::parse(body, &NAMES).unwrap(), Escaping::Json);
            let receiver = Receiver::of_all(way);
            [&fired, &in_part, &ended].map(|notification| receiver.wants(notification))
        };
        assert_eq!((wants(PAGERDUTY), wants(WEBHOOK)), ([true, false, true], [true; 3]));
    }
}
