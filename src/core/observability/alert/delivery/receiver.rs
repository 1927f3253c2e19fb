//! Validated configuration of alerting and its receivers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::filter::AlertFilter;
use crate::health::check::ExpectedJsonValue;
use crate::observability::alert::notification::{AlertEvent, Notification};
use crate::observability::alert::text::runbook::RunbookLink;
use crate::observability::alert::text::template::{BodyEscaping, MessageTemplate};
use crate::observability::alert::timing::AlertTiming;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct AlertingConfig {
    pub timing: AlertTiming,
    /// The maximum age of a GeoIP database; default 180 days.
    pub max_database_age: Duration,
    /// The maximum age of the newest measurement in an RTT table; default 3 days.
    pub max_measurement_age: Duration,
    pub receivers: BTreeMap<Arc<str>, Arc<AlertReceiver>>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct AlertReceiver {
    pub name: Arc<str>,
    pub filter: AlertFilter,
    /// Whether the receiver is also notified when alerts resolve. A phone need not ring for that.
    pub send_resolved: bool,
    pub runbook: RunbookLink,
    pub delivery: DeliveryMethod,
}

impl AlertReceiver {
    /// Alertmanager gets no notifications; it is sent the list of firing alerts instead. A template with
    /// `{{action}}` opens and closes incidents, so its receiver is not notified when only some alerts of a
    /// group resolve: that would reopen an incident that someone has closed.
    pub fn accepts_notification(&self, notification: &Notification) -> bool {
        let is_resolved = notification.event == AlertEvent::Resolved;
        let is_partial = is_resolved && notification.firing > 0;
        // All alerts of a notification have the same kind, severity and region.
        notification.alerts.iter().any(|alert| self.filter.matches(alert))
            && (self.send_resolved || !is_resolved)
            && match &self.delivery {
                DeliveryMethod::Alertmanager(_) => false,
                DeliveryMethod::Webhook(_, body, _)
                | DeliveryMethod::Exec(ExecReceiverConfig { body, .. }) => {
                    !(is_partial && body.has_placeholder("action"))
                }
                DeliveryMethod::ChatBot(..) | DeliveryMethod::Email(_) => true,
            }
    }
}

/// How a receiver is notified.
#[derive(Clone, Debug, PartialEq)]
pub enum DeliveryMethod {
    /// Sends all firing alerts to Alertmanager, every minute and on each change. Alertmanager does its own
    /// grouping, repeating and silencing.
    Alertmanager(WebhookEndpoint),
    /// Posts each notification as JSON or a form, rendered from a template.
    Webhook(WebhookEndpoint, MessageTemplate, BodyEscaping),
    /// Posts each notification as text to a group chat bot.
    ChatBot(WebhookEndpoint, ChatBotConfig),
    /// Runs a program for each notification, with JSON on its standard input.
    Exec(ExecReceiverConfig),
    /// Sends each notification by email.
    Email(EmailConfig),
}

/// An endpoint that receives HTTP POST requests.
#[derive(Clone, Debug, PartialEq)]
pub struct WebhookEndpoint {
    pub is_tls: bool,
    /// The host's name or address, without brackets.
    pub host: String,
    pub port: u16,
    /// Path and query. Some services put a secret there.
    pub path: SecretString,
    /// Additional headers, with lowercase names.
    pub headers: Vec<(String, SecretString)>,
    /// The value of `{{token}}` in the body.
    pub token: Option<SecretString>,
    /// Trusted root certificates in PEM, or `None` for the built-in ones.
    pub root_certs: Option<Arc<[u8]>>,
    /// The response that counts as delivered. If `None`, any 2xx response counts unless its body is an
    /// obvious rejection.
    pub expect: Option<DeliveryCriteria>,
    /// The proxy that requests go through, or `None` to connect directly.
    pub proxy: Option<HttpProxy>,
}

/// A forward proxy for HTTP requests.
#[derive(Clone, Debug, PartialEq)]
pub struct HttpProxy {
    /// The proxy's name or address, without brackets.
    pub host: String,
    pub port: u16,
    /// User and password for Basic authentication, if the proxy requires them.
    pub login: Option<(String, SecretString)>,
}

/// The response by which a receiver confirms that it accepted a notification.
#[derive(Clone, Debug, PartialEq)]
pub struct DeliveryCriteria {
    /// Inclusive ranges of HTTP status codes; empty for a program.
    pub status: Vec<(u16, u16)>,
    /// A string that the response body or program output must contain.
    pub body: Option<String>,
    /// JSON pointers into the body or output, each with its expected value.
    pub json: Vec<(String, ExpectedJsonValue)>,
}

/// The settings of a bot that posts to a group chat.
#[derive(Clone, Debug, PartialEq)]
pub struct ChatBotConfig {
    pub platform: ChatPlatform,
    /// The key for signing requests, if the bot requires it.
    pub secret: Option<SecretString>,
    /// Who is mentioned in each message, so that their phones ring: phone numbers or `@all`; for Feishu, user
    /// IDs or `all`.
    pub mentions: Vec<String>,
}

/// The chat services with supported group bots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChatPlatform {
    /// DingTalk (钉钉).
    DingTalk,
    /// Feishu (飞书), and Lark.
    Feishu,
    /// WeCom (企业微信).
    WeCom,
}

