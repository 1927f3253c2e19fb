//! Parses UPDATE messages (RFC 2136) into their zone, prerequisites and changes.

use super::edns::OPT;
use super::name::Name;
use super::query::HEADER_LEN;
use super::rdata::decompress_rdata;

pub(crate) const OPCODE: u8 = 5;
/// The maximum number of records in an UPDATE, including OPT and TSIG: as many as fit in the largest message.
pub(crate) const RECORDS_MAX: u32 = 65_535 / 11;

/// Classes with a special meaning in an UPDATE (RFC 2136 §2.4, §2.5).
pub(crate) mod class {
    pub(crate) const IN: u16 = 1;
    pub(crate) const NONE: u16 = 254;
    pub(crate) const ANY: u16 = 255;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateMessage {
    /// The apex of the zone.
    pub zone: Name,
    /// The prerequisite section.
    pub prerequisites: Vec<UpdateRecord>,
    /// The update section.
    pub changes: Vec<UpdateRecord>,
}

/// A record in an UPDATE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateRecord {
    pub owner: Name,
    /// The type; ANY means all types.
    pub rtype: u16,
    /// The class, which selects the kind of check or change; see [`class`].
    pub class: u16,
    pub ttl_secs: u32,
    /// The RDATA, uncompressed.
    pub rdata: Box<[u8]>,
}

impl UpdateMessage {
    /// Parses a message whose opcode is UPDATE. Returns `None` if it is malformed (FORMERR).
    pub fn parse(message: &[u8]) -> Option<UpdateMessage> {
        let count = |offset: usize| Some(u16::from_be_bytes(*message.get(offset..)?.first_chunk()?));
        let [zones, prerequisites, changes] = [count(4)?, count(6)?, count(8)?];
        if zones != 1 || u32::from(prerequisites) + u32::from(changes) > RECORDS_MAX {
            return None;
        }
        let mut offset = HEADER_LEN;
        let zone = Name::from_message(message, &mut offset)?;
        // RFC 2136 §3.1.1: ZTYPE is SOA.
        let (&[_, 6, 0, 1], _) = message.get(offset..)?.split_first_chunk()? else { return None };
        offset += 4;
        let mut section =
            |count| (0..count).map(|_| UpdateRecord::parse(message, &mut offset)).collect::<Option<_>>();
        Some(UpdateMessage { zone, prerequisites: section(prerequisites)?, changes: section(changes)? })
    }
}

impl UpdateRecord {
    /// Parses the record at `offset` and advances past it.
    fn parse(message: &[u8], offset: &mut usize) -> Option<UpdateRecord> {
        let owner = Name::from_message(message, offset)?;
        let fixed = message.get(*offset..)?.first_chunk::<10>()?;
        let &[t0, t1, c0, c1, s0, s1, s2, s3, l0, l1] = fixed;
        let len = usize::from(u16::from_be_bytes([l0, l1]));
        let rtype = u16::from_be_bytes([t0, t1]);
        let start = *offset + fixed.len();
        *offset = start + len;
        let rdata = decompress_rdata(message, rtype, start..*offset)?;
        Some(UpdateRecord {
            owner,
            rtype,
            class: u16::from_be_bytes([c0, c1]),
            ttl_secs: u32::from_be_bytes([s0, s1, s2, s3]),
            rdata,
        })
    }

    /// Returns whether the type is a meta-type, which cannot appear in a zone (RFC 2136 §3.4.1.2).
    pub(crate) fn is_meta(&self) -> bool {
        matches!(self.rtype, 0 | OPT | 249..=255)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// An UPDATE for `example.` that adds a TXT record at a subdomain, with a compressed owner.
    const ADD_TXT: &[u8] = b"\xab\xcd\x28\0\0\x01\0\0\0\x01\0\0\x07example\0\0\x06\0\x01\
                          \x01a\xc0\x0c\0\x10\0\x01\0\0\0\x78\0\x02\x01x";

    #[test]
    fn record_owner_is_decompressed() {
        let update = UpdateMessage::parse(ADD_TXT).unwrap();
        assert_eq!((update.zone.to_string(), update.prerequisites.len()), ("example.".into(), 0));
        let UpdateRecord { owner, rtype, class, ttl_secs, rdata } = &update.changes[0];
        assert_eq!((owner.to_string(), *rtype, *class, *ttl_secs), ("a.example.".into(), 16, class::IN, 120));
        assert_eq!(**rdata, *b"\x01x");
        assert!((0..ADD_TXT.len()).all(|len| UpdateMessage::parse(&ADD_TXT[..len]).is_none()));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(
            bytes in prop::collection::vec(any::<u8>(), 0..200),
            offset in 0..ADD_TXT.len(),
            byte in any::<u8>(),
        ) {
            let _ = UpdateMessage::parse(&bytes);
            let mut corrupted = ADD_TXT.to_vec();
            corrupted[offset] = byte;
            let _ = UpdateMessage::parse(&corrupted);
        }
    }
}
