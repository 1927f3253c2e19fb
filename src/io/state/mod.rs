//! Reads and writes the state directory, which holds everything that survives a restart. Each file is written
//! completely or not at all.

mod acme_legacy;
mod alerts;
mod audit;
mod commits;
pub mod demand;
mod dnssec_keys;
mod evictions;
mod failbacks;
mod fleet;
mod history;
mod history_tail;
mod journal;
mod journal_mark;
mod lock;
mod memberships;
mod mtime;
mod overrides;
mod parent_ds;
pub mod path_baselines;
mod quarantine;
mod removal_baseline;
mod secondaries;
mod serials;
mod series;
mod verdicts;
mod withdrawal;

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub(crate) use acme_legacy::LEGACY_CHALLENGES_FILE;
pub use acme_legacy::{LegacyChallenge, read_legacy_challenges};
pub use alerts::{ALERTS_FILE, read_alerts, write_alerts};
pub use audit::{AUDIT_FILE, append_audit_entries, append_audit_entry, read_audit_entries};
pub use commits::{
    COMMITS_FILE, StoredCommits, read_commits, recover_good_commits_from_audit, recover_pin_from_audit,
    write_commits,
};
pub use dnssec_keys::{
    ChangeTime, DnssecKeyBundle, KEYS_DIR, PrivateKeyFile, import_key_if_newer, is_key_path, list_key_files,
    read_key_bundles, read_listed_zone_keys, read_zone_keys, remove_key, repair_key,
    revoke_group_access_to_keys, update_key_timing, write_key,
};
pub use evictions::{
    EVICTION_MACHINES_FILE, EVICTIONS_FILE, read_eviction_machines, read_evictions, write_eviction_machines,
    write_evictions,
};
pub use failbacks::{FAILBACKS_FILE, read_failbacks, write_failbacks};
pub use fleet::{
    CREDENTIALS_FILE, FLEET_COMMANDS_FILE, FLEET_STATE_FILE, FLEET_SYNC_FILE, read_credentials,
    read_fleet_commands, read_fleet_state, read_fleet_sync, write_credentials, write_fleet_commands,
    write_fleet_state, write_fleet_sync,
};
pub use history::{HISTORY_DIR, MAX_HISTORY_BYTES, append_history, read_history_page};
pub use history_tail::HistoryTail;
pub use journal::{
    JOURNAL_FILE, StoredJournal, append_to_journal, back_up_legacy_journal, random_replica_seed,
    read_head_limit, read_journal, record_unsaved_head, rewrite_journal, write_head_limit,
};
pub use lock::{StateDirInUse, StateDirLock};
pub use memberships::{MEMBERSHIPS_FILE, read_memberships, write_memberships};
pub use mtime::{latest_mtime, record_current_time};
pub use overrides::{OVERRIDES_FILE, read_overrides, write_overrides};
pub use parent_ds::{ParentDsExpiry, read_cached_ds, read_parent_ds, write_cached_ds, write_parent_ds};
pub use quarantine::{CorruptStateFile, preserve_corrupt_file, quarantine_corrupt_files};
pub use removal_baseline::{
    REMOVAL_BASELINE_FILE, StoredRemovalBaseline, read_removal_baseline, write_removal_baseline,
};
pub use secondaries::{SECONDARIES_FILE, read_secondaries, write_secondaries};
pub use serials::{SERIALS_FILE, read_serials, write_serials};
pub use series::{SERIES_FILE, SeriesFile};
pub use verdicts::{VERDICTS_FILE, VerdictsSaver, VerdictsWrite, read_verdicts};
pub use withdrawal::{WITHDRAWAL_FILE, read_withdrawal, write_withdrawal};

use crate::private_dir;
use steerdns_core::base::time::duration_to_millis;
use steerdns_core::dns::wire::cookie::COOKIE_SECRET_LEN;
use steerdns_core::health::target::TargetKey;
use steerdns_core::health::target_status::MAX_VERDICT_AGE;

/// The files that must be preserved, but are not quarantined at startup. The valid entries of a corrupt log or
/// list of overrides are still used, and quarantining the fleet credentials would not help.
const UNCHECKED_FILES: [&str; 6] = [
    AUDIT_FILE,
    audit::ROTATED_FILE,
    CREDENTIALS_FILE,
    OVERRIDES_FILE,
    overrides::MARKETS_FILE,
    JOURNAL_FILE,
];
/// The maximum size of a state file: about 200,000 verdicts or baselines, or 100,000 alerts.
const MAX_FILE_BYTES: usize = 64 << 20;
/// The version of the file formats.
const FORMAT_VERSION: u32 = 1;

/// Returns all files that must be preserved, in addition to those in [`KEYS_DIR`]. Anything else in the state
/// directory can be rebuilt or is not ours.
pub fn persistent_files() -> impl Iterator<Item = &'static str> {
    quarantine::CHECKED_FILES.into_iter().map(|(file, ..)| file).chain(UNCHECKED_FILES)
}

