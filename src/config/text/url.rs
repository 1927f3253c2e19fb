//! Splits the URLs and hosts of alert receivers, proxies and inventories. Errors never quote them, because they may
//! contain a secret.

use std::net::IpAddr;

use url::{Host, Url};

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct HttpUrl<'t> {
    pub is_tls: bool,
    /// Without brackets.
    pub host: String,
    pub port: u16,
    /// The path and query as written, because [`Url`] would escape a `{{token}}`.
    pub path: &'t str,
}

impl HttpUrl<'_> {
    /// `credential_keys` names the keys that replace credentials in the URL.
    pub(crate) fn parse<'t>(text: &'t str, credential_keys: &str) -> Result<HttpUrl<'t>, String> {
        let (scheme, rest) = text.split_once("://").unwrap_or_default();
        let is_tls = scheme.eq_ignore_ascii_case("https");
        if !is_tls && !scheme.eq_ignore_ascii_case("http") {
            return Err("the URL must start with `http://` or `https://`".into());
        }

        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        if authority.contains('@') {
            return Err(format!("credentials are not allowed in the URL; use {credential_keys}"));
        }
        if !path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#') {
            return Err("the path must not contain spaces, `#` or non-ASCII characters".into());
        }

        let (host, port) = split_host_port(authority)?;
        Ok(HttpUrl { is_tls, host, port: port.unwrap_or(if is_tls { 443 } else { 80 }), path })
    }
}

/// Parses `host`, `host:port` or `[v6]:port`.
pub(crate) fn split_host_port(text: &str) -> Result<(String, Option<u16>), String> {
    const INVALID_HOST: &str = "the host is missing or invalid";

    // An unknown scheme has no default port to omit.
    let url = Url::parse(&format!("host://{text}"));
    if text.ends_with(':')
        || url
            .as_ref()
            .map_or_else(|error| *error == url::ParseError::InvalidPort, |url| url.port() == Some(0))
    {
        return Err("the port must be a number from 1 to 65535".into());
    }
    let url = url.map_err(|_| INVALID_HOST)?;

    let is_name =
        |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    let host = match Host::parse(url.host_str().unwrap_or_default()) {
        _ if text.contains(['/', '?', '#', '@', ' ']) => return Err(INVALID_HOST.into()),
        Ok(Host::Domain(name)) if is_name(&name) => name,
        Ok(Host::Ipv4(address)) => address.to_string(),
        Ok(Host::Ipv6(address)) => address.to_string(),
        _ => return Err(INVALID_HOST.into()),
    };
    Ok((host, url.port()))
}

/// Secrets may be sent to such a host without TLS, because they never cross a network.
pub(crate) fn is_loopback_host(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_valid_only_if_the_client_accepts_them() {
        for (text, is_valid) in [
            ("http://127.0.0.256/", false),
            ("http://a.1/", false),
            ("http://[::1/", false),
            ("http://a:65536", false),
            ("HTTPS://A.example:80/x?y", true),
            ("https://bücher.example", true),
        ] {
            assert_eq!([HttpUrl::parse(text, "").is_ok(), Url::parse(text).is_ok()], [is_valid; 2], "{text}");
        }

        let expected =
            HttpUrl { is_tls: true, host: "xn--bcher-kva.example".into(), port: 80, path: "/{{token}}" };
        assert_eq!(HttpUrl::parse("HTTPS://Bücher.example:80/{{token}}", ""), Ok(expected));
    }
}
