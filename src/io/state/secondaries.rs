//! Persists which secondaries follow this fleet member, so that it still reports them if they lag after a restart.

use std::io;
use std::net::SocketAddr;
use std::path::Path;

use super::{read_json, write_json};
use steerdns_core::authority::export::secondaries::OwnSecondaries;
use steerdns_core::dns::wire::name::Name;

pub const SECONDARIES_FILE: &str = "secondaries.json";

pub fn write_secondaries(directory: &Path, own: &OwnSecondaries) -> io::Result<()> {
    let rows: Vec<(String, SocketAddr)> =
        own.iter().map(|(zone, address)| (zone.to_string(), *address)).collect();
    write_json(directory, SECONDARIES_FILE, &rows)
}

/// The set is empty if the file does not exist.
pub fn read_secondaries(directory: &Path) -> Result<OwnSecondaries, String> {
    let rows: Vec<(String, SocketAddr)> =
        read_json(directory, SECONDARIES_FILE, "secondaries will be monitored from their next transfer", Ok)?;
    Ok(rows
        .into_iter()
        .filter_map(|(zone, address)| Some((Name::parse(&zone, None).ok()?, address)))
        .collect())
}
