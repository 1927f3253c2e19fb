//! The query name, lowercased and hashed while it is parsed, for use as the zone lookup key.

use super::name::{LABEL_LEN_MAX, NAME_LEN_MAX};
use super::query::{BUFFER_LEN_MIN, HEADER_LEN};

type NameWords = [u64; NAME_LEN_MAX.div_ceil(8) + 1];

/// A buffer large enough for any name, rounded up to 64-bit words.
pub(crate) type NameBuffer = [u8; size_of::<NameWords>()];

/// A lowercase query name, stored as 64-bit words with a hash: the zone lookup key.
#[derive(Clone, Debug)]
pub struct QueryName {
    /// The wire format, zero-padded to a word boundary, plus one extra word.
    words: NameWords,
    len: usize,
    labels: usize,
    hash: u64,
}

impl Default for QueryName {
    /// Creates a zero-length placeholder for a parser to overwrite. It is not the root name.
    fn default() -> QueryName {
        QueryName { words: [0; size_of::<NameWords>() / 8], len: 0, labels: 0, hash: 0 }
    }
}

impl QueryName {
    /// Parses the uncompressed name after the header and returns its end offset, which may be past the end of
    /// the packet. Returns `None` if the name is invalid.
    #[inline(always)]
    pub(super) fn parse_from_query(&mut self, packet: &[u8; BUFFER_LEN_MIN]) -> Option<usize> {
        let mut offset = HEADER_LEN;
        let mut labels = 0;
        let mut len_bits = 0;
        loop {
            if offset >= HEADER_LEN + NAME_LEN_MAX {
                return None;
            }
            let label_len = usize::from(packet[offset]);
            offset += 1 + label_len;
            if label_len == 0 {
                break;
            }
            len_bits |= label_len;
            labels += 1;
        }
        // Any length above 63 has one of the two high bits set.
        if len_bits > LABEL_LEN_MAX {
            return None;
        }
        self.len = offset - HEADER_LEN;
        self.labels = labels;
        self.hash = lowercase_and_hash(&mut self.words, &packet[HEADER_LEN..], self.len);
        Some(offset)
    }

    /// Creates a lowercase name from its uncompressed wire format.
    pub fn from_wire(bytes: &[u8]) -> QueryName {
        let mut padded = [0; NAME_LEN_MAX + 9];
        padded[..bytes.len()].copy_from_slice(bytes);
        let mut name = QueryName::default();
        name.hash = lowercase_and_hash(&mut name.words, &padded, bytes.len());
        name.len = bytes.len();
        let mut offset = 0;
        while bytes[offset] != 0 {
            offset += 1 + usize::from(bytes[offset]);
            name.labels += 1;
        }
        name
    }

    /// Returns the wildcard name directly under `parent`, a lowercase wire-format name, or `None` if it would
    /// be too long.
    pub(crate) fn wildcard_under(parent: &[u8]) -> Option<QueryName> {
        let mut bytes = [0; NAME_LEN_MAX];
        let (star, rest) = bytes.split_at_mut(2);
        star.copy_from_slice(b"\x01*");
        rest.get_mut(..parent.len())?.copy_from_slice(parent);
        Some(QueryName::from_wire(&bytes[..2 + parent.len()]))
    }

    /// Returns whether the first label is `*` (RFC 4592 §2.1.1).
    #[inline]
    pub(crate) fn is_wildcard(&self) -> bool {
        self.words[0] & 0xffff == u64::from_le_bytes(*b"\x01*\0\0\0\0\0\0")
    }

    /// Returns the length in bytes, including the root label.
    #[inline]
    pub(crate) fn wire_len(&self) -> usize {
        self.len
    }

    /// Returns the number of labels, excluding the root label.
    #[inline]
    pub(crate) fn label_count(&self) -> usize {
        self.labels
    }

    /// Returns the hash of the name. Equal names have equal hashes.
    #[inline]
    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the name's wire format as zero-padded little-endian 64-bit words, for fast comparison.
    #[inline]
    pub(crate) fn words(&self) -> &[u64] {
        &self.words[..(self.len + 7) >> 3]
    }

    #[inline]
    pub(crate) fn byte_at(&self, offset: usize) -> u8 {
        (self.words[offset / 8] >> (offset % 8 * 8)) as u8
    }

    /// Returns whether the first label is `_why`, which asks for an explanation of the answer for the rest of
    /// the name.
    #[inline]
    pub(crate) fn has_why_label(&self) -> bool {
        self.words[0] & 0xff_ffff_ffff == u64::from_le_bytes(*b"\x04_why\0\0\0")
    }

    /// Returns whether this name equals the lowercase wire-format name in `bytes`.
    pub(crate) fn equals_wire(&self, bytes: &[u8]) -> bool {
        self.len == bytes.len()
            && bytes.iter().enumerate().all(|(offset, byte)| self.byte_at(offset) == *byte)
    }

