//! Persists the SOA serials of zones, so that secondaries never see them decrease after a restart.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::Path;

use super::{read_json, write_json};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::version::ZoneCheckpoint;

pub const SERIALS_FILE: &str = "serials.json";

pub fn write_serials(directory: &Path, checkpoints: &HashMap<Name, ZoneCheckpoint>) -> io::Result<()> {
    let row = |checkpoint: &ZoneCheckpoint| {
        [
            Some(checkpoint.serial.into()),
            Some(checkpoint.digest),
            checkpoint.tainted_serial.map(u64::from),
            checkpoint.assigned_unix_secs,
        ]
    };
    let sorted: BTreeMap<String, [Option<u64>; 4]> =
        checkpoints.iter().map(|(zone, checkpoint)| (zone.to_string(), row(checkpoint))).collect();
    write_json(directory, SERIALS_FILE, &sorted)
}

/// The map is empty if the file does not exist.
pub fn read_serials(directory: &Path) -> Result<HashMap<Name, ZoneCheckpoint>, String> {
    let rows: BTreeMap<String, Vec<Option<u64>>> =
        read_json(directory, SERIALS_FILE, "SOA serials will be reset", Ok)?;
    let parse_row = |(zone, row): (String, Vec<Option<u64>>)| {
        let column = |index: usize| row.get(index).copied().flatten();
        let serial = |value: Option<u64>| value.and_then(|serial| u32::try_from(serial).ok());

        let checkpoint = ZoneCheckpoint {
            serial: serial(column(0))?,
            digest: column(1)?,
            tainted_serial: serial(column(2)),
            assigned_unix_secs: column(3),
        };
        Some((Name::parse(&zone, None).ok()?, checkpoint))
    };
    Ok(rows.into_iter().filter_map(parse_row).collect())
}
