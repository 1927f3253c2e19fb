//! Name compression (RFC 1035 §4.1.4): finds the suffixes of a name that are already in the message.

use std::hash::BuildHasher;
use std::ops::Range;

use hashbrown::{DefaultHashBuilder, HashTable};

/// The highest offset that a compression pointer can hold: 14 bits.
pub(crate) const POINTER_OFFSET_MAX: usize = 0x3fff;

/// Tracks the offsets of the name suffixes in a message, to compress later names.
#[derive(Clone, Debug, Default)]
pub(crate) struct NameCompressor {
    /// The names seen so far, in lowercase unless the compressor is case-sensitive.
    keys: Vec<u8>,
    /// Each suffix as a range of `keys`, and its offset in the message.
    offsets: HashTable<(Range<usize>, u16)>,
    hasher: DefaultHashBuilder,
    /// Whether `a` and `A` differ, for messages that must preserve the case of names.
    is_case_sensitive: bool,
}

impl NameCompressor {
    /// Creates a compressor for a message in which names keep their case (RFC 5936 §3.4).
    pub(crate) fn new_case_sensitive() -> NameCompressor {
        NameCompressor { is_case_sensitive: true, ..NameCompressor::default() }
    }

    /// Appends `name` to `keys`, and returns where it starts.
    fn push_key(&mut self, name: &[u8]) -> usize {
        let start = self.keys.len();
        self.keys.extend_from_slice(name);
        if !self.is_case_sensitive {
            self.keys[start..].make_ascii_lowercase();
        }
        start
    }

    /// Records that the suffix from `start` to the end of `keys` is at `offset` in the message.
    fn insert_suffix(&mut self, start: usize, offset: usize) {
        let NameCompressor { keys, offsets, hasher, .. } = self;
        let suffix = &keys[start..];
        let entry = offsets.entry(
            hasher.hash_one(suffix),
            |(key, _)| keys[key.clone()] == *suffix,
            |(key, _)| hasher.hash_one(&keys[key.clone()]),
        );
        entry.insert((start..keys.len(), offset as u16));
    }

    /// Records that the wire-format `name`, and so each of its suffixes, appears uncompressed at `offset`.
    pub(crate) fn register_name(&mut self, name: &[u8], offset: usize) {
        let key = self.push_key(name);
        let mut label = 0;
        while name[label] != 0 {
            self.insert_suffix(key + label, offset + label);
            label += 1 + usize::from(name[label]);
        }
    }

    /// Returns the offset of a wire-format name in the message. `name` must be lowercase unless the
    /// compressor is case-sensitive.
    pub(crate) fn find_offset(&self, name: &[u8]) -> Option<u16> {
        let found = self.offsets.find(self.hasher.hash_one(name), |(key, _)| self.keys[key.clone()] == *name);
        found.map(|(_, offset)| *offset)
    }

    /// Appends a compressed name to `body`, which starts at `body_offset` in the message. Returns the
    /// position of its pointer in `body`, if it ends with one. Suffixes beyond `max_offset` are not recorded
    /// as targets for later pointers.
    pub(crate) fn write_name(
        &mut self,
        name: &[u8],
        body: &mut Vec<u8>,
        body_offset: usize,
        max_offset: usize,
    ) -> Option<usize> {
        let key = self.push_key(name);
        let mut pos = 0;
        while name[pos] != 0 {
            if let Some(offset) = self.find_offset(&self.keys[key + pos..]) {
                let pointer = body.len();
                body.extend((0xc000 | offset).to_be_bytes());
                return Some(pointer);
            }
            let offset = body_offset + body.len();
            if offset <= max_offset {
                self.insert_suffix(key + pos, offset);
            }
            let next = pos + 1 + usize::from(name[pos]);
            body.extend(&name[pos..next]);
            pos = next;
        }
        body.push(0);
        None
    }

    pub(crate) fn clear(&mut self) {
        self.keys.clear();
        self.offsets.clear();
    }
}

/// Returns the offset of the first compressible name in RDATA and the number of such names. RFC 3597 §4
/// allows compression only in the types of RFC 1035.
pub fn compressible_name_layout(rtype: u16, rdata: &[u8]) -> (usize, usize) {
    let (fixed, names) = match rtype {
        2 | 5 | 12 => (0, 1), // NS, CNAME, PTR
        15 => (2, 1),         // MX
        6 => (0, 2),          // SOA
        _ => (rdata.len(), 0),
    };
    (fixed.min(rdata.len()), names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_ends_with_pointer_to_longest_known_suffix() {
        let mut compressor = NameCompressor::default();
        let mut body = Vec::new();
        compressor.register_name(b"\x01a\x07Example\0", 12);
        assert_eq!(
            compressor.write_name(b"\x01b\x01A\x07eXample\0", &mut body, 30, POINTER_OFFSET_MAX),
            Some(2)
        );
        assert_eq!(body, b"\x01b\xc0\x0c");
        assert_eq!(
            compressor.write_name(b"\x01b\x01a\x07example\0", &mut body, 30, POINTER_OFFSET_MAX),
            Some(4)
        );
        assert_eq!(body[4..], *b"\xc0\x1e");
        assert_eq!(compressor.write_name(b"\0", &mut body, 30, POINTER_OFFSET_MAX), None);
        assert_eq!(body[6..], *b"\0");
    }

    #[test]
    fn case_sensitive_compressor_distinguishes_case() {
        let mut compressor = NameCompressor::new_case_sensitive();
        let mut body = Vec::new();
        compressor.register_name(b"\x07EXAMPLE\0", 12);
        assert_eq!(compressor.write_name(b"\x01a\x07example\0", &mut body, 30, POINTER_OFFSET_MAX), None);
        assert_eq!(compressor.write_name(b"\x01b\x07example\0", &mut body, 30, POINTER_OFFSET_MAX), Some(13));
    }

    #[test]
    fn names_beyond_max_offset_are_not_pointer_targets() {
        let mut compressor = NameCompressor::default();
        let mut body = Vec::new();
        assert_eq!(compressor.write_name(b"\x01a\0", &mut body, 100, 99), None);
        assert_eq!(compressor.write_name(b"\x01a\0", &mut body, 100, 99), None);
        assert_eq!(body, b"\x01a\0\x01a\0");
    }
}
