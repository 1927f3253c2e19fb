//! The kinds of RDATA fields: how to parse each from a zone file, and where it ends in wire format.

use std::net::IpAddr;

use crate::zonefile::lexer::ZoneSyntaxError;
use crate::zonefile::rdata::fields::{RdataCursor, parse_number_or_mnemonic, read_number_or_mnemonic};
use crate::zonefile::rdata::types::mnemonic_with_article;
use crate::zonefile::rdata::{apl, loc, svcb, type_bitmap, wks};
use crate::zonefile::ttl::parse_seconds;
use steerdns_core::base::text::decode_hex;
use steerdns_core::dns::wire::name::wire_len;

/// The kind of an RDATA field. Some kinds cover several fields that are parsed together.
#[derive(Clone, Copy, Debug)]
pub(super) enum RdataField {
    U8,
    U16,
    U32,
    /// A 32-bit number of seconds, optionally written with units.
    Time,
    /// A DNSSEC algorithm, as a number or mnemonic.
    Algorithm,
    /// A certificate type (RFC 4398 §2.1), as a number or mnemonic.
    CertificateType,
    Ipv4,
    Ipv6,
    Name,
    /// An email address encoded as a domain name, in which the first dot replaces the `@` (RFC 1035 §3.3.13).
    Mailbox,
    /// A character-string (RFC 1035 §3.3).
    CharString,
    /// One or more character-strings, up to the end of the record.
    CharStrings,
    /// One or two character-strings.
    OneOrTwoCharStrings,
    /// A character-string of letters and digits (RFC 8659 §4.1).
    CaaTag,
    /// A single string without a length prefix, up to the end of the record.
    UnprefixedString,
    /// Hexadecimal digits to the end of the record.
    Hex,
    /// A hexadecimal digest, up to the end of the record. The preceding byte selects one of these digest
    /// types.
    Digest(DigestTypes),
    /// Base64 to the end of the record.
    Base64,
    /// Record types to the end of the record.
    TypeBitmap,
    /// Address prefixes to the end of the record (RFC 3123).
    AplPrefixes,
    /// This many bytes, each as two hexadecimal digits, separated by `-` (RFC 7043).
    Eui(usize),
    /// `0x` followed by hexadecimal digits, with optional dots anywhere (RFC 1706 §5).
    Nsap,
    /// A protocol and a bitmap of its ports (RFC 1035 §3.4.2).
    WksServices,
    /// Four groups of hexadecimal digits, separated by `:` (RFC 6742 §2).
    Locator,
    /// All fields of a LOC record (RFC 1876).
    Location,
    /// The priority, target and parameters of an SVCB or HTTPS record (RFC 9460 §2.1).
    ServiceBinding,
    /// The gateway of an IPSECKEY record, whose form is given by the second RDATA byte (RFC 4025 §2.5).
    Gateway,
    /// The base64 key of an IPSECKEY record, which is optional if the algorithm (the third RDATA byte) is 0
    /// (RFC 4025 §2.6).
    GatewayKey,
}

/// A table of digest types: code, name, and digest length in bytes.
pub(super) type DigestTypes = &'static [(u8, &'static str, usize)];

/// The mnemonics of DNSSEC algorithms (RFC 4034 appendix A.1 and its successors).
const ALGORITHMS: [(&str, u8); 16] = [
    ("RSAMD5", 1),
    ("DH", 2),
    ("DSA", 3),
    ("RSASHA1", 5),
    ("DSA-NSEC3-SHA1", 6),
    ("RSASHA1-NSEC3-SHA1", 7),
    ("RSASHA256", 8),
    ("RSASHA512", 10),
    ("ECC-GOST", 12),
    ("ECDSAP256SHA256", 13),
    ("ECDSAP384SHA384", 14),
    ("ED25519", 15),
    ("ED448", 16),
    ("INDIRECT", 252),
    ("PRIVATEDNS", 253),
    ("PRIVATEOID", 254),
];

