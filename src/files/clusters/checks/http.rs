//! The keys of http and https checks, and those of TLS.

use std::path::PathBuf;

use super::expect::{expect, load};
use super::request::{headers, host, path};
use crate::files::document::{Table, Value, Written};
use crate::files::issue::Issue;
use crate::health::check::{CheckTlsConfig, HttpCheck, HttpMethod, HttpVersion};

/// The words of `http`.
const VERSIONS: [(&str, HttpVersion); 3] =
    [("1.1", HttpVersion::Http1), ("2", HttpVersion::Http2), ("any", HttpVersion::Any)];
/// The words of `method`.
const METHODS: [(&str, HttpMethod); 2] = [("GET", HttpMethod::Get), ("HEAD", HttpMethod::Head)];

/// Reads a check of kind `http` or `https`, but for its TLS.
pub(super) fn http(table: &mut Table<'_>, issues: &mut Vec<Issue>) -> HttpCheck {
    let method = table.word("method", &METHODS, issues);
    let path = table.take("path").and_then(|value| path(&value, issues));
    let expect = expect(table.part("expect", issues), method, issues);
    HttpCheck {
        version: table.word("http", &VERSIONS, issues),
        method,
        path: path.unwrap_or_else(|| table.usual("path", |usual| Some(usual.into()))),
        host: table.take("host").and_then(|value| host(&value, issues)),
        headers: table.take("headers").map(|value| headers(&value, issues)).unwrap_or_default(),
        status: expect.status,
        body: expect.body,
        expect_headers: expect.headers,
        json: expect.json,
        load: table.take("load").and_then(|value| load(&value, method, issues)),
    }
}

/// Reads the TLS of a check.
pub(super) fn tls(
    table: &mut Table<'_>,
    roots: &mut Option<Written<PathBuf>>,
    issues: &mut Vec<Issue>,
) -> CheckTlsConfig {
    let sni = table.take("sni").and_then(|value| host(&value, issues));
    let verify = table.flag("verify", issues);
    *roots = table.take("roots").and_then(|value| value.path(issues));
    if let Some(roots) = roots.as_ref().filter(|_| !verify) {
        let issue = Issue::error(roots.at.clone(), "`roots` do nothing where `verify` is false");
        issues.push(issue.remedy("leave one of them out"));
    }
    CheckTlsConfig { sni, verify, roots: None, expires_within: table.duration("expires_within", issues) }
}

/// The protocols that a check of kind `tls` offers (RFC 7301 §3.1: 1 to 255 octets each).
pub(super) fn protocols(value: &Value<'_>, issues: &mut Vec<Issue>) -> Vec<String> {
    let elements = value.list(issues);
    let protocol = |element: &Value<'_>| {
        let text = element.filled(issues)?;
        if text.len() > 255 {
            issues.push(element.unfit("a protocol of at most 255 octets"));
            return None;
        }
        Some(text.to_owned())
    };
    elements.iter().filter_map(protocol).collect()
}
