//! Parses the settings of `hls`, `flv`, `whip` and `grpc` checks.

use std::path::PathBuf;

use super::http::parse_tls_settings;
use super::request::{parse_request_headers, parse_request_host, parse_request_path};
use crate::diagnostic::Diagnostic;
use crate::document::{ConfigValue, SpannedValue, TableReader};
use steerdns_core::health::check::{KEY_PLACEHOLDER, STREAM_PLACEHOLDER};
use steerdns_core::health::http_resource::{FlvCheck, GrpcCheck, HlsCheck, HttpResource, WhipCheck};

/// The keys that have no effect without TLS.
const TLS_KEYS: [&str; 6] = ["sni", "verify", "roots", "expires_within", "client_certificate", "client_key"];
/// The request path of the gRPC health checking protocol.
const GRPC_PATH: &str = "/grpc.health.v1.Health/Check";

/// Output parameter for the path of a check's root certificate file.
type RootsPath = Option<SpannedValue<PathBuf>>;

pub(super) fn parse_hls_check(table: &mut TableReader<'_>, roots: &mut RootsPath) -> HlsCheck {
    let path = parse_required_path(table);
    let resource = parse_http_resource(table, path, roots);
    let live = table.take_bool("live");
    let max_age_value = table.take("max_age");
    let max_age = max_age_value.as_ref().and_then(|value| value.parse_duration());
    if let Some(value) = max_age_value
        && !live
    {
        let diagnostic = Diagnostic::error(value.key_span, "`max_age` has no effect with `live = false`");
        table.report(diagnostic.with_hint("remove `max_age`, or set `live = true`"));
    }
    let is_explicit = table.peek("segments").is_some();
    let segments = is_explicit.then_some(table.take_bool("segments"));
    HlsCheck { resource, live, max_age, segments }
}

pub(super) fn parse_flv_check(table: &mut TableReader<'_>, roots: &mut RootsPath) -> FlvCheck {
    let path = parse_required_path(table);
    let resource = parse_http_resource(table, path, roots);
    // The key has no effect, but configurations of earlier releases have it.
    table.take_integer::<u32>("tags");
    FlvCheck { resource }
}

pub(super) fn parse_whip_check(table: &mut TableReader<'_>, roots: &mut RootsPath) -> WhipCheck {
    let raw_path = table.peek("path");
    let path = parse_required_path(table);
    let resource = parse_http_resource(table, path, roots);
    let post = table.take_bool("post");
    if let Some(value) = raw_path
        && post
        && !resource.path.contains(STREAM_PLACEHOLDER)
    {
        let message = "all probes publish to the same `path`; the server may reject its stream name as \
                       already in use";
        let hint = format!("use `{STREAM_PLACEHOLDER}` in place of the stream name");
        table.report(Diagnostic::note(value.span, message).with_hint(hint));
    }
    let token = table.take("token").and_then(|value| parse_bearer_token(&value));
    WhipCheck { resource, post, token }
}

pub(super) fn parse_grpc_check(table: &mut TableReader<'_>, roots: &mut RootsPath) -> GrpcCheck {
    let resource = parse_http_resource(table, GRPC_PATH.into(), roots);
    let service = table.take("service").and_then(|value| value.parse_string()).unwrap_or_default();
    GrpcCheck { resource, service: service.into() }
}

/// Returns `path` percent-encoded, or an empty string if it is missing or invalid.
fn parse_required_path(table: &mut TableReader<'_>) -> String {
    table.take_required("path").and_then(|value| parse_request_path(&value)).unwrap_or_default()
}

fn parse_http_resource(table: &mut TableReader<'_>, path: String, roots: &mut RootsPath) -> HttpResource {
    let host = table.take("host").and_then(|value| parse_request_host(&value));
    let headers = table.take("headers").map(|value| parse_request_headers(&value)).unwrap_or_default();
    let uses_tls = table.take_bool("tls");
    if !uses_tls {
        for key in TLS_KEYS {
            let message = format!("`{key}` has no effect without TLS");
            table.reject_key(key, &message, "set `tls = true`, or remove this key");
        }
    }
    let tls = parse_tls_settings(table, roots);
    HttpResource { path, host, headers, tls: uses_tls.then_some(tls) }
}

/// Parses a bearer token (RFC 6750 §2.1).
fn parse_bearer_token(value: &ConfigValue<'_>) -> Option<String> {
    let text = value.parse_non_empty_string()?;
    if !text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte)) {
        let mut diagnostic = value.invalid_value_error("a bearer token (letters, digits and `-._~+/=`)");
        if text.contains(KEY_PLACEHOLDER) {
            diagnostic = diagnostic.with_hint(
                "to send the secret from `key_file`, use `${KEY}` in an `Authorization` entry of `headers`",
            );
        }
        value.report(diagnostic);
        return None;
    }
    Some(text.into())
}
