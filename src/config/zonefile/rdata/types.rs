//! The numbers, mnemonics and RDATA layouts of record types.

use domain::base::iana::Rtype;

use crate::zonefile::lexer::parse_decimal;
use crate::zonefile::rdata::layout::RdataField::{
    Algorithm, AplPrefixes, Base64, CaaTag, CertificateType, CharString, CharStrings, Digest, Eui, Gateway,
    GatewayKey, Hex, Ipv4, Ipv6, Location, Locator, Mailbox, Name, Nsap, OneOrTwoCharStrings, ServiceBinding,
    Time, TypeBitmap, U8, U16, U32, UnprefixedString, WksServices,
};
use crate::zonefile::rdata::layout::{DigestTypes, RdataField};
use steerdns_core::dns::zone::record::rtype as known;

/// Returns the RDATA fields of a type in order, each with its name for messages. Returns `None` if the type's
/// text format is unsupported.
pub(super) fn rdata_layout(rtype: u16) -> Option<&'static [(&'static str, RdataField)]> {
    let fields: &[(&str, RdataField)] = match Rtype::from_int(rtype) {
        Rtype::A => &[("address", Ipv4)],
        Rtype::NS => &[("nameserver", Name)],
        Rtype::MB | Rtype::MD | Rtype::MF | Rtype::MG | Rtype::MR => &[("name", Name)],
        Rtype::CNAME | Rtype::DNAME | Rtype::PTR => &[("target", Name)],
        Rtype::SOA => &[
            ("mname", Name),
            ("rname", Mailbox),
            ("serial", U32),
            ("refresh", Time),
            ("retry", Time),
            ("expire", Time),
            ("minimum", Time),
        ],
        Rtype::WKS => &[("address", Ipv4), ("protocol", WksServices)],
        Rtype::HINFO => &[("cpu", CharString), ("os", CharString)],
        Rtype::MINFO => &[("mailbox", Name), ("error-mailbox", Name)],
        Rtype::MX => &[("preference", U16), ("exchange", Name)],
        Rtype::TXT | Rtype::SPF | Rtype::NINFO | Rtype::AVC | Rtype::RESINFO | Rtype::WALLET => {
            &[("string …", CharStrings)]
        }
        Rtype::RP => &[("mailbox", Mailbox), ("text-name", Name)],
        Rtype::AFSDB => &[("subtype", U16), ("hostname", Name)],
        Rtype::X25 => &[("address", CharString)],
        Rtype::ISDN => &[("address", OneOrTwoCharStrings)],
        Rtype::RT => &[("preference", U16), ("host", Name)],
        Rtype::NSAP => &[("address", Nsap)],
        Rtype::KEY | Rtype::DNSKEY | Rtype::CDNSKEY => {
            &[("flags", U16), ("protocol", U8), ("algorithm", Algorithm), ("key", Base64)]
        }
        Rtype::PX => &[("preference", U16), ("map822", Name), ("mapx400", Name)],
        Rtype::GPOS => &[("longitude", CharString), ("latitude", CharString), ("altitude", CharString)],
        Rtype::AAAA => &[("address", Ipv6)],
        Rtype::LOC => &[("latitude longitude altitude", Location)],
        Rtype::SRV => &[("priority", U16), ("weight", U16), ("port", U16), ("target", Name)],
        Rtype::NAPTR => &[
            ("order", U16),
            ("preference", U16),
            ("flags", CharString),
            ("services", CharString),
            ("regexp", CharString),
            ("replacement", Name),
        ],
        Rtype::KX => &[("preference", U16), ("exchanger", Name)],
        Rtype::CERT => {
            &[("type", CertificateType), ("key-tag", U16), ("algorithm", Algorithm), ("certificate", Base64)]
        }
        Rtype::APL => &[("prefix", AplPrefixes)],
        Rtype::DS | Rtype::CDS => &[
            ("key-tag", U16),
            ("algorithm", Algorithm),
            ("digest-type", U8),
            ("digest", Digest(DS_DIGEST_TYPES)),
        ],
        Rtype::DLV => &[("key-tag", U16), ("algorithm", Algorithm), ("digest-type", U8), ("digest", Hex)],
        Rtype::SSHFP => &[("algorithm", U8), ("type", U8), ("fingerprint", Digest(SSHFP_DIGEST_TYPES))],
        Rtype::IPSECKEY => &[
            ("precedence", U8),
            ("gateway-type", U8),
            ("algorithm", U8),
            ("gateway", Gateway),
            ("key", GatewayKey),
        ],
        Rtype::DHCID => &[("data", Base64)],
        Rtype::TLSA | Rtype::SMIMEA => {
            &[("usage", U8), ("selector", U8), ("matching-type", U8), ("data", Digest(TLSA_DIGEST_TYPES))]
        }
        Rtype::OPENPGPKEY => &[("key", Base64)],
        Rtype::CSYNC => &[("serial", U32), ("flags", U16), ("type", TypeBitmap)],
        Rtype::ZONEMD => {
            &[("serial", U32), ("scheme", U8), ("algorithm", U8), ("digest", Digest(ZONEMD_DIGEST_TYPES))]
        }
        Rtype::SVCB | Rtype::HTTPS => &[("priority target key=value …", ServiceBinding)],
        Rtype::NID => &[("preference", U16), ("node", Locator)],
        Rtype::L32 => &[("preference", U16), ("locator", Ipv4)],
        Rtype::L64 => &[("preference", U16), ("locator", Locator)],
        Rtype::LP => &[("preference", U16), ("name", Name)],
        Rtype::EUI48 => &[("address", Eui(6))],
        Rtype::EUI64 => &[("address", Eui(8))],
        Rtype::URI => &[("priority", U16), ("weight", U16), ("target", UnprefixedString)],
        Rtype::CAA => &[("flags", U8), ("tag", CaaTag), ("value", UnprefixedString)],
        _ => return None,
    };
    Some(fields)
}

