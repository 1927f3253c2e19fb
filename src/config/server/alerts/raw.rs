//! The parsed form of `[alert]`, before the files that it refers to are read.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::document::SpannedValue;
use steerdns_core::observability::alert::delivery::filter::AlertFilter;
use steerdns_core::observability::alert::delivery::receiver::{
    ChatBotConfig, ChatPlatform, DeliveryCriteria, EmailConfig, ExecReceiverConfig,
};
use steerdns_core::observability::alert::text::runbook::RunbookLink;
use steerdns_core::observability::alert::text::template::{BodyEscaping, MessageTemplate};
use steerdns_core::observability::alert::timing::AlertTiming;

/// Maximum number of receivers, and of recipients per email.
pub(super) const RECEIVERS_MAX: usize = 64;

#[derive(Clone, Debug)]
pub struct RawAlertConfig {
    pub(super) timing: AlertTiming,
    pub(super) database_age: Duration,
    pub(super) measurements_age: Duration,
    pub(super) runbook: RunbookLink,
    pub(super) receivers: Vec<RawReceiver>,
}

impl RawAlertConfig {
    pub fn secret_files(&self) -> impl Iterator<Item = &SpannedValue<PathBuf>> {
        let proxies = self.receivers.iter().filter_map(|receiver| receiver.proxy.as_ref());
        let passwords = proxies.filter_map(|proxy| proxy.password_file.as_ref());
        self.receivers.iter().flat_map(|receiver| receiver.delivery.secret_files()).chain(passwords)
    }

    pub(crate) fn regions(&self) -> impl Iterator<Item = &SpannedValue<Arc<str>>> {
        self.receivers.iter().flat_map(|receiver| &receiver.regions)
    }
}

/// A parsed receiver whose files have not been read.
#[derive(Clone, Debug)]
pub(super) struct RawReceiver {
    pub(super) name: Arc<str>,
    pub(super) filter: AlertFilter,
    /// The regions of `filter`, with their spans.
    pub(super) regions: Vec<SpannedValue<Arc<str>>>,
    pub(super) send_resolved: bool,
    pub(super) delivery: RawDelivery,
    /// The receiver's own HTTP proxy, or the one that it inherits from `[alert]`.
    pub(super) proxy: Option<RawProxy>,
}

/// An HTTP proxy whose password has not been read.
#[derive(Clone, Debug)]
pub(super) struct RawProxy {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) user: Option<String>,
    pub(super) password_file: Option<SpannedValue<PathBuf>>,
}

/// The delivery settings of a receiver or an eviction hook, whose files have not been read.
#[derive(Clone, Debug)]
pub(crate) struct RawDelivery {
    /// The file with the secret that replaces `{{token}}`, or with the password.
    pub(super) token_file: Option<SpannedValue<PathBuf>>,
    pub(super) roots_file: Option<SpannedValue<PathBuf>>,
    pub(super) method: RawDeliveryMethod,
}

impl RawDelivery {
    pub(crate) fn secret_files(&self) -> impl Iterator<Item = &SpannedValue<PathBuf>> {
        let other = match &self.method {
            RawDeliveryMethod::Http { payload: RawPayload::ChatBot(_, file), .. }
            | RawDeliveryMethod::Exec { env_file: file, .. } => file.as_ref(),
            _ => None,
        };
        self.token_file.iter().chain(other)
    }
}

/// How a receiver is notified, without its secrets.
#[derive(Clone, Debug)]
pub(super) enum RawDeliveryMethod {
    /// If `user` is set, the token is the password for Basic authentication.
    Http {
        url: ReceiverUrl,
        headers: Vec<(String, MessageTemplate)>,
        user: Option<String>,
        expect: Option<DeliveryCriteria>,
        payload: RawPayload,
    },
    Exec {
        notifier: ExecReceiverConfig,
        env_file: Option<SpannedValue<PathBuf>>,
    },
    Email {
        mail: EmailConfig,
        user: Option<String>,
    },
}

/// The payload of requests to an HTTP receiver.
#[derive(Clone, Debug)]
pub(super) enum RawPayload {
    /// The list of firing alerts, for Alertmanager.
    Alerts,
    Body(MessageTemplate, BodyEscaping),
    /// A chat bot message, and the file with the signing secret.
    ChatBot(ChatBotConfig, Option<SpannedValue<PathBuf>>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReceiverKindTag {
    Alertmanager,
    Webhook,
    Slack,
    PagerDuty,
    ChatBot(ChatPlatform),
    Exec,
    Email,
}

/// The parts of a receiver's URL.
#[derive(Clone, Debug)]
pub(super) struct ReceiverUrl {
    pub(super) is_tls: bool,
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) path: MessageTemplate,
}
