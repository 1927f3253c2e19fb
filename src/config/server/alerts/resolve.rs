//! Reads the files that `[alert]` refers to, and builds the receivers.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::exec::parse_env_file;
use super::raw::{
    RawAlertConfig, RawDelivery, RawDeliveryMethod, RawPayload, RawProxy, RawReceiver, ReceiverUrl,
};
use crate::diagnostic::{Diagnostic, SourceSpan};
use crate::document::SpannedValue;
use crate::read::unusable_file_error;
use crate::text::decode_strictly;
use crate::text::file_kind::{FileKind, explain_parse_failure};
use crate::text::wording::format_value;
use steerdns_core::observability::alert::delivery::receiver::{
    AlertReceiver, AlertingConfig, ChatBotConfig, DeliveryMethod, EmailConfig, ExecReceiverConfig, HttpProxy,
    SecretString, WebhookEndpoint,
};
use steerdns_core::observability::alert::text::template::MessageTemplate;

/// Maximum length of a secret, in bytes.
const SECRET_BYTES_MAX: usize = 4096;

/// A receiver with an unreadable or invalid file is reported and skipped.
pub fn resolve_alerts(
    raw: &RawAlertConfig,
    read_file: &dyn Fn(&Path) -> io::Result<Vec<u8>>,
    diagnostics: &mut Vec<Diagnostic>,
) -> AlertingConfig {
    let mut receivers = BTreeMap::new();
    let mut proxy_passwords = BTreeMap::new();
    for receiver in &raw.receivers {
        let Some(mut delivery) = resolve_delivery(&receiver.delivery, read_file, diagnostics) else {
            continue;
        };
        if let Some(proxy) = &receiver.proxy
            && let DeliveryMethod::Alertmanager(endpoint)
            | DeliveryMethod::Webhook(endpoint, ..)
            | DeliveryMethod::ChatBot(endpoint, _) = &mut delivery
        {
            // Receivers share the proxy of `[alert]`, whose errors are reported only once.
            let resolved = proxy_passwords
                .entry(proxy.password_file.as_ref().map(|file| file.value.clone()))
                .or_insert_with(|| read_proxy_password(proxy, read_file, diagnostics));
            let Some(password) = resolved.clone() else { continue };
            let RawProxy { host, port, user, .. } = proxy.clone();
            endpoint.proxy = Some(HttpProxy { host, port, login: user.zip(password) });
        }

        let RawReceiver { name, filter, send_resolved, .. } = receiver.clone();
        let runbook = raw.runbook.clone();
        receivers.insert(
            Arc::clone(&name),
            Arc::new(AlertReceiver { name, filter, send_resolved, runbook, delivery }),
        );
    }

    let RawAlertConfig { timing, database_age, measurements_age, .. } = *raw;
    AlertingConfig {
        timing,
        max_database_age: database_age,
        max_measurement_age: measurements_age,
        receivers,
    }
}

