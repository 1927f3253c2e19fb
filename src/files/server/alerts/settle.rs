//! The files that `[alert]` names.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::exec::environment;
use super::written::{Content, Url, WrittenAlerts, WrittenReceiver, WrittenWay};
use crate::files::document::Written;
use crate::files::issue::{At, Issue};
use crate::files::text::words::shown;
use crate::insight::alert::receiver::{
    AlertReceiver, AlertingConfig, ChatBotConfig, DeliveryMethod, EmailConfig, ExecReceiverConfig,
    SecretString, WebhookEndpoint,
};
use crate::insight::alert::template::MessageTemplate;

/// The longest secret, in octets.
const SECRET_OCTETS_MAX: usize = 4096;

/// Reads the files that `[alert]` names. A receiver whose file cannot be read is reported and left out.
pub fn settle(
    written: &WrittenAlerts,
    file: &dyn Fn(&Path) -> io::Result<Vec<u8>>,
    issues: &mut Vec<Issue>,
) -> AlertingConfig {
    let mut receivers = BTreeMap::new();
    for receiver in &written.receivers {
        let Some(way) = way(receiver, file, issues) else { continue };
        let WrittenReceiver { name, selection, gets_ends, .. } = receiver.clone();
        let runbook = written.runbook.clone();
        receivers.insert(
            Arc::clone(&name),
            Arc::new(AlertReceiver {
                name,
                filter: selection,
                send_resolved: gets_ends,
                runbook,
                delivery: way,
            }),
        );
    }
    let WrittenAlerts { timing, database_age, measurements_age, .. } = *written;
    AlertingConfig {
        timing,
        max_database_age: database_age,
        max_measurement_age: measurements_age,
        receivers,
    }
}

/// The way to a receiver, with the contents of its files; `None`: one of them is unusable.
fn way(
    receiver: &WrittenReceiver,
    file: &dyn Fn(&Path) -> io::Result<Vec<u8>>,
    issues: &mut Vec<Issue>,
) -> Option<DeliveryMethod> {
    let is_password = matches!(receiver.way, WrittenWay::Mail { .. });
    let token = if_named(&receiver.token, |path| secret(path, is_password, file, issues))?;
    let roots = if_named(&receiver.roots, |path| roots(path, file, issues))?;
    Some(match receiver.way.clone() {
        WrittenWay::Hook { url, headers, user, expect, content } => {
            let value = |_: &str| token.as_ref().map(|token| token.0.clone());
            let filled = |template: &MessageTemplate| SecretString(template.render(&value));
            let mut headers: Vec<_> =
                headers.iter().map(|(name, value)| (name.clone(), filled(value))).collect();
            if let Some((user, SecretString(password))) = user.zip(token.as_ref()) {
                let basic = format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
                headers.push(("authorization".into(), SecretString(basic)));
            }
            let path = filled(&url.path);
            let Url { is_tls, host, port, .. } = url;
            let hook =
                WebhookEndpoint { is_tls, host, port, path, headers, token, root_certs: roots, expect };
            match content {
                Content::Alerts => {
                    let path = &hook.path.0;
                    let (own, query) = path.split_at(path.find('?').unwrap_or(path.len()));
                    let path = SecretString(format!("{}/api/v2/alerts{query}", own.trim_end_matches('/')));
                    DeliveryMethod::Alertmanager(WebhookEndpoint { path, ..hook })
                }
                Content::Body(body, escaping) => DeliveryMethod::Webhook(hook, body, escaping),
                Content::Robot(robot, secret_file) => {
                    let secret = if_named(&secret_file, |path| secret(path, false, file, issues))?;
                    DeliveryMethod::ChatBot(hook, ChatBotConfig { secret, ..robot })
                }
            }
        }
        WrittenWay::Exec { notifier, env_file } => {
            let environment = if_named(&env_file, |path| {
                environment(&text(path, file, issues)?).map_err(|what| issues.push(wrong(path, &what))).ok()
            })?;
            DeliveryMethod::Exec(ExecReceiverConfig {
                environment: environment.unwrap_or_default(),
                ..notifier
            })
        }
        WrittenWay::Mail { mail, user } => {
            DeliveryMethod::Email(EmailConfig { login: user.zip(token), root_certs: roots, ..mail })
        }
    })
}

/// What `read` makes of a file, if one is named; `None`: one is named, and unusable.
fn if_named<T>(
    path: &Option<Written<PathBuf>>,
    read: impl FnOnce(&Written<PathBuf>) -> Option<T>,
) -> Option<Option<T>> {
    path.as_ref().map_or(Some(None), |path| read(path).map(Some))
}

/// The error that a file is not as it must be.
fn wrong(path: &Written<PathBuf>, what: &str) -> Issue {
    Issue::error(path.at.clone(), format!("`{}` {what}", shown(&path.value.to_string_lossy())))
}

/// The text of a file, without the byte order mark that editors of Windows write.
fn text(
    path: &Written<PathBuf>,
    file: &dyn Fn(&Path) -> io::Result<Vec<u8>>,
    issues: &mut Vec<Issue>,
) -> Option<String> {
    let Ok(text) = String::from_utf8(octets(path, file, issues)?) else {
        issues.push(wrong(path, "is not text").remedy("save it as UTF-8"));
        return None;
    };
    Some(text.trim_start_matches('\u{feff}').to_owned())
}

/// A secret, alone in its file.
fn secret(
    path: &Written<PathBuf>,
    is_password: bool,
    file: &dyn Fn(&Path) -> io::Result<Vec<u8>>,
    issues: &mut Vec<Issue>,
) -> Option<SecretString> {
    let text = text(path, file, issues)?;
    let mut wrong = |what: &str| {
        issues.push(wrong(path, what));
        None
    };
    match text.trim() {
        "" => wrong("is empty"),
        text if text.len() > SECRET_OCTETS_MAX => wrong("is too long for a secret"),
        // The secret is inserted into headers, URLs and JSON, where blanks and line breaks would do harm.
        text if is_password && text.contains(char::is_control) => wrong("holds more than one line"),
        text if !is_password && !text.bytes().all(|octet| octet.is_ascii_graphic()) => {
            wrong("holds more than one word of ASCII")
        }
        text => Some(SecretString(text.to_owned())),
    }
}

fn roots(
    path: &Written<PathBuf>,
    file: &dyn Fn(&Path) -> io::Result<Vec<u8>>,
    issues: &mut Vec<Issue>,
) -> Option<Arc<[u8]>> {
    let pem = octets(path, file, issues)?;
    let mark = b"-----BEGIN CERTIFICATE-----";
    if !pem.windows(mark.len()).any(|window| window == mark) {
        issues.push(wrong(path, "holds no certificate").remedy("PEM, as openssl writes it"));
        return None;
    }
    Some(pem.into())
}

fn octets(
    path: &Written<PathBuf>,
    file: &dyn Fn(&Path) -> io::Result<Vec<u8>>,
    issues: &mut Vec<Issue>,
) -> Option<Vec<u8>> {
    let at: At = path.at.clone();
    let path_shown = shown(&path.value.to_string_lossy());
    let unread = |fault: io::Error| match fault.kind() {
        io::ErrorKind::NotFound => format!("`{path_shown}` does not exist"),
        io::ErrorKind::PermissionDenied => format!("`{path_shown}` may not be read by this user"),
        _ => format!("`{path_shown}` cannot be read: {fault}"),
    };
    file(&path.value).map_err(|fault| issues.push(Issue::error(at, unread(fault)))).ok()
}
