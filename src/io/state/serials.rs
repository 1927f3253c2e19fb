//! The SOA serials of zones: after a restart secondaries must not see them go back.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::Path;

use super::{read_json, write_json};
use crate::dns::wire::name::Name;
use crate::dns::zone::version::ZoneCheckpoint;

/// The file of SOA serials.
pub const SERIALS: &str = "serials.json";

/// Writes the serials that secondaries have seen.
pub fn write_serials(directory: &Path, marks: &HashMap<Name, ZoneCheckpoint>) -> io::Result<()> {
    let row = |mark: &ZoneCheckpoint| {
        [
            Some(mark.serial.into()),
            Some(mark.digest),
            mark.tainted_serial.map(u64::from),
            mark.assigned_unix_secs,
        ]
    };
    let sorted: BTreeMap<String, [Option<u64>; 4]> =
        marks.iter().map(|(zone, mark)| (zone.to_string(), row(mark))).collect();
    write_json(directory, SERIALS, &sorted)
}

/// Reads the serials; none if there is no file.
///
/// # Errors
/// Why the file is unusable, in a sentence.
pub fn read_serials(directory: &Path) -> Result<HashMap<Name, ZoneCheckpoint>, String> {
    let read: BTreeMap<String, Vec<Option<u64>>> = read_json(directory, SERIALS, "serials begin anew", Ok)?;
    let mark = |(zone, row): (String, Vec<Option<u64>>)| {
        let at = |at: usize| row.get(at).copied().flatten();
        let serial = |at: Option<u64>| at.and_then(|serial| u32::try_from(serial).ok());
        let (spent, given_unix_s) = (serial(at(2)), at(3));
        let mark = ZoneCheckpoint {
            serial: serial(at(0))?,
            digest: at(1)?,
            tainted_serial: spent,
            assigned_unix_secs: given_unix_s,
        };
        Some((Name::parse(&zone, None).ok()?, mark))
    };
    Ok(read.into_iter().filter_map(mark).collect())
}
