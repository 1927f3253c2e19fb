//! The canonical form in which RRsets are signed (RFC 4034 §6), and the fingerprints that key the signature
//! cache.

use crate::dns::wire::name::Name;
use crate::dns::wire::rdata::canonicalize_rdata;
use crate::dns::zone::record::CLASS_IN;

/// Identifies one key's signature over an RRset: a hash of the owner, type, original TTL, RDATA (in any
/// order) and key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RrsetFingerprint(pub u64, pub u64);

/// Computes an RRset's fingerprint, one record at a time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RrsetHasher {
    header_hash: u64,
    sums: [u64; 2],
}

/// Two odd multipliers, so that the two halves of a fingerprint differ.
const MULTIPLIERS: [u64; 2] = [0xff51_afd7_ed55_8ccd, 0xc4ce_b9fe_1a85_ec53];

impl RrsetHasher {
    /// `owner_hash` is the owner name's [hash](crate::dns::wire::qname::QueryName::hash).
    #[inline]
    pub(crate) fn new(owner_hash: u64, rtype: u16, ttl_secs: u32) -> RrsetHasher {
        RrsetHasher {
            header_hash: owner_hash
                ^ (u64::from(rtype) << 32 | u64::from(ttl_secs)).wrapping_mul(MULTIPLIERS[0]),
            sums: [0; 2],
        }
    }

    /// Adds one record's RDATA. The order of records does not matter.
    #[inline]
    pub(crate) fn add_rdata(&mut self, rdata: &[u8]) {
        // Most records are IPv4 addresses. With the length known, the compiler eliminates the loop and the
        // copy.
        match <&[u8; 4]>::try_from(rdata) {
            Ok(address) => self.hash_rdata(address),
            Err(_) => self.hash_rdata(rdata),
        }
    }

    /// Hashes one record's RDATA and adds it to the sums, so the order of records does not matter.
    #[inline(always)]
    fn hash_rdata(&mut self, rdata: &[u8]) {
        let (words, rest) = rdata.as_chunks::<8>();
        let mut last = [0; 8];
        last[..rest.len()].copy_from_slice(rest);
        let [first, second] = MULTIPLIERS;
        let seed = rdata.len() as u64 + 1;
        let mut folded = [seed.wrapping_mul(first), seed.wrapping_mul(second)];
        let mut fold = |word: &[u8; 8]| {
            let word = u64::from_le_bytes(*word);
            folded = [mix_hash(folded[0] ^ word, first), mix_hash(folded[1] ^ word, second)];
        };
        words.iter().for_each(&mut fold);
        fold(&last);
        self.sums = [self.sums[0].wrapping_add(folded[0]), self.sums[1].wrapping_add(folded[1])];
    }

    /// Mixes in the signing key's [salt](crate::dns::dnssec::signer::SigningKey::salt), so that each key gets
    /// its own cache entry.
    #[inline]
    pub(crate) fn finish(self, salt: u64) -> RrsetFingerprint {
        let [first, second] = self.sums;
        RrsetFingerprint(
            mix_hash(self.header_hash ^ salt ^ first, MULTIPLIERS[0]),
            mix_hash(self.header_hash.rotate_left(32) ^ salt ^ second, MULTIPLIERS[1]),
        )
    }
}

/// Scrambles the bits of `hash` with one xorshift-multiply round. Not cryptographic.
#[inline]
fn mix_hash(hash: u64, multiplier: u64) -> u64 {
    let hash = (hash ^ hash >> 32).wrapping_mul(multiplier);
    hash ^ hash >> 29
}

/// Builds the data that a signature covers (RFC 4034 §3.1.8.1). `rrsig_header` is the RRSIG RDATA up to the
/// signature. `owner` is the name in the zone, including the `*` for a wildcard.
pub(crate) fn build_signed_data(
    rrsig_header: &[u8],
    owner: &Name,
    type_covered: u16,
    ttl_secs: u32,
    rdatas: &[&[u8]],
) -> Vec<u8> {
    let mut rdatas: Vec<Vec<u8>> =
        rdatas.iter().map(|rdata| canonicalize_rdata(type_covered, rdata)).collect();
    rdatas.sort_unstable();
    rdatas.dedup();
    let mut data = rrsig_header.to_vec();
    for rdata in rdatas {
        data.extend(owner.as_wire());
        data.extend(type_covered.to_be_bytes());
        data.extend(CLASS_IN.to_be_bytes());
        data.extend(ttl_secs.to_be_bytes());
        data.extend((rdata.len() as u16).to_be_bytes());
        data.extend(rdata);
    }
    data
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::zone::record::rtype;
    use proptest::prelude::*;

    const NAPTR: u16 = 35;

    #[test]
    fn canonical_form_lowercases_names_only_in_listed_types() {
        assert_eq!(canonicalize_rdata(rtype::MX, b"\0\x41\x01A\0"), b"\0\x41\x01a\0");
        assert_eq!(
            canonicalize_rdata(rtype::SRV, b"\0\x41\0\x41\0\x41\x01A\0"),
            b"\0\x41\0\x41\0\x41\x01a\0"
        );
        assert_eq!(
            canonicalize_rdata(NAPTR, b"\0\x41\0\x41\x01U\x01A\0\x01A\0"),
            b"\0\x41\0\x41\x01U\x01A\0\x01a\0"
        );
        assert_eq!(canonicalize_rdata(rtype::TXT, b"\x01A"), b"\x01A");
        assert_eq!(canonicalize_rdata(rtype::HTTPS, b"\0\x01\x01A\0"), b"\0\x01\x01A\0");
    }

    proptest! {
        /// Reordering records keeps the fingerprint; any other change alters it.
        #[test]
        fn fingerprint_depends_only_on_content(
            rdatas in prop::collection::btree_set(prop::collection::vec(any::<u8>(), 0..20), 1..6),
            (owner, ttl_secs, salt) in any::<(u64, u32, u64)>(),
        ) {
            let rdatas: Vec<_> = rdatas.into_iter().collect();
            let fingerprint = |owner, rtype, ttl_secs, salt, rdatas: &mut dyn Iterator<Item = &Vec<u8>>| {
                let mut hasher = RrsetHasher::new(owner, rtype, ttl_secs);
                rdatas.for_each(|rdata| hasher.add_rdata(rdata));
                hasher.finish(salt)
            };
            let original = fingerprint(owner, 1, ttl_secs, salt, &mut rdatas.iter());
            prop_assert_eq!(original, fingerprint(owner, 1, ttl_secs, salt, &mut rdatas.iter().rev()));
            let others = [
                fingerprint(owner ^ 1, 1, ttl_secs, salt, &mut rdatas.iter()),
                fingerprint(owner, 28, ttl_secs, salt, &mut rdatas.iter()),
                fingerprint(owner, 1, ttl_secs ^ 1, salt, &mut rdatas.iter()),
                fingerprint(owner, 1, ttl_secs, salt ^ 1, &mut rdatas.iter()),
                fingerprint(owner, 1, ttl_secs, salt, &mut rdatas.iter().skip(1)),
                fingerprint(owner, 1, ttl_secs, salt, &mut rdatas.iter().chain([&vec![7; 33]])),
            ];
            prop_assert!(others.iter().all(|other| *other != original));
        }
    }
}
