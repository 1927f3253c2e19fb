//! Parses the HTTP proxy of `[alert]` and of its receivers.

use super::raw::{RawDelivery, RawDeliveryMethod, RawProxy};
use crate::diagnostic::{Diagnostic, DiagnosticSink};
use crate::document::{ConfigValue, SpannedValue, TableReader};
use crate::text::url::{HttpUrl, is_loopback_host};

/// What the `proxy` key of `[alert]` or of a receiver says.
#[derive(Clone, Debug)]
pub(super) enum ProxySetting {
    /// The key is absent or invalid.
    Unset,
    /// `proxy = false`.
    Direct,
    Proxy(SpannedValue<RawProxy>),
}

/// Consumes `proxy`, `proxy_user` and `proxy_password_file`, and reports incomplete credentials.
pub(super) fn parse_proxy(table: &mut TableReader<'_>) -> ProxySetting {
    let [url, user, password] = ["proxy", "proxy_user", "proxy_password_file"].map(|key| table.take(key));
    let Some(value) = url.as_ref().filter(|value| !value.is_bool()) else {
        for credential in user.iter().chain(&password) {
            let message = format!("`{}` requires a `proxy` URL in the same table", credential.key);
            table.report(Diagnostic::error(credential.key_span.clone(), message));
        }
        let Some(value) = url else { return ProxySetting::Unset };
        if value.parse_bool() == Some(true) {
            table.report(value.invalid_value_error("a URL or `false`"));
        }
        return ProxySetting::Direct;
    };

    match (&user, &password) {
        (Some(_), None) => table.report_missing("proxy_password_file"),
        (None, Some(_)) => table.report_missing("proxy_user"),
        _ => {}
    }
    let user = user.and_then(|value| parse_proxy_user(&value));
    let password_file = password.and_then(|value| value.parse_path());

    match value.parse_non_empty_string().map(parse_proxy_url) {
        Some(Ok((host, port))) => {
            ProxySetting::Proxy(value.with_span(RawProxy { host, port, user, password_file }))
        }
        Some(Err(reason)) => {
            // The error does not quote the URL, which may contain a password.
            let diagnostic = Diagnostic::error(value.span.clone(), format!("invalid `proxy`: {reason}"));
            table.report(diagnostic.with_hint("for example, `\"http://proxy.example.com:3128\"`"));
            ProxySetting::Unset
        }
        None => ProxySetting::Unset,
    }
}

/// Returns `own`, or else `default`, except for a receiver on this machine, which the proxy could not reach.
/// Reports an error if the proxy would carry a secret across the network without TLS.
pub(super) fn select_proxy(
    delivery: &RawDelivery,
    own: ProxySetting,
    default: &ProxySetting,
    diagnostics: &DiagnosticSink,
) -> Option<RawProxy> {
    let RawDeliveryMethod::Http { url, .. } = &delivery.method else { return None };
    let proxy = match (own, default) {
        (ProxySetting::Proxy(own), _) => own,
        (ProxySetting::Unset, ProxySetting::Proxy(default)) if !is_loopback_host(&url.host) => {
            default.clone()
        }
        _ => return None,
    };
    if !url.is_tls && !is_loopback_host(&proxy.value.host) && delivery.secret_files().next().is_some() {
        let diagnostic =
            Diagnostic::error(proxy.span.clone(), "cannot send a secret through a proxy without TLS");
        diagnostics.push(diagnostic.with_hint("use `https://` in `url`, or set `proxy = false`"));
    }
    Some(proxy.value)
}

/// Parses the user name for an HTTP proxy's Basic authentication (RFC 7617 §2), which must not have a colon.
fn parse_proxy_user(value: &ConfigValue<'_>) -> Option<String> {
    let user = value.parse_non_empty_string()?;
    if user.contains(':') {
        let diagnostic = Diagnostic::error(value.span.clone(), "`proxy_user` must not contain a colon");
        value.report(diagnostic.with_hint("put the password in `proxy_password_file`"));
        return None;
    }
    Some(user.to_owned())
}

/// Splits the URL of an HTTP proxy into its host and port, or returns the reason why it is invalid.
fn parse_proxy_url(text: &str) -> Result<(String, u16), String> {
    if !text.to_ascii_lowercase().starts_with("http://") {
        return Err("the URL must start with `http://`".into());
    }
    match HttpUrl::parse(text, "`proxy_user` and `proxy_password_file`")? {
        HttpUrl { host, port, path: "" | "/", .. } => Ok((host, port)),
        _ => Err("the URL must not have a path".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_valid_proxy_urls_and_rejects_invalid_ones() {
        assert_eq!(parse_proxy_url("http://proxy.example:3128/"), Ok(("proxy.example".into(), 3128)));
        assert_eq!(parse_proxy_url("http://[::1]"), Ok(("::1".into(), 80)));
        for invalid in
            ["a:3128", "https://a", "socks5://a", "http://", "http://u:p@a", "http://a/b", "http://a:0"]
        {
            assert!(parse_proxy_url(invalid).is_err(), "{invalid}");
        }
    }
}
