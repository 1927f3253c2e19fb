//! `[alert]` as it is written: the files that it names are not read.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::files::document::Written;
use crate::insight::alert::receiver::{Acceptance, Mail, Messenger, Notifier, Robot};
use crate::insight::alert::runbook::Runbook;
use crate::insight::alert::selection::Selection;
use crate::insight::alert::template::{Escaping, Template};
use crate::insight::alert::timing::Timing;

/// The most receivers, and the most recipients of one mail.
pub(super) const RECEIVERS_MAX: usize = 64;

/// `[alert]` as it is written.
#[derive(Clone, Debug)]
pub struct WrittenAlerts {
    pub(super) timing: Timing,
    pub(super) database_age: Duration,
    pub(super) measurements_age: Duration,
    pub(super) runbook: Runbook,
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
    pub(super) selection: Selection,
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
        headers: Vec<(String, Template)>,
        user: Option<String>,
        expect: Option<Acceptance>,
        content: Content,
    },
    Exec {
        notifier: Notifier,
        env_file: Option<Written<PathBuf>>,
    },
    Mail {
        mail: Mail,
        user: Option<String>,
    },
}

/// What the requests to a hook contain.
#[derive(Clone, Debug)]
pub(super) enum Content {
    /// The list of firing alerts, for Alertmanager.
    Alerts,
    Body(Template, Escaping),
    /// A text for a robot, and the file of its secret.
    Robot(Robot, Option<Written<PathBuf>>),
}

/// The kinds of receivers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Word {
    Alertmanager,
    Webhook,
    Slack,
    PagerDuty,
    Robot(Messenger),
    Exec,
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