/// Returns `None` if a secret or certificate file is unusable.
pub(crate) fn resolve_delivery(
    raw: &RawDelivery,
    read_file: &dyn Fn(&Path) -> io::Result<Vec<u8>>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<DeliveryMethod> {
    let is_password = matches!(raw.method, RawDeliveryMethod::Email { .. });
    let token = read_optional_file(&raw.token_file, |path| {
        read_secret_file(path, is_password, read_file, diagnostics)
    })?;
    let roots =
        read_optional_file(&raw.roots_file, |path| read_root_certificates(path, read_file, diagnostics))?;

    Some(match raw.method.clone() {
        RawDeliveryMethod::Http { url, headers, user, expect, payload } => {
            let value = |_: &str| token.as_ref().map(|token| token.0.clone());
            let render = |template: &MessageTemplate| SecretString(template.render(&value));
            let mut headers: Vec<_> =
                headers.iter().map(|(name, value)| (name.clone(), render(value))).collect();
            if let Some((user, SecretString(password))) = user.zip(token.as_ref()) {
                let basic = format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
                headers.push(("authorization".into(), SecretString(basic)));
            }
            let path = render(&url.path);
            let ReceiverUrl { is_tls, host, port, .. } = url;
            let hook = WebhookEndpoint {
                is_tls,
                host,
                port,
                path,
                headers,
                token,
                root_certs: roots,
                expect,
                proxy: None,
            };
            match payload {
                RawPayload::Alerts => {
                    let path = &hook.path.0;
                    let (base_path, query) = path.split_at(path.find('?').unwrap_or(path.len()));
                    let path =
                        SecretString(format!("{}/api/v2/alerts{query}", base_path.trim_end_matches('/')));
                    DeliveryMethod::Alertmanager(WebhookEndpoint { path, ..hook })
                }
                RawPayload::Body(body, escaping) => DeliveryMethod::Webhook(hook, body, escaping),
                RawPayload::ChatBot(bot, secret_file) => {
                    let secret = read_optional_file(&secret_file, |path| {
                        read_secret_file(path, false, read_file, diagnostics)
                    })?;
                    DeliveryMethod::ChatBot(hook, ChatBotConfig { secret, ..bot })
                }
            }
        }
        RawDeliveryMethod::Exec { notifier, env_file } => {
            let environment = read_optional_file(&env_file, |path| {
                parse_env_file(&read_text_file(path, read_file, diagnostics)?)
                    .map_err(|problem| diagnostics.push(file_error(path, &problem)))
                    .ok()
            })?;
            DeliveryMethod::Exec(ExecReceiverConfig {
                environment: environment.unwrap_or_default(),
                ..notifier
            })
        }
        RawDeliveryMethod::Email { mail, user } => {
            DeliveryMethod::Email(EmailConfig { login: user.zip(token), root_certs: roots, ..mail })
        }
    })
}

/// Returns `Some(None)` if the proxy has no password, and `None` if the file is unusable.
fn read_proxy_password(
    proxy: &RawProxy,
    read_file: &dyn Fn(&Path) -> io::Result<Vec<u8>>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<Option<SecretString>> {
    read_optional_file(&proxy.password_file, |path| read_secret_file(path, true, read_file, diagnostics))
}

/// Applies `read` to an optional path. Returns `Some(None)` if there is no path, and `None` if the file is
/// unusable.
fn read_optional_file<T>(
    path: &Option<SpannedValue<PathBuf>>,
    read: impl FnOnce(&SpannedValue<PathBuf>) -> Option<T>,
) -> Option<Option<T>> {
    path.as_ref().map_or(Some(None), |path| read(path).map(Some))
}

fn file_error(path: &SpannedValue<PathBuf>, problem: &str) -> Diagnostic {
    Diagnostic::error(
        path.span.clone(),
        format!("`{}` {problem}", format_value(&path.value.to_string_lossy())),
    )
}

fn read_text_file(
    path: &SpannedValue<PathBuf>,
    read_file: &dyn Fn(&Path) -> io::Result<Vec<u8>>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<String> {
    let bytes = read_file_bytes(path, read_file, diagnostics)?;
    // A single line could be a password, whatever it looks like.
    let is_wrong_kind = || bytes.trim_ascii().contains(&b'\n') && FileKind::detect(&bytes).is_some();
    let Some(text) = decode_strictly(&bytes).filter(|_| !is_wrong_kind()) else {
        diagnostics.push(unusable_file_error(
            path,
            &bytes,
            "is not valid UTF-8",
            "save the file as UTF-8 text",
        ));
        return None;
    };
    Some(text.into_owned())
}

/// Reads a file that holds one secret. A password may be any single line; other secrets must be printable
/// ASCII without spaces.
fn read_secret_file(
    path: &SpannedValue<PathBuf>,
    is_password: bool,
    read_file: &dyn Fn(&Path) -> io::Result<Vec<u8>>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<SecretString> {
    let text = read_text_file(path, read_file, diagnostics)?;
    let mut reject = |problem: &str| {
        diagnostics.push(file_error(path, &explain_parse_failure(text.as_bytes(), problem)));
        None
    };
    match text.trim() {
        "" => reject("is empty"),
        text if text.len() > SECRET_BYTES_MAX => {
            reject(&format!("exceeds the maximum secret length of {SECRET_BYTES_MAX} bytes"))
        }
        // The secret is inserted into headers, URLs and JSON, where spaces and line breaks are unsafe.
        text if is_password && text.contains(char::is_control) => {
            reject("must contain a single line without control characters")
        }
        text if !is_password && !text.bytes().all(|byte| byte.is_ascii_graphic()) => {
            reject("must contain a single token of printable ASCII characters without spaces")
        }
        text => Some(SecretString(text.to_owned())),
    }
}

/// Reads a PEM file, which must contain at least one certificate.
fn read_root_certificates(
    path: &SpannedValue<PathBuf>,
    read_file: &dyn Fn(&Path) -> io::Result<Vec<u8>>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<Arc<[u8]>> {
    let pem = read_file_bytes(path, read_file, diagnostics)?;
    let marker = b"-----BEGIN CERTIFICATE-----";
    if !pem.windows(marker.len()).any(|window| window == marker) {
        diagnostics.push(unusable_file_error(
            path,
            &pem,
            "contains no certificates",
            "use a certificate file in PEM format",
        ));
        return None;
    }
    Some(pem.into())
}

fn read_file_bytes(
    path: &SpannedValue<PathBuf>,
    read_file: &dyn Fn(&Path) -> io::Result<Vec<u8>>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<Vec<u8>> {
    let span: SourceSpan = path.span.clone();
    let display_path = format_value(&path.value.to_string_lossy());
    let describe_error = |error: io::Error| match error.kind() {
        io::ErrorKind::NotFound => format!("`{display_path}` does not exist"),
        io::ErrorKind::PermissionDenied => format!("cannot read `{display_path}`: permission denied"),
        _ => format!("cannot read `{display_path}`: {error}"),
    };
    read_file(&path.value)
        .map_err(|error| diagnostics.push(Diagnostic::error(span, describe_error(error))))
        .ok()
}
