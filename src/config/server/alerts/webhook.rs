//! Parses HTTP receivers: URL, headers and authentication.

use super::body::{
    BodyTemplateSpec, builtin_template, parse_expected_response, parse_form_body, parse_json_body,
    template_diagnostic,
};
use super::chat_bot::parse_chat_bot;
use super::raw::{RawDeliveryMethod, RawPayload, ReceiverKindTag, ReceiverUrl};
use crate::clusters::checks::expect::{parse_status_range, parse_status_ranges};
use crate::diagnostic::Diagnostic;
use crate::document::{ConfigValue, TableReader};
use crate::text::url::{HttpUrl, is_loopback_host};
use crate::text::wording::format_value;
use steerdns_core::observability::alert::text::message::{PAGERDUTY_BODY, SLACK_BODY, TOKEN_PLACEHOLDER};
use steerdns_core::observability::alert::text::template::{BodyEscaping, MessageTemplate};

/// The content type that selects form encoding for placeholders.
const FORM_CONTENT_TYPE: &str = "application/x-www-form-urlencoded";

/// If there is a `token_file` but no template uses `{{token}}`, the token is sent as a bearer token.
pub(super) fn parse_http_receiver(
    table: &mut TableReader<'_>,
    kind: ReceiverKindTag,
    spec: &BodyTemplateSpec,
    token_file: Option<&ConfigValue<'_>>,
) -> Option<RawDeliveryMethod> {
    let value =
        if kind == ReceiverKindTag::PagerDuty { table.take("url") } else { table.take_required("url") };
    let url = match value {
        Some(value) => value.parse_non_empty_string().and_then(|text| parse_url_value(text, &value)),
        None if kind == ReceiverKindTag::PagerDuty => {
            Some(table.default_value("url", |url| parse_url(url).ok()))
        }
        None => None,
    };

    let mut headers = table.take("headers").map(|value| parse_header_templates(&value)).unwrap_or_default();
    let has_authorization = headers.iter().any(|(name, _)| name == "authorization");
    let user = (kind == ReceiverKindTag::Webhook).then(|| table.take("user")).flatten();
    let user = user.and_then(|value| parse_basic_auth_user(&value, has_authorization));

    let expect = table.take_table("expect", "`expect`").map(|mut table| {
        let status = table.take("status").map(|value| parse_status_ranges(&value));
        let status = status.unwrap_or_else(|| {
            table.default_value("status", |default| Some(vec![parse_status_range(default)?]))
        });
        parse_expected_response(table, status)
    });

    let payload = parse_payload(table, kind, spec, &headers);
    let url = url?;
    let payload = payload?;

    if !url.is_tls && !is_loopback_host(&url.host) {
        if let Some(file) = token_file {
            let diagnostic = Diagnostic::error(file.key_span.clone(), "cannot send a token without TLS");
            table.report(diagnostic.with_hint("use `https://` in `url`, or remove `token_file`"));
        } else if let RawPayload::ChatBot(_, Some(file)) = &payload {
            // A chat bot's signature covers only a timestamp, so an eavesdropper could reuse it to post any
            // text for an hour.
            let diagnostic = Diagnostic::error(file.span.clone(), "cannot send a signature without TLS");
            table.report(diagnostic.with_hint("use `https://` in `url`"));
        }
    }

    let body = if let RawPayload::Body(body, _) = &payload { Some(body) } else { None };
    let templates = body.into_iter().chain(headers.iter().map(|(_, value)| value)).chain([&url.path]);
    let is_used =
        templates.into_iter().any(|template| template.has_placeholder(TOKEN_PLACEHOLDER)) || user.is_some();
    match token_file {
        None if is_used => table.report_missing("token_file"),
        Some(file) if !is_used && matches!(payload, RawPayload::ChatBot(..)) => {
            let diagnostic =
                Diagnostic::error(file.key_span.clone(), "`token_file` is set, but the token is never used");
            table.report(diagnostic.with_hint("add the `{{token}}` placeholder to `url`"));
        }
        Some(file) if !is_used && has_authorization => {
            let diagnostic =
                Diagnostic::error(file.key_span.clone(), "`token_file` is set, but the token is never used");
            table.report(diagnostic.with_hint("use `{{token}}` in a header, the body or the URL"));
        }
        Some(_) if !is_used => {
            headers.push(("authorization".into(), token_template("Bearer {{token}}")));
        }
        _ => {}
    }

    Some(RawDeliveryMethod::Http { url, headers, user, expect, payload })
}

/// For a generic webhook, the content type in `headers` selects between form and JSON encoding.
fn parse_payload(
    table: &mut TableReader<'_>,
    kind: ReceiverKindTag,
    spec: &BodyTemplateSpec,
    headers: &[(String, MessageTemplate)],
) -> Option<RawPayload> {
    let is_form = |(name, value): &(String, MessageTemplate)| {
        let value = value.render(&|_| None);
        name == "content-type"
            && value
                .split(';')
                .next()
                .is_some_and(|media_type| media_type.trim().eq_ignore_ascii_case(FORM_CONTENT_TYPE))
    };
    let (body, escaping) = match kind {
        ReceiverKindTag::Webhook => match table.take("body") {
            Some(value) if headers.iter().any(is_form) => parse_form_body(&value, spec)?,
            value => (parse_json_body(value.as_ref(), spec)?, BodyEscaping::Json),
        },
        ReceiverKindTag::Slack => (builtin_template(SLACK_BODY), BodyEscaping::Json),
        ReceiverKindTag::PagerDuty => (builtin_template(PAGERDUTY_BODY), BodyEscaping::Json),
        ReceiverKindTag::ChatBot(platform) => {
            let (bot, secret_file) = parse_chat_bot(table, platform);
            return Some(RawPayload::ChatBot(bot, secret_file));
        }
        ReceiverKindTag::Alertmanager | ReceiverKindTag::Exec | ReceiverKindTag::Email => {
            return Some(RawPayload::Alerts);
        }
    };
    Some(RawPayload::Body(body, escaping))
}

