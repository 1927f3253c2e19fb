//! BIND's raw format, in which it keeps the zones of a secondary (`masterfile-format raw`).
//!
//! ```text
//! header   format (2), version, time of the dump; from version 1 on: flags, source serial, time of the last transfer    32 bits each
//! RRset    length of all this (32), class, type, covered type (16 each), TTL, count (32 each), owner, and RDATA of each record
//! ```
//!
//! The owner and each RDATA follow a length of 16 bits.

use std::fmt::Write;

use super::master;
use crate::dns::wire::name::Name;
use crate::dns::zone::record::Record;

/// The numbers of the raw format, and of the map format that BIND had before 9.18.
const RAW: u32 = 2;
const MAP: u32 = 3;

const BROKEN: &str = "is in BIND's raw format, and cut off or of a later version: try `named-compilezone -f raw -F text -o OUT ZONE FILE`";
const IS_MAP: &str =
    "is in BIND's map format: `named-compilezone -f map -F text -o OUT ZONE FILE` makes a master file of it";

/// Octets that are read from the front. Numbers are in network order.
pub(super) struct Octets<'a>(pub(super) &'a [u8]);

impl<'a> Octets<'a> {
    pub(super) fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        self.0.split_off(..len)
    }

    pub(super) fn u16(&mut self) -> Option<u16> {
        Some(u16::from_be_bytes(self.take(2)?.try_into().ok()?))
    }

    pub(super) fn u32(&mut self) -> Option<u32> {
        Some(u32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }

    /// The octets behind a length of 16 bits.
    pub(super) fn counted(&mut self) -> Option<&'a [u8]> {
        let len = self.u16()?;
        self.take(len.into())
    }
}

/// The master file with the records of a raw file. `None`: the octets are no file of BIND's. The error is the rest of a sentence that
/// begins with the file's path.
pub(super) fn text(octets: &[u8]) -> Option<Result<String, &'static str>> {
    let mut octets = Octets(octets);
    match octets.u32()? {
        RAW => Some(records(octets).map(|records| lines(&records)).ok_or(BROKEN)),
        MAP => Some(Err(IS_MAP)),
        _ => None,
    }
}

/// Records as the lines of a master file.
pub(super) fn lines(records: &[Record]) -> String {
    let mut text = String::new();
    for record in records {
        let (kind, data) = master::spelt(record);
        writeln!(text, "{} {} {kind} {data}", record.owner, record.ttl_secs).expect("a String takes all");
    }
    text
}

fn records(mut octets: Octets<'_>) -> Option<Vec<Record>> {
    let rest_of_header = match octets.u32()? {
        0 => 4,
        1 => 16,
        _ => return None,
    };
    octets.take(rest_of_header)?;
    let mut records = Vec::new();
    while !octets.0.is_empty() {
        let len = (octets.u32()? as usize).checked_sub(4)?;
        let mut set = Octets(octets.take(len)?);
        let (_class, rtype, _covered) = (set.u16()?, set.u16()?, set.u16()?);
        let (ttl_s, count) = (set.u32()?, set.u32()?);
        let owner = Name::from_wire(set.counted()?)?;
        for _ in 0..count {
            records.push(Record {
                owner: owner.clone(),
                rtype,
                ttl_secs: ttl_s,
                rdata: set.counted()?.into(),
            });
        }
    }
    Some(records)
}
