//! Checks over HTTP, as most sources have them: a URL, and what must come back.

use crate::health::check::{Http, HttpMethod, HttpVersion, Kind, Tls};

/// The default of `expires_within`, which is why it is not written.
const EXPIRES_WITHIN: std::time::Duration = std::time::Duration::from_secs(14 * 86_400);

/// The check that requests a URL, and its port; `None`: it is not an HTTP URL.
pub(super) fn check(url: &str, status: (u16, u16), body: Option<&str>) -> Option<(Kind, u16)> {
    let (scheme, rest) = url.split_once("://")?;
    let is_encrypted = match scheme.to_ascii_lowercase().as_str() {
        "http" => false,
        "https" => true,
        _ => return None,
    };
    let (host, path) = rest.find('/').map_or((rest, "/"), |at| rest.split_at(at));
    let (host, port) =
        match host.rsplit_once(':').filter(|(_, port)| port.bytes().all(|octet| octet.is_ascii_digit())) {
            Some((host, port)) => (host, port.parse().ok()?),
            None => (host, if is_encrypted { 443 } else { 80 }),
        };
    Some((kind(is_encrypted, Some(host), path, status, body), port))
}

/// The check that requests a path. It does not verify certificates, since no source does: a node whose certificate is for another name must
/// stay up.
pub(super) fn kind(
    is_encrypted: bool,
    host: Option<&str>,
    path: &str,
    status: (u16, u16),
    body: Option<&str>,
) -> Kind {
    let path = path.trim_start_matches('/').bytes().map(|octet| match octet.is_ascii_graphic() {
        true => char::from(octet).to_string(),
        false => format!("%{octet:02X}"),
    });
    let path: String = path.collect();
    let http = Http {
        version: HttpVersion::One,
        method: HttpMethod::Get,
        path: format!("/{path}"),
        host: host.filter(|host| !host.is_empty()).map(Into::into),
        headers: Vec::new(),
        status: vec![status],
        body: body.map(Into::into),
        expect_headers: Vec::new(),
        json: Vec::new(),
        load: None,
    };
    if !is_encrypted {
        return Kind::Http(http);
    }
    Kind::Https(http, Tls { sni: None, verify: false, roots: None, expires_within: EXPIRES_WITHIN })
}

/// What to call the check of a URL: its host.
pub(super) fn called(url: &str) -> String {
    let host = url.split("://").last().unwrap_or_default();
    host.split(['/', ':']).next().unwrap_or_default().into()
}
