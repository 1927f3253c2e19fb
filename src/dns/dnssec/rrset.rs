//! RRsets in canonical form (RFC 4034 §6), as they are signed; and their prints, by which signatures are found.

use crate::dns::wire::name::Name;
use crate::dns::wire::rdata::canonical;
use crate::dns::zone::record::CLASS_IN;

/// Identifies the signature of an RRset by one key: a hash of the owner, the type, the original TTL, the RDATA in any
/// order, and the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Print(pub u64, pub u64);

/// Adds up the print of an RRset, record by record.
#[derive(Clone, Copy, Debug)]
pub struct Printing {
    head: u64,
    sums: [u64; 2],
}

/// Two odd multipliers, so that both halves of a print differ.
const TIMES: [u64; 2] = [0xff51_afd7_ed55_8ccd, 0xc4ce_b9fe_1a85_ec53];

impl Printing {
    /// Begins the print of an RRset whose owner has this [hash](crate::dns::wire::lowered::Lowered::hash).
    #[inline]
    pub fn new(owner: u64, rtype: u16, ttl_s: u32) -> Printing {
        Printing {
            head: owner ^ (u64::from(rtype) << 32 | u64::from(ttl_s)).wrapping_mul(TIMES[0]),
            sums: [0; 2],
        }
    }

    /// Adds the RDATA of a record. The order of records has no effect.
    #[inline]
    pub fn add(&mut self, rdata: &[u8]) {
        // Most records are IPv4 addresses. With their length known, the compiler leaves out the loop and the copy.
        match <&[u8; 4]>::try_from(rdata) {
            Ok(address) => self.fold(address),
            Err(_) => self.fold(rdata),
        }
    }

    #[inline(always)]
    fn fold(&mut self, rdata: &[u8]) {
        let (words, rest) = rdata.as_chunks::<8>();
        let mut last = [0; 8];
        last[..rest.len()].copy_from_slice(rest);
        let [one, other] = TIMES;
        let seed = rdata.len() as u64 + 1;
        let mut folded = [seed.wrapping_mul(one), seed.wrapping_mul(other)];
        let mut fold = |word: &[u8; 8]| {
            let word = u64::from_le_bytes(*word);
            folded = [mix(folded[0] ^ word, one), mix(folded[1] ^ word, other)];
        };
        words.iter().for_each(&mut fold);
        fold(&last);
        self.sums = [self.sums[0].wrapping_add(folded[0]), self.sums[1].wrapping_add(folded[1])];
    }

    /// The print for the signature of the key with this [salt](crate::dns::dnssec::signer::Signs::salt).
    #[inline]
    pub fn of(self, salt: u64) -> Print {
        let [one, other] = self.sums;
        Print(mix(self.head ^ salt ^ one, TIMES[0]), mix(self.head.rotate_left(32) ^ salt ^ other, TIMES[1]))
    }
}

#[inline]
fn mix(hash: u64, times: u64) -> u64 {
    let hash = (hash ^ hash >> 32).wrapping_mul(times);
    hash ^ hash >> 29
}

/// The octets that a signature covers (RFC 4034 §3.1.8.1). `head` is the RRSIG's RDATA before the signature; `owner` is
/// the name in the zone: for a wildcard, the one with `*`.
pub fn signed_octets(head: &[u8], owner: &Name, covered: u16, ttl_s: u32, rdatas: &[&[u8]]) -> Vec<u8> {
    let mut rdatas: Vec<Vec<u8>> = rdatas.iter().map(|rdata| canonical(covered, rdata)).collect();
    rdatas.sort_unstable();
    rdatas.dedup();
    let mut octets = head.to_vec();
    for rdata in rdatas {
        octets.extend(owner.octets());
        octets.extend(covered.to_be_bytes());
        octets.extend(CLASS_IN.to_be_bytes());
        octets.extend(ttl_s.to_be_bytes());
        octets.extend((rdata.len() as u16).to_be_bytes());
        octets.extend(rdata);
    }
    octets
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::zone::record::rtype;
    use proptest::prelude::*;

    #[test]
    fn names_are_in_lower_case_where_the_standard_has_them() {
        assert_eq!(canonical(rtype::MX, b"\0\x41\x01A\0"), b"\0\x41\x01a\0");
        assert_eq!(canonical(rtype::SRV, b"\0\x41\0\x41\0\x41\x01A\0"), b"\0\x41\0\x41\0\x41\x01a\0");
        assert_eq!(
            canonical(rtype::NAPTR, b"\0\x41\0\x41\x01U\x01A\0\x01A\0"),
            b"\0\x41\0\x41\x01U\x01A\0\x01a\0"
        );
        assert_eq!(canonical(rtype::TXT, b"\x01A"), b"\x01A");
        assert_eq!(canonical(rtype::HTTPS, b"\0\x01\x01A\0"), b"\0\x01\x01A\0");
    }

    proptest! {
        /// The order of records leaves the print as it is; any other change makes another one.
        #[test]
        fn a_print_is_that_of_the_content(
            rdatas in prop::collection::btree_set(prop::collection::vec(any::<u8>(), 0..20), 1..6),
            (owner, ttl_s, salt) in any::<(u64, u32, u64)>(),
        ) {
            let rdatas: Vec<_> = rdatas.into_iter().collect();
            let print = |owner, rtype, ttl_s, salt, rdatas: &mut dyn Iterator<Item = &Vec<u8>>| {
                let mut printing = Printing::new(owner, rtype, ttl_s);
                rdatas.for_each(|rdata| printing.add(rdata));
                printing.of(salt)
            };
            let known = print(owner, 1, ttl_s, salt, &mut rdatas.iter());
            prop_assert_eq!(known, print(owner, 1, ttl_s, salt, &mut rdatas.iter().rev()));
            let others = [
                print(owner ^ 1, 1, ttl_s, salt, &mut rdatas.iter()),
                print(owner, 28, ttl_s, salt, &mut rdatas.iter()),
                print(owner, 1, ttl_s ^ 1, salt, &mut rdatas.iter()),
                print(owner, 1, ttl_s, salt ^ 1, &mut rdatas.iter()),
                print(owner, 1, ttl_s, salt, &mut rdatas.iter().skip(1)),
                print(owner, 1, ttl_s, salt, &mut rdatas.iter().chain([&vec![7; 33]])),
            ];
            prop_assert!(others.iter().all(|other| *other != known));
        }
    }
}
