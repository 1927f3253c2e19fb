//! Decodes the values of an .mmdb file with the maxminddb crate, without the file's search tree.
//!
//! The crate needs a whole database in memory, and finds values only by address. The tree is three quarters of
//! a City database, so the crate gets a smaller database instead: one section of the file behind a tree of 256
//! networks. The network `n.0.0.0/8` points to the `n`th value to decode.

use std::io;
use std::net::IpAddr;
use std::ops::Range;

use maxminddb::{MaxMindDbError, Metadata, Reader};

use super::location::GeoLocation;
use super::mmdb_file::{RandomAccessFile, format_error};
use super::mmdb_tree::SEPARATOR_BYTES;
use super::record::GeoRecord;
use super::subdivisions::SubdivisionNames;

/// The bytes that precede the metadata.
const METADATA_MARKER: &[u8] = b"\xab\xcd\xefMaxMind.com";
/// The maximum size of the metadata, including the marker.
const METADATA_BYTES_MAX: u64 = 128 << 10;

/// Number of nodes in the small tree. The children of node `n` are `2n + 1` and `2n + 2`.
const NODE_COUNT: usize = 255;
const TREE_BYTES: usize = NODE_COUNT * 8;
/// The metadata that describes the small tree: IPv4, [`NODE_COUNT`] nodes, and records of 32 bits.
const SMALL_METADATA: &[u8] = b"\xe9\
    \x5bbinary_format_major_version\xa1\x02\
    \x5bbinary_format_minor_version\xa0\
    \x4bbuild_epoch\x00\x02\
    \x4ddatabase_type\x40\
    \x4bdescription\xe0\
    \x4aip_version\xa1\x04\
    \x49languages\x00\x04\
    \x4anode_count\xc1\xff\
    \x4brecord_size\xa1\x20";

/// Returns a file's metadata, and the offset at which its data section ends.
pub(super) fn read_metadata(file: &dyn RandomAccessFile) -> io::Result<(Metadata, u64)> {
    let start = file.size_bytes().saturating_sub(METADATA_BYTES_MAX);
    let mut tail = vec![0; (file.size_bytes() - start) as usize];
    file.read_exact_at(&mut tail, start)?;
    let position = tail.windows(METADATA_MARKER.len()).rposition(|window| window == METADATA_MARKER);
    let position = position.ok_or_else(|| format_error("the file has no MaxMind DB metadata"))?;
    let range = (position + METADATA_MARKER.len()) as u64..tail.len() as u64;
    let mut section = ValueSection::read(&tail, range)?;
    let decoded = section.open(&[0]).and_then(|reader| reader.lookup(address_of(0))?.decode::<Metadata>());
    let metadata = decoded.map_err(|error| decode_error("the metadata", error))?;
    let metadata = metadata.filter(|metadata| metadata.build_time().is_ok());
    Ok((metadata.ok_or_else(|| format_error("the build time is invalid"))?, start + position as u64))
}

/// The data section or the metadata of a file, as a database of its own.
pub(super) struct ValueSection {
    database: Vec<u8>,
}

impl ValueSection {
    pub(super) fn read(file: &dyn RandomAccessFile, range: Range<u64>) -> io::Result<ValueSection> {
        let start = TREE_BYTES + SEPARATOR_BYTES as usize;
        let len = usize::try_from(range.end - range.start).map_err(|_| io::ErrorKind::OutOfMemory)?;
        let mut database = Vec::new();
        database
            .try_reserve_exact(len.saturating_add(start + METADATA_MARKER.len() + SMALL_METADATA.len()))?;
        database.extend((1..NODE_COUNT as u32).flat_map(u32::to_be_bytes));
        database.resize(start + len, 0);
        file.read_exact_at(&mut database[start..], range.start)?;
        database.extend([METADATA_MARKER, SMALL_METADATA].concat());
        Ok(ValueSection { database })
    }

    /// Decodes the records at `offsets` of this section.
    pub(super) fn decode_locations(
        &mut self,
        offsets: &[u32],
        names: &SubdivisionNames,
    ) -> io::Result<Vec<GeoLocation>> {
        let mut locations = Vec::with_capacity(offsets.len());
        for batch in offsets.chunks(NODE_COUNT + 1) {
            let reader = self.open(batch).map_err(io::Error::other)?;
            for (index, offset) in batch.iter().enumerate() {
                match reader.lookup(address_of(index)).and_then(|found| found.decode::<GeoRecord>()) {
                    Ok(Some(ref record)) => locations.push(record.to_location(names)),
                    Ok(None) => return Err(format_error("the data section is too large")),
                    Err(error) => return Err(decode_error(&format!("the record at offset {offset}"), error)),
                }
            }
        }
        Ok(locations)
    }

    /// Returns a reader that finds the value at each of up to 256 `offsets` under [`address_of`] its index.
    fn open(&mut self, offsets: &[u32]) -> Result<Reader<&[u8]>, MaxMindDbError> {
        let (leaves, _) = self.database[(NODE_COUNT - 1) * 4..TREE_BYTES].as_chunks_mut();
        let no_data = NODE_COUNT as u32;
        for (leaf, offset) in leaves.iter_mut().zip(offsets) {
            *leaf = offset.checked_add(no_data + SEPARATOR_BYTES).unwrap_or(no_data).to_be_bytes();
        }
        Reader::from_source(&self.database[..])
    }
}

fn address_of(index: usize) -> IpAddr {
    IpAddr::from([index as u8, 0, 0, 0])
}

/// Describes `error` without its offset, which refers to the small database.
#[cold]
fn decode_error(subject: &str, error: MaxMindDbError) -> io::Error {
    let cause = match error {
        MaxMindDbError::InvalidDatabase { message, .. }
        | MaxMindDbError::Decoding { message, .. }
        | MaxMindDbError::ResourceLimit { message, .. } => message,
        other => other.to_string(),
    };
    io::Error::new(io::ErrorKind::InvalidData, format!("cannot decode {subject} ({cause})"))
}
