//! Parses the settings of `http` and `https` checks, and the TLS settings of all checks.

use std::path::PathBuf;

use super::expect::{parse_expected_response, parse_load_source};
use super::request::{parse_request_headers, parse_request_host, parse_request_path};
use crate::diagnostic::Diagnostic;
use crate::document::{ConfigValue, SpannedValue, TableReader};
use crate::schema::keywords;
use steerdns_core::health::check::{CheckTlsConfig, HttpCheck};

/// Parses an `http` or `https` check, except for its TLS settings.
pub(super) fn parse_http_check(table: &mut TableReader<'_>) -> HttpCheck {
    let method = table.take_enum("method", &keywords::HTTP_METHODS);
    let path = table.take("path").and_then(|value| parse_request_path(&value));
    let expect = parse_expected_response(table.take_table_or_default("expect"), method);
    HttpCheck {
        version: table.take_enum("http", &keywords::HTTP_VERSIONS),
        method,
        path: path.unwrap_or_else(|| table.default_value("path", |default| Some(default.into()))),
        host: table.take("host").and_then(|value| parse_request_host(&value)),
        headers: table.take("headers").map(|value| parse_request_headers(&value)).unwrap_or_default(),
        status: expect.status,
        body: expect.body,
        expect_headers: expect.headers,
        json: expect.json,
        load: table.take("load").and_then(|value| parse_load_source(&value, method)),
    }
}

/// Stores the path of the root certificate file in `roots`.
pub(super) fn parse_tls_settings(
    table: &mut TableReader<'_>,
    roots: &mut Option<SpannedValue<PathBuf>>,
) -> CheckTlsConfig {
    let sni = table.take("sni").and_then(|value| parse_request_host(&value));
    let verify = table.take_bool("verify");
    *roots = table.take("roots").and_then(|value| value.parse_path());
    if let Some(roots) = roots.as_ref()
        && !verify
    {
        let diagnostic = Diagnostic::error(roots.span.clone(), "`roots` has no effect with `verify = false`");
        table.report(diagnostic.with_hint("remove `roots`, or set `verify = true`"));
    }
    let expires_within = table.take("expires_within").and_then(|value| value.parse_duration());
    CheckTlsConfig { sni, verify, roots: None, expires_within }
}

/// Parses the ALPN protocols that a `tls` check offers (RFC 7301 §3.1: 1 to 255 bytes each).
pub(super) fn parse_alpn_protocols(value: &ConfigValue<'_>) -> Vec<String> {
    let elements = value.parse_list();
    let protocol = |element: &ConfigValue<'_>| {
        let text = element.parse_non_empty_string()?;
        if text.len() > 255 {
            value.report(element.invalid_value_error("a protocol ID of at most 255 bytes"));
            return None;
        }
        Some(text.to_owned())
    };
    elements.iter().filter_map(protocol).collect()
}
