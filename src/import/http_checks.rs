//! Builds HTTP checks from what most sources provide: a URL and the expected response.

use url::{Position, Url};

use steerdns_core::base::uri;
use steerdns_core::health::check::{CheckKind, CheckTlsConfig, HttpCheck, HttpMethod, HttpVersion};

/// Also returns the port. Returns `None` if `url` is not HTTP or HTTPS.
pub(super) fn check_from_url(url: &str, status: (u16, u16), body: Option<&str>) -> Option<(CheckKind, u16)> {
    let url = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"))?;
    let path = &url[Position::BeforePath..Position::AfterQuery];
    Some((
        build_http_check(url.scheme() == "https", url.host_str(), path, status, body),
        url.port_or_known_default()?,
    ))
}

/// Returns whether a URL has a user name or password, which [`check_from_url`] drops.
pub(super) fn has_credentials(url: &str) -> bool {
    Url::parse(url).is_ok_and(|url| !url.username().is_empty() || url.password().is_some())
}

/// The check does not verify certificates, because none of the importable systems does: a node whose
/// certificate is for another name must stay up.
pub(super) fn build_http_check(
    use_tls: bool,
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
    if !use_tls {
        return CheckKind::Http(http);
    }
    CheckKind::Https(http, CheckTlsConfig { sni: None, verify: false, roots: None, expires_within: None })
}

/// Returns the URL's host, or an empty string if it has none.
pub(super) fn check_name_from_url(url: &str) -> String {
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
                check_from_url(url, (200, 200), None)
            else {
                panic!("{url}")
            };
            assert_eq!((http.host.as_deref(), found, &*http.path), (Some(host), port, path));
            assert_eq!((&*check_name_from_url(url), has_credentials(url)), (host, url.contains('@')));
        }
    }
}
