//! The *record table* of a database, which holds the location of each of its records. A record can point
//! anywhere in the data section, so decoding one needs all of it. With the table, a lookup needs only one path
//! of the search tree.
//!
//! The entries have a fixed size, and are sorted by offset: the record's offset, its location as in
//! [`location_codec`](super::location_codec), and padding.

use std::cmp::Ordering;
use std::io;

use super::codec::{BinaryReader, BinaryWriter};
use super::location::GeoLocation;
use super::location_codec::{LOCATION_BYTES_MAX, decode_location, encode_location};
use super::mmdb_file::{RandomAccessFile, format_error};

const ENTRY_BYTES: usize = size_of::<u32>() + LOCATION_BYTES_MAX;

/// Builds the table from each record's offset and its index into `locations`.
pub(super) fn encode_record_table(mut records: Vec<(u32, u32)>, locations: &[GeoLocation]) -> Vec<u8> {
    records.sort_unstable();
    let mut table = Vec::with_capacity(records.len() * ENTRY_BYTES);
    BinaryWriter::stream(&mut |chunk| table.extend_from_slice(chunk), |writer| {
        for (offset, location_id) in records {
            writer.write_u32(offset);
            writer.write_padded(LOCATION_BYTES_MAX, |writer| {
                encode_location(&locations[location_id as usize], writer);
            });
        }
    });
    table
}

/// Returns the location of the record at `offset`.
pub(super) fn find_record(table: &dyn RandomAccessFile, offset: u32) -> io::Result<GeoLocation> {
    let mismatch = || format_error("the search tree points to a record that was not loaded");
    let (mut low, mut high) = (0, table.size_bytes() / ENTRY_BYTES as u64);
    while low < high {
        let middle = low.midpoint(high);
        let mut entry = [0; ENTRY_BYTES];
        table.read_exact_at(&mut entry, middle * ENTRY_BYTES as u64)?;
        let reader = &mut BinaryReader(&entry);
        match reader.read_u32().cmp(&Some(offset)) {
            Ordering::Less => low = middle + 1,
            Ordering::Greater => high = middle,
            Ordering::Equal => return decode_location(reader).ok_or_else(mismatch),
        }
    }
    Err(mismatch())
}
