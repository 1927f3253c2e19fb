//! Parses a record's header: `[owner] [ttl] [class] type`, with the TTL and class in either order
//! (RFC 1035 §5.1).

use std::ops::Range;

use crate::zonefile::diagnostics::SharedCause;
use crate::zonefile::lexer::{ZoneSyntaxError, ZoneToken, parse_decimal, truncate_token};
use crate::zonefile::rdata;
use crate::zonefile::ttl::{ParseTtlError, TTL_SECS_MAX, parse_seconds};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::rtype;

/// The fields between a record's owner and its RDATA.
pub(super) struct RawRecordHeader {
    /// The TTL, if one is given.
    pub(super) ttl_secs: Option<u32>,
    /// The record type.
    pub(super) rtype: u16,
    /// The byte range of the type in the text.
    pub(super) type_range: Range<usize>,
    /// The index of the first RDATA token.
    pub(super) rdata_index: usize,
}

impl RawRecordHeader {
    /// Parses the TTL, class and type of a zone file record from `tokens`, starting at index `next`, which
    /// follows the owner if there is one. `tokens` must not be empty.
    pub(super) fn parse(
        text: &str,
        tokens: &[ZoneToken],
        mut next: usize,
    ) -> Result<RawRecordHeader, ZoneSyntaxError> {
        let (mut ttl, mut has_class) = (None, false);
        loop {
            let Some(&token) = tokens.get(next) else {
                let last = tokens[next - 1].range();
                return Err(ZoneSyntaxError::new(last, "the record ends before its type")
                    .with_hint("a record is `owner [ttl] [class] type data`"));
            };
            next += 1;
            let raw = token.raw_text(text);
            if !token.is_unquoted() {
                let message =
                    format!("`{}` stands where the type ought to", truncate_token(&text[token.range()]));
                return Err(ZoneSyntaxError::new(token.range(), message).with_hint("types are not quoted"));
            }
            if raw.starts_with(|first: char| first.is_ascii_digit()) {
                if ttl.replace(parse_ttl(text, token)?).is_some() {
                    return Err(ZoneSyntaxError::new(token.range(), "the record has two TTLs"));
                }
            } else if is_class_name(raw) {
                if !matches!(raw.to_ascii_uppercase().as_str(), "IN" | "CLASS1") {
                    return Err(ZoneSyntaxError::new(
                        token.range(),
                        format!("a record of class `{}`", truncate_token(raw)),
                    )
                    .with_hint("steerdns serves the class IN alone"));
                }
                if std::mem::replace(&mut has_class, true) {
                    return Err(ZoneSyntaxError::new(token.range(), "the record has two classes"));
                }
            } else {
                let rtype = parse_record_type(text, token)?;
                return Ok(RawRecordHeader {
                    ttl_secs: ttl,
                    rtype,
                    type_range: token.range(),
                    rdata_index: next,
                });
            }
        }
    }
}

/// Parses `token`, quoted or not, as a name relative to `origin`.
pub(super) fn parse_name(text: &str, token: ZoneToken, origin: &Name) -> Result<Name, ZoneSyntaxError> {
    let raw = token.raw_text(text);
    Name::parse(raw, Some(origin)).map_err(|error| {
        ZoneSyntaxError::new(token.range(), format!("`{}` is no name: {error}", truncate_token(raw)))
    })
}

/// Parses `token` as a TTL, in seconds.
pub(super) fn parse_ttl(text: &str, token: ZoneToken) -> Result<u32, ZoneSyntaxError> {
    let raw = token.raw_text(text);
    let invalid =
        |message: &str| ZoneSyntaxError::new(token.range(), format!("`{}` {message}", truncate_token(raw)));
    match parse_seconds(raw) {
        Ok(ttl_secs) if ttl_secs <= TTL_SECS_MAX => Ok(ttl_secs),
        Ok(_) | Err(ParseTtlError::Overflow) => {
            Err(invalid("is too long for a TTL: 2147483647 is the most (RFC 2181 §8)"))
        }
        Err(ParseTtlError::Malformed) => {
            Err(invalid("is no TTL")
                .with_hint("write seconds, or numbers with units of `w d h m s`: `1h30m`"))
        }
    }
}

/// Returns whether `text` is a class mnemonic or a numbered class such as `CLASS1`.
pub(super) fn is_class_name(text: &str) -> bool {
    let numbered = text.get(..5).is_some_and(|front| front.eq_ignore_ascii_case("class"));
    let named = ["IN", "CH", "HS", "CS", "ANY", "NONE"].iter().any(|class| text.eq_ignore_ascii_case(class));
    named || (numbered && parse_decimal(&text[5..]).is_some())
}

/// The record types that signing adds. SIG and NXT predate RFC 4034.
const SIGNING_TYPES: [u16; 6] =
    [rtype::SIG, rtype::NXT, rtype::RRSIG, rtype::NSEC, rtype::NSEC3, rtype::NSEC3PARAM];

/// Parses `token` as a record type, rejecting meta types and the types that signing adds.
fn parse_record_type(text: &str, token: ZoneToken) -> Result<u16, ZoneSyntaxError> {
    let raw = token.raw_text(text);
    let Some(rtype) = rdata::parse_rtype(raw) else {
        let error = ZoneSyntaxError::new(
            token.range(),
            format!("no record type is called `{}`", truncate_token(raw)),
        );
        if ["ALIAS", "ANAME"].iter().any(|other| raw.eq_ignore_ascii_case(other)) {
            return Err(ZoneSyntaxError::new(token.range(), format!("`{}`: steerdns does not resolve names of other zones", truncate_token(raw)))
                .with_hint("name it by CNAME; where that cannot stand, as at the apex, make it a service with clusters of its own"));
        }
        return Err(match suggest_record_type(raw) {
            Some(closest) => error.with_hint(format!("there is `{closest}`")),
            None => error.with_hint("a type without a name here is written `TYPE123` (RFC 3597)"),
        });
    };
    if rdata::is_meta_type(rtype) {
        let message = format!("`{}` stands in messages, never in a zone", truncate_token(raw));
        return Err(ZoneSyntaxError::new(token.range(), message));
    }
    if SIGNING_TYPES.contains(&rtype) {
        let message = format!("steerdns serves no `{}` from a file", truncate_token(raw));
        let error = ZoneSyntaxError::new(token.range(), message)
            .with_hint("its answers change, so signatures over a file cannot hold: give the unsigned zone, and let steerdns sign it by `[dnssec]`");
        return Err(ZoneSyntaxError { cause: Some(SharedCause::DnssecRecord), ..error });
    }
    Ok(rtype)
}

/// Returns the common record type whose mnemonic is most similar to `input`, if any is close.
fn suggest_record_type(input: &str) -> Option<&'static str> {
    const COMMON_TYPES: [&str; 24] = [
        "A", "AAAA", "CAA", "CDNSKEY", "CDS", "CNAME", "DNAME", "DNSKEY", "DS", "HINFO", "HTTPS", "LOC",
        "MX", "NAPTR", "NS", "PTR", "RP", "SOA", "SPF", "SRV", "SSHFP", "SVCB", "TLSA", "TXT",
    ];
    let input = input.to_ascii_uppercase();
    let closest =
        COMMON_TYPES.iter().map(|candidate| (strsim::osa_distance(&input, candidate), *candidate)).min()?;
    (closest.0 * 2 <= input.len()).then_some(closest.1)
}
