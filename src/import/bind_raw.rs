//! Decodes BIND's raw zone format (`masterfile-format raw`), which it uses for secondary zones.
//!
//! ```text
//! header   format (2), version, dump time; since version 1: flags, source serial, last transfer time    32 bits each
//! RRset    total length (32), class, type, covered type (16 each), TTL, count (32 each), owner, and the RDATA of each record
//! ```
//!
//! The owner and each RDATA are prefixed with a 16-bit length.

use std::fmt::Write;

use super::zonefile;
use steerdns_config::text::file_kind::FileKind;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::Record;

/// The IDs of the raw format, and of the map format that BIND had before 9.18.
const FORMAT_RAW: u32 = 2;
const FORMAT_MAP: u32 = 3;

const CORRUPT_MESSAGE: &str = "is in BIND's raw format, but is truncated or has an unsupported version; try converting it with \
     `named-compilezone -f raw -F text -o OUT ZONE FILE`";

/// Reads from the front of a byte slice. Integers are big-endian.
pub(super) struct BindByteReader<'a>(pub(super) &'a [u8]);

impl<'a> BindByteReader<'a> {
    pub(super) fn read_bytes(&mut self, len: usize) -> Option<&'a [u8]> {
        self.0.split_off(..len)
    }

    pub(super) fn read_u16(&mut self) -> Option<u16> {
        Some(u16::from_be_bytes(self.read_bytes(2)?.try_into().ok()?))
    }

    pub(super) fn read_u32(&mut self) -> Option<u32> {
        Some(u32::from_be_bytes(self.read_bytes(4)?.try_into().ok()?))
    }

    /// Reads a 16-bit length, then that many bytes.
    pub(super) fn read_length_prefixed(&mut self) -> Option<&'a [u8]> {
        let len = self.read_u16()?;
        self.read_bytes(len.into())
    }
}

/// Returns `None` if `bytes` is not in a binary BIND format. Fails if it is corrupt or in the `map` format,
/// with a message fragment that follows the file's path.
pub(super) fn decode_to_master_file(bytes: &[u8]) -> Option<Result<String, String>> {
    let mut reader = BindByteReader(bytes);
    match reader.read_u32()? {
        FORMAT_RAW => {
            Some(parse_records(reader).map(|records| format_records(&records)).ok_or(CORRUPT_MESSAGE.into()))
        }
        FORMAT_MAP => Some(Err(FileKind::BindMap.error_message())),
        _ => None,
    }
}

pub(super) fn format_records(records: &[Record]) -> String {
    let mut text = String::new();
    for record in records {
        let (record_type, data) = zonefile::format_record(record);
        writeln!(text, "{} {} {record_type} {data}", record.owner, record.ttl_secs)
            .expect("writing to a String cannot fail");
    }
    text
}

/// `reader` starts after the format ID. Returns `None` if the file is truncated or has an unknown version.
fn parse_records(mut reader: BindByteReader<'_>) -> Option<Vec<Record>> {
    let rest_of_header = match reader.read_u32()? {
        0 => 4,
        1 => 16,
        _ => return None,
    };
    reader.read_bytes(rest_of_header)?;
    let mut records = Vec::new();
    while !reader.0.is_empty() {
        let len = (reader.read_u32()? as usize).checked_sub(4)?;
        let mut rrset = BindByteReader(reader.read_bytes(len)?);
        let _class = rrset.read_u16()?;
        let rtype = rrset.read_u16()?;
        let _covered = rrset.read_u16()?;
        let ttl_secs = rrset.read_u32()?;
        let count = rrset.read_u32()?;
        let owner = Name::from_wire(rrset.read_length_prefixed()?)?;
        for _ in 0..count {
            records.push(Record {
                owner: owner.clone(),
                rtype,
                ttl_secs,
                rdata: rrset.read_length_prefixed()?.into(),
            });
        }
    }
    Some(records)
}
