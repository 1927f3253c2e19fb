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
    pub(super) ttl_secs: Option<u32>,
    pub(super) rtype: u16,
    /// The byte range of the type in the text.
    pub(super) type_range: Range<usize>,
    /// The index of the first RDATA token.
    pub(super) rdata_index: usize,
}

impl RawRecordHeader {
    /// `next` is the index after the owner, if there is one. `tokens` must not be empty.
    pub(super) fn parse(
        text: &str,
        tokens: &[ZoneToken],
        mut next: usize,
    ) -> Result<RawRecordHeader, ZoneSyntaxError> {
        let mut ttl = None;
        let mut has_class = false;
        loop {
            let Some(&token) = tokens.get(next) else {
                let last = tokens[next - 1].range();
                return Err(ZoneSyntaxError::new(last, "incomplete record: missing record type")
                    .with_hint("the syntax for a record is `owner [ttl] [class] type data`"));
            };
            next += 1;
            let raw = token.raw_text(text);

            if !token.is_unquoted() {
                let message =
                    format!("expected a record type, found `{}`", truncate_token(&text[token.range()]));
                return Err(
                    ZoneSyntaxError::new(token.range(), message).with_hint("record types must not be quoted")
                );
            }
            if raw.starts_with(|first: char| first.is_ascii_digit()) {
                if ttl.replace(parse_ttl(text, token)?).is_some() {
                    return Err(ZoneSyntaxError::new(token.range(), "record has more than one TTL"));
                }
            } else if is_class_name(raw) {
                if !["IN", "CLASS1"].iter().any(|class| raw.eq_ignore_ascii_case(class)) {
                    return Err(ZoneSyntaxError::new(
                        token.range(),
                        format!("unsupported class `{}`", truncate_token(raw)),
                    )
                    .with_hint("only class IN is supported"));
                }
                if std::mem::replace(&mut has_class, true) {
                    return Err(ZoneSyntaxError::new(token.range(), "record has more than one class"));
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
        ZoneSyntaxError::new(token.range(), format!("invalid name `{}`: {error}", truncate_token(raw)))
    })
}

/// Parses `token` as a TTL, in seconds.
pub(super) fn parse_ttl(text: &str, token: ZoneToken) -> Result<u32, ZoneSyntaxError> {
    let raw = token.raw_text(text);
    let invalid = |message: &str| {
        ZoneSyntaxError::new(token.range(), format!("invalid TTL `{}`: {message}", truncate_token(raw)))
    };
    match parse_seconds(raw) {
        Ok(ttl_secs) if ttl_secs <= TTL_SECS_MAX => Ok(ttl_secs),
        Ok(_) | Err(ParseTtlError::Overflow) => {
            Err(invalid("the maximum is 2147483647 seconds (RFC 2181 §8)"))
        }
        Err(ParseTtlError::Malformed) => Err(invalid("expected a duration")
            .with_hint("use seconds, or the units `w`, `d`, `h`, `m` and `s`, as in `1h30m`")),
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

/// Words that other products write in place of a record type, each with what it means and the `import`
/// format that converts it.
const VENDOR_TYPES: [(&str, &str, &str); 6] = [
    ("AWS", "a Route 53 alias as exported by cli53", "route53"),
    ("R53_ALIAS", "a Route 53 alias as exported by DNSControl", "dnscontrol"),
    ("AZURE_ALIAS", "an Azure alias as exported by DNSControl", "dnscontrol"),
    ("DYNA", "a gdnsd dynamic record", "gdnsd"),
    ("DYNC", "a gdnsd dynamic record", "gdnsd"),
    ("LUA", "a PowerDNS Lua record", "pdns"),
];

/// Parses `token` as a record type, rejecting meta types and the types that signing adds.
fn parse_record_type(text: &str, token: ZoneToken) -> Result<u16, ZoneSyntaxError> {
    let raw = token.raw_text(text);
    let Some(rtype) = rdata::parse_rtype(raw) else {
        let error =
            ZoneSyntaxError::new(token.range(), format!("unknown record type `{}`", truncate_token(raw)));
        if ["ALIAS", "ANAME"].iter().any(|other| raw.eq_ignore_ascii_case(other)) {
            let message = format!(
                "`{}` records are not supported because steerdns does not resolve names in other zones",
                truncate_token(raw)
            );
            return Err(ZoneSyntaxError::new(token.range(), message).with_hint(
                "use a CNAME record; at the zone apex, or wherever else a CNAME is not allowed, define a \
                 service instead",
            ));
        }
        if let Some((_, what, importer)) =
            VENDOR_TYPES.iter().find(|(name, ..)| raw.eq_ignore_ascii_case(name))
        {
            return Err(error
                .with_hint(format!("this is {what}; run `steerdns import {importer}` to convert the zone")));
        }
        return Err(match suggest_record_type(raw) {
            Some(closest) => error.with_hint(format!("did you mean `{closest}`?")),
            None => error.with_hint("specify other record types by number, as in `TYPE123` (RFC 3597)"),
        });
    };

    if rdata::is_meta_type(rtype) {
        let message =
            format!("record type `{}` is valid only in DNS messages, not in zone files", truncate_token(raw));
        return Err(ZoneSyntaxError::new(token.range(), message));
    }

    if SIGNING_TYPES.contains(&rtype) {
        let message = format!("`{}` records are not supported in zone files", truncate_token(raw));
        let error = ZoneSyntaxError::new(token.range(), message).with_hint(
            "use the unsigned zone file, and configure `[dnssec]` so that steerdns signs the zone; \
             pre-signed zones are not supported because answers change at runtime",
        );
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