/// Parses the state file `name` and passes it through `convert`. Returns the default if the file does not
/// exist. An error has the path, the reason, and `consequence`, which says what the failure means for the
/// server.
fn read_json<Raw: DeserializeOwned, Output: Default>(
    directory: &Path,
    name: &str,
    consequence: &str,
    convert: impl FnOnce(Raw) -> Result<Output, String>,
) -> Result<Output, String> {
    let path = directory.join(name);
    let parse = |text: String| serde_json::from_str(&text).map_err(|error| error.to_string());
    let result = read_text(&path).and_then(|text| text.map(|text| convert(parse(text)?)).transpose());
    result
        .map(Option::unwrap_or_default)
        .map_err(|reason| format!("cannot load {}: {reason}; {consequence}", path.display()))
}

/// Atomically replaces the state file `name` with indented JSON.
fn write_json(directory: &Path, name: &str, content: &impl Serialize) -> io::Result<()> {
    write_atomically(directory, name, (serde_json::to_string_pretty(content)? + "\n").as_bytes())
}

/// Rejects a state file whose format `version` is not [`FORMAT_VERSION`]. `content_name` describes the file
/// in the error message.
fn check_version(content_name: &str, version: u32) -> Result<(), String> {
    if version == FORMAT_VERSION {
        Ok(())
    } else {
        Err(format!("unsupported {content_name} format version {version} (expected {FORMAT_VERSION})"))
    }
}

/// Returns `None` if the file does not exist.
fn read_text(path: &Path) -> Result<Option<String>, String> {
    let text = read_bytes(path)?.map(String::from_utf8).transpose();
    text.map_err(|_| "not valid UTF-8".into())
}

/// Returns `None` if the file does not exist. An oversized file, which a corrupt file system may report, is
/// not read at all.
fn read_bytes(path: &Path) -> Result<Option<Vec<u8>>, String> {
    let metadata = match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        metadata => metadata.map_err(|error| error.to_string())?,
    };
    // Opening a pipe would block until it has a writer.
    if !metadata.is_file() {
        return Err("not a regular file".into());
    }
    if metadata.len() > MAX_FILE_BYTES as u64 {
        return Err(too_large_message());
    }
    let mut bytes = Vec::new();
    let result =
        File::open(path).and_then(|file| file.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes));
    result.map_err(|error| error.to_string())?;
    if bytes.len() > MAX_FILE_BYTES { Err(too_large_message()) } else { Ok(Some(bytes)) }
}

fn too_large_message() -> String {
    format!("larger than {} MiB", MAX_FILE_BYTES >> 20)
}

pub const COOKIE_SECRET_FILE: &str = "cookie.secret";

/// Reads the generated DNS cookie secret. Returns `None` if it is missing or has the wrong length.
pub fn read_cookie_secret(directory: &Path) -> Option<[u8; COOKIE_SECRET_LEN]> {
    read_bytes(&directory.join(COOKIE_SECRET_FILE)).ok()??.try_into().ok()
}

/// Writes the DNS cookie secret, so that cookies remain valid after a restart.
pub fn write_cookie_secret(directory: &Path, secret: &[u8; COOKIE_SECRET_LEN]) -> io::Result<()> {
    write_atomically(directory, COOKIE_SECRET_FILE, secret)
}

/// Atomically replaces the state file `name` and syncs it to disk. Only the server's user can read the file.
fn write_atomically(directory: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    write_atomically_with_mtime(directory, name, bytes, None)
}

fn write_atomically_with_mtime(
    directory: &Path,
    name: &str,
    bytes: &[u8],
    mtime: Option<SystemTime>,
) -> io::Result<()> {
    private_dir::create_private_dir(directory)?;
    replace_file(&directory.join(name), create_private_file, |file| {
        file.write_all(bytes)?;
        mtime.map_or(Ok(()), |mtime| file.set_modified(mtime))
    })
}

/// Atomically replaces the file at `path`, and syncs it to disk. `create` gets a fixed temporary name, because random
/// ones would pile up after crashes.
pub fn replace_file(
    path: &Path,
    create: impl FnOnce(&Path) -> io::Result<File>,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let mut temp_path = path.as_os_str().to_owned();
    temp_path.push(".new");

    let mut file = create(temp_path.as_ref())?;
    let result = write(&mut file).and_then(|()| file.sync_all()).and_then(|()| fs::rename(&temp_path, path));
    result.inspect_err(|_| _ = fs::remove_file(&temp_path))?;

    // A user may be allowed to write to a directory, but not to open it.
    File::open(path.with_file_name(".")).map_or(Ok(()), |directory| directory.sync_all())
}

/// Creates or truncates a file. A new file is readable only by the server's user.
fn create_private_file(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.write(true).create(true).truncate(true);
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path)
}

/// The serialized form of a probe target and of how it was probed.
#[derive(Serialize, Deserialize)]
struct StoredTarget {
    cluster: String,
    node: String,
    address: IpAddr,
    check: String,
    kind: String,
    probe: SocketAddr,
}

impl StoredTarget {
    /// `kind` is the type of the health check, and `probe` is where the probes were sent.
    fn new(key: &TargetKey, kind: &str, probe: SocketAddr) -> StoredTarget {
        StoredTarget {
            cluster: key.cluster.to_string(),
            node: key.node.to_string(),
            address: key.address,
            check: key.check.to_string(),
            kind: kind.to_owned(),
            probe,
        }
    }

