//! Persists a fleet member's state: its credentials, the commands that operators issued on any member, and
//! what it needs from its previous run.

use std::io;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{read_json, read_text, write_atomically, write_json};
use steerdns_core::fleet::local::StoredFleetState;

/// The file that stores the fleet credentials. Only the server's user may read it.
pub const CREDENTIALS_FILE: &str = "fleet.json";
/// The file that stores the operator commands that apply to the whole fleet, such as overrides and pinned
/// commits.
pub const FLEET_COMMANDS_FILE: &str = "words.json";
/// The file that stores what a fleet member needs from its previous run.
pub const FLEET_STATE_FILE: &str = "fleet-life.json";
/// The file that stores whether a fleet member has ever caught up with its peers, and its votes on who
/// generates DNSSEC keys. Backups omit it, because a restored server must catch up again.
pub const FLEET_SYNC_FILE: &str = "fleet-sync.json";

/// The result is empty if the file does not exist.
pub fn read_fleet_state(directory: &Path) -> Result<StoredFleetState, String> {
    read_json(
        directory,
        FLEET_STATE_FILE,
        "fleet members will not be listed until they are reachable again",
        Ok,
    )
}

pub fn write_fleet_state(directory: &Path, state: &StoredFleetState) -> io::Result<()> {
    write_json(directory, FLEET_STATE_FILE, state)
}

/// Returns the default if the file does not exist.
pub fn read_fleet_sync<T: DeserializeOwned + Default>(directory: &Path) -> Result<T, String> {
    read_json(
        directory,
        FLEET_SYNC_FILE,
        "this nameserver will sync with its fleet as a new member",
        Ok::<T, _>,
    )
}

pub fn write_fleet_sync(directory: &Path, sync: &impl Serialize) -> io::Result<()> {
    write_json(directory, FLEET_SYNC_FILE, sync)
}

/// Returns JSON text, or `None` if the file does not exist.
pub fn read_credentials(directory: &Path) -> Result<Option<String>, String> {
    let path = directory.join(CREDENTIALS_FILE);
    read_text(&path).map_err(|reason| format!("cannot read {}: {reason}", path.display()))
}

pub fn write_credentials(directory: &Path, credentials: &str) -> io::Result<()> {
    write_atomically(directory, CREDENTIALS_FILE, credentials.as_bytes())
}

/// Returns each command in the encoding that the servers exchange. The list is empty if the file does not
/// exist.
pub fn read_fleet_commands(directory: &Path) -> Result<Vec<String>, String> {
    read_json(
        directory,
        FLEET_COMMANDS_FILE,
        "replicated commands will be fetched again from the other nameservers",
        Ok,
    )
}

pub fn write_fleet_commands(directory: &Path, commands: &[impl AsRef<str>]) -> io::Result<()> {
    write_json(directory, FLEET_COMMANDS_FILE, &commands.iter().map(AsRef::as_ref).collect::<Vec<&str>>())
}