/// The digest types of DS and CDS records, as registered with IANA.
const DS_DIGEST_TYPES: DigestTypes =
    &[(1, "SHA-1", 20), (2, "SHA-256", 32), (3, "GOST R 34.11-94", 32), (4, "SHA-384", 48)];
/// The fingerprint types of SSHFP records (RFC 4255 §3.1.2, RFC 6594 §4).
const SSHFP_DIGEST_TYPES: DigestTypes = &[(1, "SHA-1", 20), (2, "SHA-256", 32)];
/// Matching types of TLSA and SMIMEA (RFC 6698 §2.1.3).
const TLSA_DIGEST_TYPES: DigestTypes = &[(1, "SHA-256", 32), (2, "SHA-512", 64)];
/// Hash algorithms of ZONEMD (RFC 8976 §2.2.3).
const ZONEMD_DIGEST_TYPES: DigestTypes = &[(1, "SHA-384", 48), (2, "SHA-512", 64)];

/// Returns the RDATA syntax of a type for hints: its field names, separated by spaces.
pub(super) fn rdata_syntax(rtype: u16) -> Option<String> {
    let names: Vec<&str> = rdata_layout(rtype)?.iter().map(|(name, _)| *name).collect();
    Some(names.join(" "))
}

/// The first of the query and meta types, which are never stored in a zone (RFC 6895 §3.1).
const META_FIRST: u16 = 128;
/// The last of the query and meta types (RFC 6895 §3.1).
const META_LAST: u16 = 255;

/// Parses a record type given as a mnemonic or as `TYPE123` (RFC 3597 §5), ignoring case.
pub fn parse_rtype(text: &str) -> Option<u16> {
    let numbered = text.get(..4).filter(|front| front.eq_ignore_ascii_case("type"));
    if numbered.is_some() {
        return parse_decimal(&text[4..]).and_then(|number| u16::try_from(number).ok());
    }
    Rtype::from_mnemonic(text.as_bytes()).map(Rtype::to_int)
}

/// Returns the zone file name of a record type, such as `AAAA` or `TYPE123`.
pub fn type_mnemonic(rtype: u16) -> String {
    Rtype::from_int(rtype).to_string()
}

/// Returns whether a record type can appear only in messages, never in a zone.
pub(crate) fn is_meta_type(rtype: u16) -> bool {
    matches!(rtype, 0 | known::OPT | META_FIRST..=META_LAST)
}

/// Returns a type's mnemonic with its indefinite article: `an MX`, `a TXT`.
pub(crate) fn mnemonic_with_article(rtype: u16) -> String {
    let mnemonic = type_mnemonic(rtype);
    let starts_with_vowel_sound =
        mnemonic.starts_with(['A', 'E', 'H', 'I', 'L', 'M', 'N', 'O', 'R', 'S', 'X']);
    let is_pronounceable =
        ["HIP", "LOC", "MAILA", "MAILB", "NAPTR", "NULL", "RESINFO", "SIG"].contains(&&*mnemonic);
    let article = if starts_with_vowel_sound && !is_pronounceable { "an" } else { "a" };
    format!("{article} {mnemonic}")
}
