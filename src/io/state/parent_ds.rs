//! Persists which zones have DS records that validators may hold. Validators would reject these zones if they
//! were served unsigned, even after a restart.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use super::{read_json, write_json};
use steerdns_core::dns::wire::name::Name;

/// For each zone, the time in Unix seconds until which resolvers may cache its DS records, or `None` if the
/// parent zone still publishes them.
pub type ParentDsExpiry = BTreeMap<Name, Option<u64>>;

pub(super) const PARENT_DS_FILE: &str = "trusted.json";

pub fn write_parent_ds(directory: &Path, zones: &ParentDsExpiry) -> io::Result<()> {
    let zones: BTreeMap<String, Option<u64>> =
        zones.iter().map(|(name, until)| (name.to_string(), *until)).collect();
    write_json(directory, PARENT_DS_FILE, &zones)
}

/// The map is empty if the file does not exist.
pub fn read_parent_ds(directory: &Path) -> Result<ParentDsExpiry, String> {
    let zones: BTreeMap<String, Option<u64>> =
        read_json(directory, PARENT_DS_FILE, "parent zones will be queried again for DS records", Ok)?;
    Ok(zones.into_iter().filter_map(|(name, until)| Some((Name::parse(&name, None).ok()?, until))).collect())
}
