//! Persists which nodes have been evicted, so that a restart does not evict them again, and which machines
//! may still need an eviction.

use std::path::Path;
use std::{fs, io};

use super::{read_json, write_json};
use steerdns_core::observability::eviction::claim::{EvictionClaim, EvictionClaims, EvictionKey};
use steerdns_core::observability::eviction::manager::machines::StoredMachines;

pub const EVICTIONS_FILE: &str = "evictions.json";
pub const EVICTION_MACHINES_FILE: &str = "eviction-machines.json";

/// Deletes the file if it cannot be replaced, as on a full disk. An outdated claim would make the next run skip an
/// eviction, whereas a missing one only repeats it.
pub fn write_evictions(directory: &Path, claims: &EvictionClaims) -> io::Result<()> {
    write_json(directory, EVICTIONS_FILE, &claims.iter().collect::<Vec<_>>())
        .inspect_err(|_| _ = fs::remove_file(directory.join(EVICTIONS_FILE)))
}

/// There are no claims if the file does not exist.
pub fn read_evictions(directory: &Path) -> Result<EvictionClaims, String> {
    let consequence = "nodes that are out of rotation may be evicted again";
    let rows: Vec<(EvictionKey, EvictionClaim)> = read_json(directory, EVICTIONS_FILE, consequence, Ok)?;
    Ok(rows.into_iter().collect())
}

pub fn write_eviction_machines(directory: &Path, machines: &StoredMachines) -> io::Result<()> {
    write_json(directory, EVICTION_MACHINES_FILE, machines)
}

pub fn read_eviction_machines(directory: &Path) -> Result<StoredMachines, String> {
    read_json(directory, EVICTION_MACHINES_FILE, "nodes that just left an inventory will not be evicted", Ok)
}
