//! Reads the target, address hints and parameters of wire-format SVCB and HTTPS records, and checks their
//! consistency (RFC 9460).

use std::net::IpAddr;

use crate::dns::wire::name::{Name, wire_len};

const MANDATORY: u16 = 0;
const ALPN: u16 = 1;
const NO_DEFAULT_ALPN: u16 = 2;
const IPV4HINT: u16 = 4;
const IPV6HINT: u16 = 6;
const DOHPATH: u16 = 7;

/// Returns whether a type is SVCB or HTTPS.
pub(crate) fn is_service_binding(rtype: u16) -> bool {
    matches!(rtype, 64 | 65)
}

/// Returns the TargetName of SVCB or HTTPS RDATA, or `None` if it is malformed. The root means the record's
/// owner.
pub(crate) fn target_name(rdata: &[u8]) -> Option<Name> {
    Name::from_wire(rdata.get(2..)?)
}

/// Returns the addresses in the `ipv4hint` and `ipv6hint` parameters of SVCB or HTTPS RDATA.
pub(crate) fn address_hints(rdata: &[u8]) -> impl Iterator<Item = IpAddr> {
    parameters(rdata).flat_map(|(key, value)| {
        let value_for = |wanted_key| if key == wanted_key { value } else { &[][..] };
        let ipv4 = value_for(IPV4HINT).as_chunks::<4>().0.iter().copied();
        let ipv6 = value_for(IPV6HINT).as_chunks::<16>().0.iter().copied();
        ipv4.map(IpAddr::from).chain(ipv6.map(IpAddr::from))
    })
}

/// Returns the keys and values of the SvcParams, stopping at the first truncated one.
pub fn parameters(rdata: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    let mut wire = rdata.get(2..).and_then(|target| target.get(wire_len(target)?..)).unwrap_or_default();
    std::iter::from_fn(move || {
        let (&[key_high, key_low, len_high, len_low], rest) = wire.split_first_chunk()?;
        let (value, rest) = rest.split_at_checked(usize::from(u16::from_be_bytes([len_high, len_low])))?;
        wire = rest;
        Some((u16::from_be_bytes([key_high, key_low]), value))
    })
}

/// Returns whether SVCB or HTTPS RDATA has all parameters that its other parameters require (RFC 9460
/// §2.4.3), and whether any `dohpath` is valid.
pub(super) fn is_self_consistent(rdata: &[u8]) -> bool {
    // Keys are in ascending order in a record with a valid layout.
    let keys: Vec<u16> = parameters(rdata).map(|(key, _)| key).collect();
    let has_key = |key: u16| keys.binary_search(&key).is_ok();
    parameters(rdata).all(|(key, value)| match key {
        MANDATORY => value.as_chunks().0.iter().all(|key| has_key(u16::from_be_bytes(*key))),
        NO_DEFAULT_ALPN => has_key(ALPN),
        DOHPATH => std::str::from_utf8(value).is_ok_and(is_path_template),
        _ => true,
    })
}

/// Returns whether `text` is a relative URI template (RFC 9461 §5) whose expressions are lists of plain
/// variables (RFC 6570 level 3).
fn is_path_template(text: &str) -> bool {
    let is_literal = |text: &str| {
        let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
        !text.contains(|c: char| c.is_control() || " \"'<>\\^`|}".contains(c))
            && text.split('%').skip(1).all(is_escape)
    };
    let is_expression = |text: &str| {
        let mut variables = text.strip_prefix(['+', '#', '.', '/', ';', '?', '&']).unwrap_or(text).split(',');
        variables.all(|name| {
            !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        })
    };
    let mut parts = text.split('{');
    parts.next().is_some_and(|first| first.starts_with('/') && is_literal(first))
        && parts.all(|part| {
            part.split_once('}')
                .is_some_and(|(expression, rest)| is_expression(expression) && is_literal(rest))
        })
}