    /// Writes the wire format to `out` and returns the written bytes.
    pub(crate) fn write_to<'o>(&self, out: &'o mut NameBuffer) -> &'o [u8] {
        for (chunk, word) in out.as_chunks_mut().0.iter_mut().zip(self.words()) {
            *chunk = word.to_le_bytes();
        }
        &out[..self.len]
    }

    pub(crate) fn to_vec(&self) -> Vec<u8> {
        (0..self.len).map(|offset| self.byte_at(offset)).collect()
    }

    /// Writes the suffix that begins at byte offset `start`, which must be a label boundary, to `out`. Does
    /// not set the label count, since a suffix lookup does not need it.
    pub(crate) fn copy_suffix(&self, start: usize, out: &mut QueryName) {
        let len = self.len - start;
        let skip = start / 8;
        let shift = start % 8 * 8;
        let mut hash = HASH_SEED ^ len as u64;
        for index in 0..len.div_ceil(8) {
            let low = self.words[skip + index] >> shift;
            let high = if shift == 0 { 0 } else { self.words[skip + index + 1] << (64 - shift) };
            out.words[index] = low | high; // the words are already zero-padded
            hash = hash_word(hash, out.words[index]);
        }
        out.hash = finalize_hash(hash);
        out.len = len;
    }
}

/// Copies the first `len` bytes of `name` into `words` in lowercase, and returns their hash. `name` must be
/// at least one word longer than `len`.
#[inline(always)]
fn lowercase_and_hash(words: &mut NameWords, name: &[u8], len: usize) -> u64 {
    let mut hash = HASH_SEED ^ len as u64;
    let (chunks, _) = name.as_chunks();
    let full_words = len / 8;
    let rest = len % 8;
    for (word, chunk) in words[..full_words].iter_mut().zip(&chunks[..full_words]) {
        *word = lowercase_word(u64::from_le_bytes(*chunk));
        hash = hash_word(hash, *word);
    }
    let last = lowercase_word(u64::from_le_bytes(chunks[full_words]) & !(u64::MAX << (8 * rest)));
    words[full_words] = last;
    // `copy_suffix` reads one word past the end of the name.
    words[full_words + 1] = 0;
    finalize_hash(if rest == 0 { hash } else { hash_word(hash, last) })
}

/// Lowercases ASCII letters, eight bytes at a time. Label lengths are at most 63, so they are unchanged.
#[inline]
fn lowercase_word(word: u64) -> u64 {
    const EVERY_BYTE: u64 = 0x0101_0101_0101_0101;
    let low = word & (0x7f * EVERY_BYTE);
    let from_a = low + (0x80 - 0x41) * EVERY_BYTE;
    let above_z = low + (0x7f - 0x5a) * EVERY_BYTE;
    let upper = (from_a ^ above_z) & !word & (0x80 * EVERY_BYTE);
    word | upper >> 2
}

/// The seed of the name hash. A fixed multiply-and-fold hash is sufficient, since operators, not attackers,
/// choose the names in zones. The hash table is at most half full, so a lookup ends after a few slots.
const HASH_SEED: u64 = 0x9e37_79b9_7f4a_7c15;

/// Mixes eight more bytes into a running hash. Not cryptographic.
#[inline]
fn hash_word(hash: u64, word: u64) -> u64 {
    (hash.rotate_left(5) ^ word).wrapping_mul(0xd6e8_feb8_6659_fd93)
}

/// Mixes the high bits of a running hash into the low bits to produce the final value.
#[inline]
fn finalize_hash(hash: u64) -> u64 {
    let mixed = (hash ^ hash >> 32).wrapping_mul(0xd6e8_feb8_6659_fd93);
    mixed ^ mixed >> 29
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::wire::name::Name;
    use proptest::prelude::*;

    #[test]
    fn suffix_equals_the_same_name_parsed_directly() {
        for text in ["a.bc.def.ghij.klmno.example.com.", "x.", "abcdefg.abcdefgh.abcdefghi.a."] {
            let full_name = Name::parse(text, None).unwrap();
            let qname = QueryName::from_wire(full_name.as_wire());
            let mut offset = 0;
            let mut name = full_name.clone();
            while let Some(parent) = name.parent() {
                offset += 1 + name.labels().next().unwrap().len();
                name = parent;
                let mut suffix = QueryName::default();
                qname.copy_suffix(offset, &mut suffix);
                let expected = QueryName::from_wire(name.as_wire());
                assert_eq!((suffix.words(), suffix.hash()), (expected.words(), expected.hash()), "{name}");
            }
        }
    }

    proptest! {
        /// Uppercase and lowercase spellings are the same name.
        #[test]
        fn case_does_not_matter(label in "[a-zA-Z0-9@\\[`{-]{1,63}") {
            let upper = QueryName::from_wire(&[&[label.len() as u8], label.to_ascii_uppercase().as_bytes(), &[0]].concat());
            let lower = QueryName::from_wire(&[&[label.len() as u8], label.to_ascii_lowercase().as_bytes(), &[0]].concat());
            prop_assert_eq!(upper.words(), lower.words());
            prop_assert_eq!(upper.hash(), lower.hash());
        }
    }
}
