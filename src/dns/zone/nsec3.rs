//! The NSEC3 chain of a zone (RFC 5155), without salt, iterations and opt-out, as RFC 9276 wants it.

use sha1::{Digest as _, Sha1};

use super::denial::{Denied, LinkId, Links, Proofs};
use crate::dns::wire::name::Name;

/// Octets of a hash.
const HASH: usize = 20;

type Hash = [u8; HASH];

pub(super) fn hash(name: &[u8]) -> Hash {
    Sha1::digest(name).into()
}

/// A name without its first label; `None` for the root.
fn parent(name: &[u8]) -> Option<&[u8]> {
    let len = usize::from(*name.first()?);
    if len == 0 { None } else { name.get(1 + len..) }
}

/// The wildcard below a name.
fn wildcard_of(name: &[u8]) -> Vec<u8> {
    [b"\x01*", name].concat()
}

/// A hash as the label of an owner: Base32 with the extended hex alphabet, without padding (RFC 4648 §7).
fn label(hash: &Hash) -> [u8; 32] {
    const ALPHABET: &[u8; 32] = b"0123456789abcdefghijklmnopqrstuv";
    let mut label = [0; 32];
    for (five, eight) in hash.chunks_exact(5).zip(label.chunks_exact_mut(8)) {
        let bits = five.iter().fold(0u64, |bits, octet| bits << 8 | u64::from(*octet));
        for (at, letter) in eight.iter_mut().enumerate() {
            *letter = ALPHABET[(bits >> (35 - 5 * at)) as usize & 31];
        }
    }
    label
}

/// The owner of the NSEC3 record for a hash.
pub(super) fn owner(origin: &Name, hash: &Hash) -> Name {
    origin.below(&label(hash)).unwrap_or_else(|| origin.clone())
}

/// The RDATA of an NSEC3 record with these type bitmaps: SHA-1, no flags, no iterations, no salt.
pub(super) fn rdata(next: &Hash, types: &[u8]) -> Vec<u8> {
    [&[1, 0, 0, 0, 0, HASH as u8][..], next, types].concat()
}

/// Where the type bitmaps begin in [`rdata`].
pub(super) const BITMAPS_AT: usize = 6 + HASH;

/// The NSEC3 records of a zone, in the order of their hashes.
#[derive(Debug)]
pub(super) struct HashedChain {
    origin: Name,
    hashes: Vec<Hash>,
    pub(super) links: Links,
}

impl HashedChain {
    pub(super) fn new(origin: Name, names: Vec<Denied<'_>>) -> HashedChain {
        let mut names: Vec<_> =
            names.into_iter().map(|denied| (hash(denied.name.octets()), denied)).collect();
        names.sort_unstable_by_key(|(hash, _)| *hash);
        let mut chain =
            HashedChain { origin, hashes: Vec::with_capacity(names.len()), links: Links::default() };
        for (hash, Denied { types, ds, .. }) in names {
            chain.hashes.push(hash);
            chain.links.push(types, ds);
        }
        chain
    }

    pub(super) fn owner(&self, LinkId(link): LinkId) -> Name {
        owner(&self.origin, &self.hashes[link as usize])
    }

    pub(super) fn rdata(&self, LinkId(link): LinkId) -> Vec<u8> {
        let next = &self.hashes[(link as usize + 1) % self.hashes.len()];
        rdata(next, self.links.types(link as usize))
    }

    pub(super) fn link(&self, name: &[u8]) -> Option<LinkId> {
        self.hashes.binary_search(&hash(name)).ok().map(|at| LinkId(at as u32))
    }

    /// The link that covers the hash of a missing name.
    fn cover(&self, name: &[u8]) -> LinkId {
        let hash = hash(name);
        let next = self.hashes.partition_point(|known| *known <= hash);
        LinkId(next.checked_sub(1).unwrap_or(self.hashes.len() - 1) as u32)
    }

    /// The closest encloser of a missing name, its link, and the next closer name (RFC 5155 §1.3).
    fn encloser<'n>(&self, name: &'n [u8]) -> Option<(&'n [u8], LinkId, &'n [u8])> {
        let mut next = name;
        loop {
            let above = parent(next)?;
            if let Some(link) = self.link(above) {
                return Some((above, link, next));
            }
            next = above;
        }
    }

    pub(super) fn wildcard(&self, name: &[u8]) -> Option<(usize, LinkId)> {
        if self.link(name).is_some() {
            return None;
        }
        let (above, _, next) = self.encloser(name)?;
        self.link(&wildcard_of(above))?;
        Some((name.len() - above.len(), self.cover(next)))
    }

    pub(super) fn denies(&self, name: &[u8]) -> Proofs {
        let Some((above, link, next)) = self.encloser(name) else { return Proofs::default() };
        let wildcard = wildcard_of(above);
        let wildcard = self.link(&wildcard).unwrap_or_else(|| self.cover(&wildcard));
        Proofs::of([link, self.cover(next), wildcard])
    }

    pub(super) fn lacks(&self, name: &[u8]) -> Proofs {
        match self.link(name) {
            Some(own) => Proofs::of([own]),
            None => self.denies(name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 4648 §10: `foobar` and its beginnings, here padded by zeros.
    #[test]
    fn a_label_is_in_base32() {
        let mut hash = [0; HASH];
        hash[..5].copy_from_slice(b"fooba");
        assert_eq!(label(&hash)[..8], *b"cpnmuoj1");
    }
}