/// The mnemonics of certificate types (RFC 4398 §2.1).
const CERTIFICATE_TYPES: [(&str, u16); 10] = [
    ("PKIX", 1),
    ("SPKI", 2),
    ("PGP", 3),
    ("IPKIX", 4),
    ("ISPKI", 5),
    ("IPGP", 6),
    ("ACPKIX", 7),
    ("IACPKIX", 8),
    ("URI", 253),
    ("OID", 254),
];

impl RdataField {
    /// Parses this field of an `rtype` record, and appends its wire format to `out`, which must contain the
    /// preceding fields. `field_name` is used in errors.
    pub(super) fn parse_into(
        self,
        rtype: u16,
        field_name: &str,
        fields: &mut RdataCursor<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), ZoneSyntaxError> {
        match self {
            RdataField::U8 => parse_integer(fields, field_name, rtype, 1, out)?,
            RdataField::U16 => parse_integer(fields, field_name, rtype, 2, out)?,
            RdataField::U32 => parse_integer(fields, field_name, rtype, 4, out)?,
            RdataField::Time => {
                let seconds = parse_seconds(fields.require_text(field_name)?).map_err(|_| {
                    fields.error_at_last_token(&format!(
                        "invalid {field_name} `%`: expected a duration, such as `3600` or `1h30m`"
                    ))
                })?;
                out.extend(seconds.to_be_bytes());
            }
            RdataField::Algorithm => {
                let algorithm = parse_number_or_mnemonic(fields.require_text(field_name)?, &ALGORITHMS);
                out.push(algorithm.ok_or_else(|| {
                    fields.error_at_last_token(&format!(
                        "invalid {field_name} `%` in {} record",
                        mnemonic_with_article(rtype)
                    ))
                })?);
            }
            RdataField::CertificateType => {
                out.extend(read_number_or_mnemonic(fields, field_name, &CERTIFICATE_TYPES)?.to_be_bytes())
            }
            RdataField::Ipv4 => parse_ip_address(fields, field_name, 4, out)?,
            RdataField::Ipv6 => parse_ip_address(fields, field_name, 6, out)?,
            RdataField::Name | RdataField::Mailbox => fields.parse_name(field_name, out)?,
            RdataField::CharString => fields.parse_character_string(field_name, out)?,
            RdataField::CharStrings => {
                fields.parse_character_string("string", out)?;
                while fields.peek().is_some() {
                    fields.parse_character_string("string", out)?;
                }
            }
            RdataField::OneOrTwoCharStrings => {
                fields.parse_character_string(field_name, out)?;
                if fields.peek().is_some() {
                    fields.parse_character_string("subaddress", out)?;
                }
            }
            RdataField::CaaTag => {
                let start = out.len() + 1;
                fields.parse_character_string(field_name, out)?;
                if !out[start..].iter().all(u8::is_ascii_alphanumeric) {
                    let type_name = mnemonic_with_article(rtype);
                    let message =
                        format!("invalid tag `%` in {type_name} record: only letters and digits are allowed");
                    return Err(fields.error_at_last_token(&message));
                }
            }
            RdataField::UnprefixedString => {
                let bytes = fields.require_token(field_name)?.unescaped_bytes(fields.text);
                out.extend(bytes);
                fields.check_rdata_len(out)?;
            }
            RdataField::Hex | RdataField::Digest(_) => {
                fields.peek_required(field_name)?;
                fields.parse_hex(out)?;
            }
            RdataField::Base64 => fields.parse_base64(field_name, out)?,
            RdataField::TypeBitmap => type_bitmap::parse_type_bitmap(fields, out)?,
            RdataField::AplPrefixes => apl::parse_apl(fields, out)?,
            RdataField::Nsap => parse_nsap(fields, field_name, out)?,
            RdataField::WksServices => wks::parse_wks_services(fields, out)?,
            RdataField::Eui(len) => parse_hex_groups(fields, field_name, '-', len, 2, out)?,
            RdataField::Locator => parse_hex_groups(fields, field_name, ':', 4, 4, out)?,
            RdataField::Location => loc::parse_loc(fields, out)?,
            RdataField::ServiceBinding => svcb::parse_svcb(fields, out)?,
            RdataField::Gateway => match out[1] {
                1 => parse_ip_address(fields, field_name, 4, out)?,
                2 => parse_ip_address(fields, field_name, 6, out)?,
                3 => fields.parse_name(field_name, out)?,
                kind => {
                    if fields.require_text(field_name)? != "." || kind != 0 {
                        return Err(fields.error_at_last_token(&format!(
                            "invalid {field_name} `%` for gateway type {kind}"
                        )));
                    }
                }
            },
            RdataField::GatewayKey if out[2] == 0 && fields.peek().is_none() => {}
            RdataField::GatewayKey => fields.parse_base64(field_name, out)?,
        }
        Ok(())
    }

