//! The NSEC chain of a zone (RFC 4034 §4, RFC 4035 §3.1.3).

use std::cmp::Ordering;

use super::denial::{ChainName, DenialProof, NsecId, TypeBitmaps};
use crate::dns::wire::name::{NAME_LEN_MAX, Name};

/// The maximum length of a [`CanonicalKey`] in bytes: twice that of the longest name.
const SORT_KEY_LEN_MAX: usize = 2 * NAME_LEN_MAX;

/// A name encoded so that bytewise comparison gives canonical order (RFC 4034 §6.1): its labels from right to
/// left, each terminated by 0. Within a label, 0 and 1 are escaped as two bytes.
struct CanonicalKey {
    bytes: [u8; SORT_KEY_LEN_MAX],
    len: usize,
}

impl CanonicalKey {
    /// `name` must be lowercase.
    fn from_wire(name: &[u8]) -> CanonicalKey {
        let mut starts = [0u8; NAME_LEN_MAX / 2 + 1];
        let mut count = 0;
        let mut offset = 0;
        while let Some(&len) = name.get(offset).filter(|len| **len > 0) {
            starts[count] = offset as u8;
            count += 1;
            offset += 1 + usize::from(len);
        }
        let mut key = CanonicalKey { bytes: [0; SORT_KEY_LEN_MAX], len: 0 };
        for start in starts[..count].iter().rev().map(|start| usize::from(*start)) {
            for byte in &name[start + 1..][..usize::from(name[start])] {
                if *byte <= 1 {
                    key.push(1);
                }
                key.push(byte + u8::from(*byte <= 1));
            }
            key.push(0);
        }
        key
    }

    #[inline]
    fn push(&mut self, byte: u8) {
        self.bytes[self.len] = byte;
        self.len += 1;
    }

    fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }

    /// Returns the key of `*.<ancestor>`, where the ancestor is the first `encloser_len` bytes of this key.
    fn wildcard_key(&self, encloser_len: usize) -> CanonicalKey {
        let mut wildcard = CanonicalKey { bytes: self.bytes, len: encloser_len };
        wildcard.push(b'*');
        wildcard.push(0);
        wildcard
    }
}

pub(super) fn canonical_sort_key(name: &[u8]) -> Box<[u8]> {
    CanonicalKey::from_wire(name).as_bytes().into()
}

fn decode_key(key: &[u8]) -> Name {
    let labels = key.split_inclusive(|byte| *byte == 0);
    labels.fold(Name::root(), |parent, label| {
        let mut unescaped = Vec::with_capacity(label.len());
        let mut bytes = label[..label.len() - 1].iter();
        while let Some(&byte) = bytes.next() {
            unescaped.push(if byte == 1 { bytes.next().map_or(0, |byte| byte - 1) } else { byte });
        }
        parent.prepend_label(&unescaped).unwrap_or(parent)
    })
}

/// Returns the length in bytes of the whole labels that both keys start with: the names' closest common
/// ancestor.
fn common_labels_len(a: &[u8], b: &[u8]) -> usize {
    let prefix_len = a.iter().zip(b).take_while(|(x, y)| x == y).count();
    a[..prefix_len].iter().rposition(|byte| *byte == 0).map_or(0, |end| end + 1)
}

/// The NSEC records of a zone in canonical order, starting with the apex.
#[derive(Debug, Default)]
pub(super) struct NsecChain {
    /// The concatenated sort keys of all records.
    keys: Vec<u8>,
    ends: Vec<u32>,
    pub(super) bitmaps: TypeBitmaps,
}

impl NsecChain {
    /// Builds the chain by sorting `names` into canonical order (RFC 4034 §6.1).
    pub(super) fn new(names: Vec<ChainName<'_>>) -> NsecChain {
        let keys = names.iter().map(|entry| CanonicalKey::from_wire(entry.name).as_bytes().to_vec());
        let keys: Vec<Vec<u8>> = keys.collect();
        let mut names: Vec<_> = keys.into_iter().zip(names).collect();
        names.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        let mut chain = NsecChain::default();
        for (key, ChainName { types, ds, .. }) in names {
            chain.keys.extend(key);
            chain.ends.push(chain.keys.len() as u32);
            chain.bitmaps.push(types, ds);
        }
        chain
    }

    fn key_at(&self, index: usize) -> &[u8] {
        let start = index.checked_sub(1).map_or(0, |last| self.ends[last]);
        &self.keys[start as usize..self.ends[index] as usize]
    }

    /// Wraps around at the end of the chain.
    fn next_key(&self, index: usize) -> &[u8] {
        self.key_at((index + 1) % self.ends.len())
    }

