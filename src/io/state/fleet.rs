//! What a server in a fleet keeps: its credentials, the changes that operators made at any server of the fleet, and
//! what it must know of its last life.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{bounded, read_json, replace, write_json};

/// The file of the credentials: only the server's user may read it.
pub const CREDENTIALS: &str = "fleet.json";
/// The file of operators' changes that all servers of the fleet follow, such as overrides and pinned commits.
pub const WORDS: &str = "words.json";
/// The file of what a server must know of its last life.
pub const LIFE: &str = "fleet-life.json";

/// What a server in a fleet must know of its last life.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Life {
    /// The greatest stamp of any value that this server wrote for the others, in microseconds since 1970. They ignore
    /// values whose stamp is not greater, even after this server's wall clock was set back.
    pub clock: u64,
    /// The other servers and their certificates, in base64: a server that stays silent must be missed, and can be
    /// removed.
    pub members: BTreeMap<Arc<str>, String>,
    /// The keys of values that the others have of this server, and that it must take back once their subjects are gone.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub told: BTreeSet<String>,
    /// The members that are known to replicate single records. Any other may still run a legacy release.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub upgraded: BTreeSet<Arc<str>>,
}

/// Reads what is known of the last life; nothing if there is no file.
///
/// # Errors
/// The file is unusable: a sentence.
pub fn read_life(directory: &Path) -> Result<Life, String> {
    read_json(directory, LIFE, "silent servers of the fleet are unknown until heard", Ok)
}

/// Writes what the next life must know.
pub fn write_life(directory: &Path, life: &Life) -> io::Result<()> {
    write_json(directory, LIFE, life)
}

/// Reads the credentials as JSON; `None` if there are none.
///
/// # Errors
/// The file is unusable: a sentence.
pub fn read_credentials(directory: &Path) -> Result<Option<String>, String> {
    let path = directory.join(CREDENTIALS);
    bounded(&path).map_err(|what| format!("{}: {what}", path.display()))
}

/// Writes the credentials.
pub fn write_credentials(directory: &Path, credentials: &str) -> io::Result<()> {
    replace(directory, CREDENTIALS, credentials.as_bytes())
}

/// Reads the operators' changes, each in the form in which servers pass it on; none if there is no file.
///
/// # Errors
/// The file is unusable: a sentence.
pub fn read_words(directory: &Path) -> Result<Vec<String>, String> {
    read_json(directory, WORDS, "the other servers of the fleet still know them", Ok)
}

/// Writes the operators' changes, each in the form in which servers pass it on.
pub fn write_words(directory: &Path, words: &[impl AsRef<str>]) -> io::Result<()> {
    write_json(directory, WORDS, &words.iter().map(AsRef::as_ref).collect::<Vec<&str>>())
}