    /// Returns the offset just past the field that starts at `offset` in `rdata`, or `None` if the field is
    /// invalid. The result exceeds the length of `rdata` if the field is truncated.
    pub(super) fn end_offset(self, rdata: &[u8], offset: usize) -> Option<usize> {
        let wire = rdata.get(offset..)?;
        let rest_if_valid = |is_valid: bool| is_valid.then_some(wire.len());
        let len = match self {
            RdataField::U8 | RdataField::Algorithm => 1,
            RdataField::U16 | RdataField::CertificateType => 2,
            RdataField::U32 | RdataField::Time | RdataField::Ipv4 => 4,
            RdataField::Locator => 8,
            RdataField::Ipv6 => 16,
            RdataField::Eui(len) => len,
            RdataField::Name | RdataField::Mailbox => wire_len(wire)?,
            RdataField::CharString => char_string_len(wire)?,
            RdataField::CharStrings => char_strings_len(wire, usize::MAX)?,
            RdataField::OneOrTwoCharStrings => char_strings_len(wire, 2)?,
            RdataField::CaaTag => {
                let len = char_string_len(wire)?;
                wire.get(1..len)?.iter().all(u8::is_ascii_alphanumeric).then_some(len)?
            }
            RdataField::UnprefixedString => wire.len(),
            RdataField::Hex
            | RdataField::Digest(_)
            | RdataField::Base64
            | RdataField::Nsap
            | RdataField::WksServices => rest_if_valid(!wire.is_empty())?,
            RdataField::TypeBitmap => rest_if_valid(type_bitmap::is_valid_type_bitmap(wire))?,
            RdataField::AplPrefixes => rest_if_valid(apl::is_valid_apl(wire))?,
            RdataField::Location => rest_if_valid(loc::is_valid_loc(wire))?,
            RdataField::ServiceBinding => rest_if_valid(svcb::is_valid_svcb(wire))?,
            RdataField::Gateway => match rdata[1] {
                0 => 0,
                1 => 4,
                2 => 16,
                3 => wire_len(wire)?,
                _ => return None,
            },
            RdataField::GatewayKey => rest_if_valid(rdata[2] == 0 || !wire.is_empty())?,
        };
        Some(offset + len)
    }
}

/// Parses a decimal number, and appends it to `out` as `width` big-endian bytes. An empty quoted string
/// counts as 0.
fn parse_integer(
    fields: &mut RdataCursor<'_>,
    field_name: &str,
    rtype: u16,
    width: usize,
    out: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    let mut number: u64 = 0;
    for digit in fields.require_text(field_name)?.bytes() {
        if !digit.is_ascii_digit() {
            return Err(fields
                .error_at_last_token(&format!("invalid {field_name} `%`: expected a non-negative integer")));
        }
        number = number.saturating_mul(10).saturating_add(u64::from(digit - b'0'));
    }
    if number >> (8 * width) != 0 {
        return Err(fields.error_at_last_token(&format!(
            "{field_name} `%` is too large for {} record (maximum {})",
            mnemonic_with_article(rtype),
            (1u64 << (8 * width)) - 1
        )));
    }
    out.extend(&number.to_be_bytes()[8 - width..]);
    Ok(())
}

