//! The keys of hls, flv, whip and grpc checks.

use std::path::PathBuf;

use super::http::tls;
use super::request::{headers, host, path};
use crate::files::document::{Table, Value, Written};
use crate::files::issue::Issue;
use crate::health::http_resource::{FlvCheck, GrpcCheck, HlsCheck, HttpResource, WhipCheck};

/// The keys that have no effect without TLS.
const TLS_KEYS: [&str; 6] = ["sni", "verify", "roots", "expires_within", "client_certificate", "client_key"];
/// The method of the health checking protocol of gRPC.
const GRPC_PATH: &str = "/grpc.health.v1.Health/Check";

/// The path of a check's `roots`, which the functions here fill in.
type Roots = Option<Written<PathBuf>>;

pub(super) fn hls(table: &mut Table<'_>, roots: &mut Roots, issues: &mut Vec<Issue>) -> HlsCheck {
    let path = needed_path(table, issues);
    let at = resource(table, path, roots, issues);
    let live = table.flag("live", issues);
    let max_age_value = table.take("max_age");
    let max_age = max_age_value.as_ref().and_then(|value| value.duration(issues));
    if let Some(value) = max_age_value.filter(|_| !live) {
        let issue = Issue::error(value.key_at, "`max_age` does nothing where `live` is false");
        issues.push(issue.remedy("leave one of them out"));
    }
    HlsCheck { resource: at, live, max_age }
}

pub(super) fn flv(table: &mut Table<'_>, roots: &mut Roots, issues: &mut Vec<Issue>) -> FlvCheck {
    let path = needed_path(table, issues);
    FlvCheck { resource: resource(table, path, roots, issues), min_tags: table.whole("tags", issues) }
}

pub(super) fn whip(table: &mut Table<'_>, roots: &mut Roots, issues: &mut Vec<Issue>) -> WhipCheck {
    let path = needed_path(table, issues);
    let at = resource(table, path, roots, issues);
    let post = table.flag("post", issues);
    let token = table.take("token").and_then(|value| token(&value, issues));
    WhipCheck { resource: at, post, token }
}

pub(super) fn grpc(table: &mut Table<'_>, roots: &mut Roots, issues: &mut Vec<Issue>) -> GrpcCheck {
    let at = resource(table, GRPC_PATH.into(), roots, issues);
    let service = table.take("service").and_then(|value| value.text(issues)).unwrap_or_default();
    GrpcCheck { resource: at, service: service.into() }
}

fn needed_path(table: &mut Table<'_>, issues: &mut Vec<Issue>) -> String {
    table.need("path", issues).and_then(|value| path(&value, issues)).unwrap_or_default()
}

fn resource(table: &mut Table<'_>, path: String, roots: &mut Roots, issues: &mut Vec<Issue>) -> HttpResource {
    let host = table.take("host").and_then(|value| host(&value, issues));
    let headers = table.take("headers").map(|value| headers(&value, issues)).unwrap_or_default();
    let encrypted = table.flag("tls", issues);
    if !encrypted {
        for key in TLS_KEYS {
            let what = format!("`{key}` does nothing without TLS");
            table.refuse(key, &what, "write `tls = true`, or leave it out", issues);
        }
    }
    let tls = tls(table, roots, issues);
    HttpResource { path, host, headers, tls: encrypted.then_some(tls) }
}

/// A bearer token (RFC 6750 §2.1).
fn token(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<String> {
    let text = value.filled(issues)?;
    if !text.bytes().all(|octet| octet.is_ascii_alphanumeric() || b"-._~+/=".contains(&octet)) {
        issues.push(value.unfit("a bearer token: letters, digits and `-._~+/=`"));
        return None;
    }
    Some(text.into())
}
