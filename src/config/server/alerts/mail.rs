//! Parses email receivers.

use super::raw::{RECEIVERS_MAX, RawDeliveryMethod};
use crate::diagnostic::Diagnostic;
use crate::document::{ConfigValue, TableReader, enforce_max_count, reject_duplicates};
use crate::text::url::{is_loopback_host, split_host_port};
use crate::text::wording::invalid_key_reason;
use steerdns_core::observability::alert::delivery::receiver::{EmailConfig, MailTls};

/// `has_password` is whether the receiver sets `password_file`.
pub(super) fn parse_email_receiver(
    table: &mut TableReader<'_>,
    has_password: bool,
) -> Option<RawDeliveryMethod> {
    let diagnostics = table.diagnostics();
    let server = table.take_required("server");
    let server = server.and_then(|value| {
        let text = value.parse_non_empty_string()?;
        split_host_port(text)
            .map_err(|reason| {
                diagnostics.push(value.invalid_value_error("a host with an optional port").with_hint(reason))
            })
            .ok()
    });

    let tls = table.take_enum("tls", &MailTls::ALL);
    let user_value = table.take("user");
    let user = user_value.as_ref().and_then(|value| value.parse_non_empty_string()).map(str::to_owned);
    match &user_value {
        Some(_) if !has_password => table.report_missing("password_file"),
        None if has_password => table.report_missing("user"),
        Some(user)
            if tls == MailTls::None && !server.as_ref().is_some_and(|(host, _)| is_loopback_host(host)) =>
        {
            let diagnostic = Diagnostic::error(user.key_span.clone(), "cannot send a password without TLS");
            diagnostics
                .push(diagnostic.with_hint("set `tls = \"starttls\"`, or remove `user` and `password_file`"));
        }
        _ => {}
    }

    let from = table.take_required("from");
    let from = from.and_then(|value| parse_email_address(&value));
    let to = table.take_required("to");
    let to = to.map(|value| {
        let elements = value.parse_list();
        enforce_max_count(elements.len(), RECEIVERS_MAX, "recipients", &value.span, diagnostics);
        reject_duplicates(
            elements
                .iter()
                .filter_map(|element| Some(element.with_span(parse_email_address(element)?)))
                .collect(),
            diagnostics,
        )
    });
    let to = to.unwrap_or_default().into_iter().map(|to| to.value).collect();

    let (host, port) = server?;
    let port = port.unwrap_or(tls.default_port());
    let mail = EmailConfig { host, port, tls, root_certs: None, login: None, from: from?, to };
    (!mail.to.is_empty()).then_some(RawDeliveryMethod::Email { mail, user })
}

/// Parses an email address, `local@domain`, made of characters that need no quoting (RFC 5321 §4.1.2).
fn parse_email_address(value: &ConfigValue<'_>) -> Option<String> {
    let text = value.parse_non_empty_string()?;
    let is_atom_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-/=?^_`{|}~".contains(&byte);
    let is_dot_string =
        |text: &str| text.split('.').all(|part| !part.is_empty() && part.bytes().all(is_atom_byte));
    let label = |label: &str| invalid_key_reason(label).is_none();
    let is_valid = text
        .rsplit_once('@')
        .is_some_and(|(local, domain)| is_dot_string(local) && domain.split('.').all(label));
    if !is_valid {
        value.report(value.invalid_value_error("an email address").with_hint(
            "use a plain address without a display name or angle brackets, such as `oncall@example.com`",
        ));
        return None;
    }
    Some(text.to_owned())
}
