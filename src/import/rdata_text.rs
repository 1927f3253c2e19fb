//! Formats SVCB, HTTPS, LOC and URI data in master file syntax, which the `domain` crate writes in hexadecimal
//! or in a form that cannot be read back. Operators edit the generated zone files, so they must be readable.

use std::net::{Ipv4Addr, Ipv6Addr};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use steerdns_config::zonefile::normalize::quote_character_string;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::{Record, rtype};

const LOC: u16 = 29;
const URI: u16 = 256;
/// The names of the SVCB parameters, indexed by key (RFC 9460 §14.3.2).
const SVCB_KEYS: [&str; 7] = ["mandatory", "alpn", "no-default-alpn", "port", "ipv4hint", "ech", "ipv6hint"];

/// Formats the data of an SVCB, HTTPS, LOC or URI record. Returns `None` for other types and for malformed
/// data. Unusual values are not escaped, so the caller must verify that the text parses to the same bytes.
pub(super) fn format_structured_rdata(record: &Record) -> Option<String> {
    match record.rtype {
        rtype::SVCB | rtype::HTTPS => format_service_binding(&record.rdata),
        LOC => format_location(&record.rdata),
        URI => {
            let (priority, rest) = split_u16(&record.rdata)?;
            let (weight, target) = split_u16(rest)?;
            Some(format!("{priority} {weight} {}", quote_character_string(target)))
        }
        _ => None,
    }
}

/// Formats the data of an SVCB or HTTPS record (RFC 9460 §2.1).
fn format_service_binding(rdata: &[u8]) -> Option<String> {
    let (priority, rest) = split_u16(rdata)?;
    let target = Name::from_wire(rest)?;
    let mut params = &rest[target.as_wire().len()..];
    let mut fields = vec![priority.to_string(), target.to_string()];
    while !params.is_empty() {
        let (key, rest) = split_u16(params)?;
        let (len, rest) = split_u16(rest)?;
        let (value, rest) = rest.split_at_checked(usize::from(len))?;
        let name = format_svcb_key(key);
        fields.push(if value.is_empty() {
            name
        } else {
            format!("{name}={}", format_svcb_value(key, value)?)
        });
        params = rest;
    }
    Some(fields.join(" "))
}

fn format_svcb_key(key: u16) -> String {
    SVCB_KEYS.get(usize::from(key)).map_or_else(|| format!("key{key}"), |name| (*name).to_owned())
}

/// Formats the `value` of the SVCB parameter `key` (RFC 9460 §7).
fn format_svcb_value(key: u16, value: &[u8]) -> Option<String> {
    let items: Option<Vec<String>> = match SVCB_KEYS.get(usize::from(key)).copied() {
        Some("mandatory") => value.chunks(2).map(|key| Some(format_svcb_key(split_u16(key)?.0))).collect(),
        Some("alpn") => {
            let mut protocols = Vec::new();
            let mut rest = value;
            while let Some((len, tail)) = rest.split_first() {
                let (protocol, tail) = tail.split_at_checked(usize::from(*len))?;
                protocols.push(String::from_utf8_lossy(protocol).into_owned());
                rest = tail;
            }
            Some(protocols)
        }
        Some("port") => Some(vec![split_u16(value)?.0.to_string()]),
        Some("ipv4hint") => {
            value.chunks(4).map(|ip| Some(Ipv4Addr::from(*ip.first_chunk::<4>()?).to_string())).collect()
        }
        Some("ech") => Some(vec![STANDARD.encode(value)]),
        Some("ipv6hint") => {
            value.chunks(16).map(|ip| Some(Ipv6Addr::from(*ip.first_chunk::<16>()?).to_string())).collect()
        }
        _ => Some(vec![quote_character_string(value)]),
    };
    Some(items?.join(","))
}

/// Formats the data of a LOC record (RFC 1876 §3).
fn format_location(rdata: &[u8]) -> Option<String> {
    /// The altitude of the reference spheroid, in centimeters above the zero of the wire format.
    const BASE_ALTITUDE_CM: f64 = 10_000_000.0;
    let number = |offset: usize| Some(u32::from_be_bytes(*rdata.get(offset..)?.first_chunk::<4>()?));
    // An angle is in thousandths of an arc second, offset by 2^31.
    let angle = |value: u32, positive: char, negative: char| {
        let millis = value.abs_diff(1 << 31);
        let hemisphere = if value >= 1 << 31 { positive } else { negative };
        let seconds = f64::from(millis % 60_000) / 1000.0;
        format!("{} {} {seconds} {hemisphere}", millis / 3_600_000, millis / 60_000 % 60)
    };
    // A size is in centimeters, as a digit and a power of ten.
    let size =
        |byte: &u8| format!("{}m", f64::from(*byte >> 4) * 10_f64.powi(i32::from(*byte & 0xf)) / 100.0);
    let sizes: Vec<String> = rdata.get(1..4)?.iter().map(size).collect();
    let altitude = (f64::from(number(12)?) - BASE_ALTITUDE_CM) / 100.0;
    Some(format!(
        "{} {} {altitude}m {}",
        angle(number(4)?, 'N', 'S'),
        angle(number(8)?, 'E', 'W'),
        sizes.join(" ")
    ))
}

fn split_u16(bytes: &[u8]) -> Option<(u16, &[u8])> {
    bytes.split_first_chunk::<2>().map(|(number, rest)| (u16::from_be_bytes(*number), rest))
}
