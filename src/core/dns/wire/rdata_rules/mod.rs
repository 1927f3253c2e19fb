//! RDATA rules that secondaries enforce when they parse a transfer. BIND aborts the entire transfer at the
//! first violation, so dynamic zones neither accept nor serve such records.
//!
//! `config::zonefile::rdata` checks the field layout of the types that master files can spell out. This
//! module has the constraints on the values of those fields, and the layouts of the remaining assigned types.
//! `tests/peers/updates/dynamic/record_types.py` compares both with BIND.

mod naptr;
pub mod svcb;

use super::name::wire_len;

const WKS: u16 = 11;
const X25: u16 = 19;
const NSAP_PTR: u16 = 23;
const KEY: u16 = 25;
const LOC: u16 = 29;
const EID: u16 = 31;
const NIMLOC: u16 = 32;
const ATMA: u16 = 34;
const NAPTR: u16 = 35;
const A6: u16 = 38;
const SINK: u16 = 40;
const APL: u16 = 42;
const SSHFP: u16 = 44;
const IPSECKEY: u16 = 45;
const HIP: u16 = 55;
const RKEY: u16 = 57;
const TALINK: u16 = 58;
const CSYNC: u16 = 62;
const ZONEMD: u16 = 63;
const SVCB: u16 = 64;
const HTTPS: u16 = 65;
const DSYNC: u16 = 66;
const HHIT: u16 = 67;
const BRID: u16 = 68;
const CAA: u16 = 257;
const DOA: u16 = 259;
const AMTRELAY: u16 = 260;
const RESINFO: u16 = 261;
const CLA: u16 = 263;
const IPN: u16 = 264;
const TA: u16 = 32768;
const DLV: u16 = 32769;

/// Returns whether uncompressed RDATA follows the rules of its type. Unassigned and private-use types have
/// none (RFC 3597).
pub fn follows_type_rules(rtype: u16, rdata: &[u8]) -> bool {
    match (rtype, rdata) {
        // The port bitmap has no trailing zero byte.
        (WKS, [_, _, _, _, _, ports @ ..]) => ports.len() <= 8192 && ports.last() != Some(&0),
        // RFC 1183 §3.1.
        (X25, [_, digits @ ..]) => digits.len() >= 4 && digits.iter().all(u8::is_ascii_digit),
        (NSAP_PTR, _) => count_names(rdata) == Some(1),
        // The flags do not say "no key" (RFC 2535 §3.1.2).
        (KEY, [flags, _, _, algorithm, key @ ..]) => flags >> 6 != 3 && is_valid_key(*algorithm, key),
        (LOC, [0, sizes_and_position @ ..]) => is_valid_location(sizes_and_position),
        (EID | NIMLOC | HHIT | BRID, _) => !rdata.is_empty(),
        // Format 1 is an E.164 number.
        (ATMA, [format, address @ ..]) => {
            !address.is_empty() && (*format != 1 || address.iter().all(u8::is_ascii_digit))
        }
        (NAPTR, _) => naptr::has_valid_regexp(rdata),
        (A6, [prefix_len @ 0..=128, rest @ ..]) => is_valid_a6(*prefix_len, rest),
        (SINK, _) => rdata.len() >= 3,
        (APL, _) => is_valid_apl(rdata),
        // SHA-1 or SHA-256.
        (SSHFP, [_, 1, digest @ ..]) => digest.len() == 20,
        (SSHFP, [_, 2, digest @ ..]) => digest.len() == 32,
        // BIND requires a key, although RFC 4025 §2.6 does not.
        (IPSECKEY, [_, gateway_type, _, rest @ ..]) => {
            gateway_len(*gateway_type, rest).is_some_and(|len| len < rest.len())
        }
        // Host identity tag, public key, rendezvous servers (RFC 8005 §5).
        (HIP, [tag_len @ 1..=255, _, high, low, rest @ ..]) => {
            let key_len = usize::from(u16::from_be_bytes([*high, *low]));
            key_len > 0 && rest.get(usize::from(*tag_len) + key_len..).and_then(count_names).is_some()
        }
        // No flags are defined.
        (RKEY, [0, 0, _, algorithm, key @ ..]) => is_valid_key(*algorithm, key),
        (TALINK, _) => count_names(rdata) == Some(2),
        (CSYNC, [_, _, _, _, _, _, bitmap @ ..]) => is_minimal_type_bitmap(bitmap),
        // SHA-384, SHA-512 or another algorithm (RFC 8976 §2.2.4).
        (ZONEMD, [_, _, _, _, _, 1, digest @ ..]) => digest.len() == 48,
        (ZONEMD, [_, _, _, _, _, 2, digest @ ..]) => digest.len() == 64,
        (ZONEMD, [_, _, _, _, _, _, digest @ ..]) => digest.len() >= 12,
        (SVCB | HTTPS, _) => svcb::is_self_consistent(rdata),
        // Type, scheme, port, target.
        (DSYNC, [_, _, _, _, _, target @ ..]) => count_names(target) == Some(1),
        // The tag is not empty (RFC 8659 §4.1).
        (CAA, [_, tag_len, ..]) => *tag_len > 0,
        // Enterprise, type, location, media type, data.
        (DOA, _) => rdata.get(9..).and_then(split_string).is_some(),
        // Relays of unknown types are opaque (RFC 8777 §4.2.3).
        (AMTRELAY, [_, relay_type, relay @ ..]) => {
            relay_type & 0x7f > 3 || gateway_len(relay_type & 0x7f, relay) == Some(relay.len())
        }
        (CLA, _) => is_string_sequence(rdata),
        (IPN, _) => rdata.len() == 8,
        // These have the digests of DS.
        (TA | DLV, [_, _, _, digest_type, digest @ ..]) => match digest_type {
            1 => digest.len() == 20,
            2 | 3 | 5 | 6 => digest.len() == 32,
            4 => digest.len() == 48,
            _ => !digest.is_empty(),
        },
        // Too short for the patterns above, or with an invalid value in them.
        (
            WKS | X25 | KEY | ATMA | A6 | IPSECKEY | HIP | RKEY | CSYNC | ZONEMD | DSYNC | CAA | AMTRELAY
            | TA | DLV,
            _,
        ) => false,
        _ => true,
    }
}

