//! Resolves URI references in playlists and `Location` headers like a browser (WHATWG URL Standard), if they
//! stay on the probed server.
//!
//! The result is only a path, so a reference can never change where a probe connects.

use std::net::SocketAddr;

use url::{Position, Url};

use steerdns_core::base::uri;

/// Maximum length of a requested path.
pub(super) const MAX_PATH_BYTES: usize = 4096;
const INVALID_URI: &str = "invalid URI";

/// The server from which a document was fetched.
pub(super) struct DocumentOrigin<'s> {
    /// `http` or `https`.
    pub(super) scheme: &'s str,
    /// The Host header of the request.
    pub(super) authority: &'s str,
    pub(super) address: SocketAddr,
}

/// Returns a percent-encoded path and query on `origin`. `base` is the path and query of the document that
/// contains `reference`. The error says why a probe cannot follow it.
pub(super) fn resolve_uri(
    reference: &[u8],
    base: &str,
    origin: &DocumentOrigin<'_>,
) -> Result<String, &'static str> {
    let base_url_for = |authority: &str| Url::parse(&format!("{}://{authority}{base}", origin.scheme));
    let address_url = base_url_for(&SocketAddr::new(origin.address.ip(), origin.address.port()).to_string());
    let address_url = address_url.map_err(|_| INVALID_URI)?;
    // A Host header is not necessarily valid in a URL.
    let host_url = base_url_for(origin.authority).unwrap_or_else(|_| address_url.clone());
    // Percent-encode first, because `Url` only accepts UTF-8 and servers also send legacy encodings.
    let url = host_url.join(&uri::encode_target(reference.trim_ascii())).map_err(|_| INVALID_URI)?;
    if url.scheme() != origin.scheme {
        return Err("URI uses a different scheme");
    }
    // In a redirect, nginx combines the name in the Host header with the port that it listens on.
    let base_urls = [&host_url, &address_url];
    let is_same_origin = base_urls.iter().any(|base_url| base_url.host() == url.host())
        && base_urls.iter().any(|base_url| base_url.port_or_known_default() == url.port_or_known_default());
    if !is_same_origin {
        return Err("URI points to a different host or port");
    }
    let path = &url[Position::BeforePath..Position::AfterQuery];
    if path.len() <= MAX_PATH_BYTES { Ok(path.into()) } else { Err(INVALID_URI) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::*;

    fn resolve_against(base: &str, reference: &str) -> Result<String, &'static str> {
        resolve_uri(reference.as_bytes(), base, &test_origin("a"))
    }

    fn test_origin(authority: &str) -> DocumentOrigin<'_> {
        DocumentOrigin { scheme: "http", authority, address: "192.0.2.1:8080".parse().unwrap() }
    }

    /// The examples from RFC 3986 §5.4 for the base `http://a/b/c/d;p?q`, except those that point to other
    /// hosts.
    #[test]
    fn references_resolve_as_in_the_rfc_examples() {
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
            assert_eq!(resolve_against("/b/c/d;p?q", reference).as_deref(), Ok(path), "{reference}");
        }
    }

    #[test]
    fn absolute_references_to_the_same_host_are_allowed() {
        for reference in
            ["http://a/x", "HTTP://A/x", "http://a:80/x", "//a/x", "http://a:8080/x", "//192.0.2.1:8080/x"]
        {
            assert_eq!(resolve_against("/b", reference).as_deref(), Ok("/x"), "{reference}");
        }
        assert_eq!(resolve_against("/b", "http://a").as_deref(), Ok("/"));
        assert_eq!(resolve_against("/b", "http://a?x").as_deref(), Ok("/?x"));
        let encrypted = DocumentOrigin { scheme: "https", ..test_origin("h:8443") };
        assert_eq!(resolve_uri(b"https://h:8443/x", "/", &encrypted).as_deref(), Ok("/x"));
        let international =
            resolve_uri("http://直播.example/x".as_bytes(), "/", &test_origin("xn--z6ut02b.example"));
        assert_eq!(international.as_deref(), Ok("/x"));
    }

    #[test]
    fn spaces_and_non_ascii_names_are_encoded_once() {
        assert_eq!(
            resolve_against("/%C3%BC/i.m3u8", "高 清.m3u8?a=b c").unwrap(),
            "/%C3%BC/%E9%AB%98%20%E6%B8%85.m3u8?a=b%20c"
        );
        assert_eq!(resolve_against("/b", " a%20b ").unwrap(), "/a%20b");
        assert_eq!(resolve_uri(b"caf\xe9", "/", &test_origin("a")).unwrap(), "/caf%E9");
    }

    #[test]
    fn a_host_header_that_is_invalid_in_a_url_does_not_affect_relative_references() {
        assert_eq!(resolve_uri(b"x", "/b/", &test_origin("2001:db8::1")).unwrap(), "/b/x");
    }

    #[test]
    fn references_to_other_origins_are_rejected() {
        for reference in
            ["http://b/x", "//b/x", "http://a:81/x", "http://a@b/x", "\\\\b/x", "//192.0.2.2:8080/x"]
        {
            assert_eq!(
                resolve_against("/b", reference),
                Err("URI points to a different host or port"),
                "{reference}"
            );
        }
        assert_eq!(resolve_against("/b", "https://a/x"), Err("URI uses a different scheme"));
        for reference in ["http://[a/x", &"x".repeat(5000)] {
            assert_eq!(resolve_against("/b", reference), Err("invalid URI"), "{reference}");
        }
    }

    proptest! {
        #[test]
        fn resolved_path_is_absolute_bounded_and_normalized(reference in "\\PC*|[a./?:#]{0,30}") {
            if let Ok(path) = resolve_against("/b/c?q", &reference) {
                assert!(path.starts_with('/') && path.len() <= MAX_PATH_BYTES);
                assert!(path.parse::<hyper::Uri>().is_ok(), "{path}");
                assert!(!path.split('?').next().unwrap().contains("/../"));
            }
        }
    }
}
