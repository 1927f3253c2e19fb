//! `[alert]` as it is written: the files that it names are not read.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::files::document::Written;
use crate::insight::alert::condition::Severity;
use crate::insight::alert::receiver::Mail;
use crate::insight::alert::template::Template;
use crate::insight::alert::timing::Timing;

/// The most receivers, and the most recipients of one mail.
pub(super) const RECEIVERS_MAX: usize = 64;

/// `[alert]` as it is written.
#[derive(Clone, Debug)]
pub struct WrittenAlerts {
    pub(super) timing: Timing,
    pub(super) database_age: Duration,
    pub(super) measurements_age: Duration,
    pub(super) receivers: Vec<WrittenReceiver>,
}

impl WrittenAlerts {
    /// The files of tokens and passwords.
    pub fn secret_files(&self) -> impl Iterator<Item = &Written<PathBuf>> {
        self.receivers.iter().filter_map(|receiver| receiver.token.as_ref())
    }
}

#[derive(Clone, Debug)]
pub(super) struct WrittenReceiver {
    pub(super) name: Arc<str>,
    pub(super) least: Severity,
    /// The file of the secret that replaces `{{token}}`, or of the password.
    pub(super) token: Option<Written<PathBuf>>,
    pub(super) roots: Option<Written<PathBuf>>,
    pub(super) way: WrittenWay,
}

#[derive(Clone, Debug)]
pub(super) enum WrittenWay {
    Hook { url: Url, headers: Vec<(String, Template)>, body: Option<Template> },
    Mail { mail: Mail, user: Option<String> },
}

/// The kinds of receivers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Word {
    Alertmanager,
    Webhook,
    Slack,
    PagerDuty,
    Email,
}

/// The parts of a URL.
#[derive(Clone, Debug)]
pub(super) struct Url {
    pub(super) is_tls: bool,
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) path: Template,
}
