//! Parses the host, path and headers of a probe's request.

use crate::diagnostic::Diagnostic;
use crate::document::ConfigValue;
use crate::text::wording::{format_value, redact_url_secrets};
use steerdns_core::base::uri;

/// Parses a host name or address for a Host header, SNI or an RTMP `tcUrl`.
pub(super) fn parse_request_host(value: &ConfigValue<'_>) -> Option<String> {
    let text = value.parse_non_empty_string()?;
    let is_host_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
    if !text.bytes().all(is_host_byte) {
        value.report(
            value
                .invalid_value_error("a hostname")
                .with_hint("omit the scheme, path and spaces, as in `play.example.com`"),
        );
        return None;
    }
    Some(text.into())
}

/// Parses a request target, which must start with `/`, and percent-encodes it for the request line
/// (RFC 9112 §3.2).
pub(super) fn parse_request_path(value: &ConfigValue<'_>) -> Option<String> {
    let text = value.parse_string()?;
    if !text.starts_with('/') {
        let diagnostic = value.invalid_value_error("a path that starts with `/`");
        // For a full URL, suggest only its path: probes always go to the node's address.
        let redacted = redact_url_secrets(text);
        let path = redacted
            .split_once("://")
            .map_or(&*redacted, |(_, rest)| rest.split_once('/').map_or("", |(_, path)| path));
        value.report(diagnostic.with_hint(format!("use `\"/{}\"`", format_value(path))));
        return None;
    }
    Some(uri::encode_target(text))
}

/// Returns (name, value) pairs in file order. Reports and skips `Host`, which has a setting of its own.
pub(super) fn parse_request_headers(value: &ConfigValue<'_>) -> Vec<(String, String)> {
    let mut headers = Vec::new();
    for entry in value.parse_entries() {
        if entry.key.eq_ignore_ascii_case("host") {
            let diagnostic = Diagnostic::error(entry.key_span, "`Host` cannot be set in `headers`");
            value.report(diagnostic.with_hint("use the check's `host` key instead"));
            continue;
        }
        headers.extend(parse_header(&entry));
    }
    headers
}

/// Parses the name and value of an HTTP header (RFC 9110 §5.1, §5.5).
pub(crate) fn parse_header(entry: &ConfigValue<'_>) -> Option<(String, String)> {
    let is_token_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    if entry.key.is_empty() || !entry.key.bytes().all(is_token_byte) {
        // Do not echo the key: it may be a whole header line that includes a secret.
        let message = "invalid HTTP header name";
        entry.report(Diagnostic::error(entry.key_span.clone(), message));
        return None;
    }
    let text = entry.parse_string()?;
    Some((entry.key.into(), text.into()))
}
