//! Persists which nodes have been evicted, so that a restart does not evict them again.

use std::io;
use std::path::Path;

use super::{read_json, write_json};
use steerdns_core::observability::eviction::claim::{EvictionClaim, EvictionClaims, EvictionKey};

/// The file that stores the evictions of nodes that are still out of rotation.
pub const EVICTIONS_FILE: &str = "evictions.json";

/// Saves this nameserver's eviction claims: records of the hooks that have been started to disconnect clients
/// from drained or failed nodes. They keep a restarted server from running a hook again.
pub fn write_evictions(directory: &Path, claims: &EvictionClaims) -> io::Result<()> {
    write_json(directory, EVICTIONS_FILE, &claims.iter().collect::<Vec<_>>())
}

/// Reads the previous run's eviction claims: records of the hooks that have been started to disconnect
/// clients from drained or failed nodes, which must not run again. There are none if the file does not exist.
///
/// # Errors
/// Returns a message if the file is unusable.
pub fn read_evictions(directory: &Path) -> Result<EvictionClaims, String> {
    let consequence = "nodes that are out of rotation may be evicted again";
    let rows: Vec<(EvictionKey, EvictionClaim)> = read_json(directory, EVICTIONS_FILE, consequence, Ok)?;
    Ok(rows.into_iter().collect())
}