    fn to_key(&self) -> TargetKey {
        TargetKey {
            cluster: self.cluster.as_str().into(),
            node: self.node.as_str().into(),
            address: self.address,
            check: self.check.as_str().into(),
        }
    }
}

/// Returns the Unix time in milliseconds that lies `age` before `now`.
fn unix_ms_before(now: SystemTime, age: Duration) -> u64 {
    let unix_time = now.duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(age);
    duration_to_millis(unix_time)
}

/// Returns the Unix time in milliseconds that lies `remaining` after `now`.
fn unix_ms_after(now: SystemTime, remaining: Duration) -> u64 {
    let unix_time = now.duration_since(UNIX_EPOCH).unwrap_or_default().saturating_add(remaining);
    duration_to_millis(unix_time)
}

/// Returns the time from `now` until `unix_ms`, or zero if that has passed.
fn time_until(unix_ms: u64, now: SystemTime) -> Duration {
    Duration::from_millis(unix_ms).saturating_sub(now.duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// Returns the time from `unix_ms` until `now`. If the clock was set back slightly, returns zero. If it was
/// set back far, the timestamp cannot be trusted, so returns the maximum duration.
fn time_since(unix_ms: u64, now: SystemTime) -> Duration {
    let then = Duration::from_millis(unix_ms);
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    match now.checked_sub(then) {
        Some(age) => age,
        None if then - now <= MAX_VERDICT_AGE => Duration::ZERO,
        None => Duration::MAX,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::time::Instant;

    use super::*;
    use steerdns_core::dns::wire::name::Name;
    use steerdns_core::dns::zone::version::ZoneCheckpoint;

    fn time_at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_800_000_000 + seconds)
    }

    #[test]
    fn serials_and_cookie_secret_round_trip() {
        let directory = tempfile::tempdir().unwrap();
        let state_dir = directory.path().join("state");
        assert_eq!(read_serials(&state_dir).unwrap(), HashMap::new());
        let checkpoint = ZoneCheckpoint {
            serial: 1_795_000_000,
            digest: u64::MAX,
            tainted_serial: Some(7),
            assigned_unix_secs: Some(1_795_000_001),
        };
        let serials = HashMap::from([(Name::parse("live.example.com.", None).unwrap(), checkpoint)]);
        write_serials(&state_dir, &serials).unwrap();
        assert_eq!(read_serials(&state_dir).unwrap(), serials);
        assert_eq!(read_cookie_secret(&state_dir), None);
        write_cookie_secret(&state_dir, &[7; COOKIE_SECRET_LEN]).unwrap();
        assert_eq!(read_cookie_secret(&state_dir), Some([7; COOKIE_SECRET_LEN]));
        fs::write(state_dir.join(COOKIE_SECRET_FILE), [1; 3]).unwrap();
        assert_eq!(read_cookie_secret(&state_dir), None, "a truncated secret is ignored");
        fs::write(state_dir.join(SERIALS_FILE), "[").unwrap();
        assert!(read_serials(&state_dir).unwrap_err().ends_with("SOA serials will be reset"));
        let files: Vec<_> = fs::read_dir(&state_dir).unwrap().map(|entry| entry.unwrap()).collect();
        for file in files {
            use std::os::unix::fs::PermissionsExt;
            let mode = file.metadata().unwrap().permissions().mode() & 0o777;
            assert!(mode == 0o600 || mode == 0o644 && file.file_name() == SERIALS_FILE, "{file:?} {mode:o}");
        }
    }

    #[test]
    fn every_reader_rejects_an_oversized_file() {
        let directory = tempfile::tempdir().unwrap();
        let state_dir = directory.path();
        for name in persistent_files() {
            File::create(state_dir.join(name)).unwrap().set_len(3 << 30).unwrap();
        }
        let large = "larger than 64 MiB";
        assert!(read_verdicts(state_dir, time_at(0)).unwrap_err().to_string().contains(large));
        assert!(read_serials(state_dir).unwrap_err().contains(large));
        assert!(read_alerts(state_dir).unwrap_err().contains(large));
        assert!(read_memberships(state_dir).unwrap_err().contains(large));
        assert!(read_commits(state_dir).unwrap_err().contains(large));
        assert!(read_legacy_challenges(state_dir, time_at(0)).unwrap_err().contains(large));
        assert!(read_failbacks(state_dir, time_at(0)).unwrap_err().contains(large));
        assert!(demand::read_demand(state_dir, time_at(0)).unwrap_err().contains(large));
        assert!(path_baselines::read_path_baselines(state_dir, time_at(0)).unwrap_err().contains(large));
        assert!(read_audit_entries(state_dir, 1).unwrap_err().to_string().contains(large));
        assert_eq!(read_cookie_secret(state_dir), None);
        let (overrides, errors) = read_overrides(state_dir, time_at(0), Instant::now());
        assert!(overrides.is_empty() && errors[0].contains(large), "{errors:?}");
        assert!(errors[1].ends_with("overrides.json.unusable"), "{errors:?}");
    }
}