/// Parses an address of IP `version` 4 or 6, and appends it to `out`.
fn parse_ip_address(
    fields: &mut RdataCursor<'_>,
    field_name: &str,
    version: u8,
    out: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    let bytes = fields.require_token(field_name)?.unescaped_bytes(fields.text);
    let address = std::str::from_utf8(&bytes).ok().and_then(|text| text.parse().ok());
    let invalid = || fields.error_at_last_token(&format!("invalid IPv{version} address `%`"));
    match address {
        Some(IpAddr::V4(v4)) if version == 4 => out.extend(v4.octets()),
        Some(IpAddr::V6(v6)) if version == 6 => out.extend(v6.octets()),
        Some(IpAddr::V4(_)) => return Err(invalid().with_hint("use an A record for an IPv4 address")),
        Some(IpAddr::V6(_)) => return Err(invalid().with_hint("use an AAAA record for an IPv6 address")),
        None => return Err(invalid()),
    }
    Ok(())
}

/// Parses an NSAP address (`0x` and pairs of hexadecimal digits, with optional dots), and appends it to
/// `out`.
fn parse_nsap(
    fields: &mut RdataCursor<'_>,
    field_name: &str,
    out: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    let text = fields.require_text(field_name)?;
    let digits = text.strip_prefix("0x").or(text.strip_prefix("0X")).map(|digits| digits.replace('.', ""));
    let bytes = digits.and_then(|digits| decode_hex(&digits)).filter(|bytes| !bytes.is_empty());
    let bytes = bytes.ok_or_else(|| {
        fields.error_at_last_token(&format!(
            "invalid {field_name} `%`: expected `0x` followed by pairs of hexadecimal digits"
        ))
    })?;
    out.extend_from_slice(&bytes);
    Ok(())
}

/// Returns the length of the character-string at the start of `wire`, including its length prefix.
fn char_string_len(wire: &[u8]) -> Option<usize> {
    wire.first().map(|&len| 1 + usize::from(len))
}

/// Returns the total length of the character-strings in `wire`, or `None` unless there are 1 to `max_count`
/// of them.
fn char_strings_len(wire: &[u8], max_count: usize) -> Option<usize> {
    let mut offset = 0;
    let mut count = 0;
    while offset < wire.len() {
        offset += char_string_len(&wire[offset..])?;
        count += 1;
    }
    (1..=max_count).contains(&count).then_some(offset)
}

/// Parses `count` groups of hexadecimal digits separated by `separator`, as in EUI48 or L64 records, and
/// appends their bytes to `out`. Each group has `digits` digits, but colon-separated groups may omit leading
/// zeros (RFC 6742).
fn parse_hex_groups(
    fields: &mut RdataCursor<'_>,
    field_name: &str,
    separator: char,
    count: usize,
    digits: usize,
    out: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    let text = fields.require_text(field_name)?;
    let parts: Vec<&str> = text.split(separator).collect();
    // A locator's groups may omit leading zeros (RFC 6742 §2.1.3), but an EUI's may not (RFC 7043 §3.2).
    let fits = |part: &&str| match separator {
        ':' => (1..=digits).contains(&part.len()),
        _ => part.len() == digits,
    };
    let is_hex = |part: &&str| part.bytes().all(|byte| byte.is_ascii_hexdigit());
    if parts.len() != count || !parts.iter().all(|part| fits(part) && is_hex(part)) {
        return Err(fields.error_at_last_token(&format!(
            "invalid {field_name} `%`: expected {count} groups of {digits} hexadecimal digits separated by \
             `{separator}`"
        )));
    }
    for part in parts {
        let value = u16::from_str_radix(part, 16)
            .expect("a validated group of up to four hexadecimal digits should parse as a u16");
        out.extend(&value.to_be_bytes()[2 - digits / 2..]);
    }
    Ok(())
}
