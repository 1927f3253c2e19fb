//! Persists which nodes have been evicted, so that a restart does not evict them again, and which machines
//! may still need an eviction.

use std::path::Path;
use std::{fs, io};

use super::{read_json, write_json};
use steerdns_core::observability::eviction::claim::{
    EvictionClaim, EvictionClaims, EvictionKey, has_outdated_claim,
};
use steerdns_core::observability::eviction::manager::machines::StoredMachines;

pub const EVICTIONS_FILE: &str = "evictions.json";
pub const EVICTION_MACHINES_FILE: &str = "eviction-machines.json";

/// If the write fails, as on a full disk, deletes a file with an outdated claim. That claim would make the next run
/// skip an eviction, whereas a missing one only repeats it.
pub fn write_evictions(directory: &Path, claims: &EvictionClaims) -> io::Result<()> {
    write_json(directory, EVICTIONS_FILE, &claims.iter().collect::<Vec<_>>()).inspect_err(|_| {
        if read_evictions(directory).is_ok_and(|stored| has_outdated_claim(&stored, claims)) {
            let _ = fs::remove_file(directory.join(EVICTIONS_FILE));
        }
    })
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

#[cfg(test)]
mod tests {
    use super::*;
    use steerdns_core::observability::eviction::claim::EvictionProgress;

    fn claims(ids: &[(&str, u64)]) -> EvictionClaims {
        let key = |node: &str| EvictionKey { hook: "edges".into(), cluster: "sin".into(), node: node.into() };
        let claim = |id| EvictionClaim { id, progress: EvictionProgress::Done, address: None };
        ids.iter().map(|(node, id)| (key(node), claim(*id))).collect()
    }

    #[test]
    fn failed_write_keeps_the_file_unless_a_claim_is_outdated() {
        for (current, kept_count) in [(&[("a", 1), ("b", 2)][..], 1), (&[("a", 2)], 0), (&[], 0)] {
            let directory = tempfile::tempdir().unwrap();
            write_evictions(directory.path(), &claims(&[("a", 1)])).unwrap();
            fs::create_dir(directory.path().join("evictions.json.new")).unwrap();
            assert!(write_evictions(directory.path(), &claims(current)).is_err());
            assert_eq!(read_evictions(directory.path()).unwrap().len(), kept_count, "{current:?}");
        }
    }
}