    /// Returns the index of `key`, or `Err` with the index of its predecessor if it is absent.
    fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let (mut low, mut high) = (0, self.ends.len());
        while low < high {
            let middle = low.midpoint(high);
            match self.key_at(middle).cmp(key) {
                Ordering::Equal => return Ok(middle),
                Ordering::Less => low = middle + 1,
                Ordering::Greater => high = middle,
            }
        }
        Err(low.saturating_sub(1))
    }

    pub(super) fn owner(&self, NsecId(id): NsecId) -> Name {
        decode_key(self.key_at(id as usize))
    }

    pub(super) fn rdata(&self, NsecId(id): NsecId) -> Vec<u8> {
        let next = decode_key(self.next_key(id as usize));
        [next.as_wire(), self.bitmaps.bitmap_at(id as usize)].concat()
    }

    /// Returns the NSEC record owned by the wire-format `name`, if any.
    pub(super) fn find_matching(&self, name: &[u8]) -> Option<NsecId> {
        self.search(CanonicalKey::from_wire(name).as_bytes()).ok().map(|index| NsecId(index as u32))
    }

    /// Returns how many leading bytes of a nonexistent name's `key` belong to its closest encloser (RFC 4592
    /// §3.3.1). `previous` is the index of the record that covers it.
    fn closest_encloser_len(&self, key: &[u8], previous: usize) -> usize {
        common_labels_len(key, self.key_at(previous)).max(common_labels_len(key, self.next_key(previous)))
    }

    /// Matches the nonexistent wire-format `name` against the zone's wildcards. Returns how many of its
    /// leading bytes the `*` replaces, and the NSEC record that covers it, or `None` if the name exists or no
    /// wildcard matches.
    pub(super) fn match_wildcard(&self, name: &[u8]) -> Option<(usize, NsecId)> {
        let key = CanonicalKey::from_wire(name);
        let previous = self.search(key.as_bytes()).err()?;
        let encloser_len = self.closest_encloser_len(key.as_bytes(), previous);
        self.search(key.wildcard_key(encloser_len).as_bytes()).ok()?;
        let count_labels = |bytes: &[u8]| bytes.iter().filter(|byte| **byte == 0).count();
        let missing = count_labels(key.as_bytes()) - count_labels(&key.as_bytes()[..encloser_len]);
        let replaced = (0..missing).fold(0, |offset, _| offset + 1 + usize::from(name[offset]));
        Some((replaced, NsecId(previous as u32)))
    }

    /// Returns the NSEC records that prove that neither `name` nor a wildcard matching it exists. The proof
    /// is empty if `name` is in the chain.
    pub(super) fn prove_nxdomain(&self, name: &[u8]) -> DenialProof {
        let key = CanonicalKey::from_wire(name);
        let Err(previous) = self.search(key.as_bytes()) else { return DenialProof::default() };
        self.prove_name_and_wildcard(&key, previous)
    }

    /// Returns the records that prove NODATA for an existing name, an empty non-terminal or a wildcard match.
    pub(super) fn prove_nodata(&self, name: &[u8]) -> DenialProof {
        let key = CanonicalKey::from_wire(name);
        match self.search(key.as_bytes()) {
            Ok(matching) => DenialProof::from_ids([NsecId(matching as u32)]),
            // An empty non-terminal: the next name is below it (RFC 4592 §2.2.2).
            Err(previous) if self.next_key(previous).starts_with(key.as_bytes()) => {
                DenialProof::from_ids([NsecId(previous as u32)])
            }
            Err(previous) => self.prove_name_and_wildcard(&key, previous),
        }
    }

    /// Returns the record that covers a nonexistent name, and the one that matches or covers its wildcard.
    /// `previous` is the index of its predecessor.
    fn prove_name_and_wildcard(&self, key: &CanonicalKey, previous: usize) -> DenialProof {
        let wildcard = key.wildcard_key(self.closest_encloser_len(key.as_bytes(), previous));
        let wildcard = self.search(wildcard.as_bytes()).unwrap_or_else(|previous| previous);
        DenialProof::from_ids([previous, wildcard].map(|id| NsecId(id as u32)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// RFC 4034 §6.1.
    #[test]
    fn keys_sort_in_canonical_order() {
        let names = [
            "example.",
            "a.example.",
            "yljkjljk.a.example.",
            "z.a.example.",
            "zabc.a.example.",
            "z.example.",
            "\\001.z.example.",
            "*.z.example.",
            "\\200.z.example.",
        ];
        let names = names.map(|name| Name::parse(name, None).unwrap());
        let keys = names.iter().map(|name| CanonicalKey::from_wire(name.as_wire()).as_bytes().to_vec());
        assert!(keys.is_sorted_by(|a, b| a < b));
    }

    proptest! {
        #[test]
        fn key_round_trips_to_its_name(labels in prop::collection::vec(prop::collection::vec(0u8..4, 1..4), 0..4)) {
            let name = labels.iter().fold(Name::root(), |parent, label| parent.prepend_label(label).unwrap());
            prop_assert_eq!(decode_key(CanonicalKey::from_wire(name.as_wire()).as_bytes()), name);
        }
    }
}
