//! Receivers of alerts and their settings, validated.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::condition::Severity;
use super::notification::{Event, Notification};
use super::template::Template;
use super::timing::Timing;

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
    /// The least severity of the alerts that the receiver gets.
    pub least: Severity,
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
        let is_in_part = notification.event == Event::Resolved && notification.firing > 0;
        notification.kind.severity() >= self.least
            && match &self.way {
                Way::Alertmanager(_) => false,
                Way::Webhook(_, body) => !(is_in_part && body.has("action")),
                Way::Email(_) => true,
            }
    }
}

/// How a receiver is notified.
#[derive(Clone, Debug, PartialEq)]
pub enum Way {
    /// Alertmanager: all firing alerts, every minute and at each change. It groups, repeats and silences by itself.
    Alertmanager(Hook),
    /// Webhook: each notification, as JSON from a template.
    Webhook(Hook, Template),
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
mod tests {
    use super::*;
    use crate::insight::alert::message::{NAMES, PAGERDUTY, WEBHOOK, test};

    #[test]
    fn a_partial_recovery_opens_no_incident() {
        let [fired, ended] = test(Duration::ZERO);
        let in_part = Notification { firing: 1, ..ended.clone() };
        let hook = Hook {
            is_tls: false,
            host: "127.0.0.1".into(),
            port: 80,
            path: Secret("/".into()),
            headers: Vec::new(),
            token: None,
            roots: None,
        };
        let wants = |body: &str| {
            let way = Way::Webhook(hook.clone(), Template::parse(body, &NAMES).unwrap());
            let receiver = Receiver { name: "oncall".into(), least: Severity::Info, way };
            [&fired, &in_part, &ended].map(|notification| receiver.wants(notification))
        };
        assert_eq!((wants(PAGERDUTY), wants(WEBHOOK)), ([true, false, true], [true; 3]));
    }
}