/// Returns whether an RRset of this type may have at most one record. Excludes CNAME, SOA and DNAME, which
/// have their own UPDATE rules.
pub(crate) fn is_singleton(rtype: u16) -> bool {
    rtype == RESINFO
}

/// Splits `wire` into the content of its first character-string (RFC 1035 §3.3) and the remaining bytes.
/// Returns `None` if `wire` is empty or the string is truncated.
fn split_string(wire: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = wire.split_first()?;
    rest.split_at_checked(usize::from(*len))
}

/// Returns whether `wire` consists of one or more character-strings.
fn is_string_sequence(mut wire: &[u8]) -> bool {
    while let Some((_, rest)) = split_string(wire) {
        if rest.is_empty() {
            return true;
        }
        wire = rest;
    }
    false
}

/// Counts the uncompressed names that make up `wire`. Returns `None` if it contains anything else.
fn count_names(mut wire: &[u8]) -> Option<usize> {
    let mut count = 0;
    while !wire.is_empty() {
        wire = wire.get(wire_len(wire)?..)?;
        count += 1;
    }
    Some(count)
}

/// Returns the length of the IPSECKEY gateway or AMTRELAY relay at the start of `wire`. `gateway_type` is 0
/// (none), 1 (IPv4), 2 (IPv6) or 3 (a name). Returns `None` for other types or an invalid name.
fn gateway_len(gateway_type: u8, wire: &[u8]) -> Option<usize> {
    match gateway_type {
        0 => Some(0),
        1 => Some(4),
        2 => Some(16),
        3 => wire_len(wire),
        _ => None,
    }
}

/// Returns whether a public key meets the requirements of its algorithm (RFC 4034 appendices A.1.1 and B.1).
fn is_valid_key(algorithm: u8, key: &[u8]) -> bool {
    match algorithm {
        // RSAMD5 takes its key tag from the last three bytes.
        1 => key.len() >= 3,
        // PRIVATEDNS: a name, then the key.
        253 => wire_len(key).is_some_and(|len| len < key.len()),
        // PRIVATEOID: versions of BIND disagree about its encoding.
        254 => false,
        _ => !key.is_empty(),
    }
}

/// Returns whether the fields of a version 0 LOC record are in range (RFC 1876 §2).
fn is_valid_location(fields: &[u8]) -> bool {
    const MILLISECONDS_PER_DEGREE: u32 = 3_600_000;
    let is_within = |offset: usize, degrees: u32| {
        let angle =
            fields.get(offset..).and_then(<[u8]>::first_chunk).map(|bytes| u32::from_be_bytes(*bytes));
        angle.is_some_and(|angle| angle.abs_diff(1 << 31) <= degrees * MILLISECONDS_PER_DEGREE)
    };
    // A size of zero has no exponent.
    fields.iter().take(3).all(|size| *size == 0 || size >> 4 != 0) && is_within(3, 90) && is_within(7, 180)
}

/// Returns whether an A6 record has a zero-padded address suffix, and a prefix name unless the prefix is
/// empty (RFC 2874 §3.1.1).
fn is_valid_a6(prefix_len: u8, wire: &[u8]) -> bool {
    let Some((suffix, name)) = wire.split_at_checked(16 - usize::from(prefix_len / 8)) else { return false };
    suffix.first().is_none_or(|first| first.leading_zeros() >= u32::from(prefix_len % 8))
        && count_names(name) == Some(usize::from(prefix_len > 0))
}

/// Returns whether the IPv4 and IPv6 prefixes in an APL record fit their address family (RFC 3123 §4).
fn is_valid_apl(mut wire: &[u8]) -> bool {
    while let [high, low, prefix_len, address_len, rest @ ..] = wire {
        let address_len = address_len & 0x7f;
        let fits = match u16::from_be_bytes([*high, *low]) {
            1 => *prefix_len <= 32 && address_len <= 4,
            2 => *prefix_len <= 128 && address_len <= 16,
            _ => true,
        };
        match rest.get(usize::from(address_len)..) {
            Some(rest) if fits => wire = rest,
            _ => return false,
        }
    }
    wire.is_empty()
}

/// Returns whether no window of a type bitmap ends with a zero byte (RFC 4034 §4.1.2).
fn is_minimal_type_bitmap(mut wire: &[u8]) -> bool {
    while let [_, window @ ..] = wire {
        let Some(([.., 1..=255], rest)) = split_string(window) else { return false };
        wire = rest;
    }
    true
}
