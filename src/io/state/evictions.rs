//! Persists which nodes have been evicted, so that a restart does not evict them again.

use std::io;
use std::path::Path;

use super::{read_json, write_json};
use steerdns_core::observability::eviction::claim::{EvictionClaim, EvictionClaims, EvictionKey};

pub const EVICTIONS_FILE: &str = "evictions.json";

pub fn write_evictions(directory: &Path, claims: &EvictionClaims) -> io::Result<()> {
    write_json(directory, EVICTIONS_FILE, &claims.iter().collect::<Vec<_>>())
}

/// There are no claims if the file does not exist.
pub fn read_evictions(directory: &Path) -> Result<EvictionClaims, String> {
    let consequence = "nodes that are out of rotation may be evicted again";
    let rows: Vec<(EvictionKey, EvictionClaim)> = read_json(directory, EVICTIONS_FILE, consequence, Ok)?;
    Ok(rows.into_iter().collect())
}
