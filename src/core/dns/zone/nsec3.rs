//! The NSEC3 chain of a zone (RFC 5155), without salt, extra iterations or opt-out, as RFC 9276 recommends.

use sha1::{Digest as _, Sha1};

use super::denial::{ChainName, DenialProof, NsecId, TypeBitmaps};
use crate::dns::wire::name::Name;

const HASH_LEN: usize = 20;

type Nsec3Hash = [u8; HASH_LEN];

/// Computes the NSEC3 hash of a canonical wire-format name: SHA-1 with no salt and no extra iterations.
pub(super) fn hash_name(name: &[u8]) -> Nsec3Hash {
    Sha1::digest(name).into()
}

/// Returns a wire-format name without its first label, or `None` for the root.
fn parent_name(name: &[u8]) -> Option<&[u8]> {
    let len = usize::from(*name.first()?);
    if len == 0 { None } else { name.get(1 + len..) }
}

/// Returns the wildcard directly under a wire-format name.
fn wildcard_under(name: &[u8]) -> Vec<u8> {
    [b"\x01*", name].concat()
}

/// Encodes an NSEC3 hash as the first label of its record's owner name: Base32 with the extended hex alphabet
/// and no padding (RFC 4648 §7).
fn encode_label(hash: &Nsec3Hash) -> [u8; 32] {
    let mut label = [0; 32];
    data_encoding::BASE32_DNSSEC.encode_mut(hash, &mut label);
    label
}

/// Returns the owner of the NSEC3 record for a hash.
pub(super) fn hashed_owner(origin: &Name, hash: &Nsec3Hash) -> Name {
    origin.prepend_label(&encode_label(hash)).unwrap_or_else(|| origin.clone())
}

/// Builds NSEC3 RDATA with the given type bitmaps: SHA-1, no flags, no iterations and no salt.
pub(super) fn build_rdata(next: &Nsec3Hash, types: &[u8]) -> Vec<u8> {
    [&[1, 0, 0, 0, 0, HASH_LEN as u8][..], next, types].concat()
}

/// The offset of the type bitmaps in the result of [`build_rdata`].
pub(super) const BITMAPS_OFFSET: usize = 6 + HASH_LEN;

/// The NSEC3 records of a zone, in hash order.
#[derive(Debug)]
pub(super) struct Nsec3Chain {
    origin: Name,
    hashes: Vec<Nsec3Hash>,
    pub(super) bitmaps: TypeBitmaps,
}

impl Nsec3Chain {
    /// Builds the chain of the zone `origin` by hashing `names` and sorting them by hash.
    pub(super) fn new(origin: Name, names: Vec<ChainName<'_>>) -> Nsec3Chain {
        let mut names: Vec<_> = names.into_iter().map(|entry| (hash_name(entry.name), entry)).collect();
        names.sort_unstable_by_key(|(hash, _)| *hash);
        let mut chain =
            Nsec3Chain { origin, hashes: Vec::with_capacity(names.len()), bitmaps: TypeBitmaps::default() };
        for (hash, ChainName { types, ds, .. }) in names {
            chain.hashes.push(hash);
            chain.bitmaps.push(types, ds);
        }
        chain
    }

    /// Returns the owner name of an NSEC3 record: its hash as a label under the origin.
    pub(super) fn owner(&self, NsecId(id): NsecId) -> Name {
        hashed_owner(&self.origin, &self.hashes[id as usize])
    }

    /// Builds the RDATA of an NSEC3 record. The last record's next hash wraps around to the first.
    pub(super) fn rdata(&self, NsecId(id): NsecId) -> Vec<u8> {
        let next = &self.hashes[(id as usize + 1) % self.hashes.len()];
        build_rdata(next, self.bitmaps.bitmap_at(id as usize))
    }

    /// Returns the NSEC3 record whose hash is that of the wire-format `name`, if any.
    pub(super) fn find_matching(&self, name: &[u8]) -> Option<NsecId> {
        self.hashes.binary_search(&hash_name(name)).ok().map(|index| NsecId(index as u32))
    }

    /// Returns the record that covers the hash of a nonexistent name.
    fn find_covering(&self, name: &[u8]) -> NsecId {
        let hash = hash_name(name);
        let next = self.hashes.partition_point(|existing| *existing <= hash);
        NsecId(next.checked_sub(1).unwrap_or(self.hashes.len() - 1) as u32)
    }

    /// Returns the closest encloser of a nonexistent name, its record, and the next closer name
    /// (RFC 5155 §1.3).
    fn closest_encloser<'n>(&self, name: &'n [u8]) -> Option<(&'n [u8], NsecId, &'n [u8])> {
        let mut next_closer = name;
        loop {
            let encloser = parent_name(next_closer)?;
            if let Some(id) = self.find_matching(encloser) {
                return Some((encloser, id, next_closer));
            }
            next_closer = encloser;
        }
    }

    /// Returns how many leading bytes of a nonexistent name a wildcard replaces, and the record that covers
    /// the next closer name.
    pub(super) fn match_wildcard(&self, name: &[u8]) -> Option<(usize, NsecId)> {
        if self.find_matching(name).is_some() {
            return None;
        }
        let (encloser, _, next_closer) = self.closest_encloser(name)?;
        self.find_matching(&wildcard_under(encloser))?;
        Some((name.len() - encloser.len(), self.find_covering(next_closer)))
    }

    /// Returns the closest encloser proof for `name`, and the record that matches or covers the wildcard. The
    /// proof is empty if no closest encloser is found.
    pub(super) fn prove_nxdomain(&self, name: &[u8]) -> DenialProof {
        let Some((encloser, id, next_closer)) = self.closest_encloser(name) else {
            return DenialProof::default();
        };
        let wildcard = wildcard_under(encloser);
        let wildcard = self.find_matching(&wildcard).unwrap_or_else(|| self.find_covering(&wildcard));
        DenialProof::from_ids([id, self.find_covering(next_closer), wildcard])
    }

    /// Returns the record that matches `name`, or else the proof for a wildcard match (RFC 5155 §7.2.5).
    pub(super) fn prove_nodata(&self, name: &[u8]) -> DenialProof {
        match self.find_matching(name) {
            Some(matching) => DenialProof::from_ids([matching]),
            None => self.prove_nxdomain(name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 4648 §10: the test vector `fooba`, padded with zeros.
    #[test]
    fn label_is_base32hex() {
        let mut hash = [0; HASH_LEN];
        hash[..5].copy_from_slice(b"fooba");
        assert_eq!(encode_label(&hash)[..8], *b"cpnmuoj1");
    }
}