/// Rejects a colon (RFC 7617 §2), and a receiver that also sets an `Authorization` header.
fn parse_basic_auth_user(value: &ConfigValue<'_>, has_authorization: bool) -> Option<String> {
    let user = value.parse_non_empty_string()?;
    if user.contains(':') {
        // Do not echo the value: a password may follow the colon.
        value.report(
            Diagnostic::error(value.span.clone(), "`user` must not contain a colon")
                .with_hint("put the password in `token_file`"),
        );
    } else if has_authorization {
        let diagnostic = Diagnostic::error(
            value.key_span.clone(),
            "`user` conflicts with the `Authorization` header in `headers`",
        );
        value.report(diagnostic.with_hint("remove either `user` or the header"));
    }
    Some(user.to_owned())
}

/// Parses a built-in template whose only placeholder is `{{token}}`. Panics if it is invalid.
fn token_template(text: &str) -> MessageTemplate {
    MessageTemplate::parse(text, &[TOKEN_PLACEHOLDER])
        .expect("built-in token templates should contain no placeholders other than `{{token}}`")
}

fn parse_url_value(text: &str, value: &ConfigValue<'_>) -> Option<ReceiverUrl> {
    match parse_url(text) {
        Ok(url) => Some(url),
        Err(reason) => {
            // The error does not quote the URL, which may contain a secret.
            let diagnostic = Diagnostic::error(value.span.clone(), format!("invalid `url`: {reason}"));
            value.report(diagnostic.with_hint("for example, `\"https://hooks.example.com/services\"`"));
            None
        }
    }
}

/// Splits an HTTP(S) URL into its parts, or returns the reason why it is invalid.
fn parse_url(text: &str) -> Result<ReceiverUrl, String> {
    let HttpUrl { is_tls, host, port, path } = HttpUrl::parse(text, "`token_file`")?;
    let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
    let path = MessageTemplate::parse(&path, &[TOKEN_PLACEHOLDER]).map_err(|error| error.to_string())?;
    Ok(ReceiverUrl { is_tls, host, port, path })
}

/// Returns lowercase header names, and value templates that may use `{{token}}`. Reports and skips invalid
/// headers.
fn parse_header_templates(value: &ConfigValue<'_>) -> Vec<(String, MessageTemplate)> {
    let mut headers: Vec<(String, MessageTemplate)> = Vec::new();
    for entry in value.parse_entries() {
        let is_token_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
        let name = entry.key.to_ascii_lowercase();
        // RFC 9110 §5.1.
        if name.is_empty() || !name.bytes().all(is_token_byte) {
            // Do not echo the key: it may be a whole header line that includes a secret.
            let message = "invalid header name in `headers`";
            value.report(Diagnostic::error(entry.key_span.clone(), message));
        } else if ["host", "content-length", "connection", "transfer-encoding"].contains(&&*name) {
            let message =
                format!("header `{}` is set automatically and cannot be overridden", format_value(entry.key));
            value.report(Diagnostic::error(entry.key_span.clone(), message).with_hint("remove this header"));
        } else if headers.iter().any(|(other, _)| *other == name) {
            let message = format!("duplicate header `{}`", format_value(entry.key));
            value.report(Diagnostic::error(entry.key_span.clone(), message));
        } else if let Some(text) = entry.parse_string() {
            if !text.is_ascii() {
                value.report(entry.invalid_value_error("an ASCII string"));
                continue;
            }
            match MessageTemplate::parse(text, &[TOKEN_PLACEHOLDER]) {
                Ok(template) => headers.push((name, template)),
                Err(error) => value.report(template_diagnostic(&entry, &error, &[TOKEN_PLACEHOLDER])),
            }
        }
    }
    headers
}

#[cfg(test)]
mod tests {
    use super::*;
    use steerdns_core::observability::alert::text::message::{RAW_JSON_PLACEHOLDERS, WEBHOOK_BODY};

    #[test]
    fn splits_valid_urls_and_rejects_invalid_ones() {
        let url = |text: &str| {
            let url = parse_url(text).unwrap();
            (url.is_tls, url.host, url.port, url.path.render(&|_| Some("secret".into())))
        };
        assert_eq!(url("http://127.0.0.1:9093"), (false, "127.0.0.1".into(), 9093, "/".into()));
        assert_eq!(url("https://a.example/b?c=d"), (true, "a.example".into(), 443, "/b?c=d".into()));
        assert_eq!(url("http://[::1]:80/x"), (false, "::1".into(), 80, "/x".into()));
        assert_eq!(url("https://a/{{token}}").3, "/secret");
        for invalid in [
            "a.example",
            "ftp://a",
            "http://",
            "http://u:p@a",
            "http://a:0",
            "http://a:x",
            "http://a/ b",
            "http://[x]/",
        ] {
            assert!(parse_url(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn builtin_bodies_are_valid_json() {
        for body in [WEBHOOK_BODY, SLACK_BODY, PAGERDUTY_BODY] {
            builtin_template(body).validate_json(&RAW_JSON_PLACEHOLDERS).unwrap();
        }
    }
}