/// A program that delivers notifications.
#[derive(Clone, Debug, PartialEq)]
pub struct ExecReceiverConfig {
    /// The program's absolute path, followed by its arguments.
    pub command: Vec<SecretString>,
    /// The variables from `env_file`.
    pub environment: Vec<(String, SecretString)>,
    /// The JSON for its standard input.
    pub body: MessageTemplate,
    /// How long the program may run.
    pub timeout: Duration,
    /// The output that counts as delivered, in addition to exit status 0.
    pub expect: Option<DeliveryCriteria>,
}

/// A mail server and the recipients to send to.
#[derive(Clone, Debug, PartialEq)]
pub struct EmailConfig {
    /// The server's name or address, without brackets.
    pub host: String,
    pub port: u16,
    pub tls: MailTls,
    /// Trusted root certificates in PEM, or `None` for the built-in ones.
    pub root_certs: Option<Arc<[u8]>>,
    /// User and password, if the server requires them.
    pub login: Option<(String, SecretString)>,
    pub from: String,
    /// The recipients' mailboxes; at least one.
    pub to: Vec<String>,
}

/// How TLS is used with a mail server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MailTls {
    /// Mandatory STARTTLS (RFC 3207).
    StartTls,
    /// Implicit TLS, from the first byte (RFC 8314).
    Tls,
    None,
}

impl MailTls {
    /// All variants, with their names in the configuration.
    pub const ALL: [(&str, MailTls); 3] =
        [("starttls", MailTls::StartTls), ("tls", MailTls::Tls), ("none", MailTls::None)];

    pub fn default_port(self) -> u16 {
        match self {
            MailTls::StartTls => 587,
            MailTls::Tls => 465,
            MailTls::None => 25,
        }
    }
}

/// A secret string that is redacted in logs.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("<redacted>")]
pub struct SecretString(pub String);

/// Test fixture, also for the tests of other crates.
impl WebhookEndpoint {
    pub fn localhost() -> WebhookEndpoint {
        let host = "127.0.0.1".into();
        let path = SecretString("/".into());
        WebhookEndpoint {
            is_tls: false,
            host,
            port: 80,
            path,
            headers: Vec::new(),
            token: None,
            root_certs: None,
            expect: None,
            proxy: None,
        }
    }
}

/// Test fixture, also for the tests of other crates.
impl AlertReceiver {
    pub fn unfiltered(delivery: DeliveryMethod) -> AlertReceiver {
        let (filter, runbook) = Default::default();
        AlertReceiver { name: "oncall".into(), filter, send_resolved: true, runbook, delivery }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observability::alert::text::message::{
        PAGERDUTY_BODY, PLACEHOLDERS, WEBHOOK_BODY, test_notifications,
    };

    #[test]
    fn a_partial_recovery_opens_no_incident() {
        let [fired, resolved] = test_notifications(Duration::ZERO);
        let partial = Notification { firing: 1, ..resolved.clone() };
        let accepts = |body: &str| {
            let delivery = DeliveryMethod::Webhook(
                WebhookEndpoint::localhost(),
                MessageTemplate::parse(body, &PLACEHOLDERS).unwrap(),
                BodyEscaping::Json,
            );
            let receiver = AlertReceiver::unfiltered(delivery);
            [&fired, &partial, &resolved].map(|notification| receiver.accepts_notification(notification))
        };
        assert_eq!((accepts(PAGERDUTY_BODY), accepts(WEBHOOK_BODY)), ([true, false, true], [true; 3]));
    }
}
