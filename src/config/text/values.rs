//! Parses value types that several TOML tables share: socket addresses, owner names and TTLs.

use std::net::{IpAddr, SocketAddr};

use crate::diagnostic::{Diagnostic, DiagnosticSink, SourceSpan};
use crate::document::{ConfigValue, SpannedValue, TableReader};
use crate::text::duration;
use crate::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;

/// Parses a unicast address and port to listen on.
pub(crate) fn parse_listen_address(value: &ConfigValue<'_>) -> Option<SocketAddr> {
    let text = value.parse_string()?;
    let Ok(socket) = text.parse::<SocketAddr>() else {
        let diagnostic = value.invalid_value_error("an IP address and port");
        value.report(match text.parse::<IpAddr>() {
            Ok(IpAddr::V4(v4)) => diagnostic.with_hint(format!("add a port, such as `\"{v4}:53\"`")),
            Ok(IpAddr::V6(v6)) => diagnostic.with_hint(format!("add a port, such as `\"[{v6}]:53\"`")),
            Err(_) => diagnostic.with_hint(
                "for example, `\"127.0.0.1:5300\"` or `\"[::1]:5300\"`; hostnames are not resolved",
            ),
        });
        return None;
    };
    if socket.ip().is_multicast() {
        value.report(value.invalid_value_error("a unicast address"));
        return None;
    }
    Some(socket)
}

/// Parses an address and port to connect to. `hint` gives examples for the error.
pub(crate) fn parse_peer_address(value: &ConfigValue<'_>, hint: &str) -> Option<SocketAddr> {
    let text = value.parse_string()?;
    let socket = text
        .parse()
        .ok()
        .filter(|address: &SocketAddr| address.port() != 0 && !address.ip().is_unspecified());
    if socket.is_none() {
        value.report(value.invalid_value_error("an IP address and port").with_hint(hint));
    }
    socket
}

pub(crate) fn take_resolvers(table: &mut TableReader<'_>) -> Vec<SocketAddr> {
    let hint = "for example, `\"127.0.0.1:53\"` or `\"[::1]:53\"`";
    table.take_list("resolvers", |element| parse_peer_address(element, hint))
}

/// Parses a name relative to `origin`. The error for a name outside the zone gets `hint`.
pub(crate) fn parse_name_in_zone(
    text: &str,
    span: &SourceSpan,
    origin: &Name,
    hint: &str,
    diagnostics: &DiagnosticSink,
) -> Option<Name> {
    let owner = match Name::parse(text, Some(origin)) {
        Ok(owner) => owner,
        Err(error) => {
            diagnostics.push(Diagnostic::error(
                span.clone(),
                format!("invalid name `{}`: {error}", format_value(text)),
            ));
            return None;
        }
    };
    if !owner.is_within(origin) {
        let message = format!("`{owner}` is outside the zone `{origin}`");
        diagnostics.push(Diagnostic::error(span.clone(), message).with_hint(hint));
        return None;
    }
    // In the file for live.example.com, `play.live.example.com` without a trailing dot was probably intended
    // to be absolute.
    let absolute = Name::parse(text, Some(&Name::root())).ok();
    if absolute.is_some_and(|absolute| absolute != owner && absolute.is_within(origin)) {
        let diagnostic = Diagnostic::warning(span.clone(), format!("relative name expands to `{owner}`"));
        diagnostics.push(
            diagnostic.with_hint(format!(
                "add a trailing dot to make the name absolute: `{}.`",
                format_value(text)
            )),
        );
    }
    Some(owner)
}

/// Takes `ttl`, which must be a whole number of seconds. Returns `None` if the key is absent or invalid.
pub(crate) fn take_explicit_ttl(table: &mut TableReader<'_>) -> Option<SpannedValue<u32>> {
    let value = table.take("ttl")?;
    let ttl = value.parse_duration()?;
    if ttl.subsec_millis() != 0 {
        table.report(value.invalid_value_error("a whole number of seconds"));
        return None;
    }
    Some(value.with_span(ttl.as_secs().try_into().ok()?))
}

/// Like [`take_explicit_ttl`], but returns the default instead of `None`, with `span` as its location.
pub(crate) fn take_ttl(table: &mut TableReader<'_>, span: &SourceSpan) -> SpannedValue<u32> {
    take_explicit_ttl(table).unwrap_or_else(|| {
        let ttl = table.default_value("ttl", duration::parse_duration);
        SpannedValue { value: ttl.as_secs().try_into().unwrap_or(u32::MAX), span: span.clone() }
    })
}
