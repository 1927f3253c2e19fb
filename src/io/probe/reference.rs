//! Resolves URI references in playlists and `Location` headers as browsers do (WHATWG URL Standard), if they stay on the probed server.
//!
//! The result is only a path, so a reference can never change where a probe connects to.

use std::net::SocketAddr;

use url::{Position, Url};

use crate::base::uri;

/// The longest path that is requested, in bytes.
const PATH_MAX: usize = 4096;
const INVALID: &str = "not a valid URI";

/// The server from which a document was fetched.
pub(super) struct Server<'s> {
    /// `http` or `https`.
    pub(super) scheme: &'s str,
    /// The Host header of the request.
    pub(super) authority: &'s str,
    /// The probed address.
    pub(super) address: SocketAddr,
}

/// Resolves `reference` to a percent-encoded path with its query. `base` is the path and query of the document that contains it.
///
/// # Errors
/// Why a probe cannot follow the reference.
pub(super) fn resolve(reference: &[u8], base: &str, server: &Server<'_>) -> Result<String, &'static str> {
    let url_at = |authority: &str| Url::parse(&format!("{}://{authority}{base}", server.scheme));
    let by_address = url_at(&SocketAddr::new(server.address.ip(), server.address.port()).to_string());
    let by_address = by_address.map_err(|_| INVALID)?;
    // A Host header need not be valid in a URL.
    let by_host = url_at(server.authority).unwrap_or_else(|_| by_address.clone());
    // Encoded first, since `Url` takes only UTF-8 and servers also send legacy encodings.
    let url = by_host.join(&uri::encode_target(reference.trim_ascii())).map_err(|_| INVALID)?;
    if url.scheme() != server.scheme {
        return Err("it has another scheme, which is not probed");
    }
    // In a redirect, nginx combines the name in the Host header with the port that it listens on.
    let own = [&by_host, &by_address];
    let is_own = own.iter().any(|own| own.host() == url.host())
        && own.iter().any(|own| own.port_or_known_default() == url.port_or_known_default());
    if !is_own {
        return Err("it lies at another host, which is not probed");
    }
    let path = &url[Position::BeforePath..Position::AfterQuery];
    if path.len() <= PATH_MAX { Ok(path.into()) } else { Err(INVALID) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::*;

    fn from(base: &str, reference: &str) -> Result<String, &'static str> {
        resolve(reference.as_bytes(), base, &server("a"))
    }

    fn server(authority: &str) -> Server<'_> {
        Server { scheme: "http", authority, address: "192.0.2.1:8080".parse().unwrap() }
    }

    /// The examples of RFC 3986 §5.4 for the base `http://a/b/c/d;p?q`, except those that lead to other hosts.
    #[test]
    fn references_lead_where_the_rfc_says() {
        let cases = [
            ("g", "/b/c/g"),
            ("./g", "/b/c/g"),
            ("g/", "/b/c/g/"),
            ("/g", "/g"),
            ("?y", "/b/c/d;p?y"),
            ("g?y", "/b/c/g?y"),
            ("#s", "/b/c/d;p?q"),
            ("g#s", "/b/c/g"),
            ("g?y#s", "/b/c/g?y"),
            (";x", "/b/c/;x"),
            ("g;x", "/b/c/g;x"),
            ("", "/b/c/d;p?q"),
            (".", "/b/c/"),
            ("./", "/b/c/"),
            ("..", "/b/"),
            ("../", "/b/"),
            ("../g", "/b/g"),
            ("../..", "/"),
            ("../../", "/"),
            ("../../g", "/g"),
            ("../../../g", "/g"),
            ("../../../../g", "/g"),
            ("/./g", "/g"),
            ("/../g", "/g"),
            ("g.", "/b/c/g."),
            (".g", "/b/c/.g"),
            ("g..", "/b/c/g.."),
            ("./../g", "/b/g"),
            ("./g/.", "/b/c/g/"),
            ("g/./h", "/b/c/g/h"),
            ("g/../h", "/b/c/h"),
            ("g;x=1/./y", "/b/c/g;x=1/y"),
            ("g;x=1/../y", "/b/c/y"),
            ("g?y/./x", "/b/c/g?y/./x"),
            ("g?y/../x", "/b/c/g?y/../x"),
        ];
        for (reference, path) in cases {
            assert_eq!(from("/b/c/d;p?q", reference).as_deref(), Ok(path), "{reference}");
        }
    }

    #[test]
    fn the_same_host_may_be_named() {
        for reference in
            ["http://a/x", "HTTP://A/x", "http://a:80/x", "//a/x", "http://a:8080/x", "//192.0.2.1:8080/x"]
        {
            assert_eq!(from("/b", reference).as_deref(), Ok("/x"), "{reference}");
        }
        assert_eq!(from("/b", "http://a").as_deref(), Ok("/"));
        assert_eq!(from("/b", "http://a?x").as_deref(), Ok("/?x"));
        let encrypted = Server { scheme: "https", ..server("h:8443") };
        assert_eq!(resolve(b"https://h:8443/x", "/", &encrypted).as_deref(), Ok("/x"));
        let international = resolve("http://直播.example/x".as_bytes(), "/", &server("xn--z6ut02b.example"));
        assert_eq!(international.as_deref(), Ok("/x"));
    }

    #[test]
    fn spaces_and_non_ascii_names_are_encoded_once() {
        assert_eq!(
            from("/%C3%BC/i.m3u8", "高 清.m3u8?a=b c").unwrap(),
            "/%C3%BC/%E9%AB%98%20%E6%B8%85.m3u8?a=b%20c"
        );
        assert_eq!(from("/b", " a%20b ").unwrap(), "/a%20b");
        assert_eq!(resolve(b"caf\xe9", "/", &server("a")).unwrap(), "/caf%E9");
    }

    #[test]
    fn a_host_header_that_is_invalid_in_a_url_does_not_affect_relative_references() {
        assert_eq!(resolve(b"x", "/b/", &server("2001:db8::1")).unwrap(), "/b/x");
    }

    #[test]
    fn what_leads_elsewhere_is_not_followed() {
        for reference in
            ["http://b/x", "//b/x", "http://a:81/x", "http://a@b/x", "\\\\b/x", "//192.0.2.2:8080/x"]
        {
            assert_eq!(
                from("/b", reference),
                Err("it lies at another host, which is not probed"),
                "{reference}"
            );
        }
        assert_eq!(from("/b", "https://a/x"), Err("it has another scheme, which is not probed"));
        for reference in ["http://[a/x", &"x".repeat(5000)] {
            assert_eq!(from("/b", reference), Err("not a valid URI"), "{reference}");
        }
    }

    proptest! {
        // A resolved path is absolute, has a bounded length, and no dot segments.
        #[test]
        fn a_path_comes_of_it(reference in "\\PC*|[a./?:#]{0,30}") {
            if let Ok(path) = from("/b/c?q", &reference) {
                assert!(path.starts_with('/') && path.len() <= PATH_MAX);
                assert!(path.parse::<hyper::Uri>().is_ok(), "{path}");
                assert!(!path.split('?').next().unwrap().contains("/../"));
            }
        }
    }
}
