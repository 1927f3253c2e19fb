//! Resource records and their type numbers.

use std::hash::Hasher;

use siphasher::sip::SipHasher13;

use crate::dns::wire::name::Name;

/// A resource record of class IN, with its RDATA in uncompressed wire format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub owner: Name,
    pub rtype: u16,
    /// The TTL, in seconds; at most 2^31 - 1 (RFC 2181 §8).
    pub ttl_secs: u32,
    /// The uncompressed RDATA. Embedded names keep their original case.
    pub rdata: Box<[u8]>,
}

/// Hashes records in any order, with the same result on every machine and in every release.
pub(crate) fn digest_records(records: &[Record]) -> u64 {
    let digest = |Record { owner, rtype, ttl_secs, rdata }: &Record| {
        let mut hasher = SipHasher13::new();
        for part in [owner.as_wire(), &rtype.to_be_bytes(), &ttl_secs.to_be_bytes(), rdata] {
            hasher.write(part);
        }
        hasher.finish()
    };
    records.iter().map(digest).fold(0, u64::wrapping_add)
}

/// The class IN, the only one in zone files.
pub const CLASS_IN: u16 = 1;

/// The numbers of the record types that the code refers to.
pub mod rtype {
    pub const A: u16 = 1;
    pub const NS: u16 = 2;
    pub const CNAME: u16 = 5;
    pub const SOA: u16 = 6;
    pub const PTR: u16 = 12;
    pub const HINFO: u16 = 13;
    pub const MX: u16 = 15;
    pub const TXT: u16 = 16;
    pub const SIG: u16 = 24;
    pub const AAAA: u16 = 28;
    pub const NXT: u16 = 30;
    pub const SRV: u16 = 33;
    pub const DNAME: u16 = 39;
    pub const OPT: u16 = 41;
    pub const DS: u16 = 43;
    pub const RRSIG: u16 = 46;
    pub const NSEC: u16 = 47;
    pub const DNSKEY: u16 = 48;
    pub const NSEC3: u16 = 50;
    pub const NSEC3PARAM: u16 = 51;
    pub const CDS: u16 = 59;
    pub const CDNSKEY: u16 = 60;
    pub const ZONEMD: u16 = 63;
    pub const SVCB: u16 = 64;
    pub const HTTPS: u16 = 65;
    pub const IXFR: u16 = 251;
    pub const AXFR: u16 = 252;
    pub const ANY: u16 = 255;
}

/// Returns the TTL of a negative answer (RFC 2308 §5): the lower of the SOA's TTL and its MINIMUM field.
pub(crate) fn negative_ttl_secs(soa_ttl_secs: u32, soa_rdata: &[u8]) -> u32 {
    soa_ttl_secs.min(soa_rdata.last_chunk().map_or(0, |minimum| u32::from_be_bytes(*minimum)))
}
