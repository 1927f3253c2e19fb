//! Persists the nodes that clusters have from their inventories, so that a restart does not depend on the
//! inventories.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{FORMAT_VERSION, check_version, read_json, write_json};
use steerdns_core::topology::membership::Memberships;

pub const MEMBERSHIPS_FILE: &str = "inventories.json";

#[derive(Serialize, Deserialize)]
struct StoredMemberships {
    version: u32,
    clusters: Memberships,
}

pub fn write_memberships(directory: &Path, memberships: &Memberships) -> io::Result<()> {
    let stored = StoredMemberships { version: FORMAT_VERSION, clusters: memberships.clone() };
    write_json(directory, MEMBERSHIPS_FILE, &stored)
}

/// The result is empty if the file does not exist.
pub fn read_memberships(directory: &Path) -> Result<Memberships, String> {
    read_json(
        directory,
        MEMBERSHIPS_FILE,
        "the stored inventory lists are ignored",
        |stored: StoredMemberships| check_version("inventory", stored.version).map(|()| stored.clusters),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use steerdns_core::topology::membership::ClusterMembership;
    use steerdns_core::topology::node_list::ListedNode;

    #[test]
    fn memberships_round_trip_and_leave_no_file_without_inventories() {
        let directory = tempfile::tempdir().unwrap();
        let addresses = [("192.0.2.1".parse().unwrap(), Some(443)), ("2001:db8::1".parse().unwrap(), None)];
        let node = ListedNode { key: "sin-1".into(), addresses: addresses.into(), weight: 2 };
        let membership = ClusterMembership { retained: vec![node], ..ClusterMembership::default() };
        for memberships in [Memberships::new(), [("sin".to_owned(), membership)].into(), Memberships::new()] {
            write_memberships(directory.path(), &memberships).unwrap();
            assert_eq!(read_memberships(directory.path()), Ok(memberships));
        }
    }
}
