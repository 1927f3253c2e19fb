//! `[alert]` as it is written: the files that it names are not read.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::files::document::Written;
use crate::insight::alert::filter::AlertFilter;
use crate::insight::alert::receiver::{
    ChatBotConfig, ChatPlatform, DeliveryCriteria, EmailConfig, ExecReceiverConfig,
};
use crate::insight::alert::runbook::RunbookLink;
use crate::insight::alert::template::{BodyEscaping, MessageTemplate};
use crate::insight::alert::timing::AlertTiming;

/// The most receivers, and the most recipients of one mail.
pub(super) const RECEIVERS_MAX: usize = 64;

/// `[alert]` as it is written.
#[derive(Clone, Debug)]
pub struct WrittenAlerts {
    pub(super) timing: AlertTiming,
    pub(super) database_age: Duration,
    pub(super) measurements_age: Duration,
    pub(super) runbook: RunbookLink,
    pub(super) receivers: Vec<WrittenReceiver>,
}

impl WrittenAlerts {
    /// The files of tokens, passwords, keys of signatures, and the variables of programs.
    pub fn secret_files(&self) -> impl Iterator<Item = &Written<PathBuf>> {
        self.receivers.iter().flat_map(|receiver| {
            let other = match &receiver.way {
                WrittenWay::Hook { content: Content::Robot(_, file), .. }
                | WrittenWay::Exec { env_file: file, .. } => file.as_ref(),
                _ => None,
            };
            receiver.token.iter().chain(other)
        })
    }

    /// The regions that receivers choose.
    pub fn regions(&self) -> impl Iterator<Item = &Written<Arc<str>>> {
        self.receivers.iter().flat_map(|receiver| &receiver.regions)
    }
}

#[derive(Clone, Debug)]
pub(super) struct WrittenReceiver {
    pub(super) name: Arc<str>,
    pub(super) selection: AlertFilter,
    /// The regions of `selection`, with their places.
    pub(super) regions: Vec<Written<Arc<str>>>,
    pub(super) gets_ends: bool,
    /// The file of the secret that replaces `{{token}}`, or of the password.
    pub(super) token: Option<Written<PathBuf>>,
    pub(super) roots: Option<Written<PathBuf>>,
    pub(super) way: WrittenWay,
}

#[derive(Clone, Debug)]
pub(super) enum WrittenWay {
    /// With a `user`, the token is the password of Basic authentication.
    Hook {
        url: Url,
        headers: Vec<(String, MessageTemplate)>,
        user: Option<String>,
        expect: Option<DeliveryCriteria>,
        content: Content,
    },
    Exec {
        notifier: ExecReceiverConfig,
        env_file: Option<Written<PathBuf>>,
    },
    Mail {
        mail: EmailConfig,
        user: Option<String>,
    },
}

/// What the requests to a hook contain.
#[derive(Clone, Debug)]
pub(super) enum Content {
    /// The list of firing alerts, for Alertmanager.
    Alerts,
    Body(MessageTemplate, BodyEscaping),
    /// A text for a robot, and the file of its secret.
    Robot(ChatBotConfig, Option<Written<PathBuf>>),
}

/// The kinds of receivers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Word {
    Alertmanager,
    Webhook,
    Slack,
    PagerDuty,
    Robot(ChatPlatform),
    Exec,
    Email,
}

/// The parts of a URL.
#[derive(Clone, Debug)]
pub(super) struct Url {
    pub(super) is_tls: bool,
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) path: MessageTemplate,
}
