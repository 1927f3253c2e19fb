//! Checks over HTTP, as most sources have them: a URL, and what must come back.

use url::{Position, Url};

use crate::base::uri;
use crate::health::check::{CheckKind, CheckTlsConfig, HttpCheck, HttpMethod, HttpVersion};

/// The default of `expires_within`, which is why it is not written.
const EXPIRES_WITHIN: std::time::Duration = std::time::Duration::from_secs(14 * 86_400);

/// The check that requests a URL, and its port; `None`: it is not an HTTP URL.
pub(super) fn check(url: &str, status: (u16, u16), body: Option<&str>) -> Option<(CheckKind, u16)> {
    let url = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"))?;
    let path = &url[Position::BeforePath..Position::AfterQuery];
    Some((kind(url.scheme() == "https", url.host_str(), path, status, body), url.port_or_known_default()?))
}

/// Whether a URL has a user or a password, which [`check`] leaves out.
pub(super) fn has_credentials(url: &str) -> bool {
    Url::parse(url).is_ok_and(|url| !url.username().is_empty() || url.password().is_some())
}

/// The check that requests a path. It does not verify certificates, since no source does: a node whose certificate is for another name must
/// stay up.
pub(super) fn kind(
    is_encrypted: bool,
    host: Option<&str>,
    path: &str,
    status: (u16, u16),
    body: Option<&str>,
) -> CheckKind {
    let path = uri::encode_target(path.trim_start_matches('/'));
    let http = HttpCheck {
        version: HttpVersion::Http1,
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
        return CheckKind::Http(http);
    }
    CheckKind::Https(
        http,
        CheckTlsConfig { sni: None, verify: false, roots: None, expires_within: EXPIRES_WITHIN },
    )
}

/// What to call the check of a URL: its host.
pub(super) fn called(url: &str) -> String {
    Url::parse(url).ok().and_then(|url| url.host_str().map(String::from)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_split_into_host_port_and_path() {
        let cases = [
            ("http://a.example?x=1", "a.example", 80, "/?x=1"),
            ("HTTPS://me:pw@a.example:8443/ü p#top", "a.example", 8443, "/%C3%BC%20p"),
            ("https://[2001:db8::1]/", "[2001:db8::1]", 443, "/"),
            ("http://直播.example/", "xn--z6ut02b.example", 80, "/"),
        ];
        for (url, host, port, path) in cases {
            let Some((CheckKind::Http(http) | CheckKind::Https(http, _), found)) =
                check(url, (200, 200), None)
            else {
                panic!("{url}")
            };
            assert_eq!((http.host.as_deref(), found, &*http.path), (Some(host), port, path));
            assert_eq!((&*called(url), has_credentials(url)), (host, url.contains('@')));
        }
    }
}
