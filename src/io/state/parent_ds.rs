//! Persists what validators may hold of the DS records of signed zones. Validators would reject such a zone if it
//! were served unsigned or without its old key, even after a restart.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{read_json, write_json};
use steerdns_core::dns::dnssec::rollover::CachedDs;
use steerdns_core::dns::wire::name::Name;

/// For each zone, the time in Unix seconds until which resolvers may cache its DS records, or `None` if the
/// parent zone still publishes them.
pub type ParentDsExpiry = BTreeMap<Name, Option<u64>>;

pub(super) const PARENT_DS_FILE: &str = "trusted.json";
pub(super) const CACHED_DS_FILE: &str = "ds-ttls.json";

pub fn write_parent_ds(directory: &Path, zones: &ParentDsExpiry) -> io::Result<()> {
    write_by_zone(directory, PARENT_DS_FILE, zones)
}

/// The map is empty if the file does not exist.
pub fn read_parent_ds(directory: &Path) -> Result<ParentDsExpiry, String> {
    read_by_zone(directory, PARENT_DS_FILE, "parent zones will be queried again for DS records")
}

pub fn write_cached_ds(directory: &Path, zones: &BTreeMap<Name, CachedDs>) -> io::Result<()> {
    write_by_zone(directory, CACHED_DS_FILE, zones)
}

/// The map is empty if the file does not exist.
pub fn read_cached_ds(directory: &Path) -> Result<BTreeMap<Name, CachedDs>, String> {
    read_by_zone(directory, CACHED_DS_FILE, "a key rollover in progress may take a day longer")
}

fn write_by_zone<T: Serialize>(directory: &Path, file: &str, zones: &BTreeMap<Name, T>) -> io::Result<()> {
    let zones: BTreeMap<String, &T> = zones.iter().map(|(name, value)| (name.to_string(), value)).collect();
    write_json(directory, file, &zones)
}

fn read_by_zone<T: DeserializeOwned>(
    directory: &Path,
    file: &str,
    consequence: &str,
) -> Result<BTreeMap<Name, T>, String> {
    let zones: BTreeMap<String, T> = read_json(directory, file, consequence, Ok)?;
    Ok(zones.into_iter().filter_map(|(name, value)| Some((Name::parse(&name, None).ok()?, value))).collect())
}
