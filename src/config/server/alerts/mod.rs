//! Parses `[alert]` in steerdns.toml: alert timing and receivers.

mod body;
mod chat_bot;
mod exec;
mod filter;
mod mail;
mod proxy;
mod raw;
mod resolve;
mod webhook;

pub(crate) use self::body::BodyTemplateSpec;
use self::body::{ALERT_BODY, template_diagnostic};
use self::exec::parse_exec_receiver;
use self::filter::parse_alert_filter;
use self::mail::parse_email_receiver;
use self::proxy::{ProxySetting, parse_proxy, select_proxy};
pub use self::raw::RawAlertConfig;
use self::raw::{RECEIVERS_MAX, RawDeliveryMethod, RawReceiver};
pub(crate) use self::raw::{RawDelivery, ReceiverKindTag};
pub use self::resolve::resolve_alerts;
pub(crate) use self::resolve::resolve_delivery;
use self::webhook::parse_http_receiver;
use crate::diagnostic::{self, Diagnostic};
use crate::document::{ConfigValue, TableReader, enforce_max_count};
use steerdns_core::observability::alert::delivery::receiver::{ChatPlatform, MailTls};
use steerdns_core::observability::alert::text::runbook::{ALERT_PLACEHOLDER, RunbookLink};
use steerdns_core::observability::alert::text::template::MessageTemplate;
use steerdns_core::observability::alert::timing::AlertTiming;

/// Maximum length of the runbook URL, in bytes. Every message includes it, and WeCom limits a message to 2048
/// bytes.
const RUNBOOK_BYTES_MAX: usize = 512;
pub(crate) const KINDS: [(&str, ReceiverKindTag); 9] = [
    ("alertmanager", ReceiverKindTag::Alertmanager),
    ("webhook", ReceiverKindTag::Webhook),
    ("slack", ReceiverKindTag::Slack),
    ("pagerduty", ReceiverKindTag::PagerDuty),
    ("dingtalk", ReceiverKindTag::ChatBot(ChatPlatform::DingTalk)),
    ("feishu", ReceiverKindTag::ChatBot(ChatPlatform::Feishu)),
    ("wecom", ReceiverKindTag::ChatBot(ChatPlatform::WeCom)),
    ("exec", ReceiverKindTag::Exec),
    ("email", ReceiverKindTag::Email),
];

pub(crate) fn parse_alerts(mut table: TableReader<'_>) -> RawAlertConfig {
    let timing = AlertTiming {
        hold: table.take_duration("hold"),
        resolve_after: table.take_duration("resolve_after"),
        group_wait: table.take_duration("group_wait"),
        repeat: table.take_duration("repeat"),
    };
    let database_age = table.take_duration("database_age");
    let measurements_age = table.take_duration("measurements_age");
    let runbook = table.take("runbook").and_then(|value| parse_runbook(&value)).unwrap_or_default();
    if let Some(to) = table.peek("to") {
        enforce_max_count(to.entry_count(), RECEIVERS_MAX, "receivers", &to.key_span, table.diagnostics());
    }
    let proxy = parse_proxy(&mut table);
    let receivers = table.take_named_entries("to", |value| parse_receiver(value, &proxy));
    table.finish();
    RawAlertConfig { timing, database_age, measurements_age, runbook, receivers }
}

/// Parses a link template with an optional placeholder for the alert's name.
fn parse_runbook(value: &ConfigValue<'_>) -> Option<RunbookLink> {
    let text = value.parse_non_empty_string()?;
    if text.len() > RUNBOOK_BYTES_MAX {
        value.report(Diagnostic::error(
            value.span.clone(),
            format!("`runbook` exceeds the maximum length of {RUNBOOK_BYTES_MAX} bytes"),
        ));
        return None;
    }
    let parsed =
        MessageTemplate::parse(text, &[ALERT_PLACEHOLDER]).map(|template| RunbookLink(template.into()));
    parsed.map_err(|error| value.report(template_diagnostic(value, &error, &[ALERT_PLACEHOLDER]))).ok()
}

fn parse_receiver(value: &ConfigValue<'_>, default_proxy: &ProxySetting) -> Option<RawReceiver> {
    let name = value.parse_key_as_label("receiver").value;
    let mut table = value.parse_named_table("receiver")?;
    let kind = table.take_kind(&KINDS);
    let (filter, regions) = parse_alert_filter(&mut table);
    // Alertmanager decides this for each of its own receivers.
    let send_resolved = kind == Some(ReceiverKindTag::Alertmanager) || table.take_bool("send_resolved");
    let own_proxy = match kind {
        Some(ReceiverKindTag::Exec | ReceiverKindTag::Email) | None => ProxySetting::Unset,
        Some(_) => parse_proxy(&mut table),
    };
    let delivery = parse_delivery(table, kind, &ALERT_BODY)?;
    let proxy = select_proxy(&delivery, own_proxy, default_proxy, value.diagnostics());
    Some(RawReceiver { name, filter, regions, send_resolved, delivery, proxy })
}

/// Parses the remaining keys in `table` as the delivery settings of a receiver or an eviction hook.
pub(crate) fn parse_delivery(
    mut table: TableReader<'_>,
    kind: Option<ReceiverKindTag>,
    spec: &BodyTemplateSpec,
) -> Option<RawDelivery> {
    let diagnostics = table.diagnostics();
    let start_index = diagnostics.len();
    let roots_value = (kind != Some(ReceiverKindTag::Exec)).then(|| table.take("roots")).flatten();
    let roots = roots_value.as_ref().and_then(|value| value.parse_path());

    let (token, delivery) = match kind {
        Some(ReceiverKindTag::Email) => {
            let password = table.take("password_file").and_then(|value| value.parse_path());
            let delivery = parse_email_receiver(&mut table, password.is_some());
            (password, delivery)
        }
        Some(ReceiverKindTag::Exec) => (None, parse_exec_receiver(&mut table, spec)),
        Some(kind) => {
            table.reject_key(
                "password_file",
                "`password_file` is only valid for `email` receivers",
                "use `token_file` instead",
            );
            let file = table.take("token_file");
            let token = file.as_ref().and_then(|value| value.parse_path());
            (token, parse_http_receiver(&mut table, kind, spec, file.as_ref()))
        }
        None => (None, None),
    };
    table.finish();

    let is_valid = !diagnostics.visit_from(start_index, |reported| diagnostic::has_errors(reported));
    if !is_valid {
        return None;
    }
    let delivery = delivery?;

    let plaintext_reason = match &delivery {
        RawDeliveryMethod::Http { url, .. } if !url.is_tls => Some("`url` uses `http://`"),
        RawDeliveryMethod::Email { mail, .. } if mail.tls == MailTls::None => Some("`tls = \"none\"` is set"),
        _ => None,
    };
    if let (Some(value), Some(plaintext_reason)) = (roots_value, plaintext_reason) {
        let message =
            format!("`roots` is ignored because {plaintext_reason}; the connection is not encrypted");
        diagnostics.push(Diagnostic::warning(value.key_span, message));
    }
    Some(RawDelivery { token_file: token, roots_file: roots, method: delivery })
}
