//! Stores the DNSSEC keys of signed zones as BIND key files in `keys/` in the state directory.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::{preserve_corrupt_file, read_text, write_atomically, write_atomically_with_mtime};
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::time::duration_to_millis;
use steerdns_core::dns::dnssec::key::{DnssecKey, PublicKey};
use steerdns_core::dns::dnssec::key_file::{
    KeyTiming, file_prefix, file_stem, format_private_key_file, format_public_key_file,
    parse_private_key_file, parse_public_key_file,
};
use steerdns_core::dns::dnssec::signer::ZoneKey;
use steerdns_core::dns::wire::digest::stable_digest;
use steerdns_core::dns::wire::name::Name;

pub const KEYS_DIR: &str = "keys";

/// Keeps a rollover step from overwriting a copy of the key that has just arrived from another server.
static KEY_UPDATE_LOCK: Mutex<()> = Mutex::new(());

/// When the cause of a key's new timing occurred. In a fleet, the latest change to a key wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeTime {
    Now,
    /// At any time since the key was last written, so other servers may have reacted long ago.
    Unknown,
}

/// A private key file, and when its contents or metadata last changed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PrivateKeyFile {
    name: String,
    ctime: (i64, i64),
}

/// Lists the private key files of all zones, sorted by name.
pub fn list_key_files(state_dir: &Path) -> Result<Vec<PrivateKeyFile>, String> {
    let directory = state_dir.join(KEYS_DIR);
    let entries = match fs::read_dir(&directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(|error| format!("cannot read `{}`: {error}", directory.display()))?,
    };
    let file = |entry: io::Result<fs::DirEntry>| {
        let entry = entry.ok()?;
        let name = entry.file_name().into_string().ok().filter(|name| name.ends_with(".private"))?;
        Some(PrivateKeyFile { name, ctime: change_time(&entry.metadata().ok()?) })
    };
    let mut files: Vec<PrivateKeyFile> = entries.filter_map(file).collect();
    files.sort_unstable();
    Ok(files)
}

/// Returns when a file's contents, owner or mode last changed, in seconds and nanoseconds.
fn change_time(metadata: &fs::Metadata) -> (i64, i64) {
    (metadata.ctime(), metadata.ctime_nsec())
}

/// Returns the keys oldest first. Fails on the first unusable file: a zone is signed with all of its keys or
/// not at all.
pub fn read_zone_keys(state_dir: &Path, origin: &Name) -> Result<Vec<ZoneKey>, String> {
    read_listed_zone_keys(state_dir, origin, &list_key_files(state_dir)?)
}

/// Like [`read_zone_keys`], but takes the key files from `listed` instead of listing the directory.
pub fn read_listed_zone_keys(
    state_dir: &Path,
    origin: &Name,
    listed: &[PrivateKeyFile],
) -> Result<Vec<ZoneKey>, String> {
    let directory = state_dir.join(KEYS_DIR);
    let prefix = file_prefix(origin);
    let is_for_zone =
        |name: &str| name.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(&prefix));
    let mut keys = Vec::new();
    for name in listed.iter().map(|file| &file.name).filter(|name| is_for_zone(name)) {
        let path = directory.join(name);
        let key_error = |path: &Path, reason: String| format!("key file `{}` {reason}", path.display());
        require_owner_only(&path).map_err(|reason| key_error(&path, reason))?;
        let public_path = path.with_extension("key");
        let public = read_key_file(&public_path).and_then(|text| parse_public_key_file(&text)).and_then(
            |(owner, key)| {
                if owner == *origin {
                    Ok(key)
                } else {
                    Err(format!("belongs to a different zone (`{owner}`)"))
                }
            },
        );
        let public = public.map_err(|reason| key_error(&public_path, reason + RESTORE_HINT))?;
        let private = read_key_file(&path).and_then(|text| parse_private_key_file(&text, public));
        let (key, times) = private.map_err(|reason| key_error(&path, reason + RESTORE_HINT))?;
        keys.push(ZoneKey { key: Arc::new(key), times });
    }
    keys.sort_by_key(|key| key.times.created);
    Ok(keys)
}

/// The hint appended to errors about a corrupt key.
const RESTORE_HINT: &str = "; restore the key from a backup or another nameserver. If the key is \
    permanently lost, delete both of its files, run `steerdns key generate`, and replace the DS record in \
    the parent zone";

/// The error is a phrase, such as "is missing", that follows the file's name in a message.
fn read_key_file(path: &Path) -> Result<String, String> {
    read_text(path).map_err(|error| format!("cannot be read: {error}"))?.ok_or_else(|| "is missing".into())
}

/// Rejects a file that is accessible to anyone but its owner.
fn require_owner_only(path: &Path) -> Result<(), String> {
    let metadata = fs::metadata(path).map_err(|error| format!("cannot be read: {error}"))?;
    let mode = metadata.permissions().mode() & 0o777;
    if mode & 0o077 != 0 {
        return Err(format!("is accessible to other users (mode {mode:o}); run `chmod 600` on it"));
    }
    Ok(())
}

/// A file that cannot be changed is reported when its key is loaded.
pub fn revoke_group_access_to_keys(state_dir: &Path) {
    for file in list_key_files(state_dir).unwrap_or_default() {
        let path = state_dir.join(KEYS_DIR).join(file.name);
        if let Ok(metadata) = fs::symlink_metadata(&path)
            && metadata.is_file()
            && metadata.permissions().mode() & 0o070 != 0
        {
            let _ =
                fs::set_permissions(&path, fs::Permissions::from_mode(metadata.permissions().mode() & 0o707));
        }
    }
}

pub fn write_key(state_dir: &Path, origin: &Name, key: &DnssecKey, times: &KeyTiming) -> io::Result<()> {
    write_key_files(state_dir, origin, key, times, None)
}

/// Stores the timing of `updated`, unless the stored timing is no longer `expected`.
pub fn update_key_timing(
    state_dir: &Path,
    origin: &Name,
    updated: &ZoneKey,
    expected: KeyTiming,
    change_time: ChangeTime,
) -> io::Result<()> {
    let _guard = lock_ignore_poison(&KEY_UPDATE_LOCK);
    let path = private_key_path(state_dir, origin, &updated.key);
    if read_timing(&path, &updated.key).is_some_and(|stored| stored != expected) {
        return Ok(());
    }

    let changed_ms = match change_time {
        ChangeTime::Now => None,
        // Some file systems store only whole seconds.
        ChangeTime::Unknown => mtime_ms(&path).map(|previous_ms| previous_ms + 1000),
    };
    write_key_files(state_dir, origin, &updated.key, &updated.times, changed_ms)
}

fn private_key_path(state_dir: &Path, origin: &Name, key: &DnssecKey) -> PathBuf {
    state_dir.join(KEYS_DIR).join(format!("{}.private", file_stem(origin, key.public_key())))
}

fn read_timing(path: &Path, key: &DnssecKey) -> Option<KeyTiming> {
    let (_, times) = parse_private_key_file(&read_key_file(path).ok()?, key.public_key().clone()).ok()?;
    Some(times)
}

/// `changed_ms` is the modification time for the private file, if it is not the current time.
fn write_key_files(
    state_dir: &Path,
    origin: &Name,
    key: &DnssecKey,
    times: &KeyTiming,
    changed_ms: Option<u64>,
) -> io::Result<()> {
    let directory = state_dir.join(KEYS_DIR);
    let stem = file_stem(origin, key.public_key());
    // Write the private file last, because a key takes effect once that file exists.
    write_atomically(
        &directory,
        &format!("{stem}.key"),
        format_public_key_file(origin, key.public_key()).as_bytes(),
    )?;

    let mtime = changed_ms.map(|ms| UNIX_EPOCH + Duration::from_millis(ms));
    write_atomically_with_mtime(
        &directory,
        &format!("{stem}.private"),
        format_private_key_file(key, times).as_bytes(),
        mtime,
    )
}

/// A DNSSEC key in the form that fleet members exchange.
#[derive(Clone, Deserialize, Serialize)]
pub struct DnssecKeyBundle {
    /// The name of the key's files, without the `.key` or `.private` extension.
    pub name: String,
    /// When the private file, which holds the key's timing metadata, was last written, in Unix milliseconds.
    pub changed_ms: u64,
    public: String,
    private: String,
}

impl DnssecKeyBundle {
    /// Parses and validates the key's public and private files, and returns the zone, the key and its timing
    /// metadata.
    fn parse(&self) -> Result<(Name, DnssecKey, KeyTiming), String> {
        let (origin, public) = parse_public_key_file(&self.public)?;
        let (key, times) = parse_private_key_file(&self.private, public)?;
        Ok((origin, key, times))
    }

    pub fn is_valid(&self) -> bool {
        self.parse().is_ok()
    }

    /// Returns a digest of the public key, and the key's timing metadata, or `None` if the key is corrupt.
    pub fn identify(&self) -> Option<(u64, KeyTiming)> {
        let (origin, key, times) = self.parse().ok()?;
        Some((stable_digest([format_public_key_file(&origin, key.public_key()).as_bytes()]), times))
    }

    /// Deletes the key's files.
    pub fn remove(&self, state_dir: &Path) -> Result<(), String> {
        let (origin, key, _) = self.parse()?;
        remove_key(state_dir, &origin, key.public_key()).map_err(|error| error.to_string())
    }
}

/// Includes corrupt keys, because other servers may have intact copies.
pub fn read_key_bundles(state_dir: &Path) -> Vec<DnssecKeyBundle> {
    let directory = state_dir.join(KEYS_DIR);
    let key = |listed: PrivateKeyFile| {
        let name = listed.name.strip_suffix(".private")?.to_owned();
        let file = |extension: &str| directory.join(format!("{name}.{extension}"));
        require_owner_only(&file("private")).ok()?;
        let changed_ms = mtime_ms(&file("private"))?;
        let [public, private] =
            ["key", "private"].map(|extension| read_key_file(&file(extension)).unwrap_or_default());
        Some(DnssecKeyBundle { name, changed_ms, public, private })
    };
    list_key_files(state_dir).unwrap_or_default().into_iter().filter_map(key).collect()
}

/// Returns a file's modification time in Unix milliseconds.
fn mtime_ms(path: &Path) -> Option<u64> {
    Some(duration_to_millis(fs::metadata(path).ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?))
}

/// Writes a key from another server, unless the local copy is at least as new. Returns whether it was
/// written.
pub fn import_key_if_newer(state_dir: &Path, bundle: &DnssecKeyBundle) -> Result<bool, String> {
    let (origin, key, times) = bundle.parse().map_err(|reason| format!("the key file {reason}"))?;
    let _guard = lock_ignore_poison(&KEY_UPDATE_LOCK);
    // Derive the path from the key itself, because the sender's name could point outside the directory.
    let path = private_key_path(state_dir, &origin, &key);

    let is_newer = match mtime_ms(&path) {
        // If two servers took the same step at an unknown time, the one that took it first wins.
        Some(local_ms) if local_ms == bundle.changed_ms => {
            read_timing(&path, &key).is_some_and(|local| times.delete < local.delete)
        }
        local_ms => local_ms < Some(bundle.changed_ms),
    };
    if !is_newer {
        return Ok(false);
    }
    write_key_bundle(state_dir, bundle)?;
    Ok(true)
}

/// Replaces the key `corrupt_name` with another server's copy, and preserves the corrupt files as
/// `NAME.unusable`. Fails if the copy is also corrupt or is a different key.
pub fn repair_key(state_dir: &Path, corrupt_name: &str, bundle: &DnssecKeyBundle) -> Result<(), String> {
    let (origin, key, _) = bundle.parse()?;
    if file_stem(&origin, key.public_key()) != corrupt_name {
        return Err("the received copy contains a different key".into());
    }
    for extension in ["key", "private"] {
        let path = state_dir.join(KEYS_DIR).join(format!("{corrupt_name}.{extension}"));
        preserve_corrupt_file(&path)
            .or_else(|reason| if path.exists() { Err(reason) } else { Ok(reason) })?;
    }
    write_key_bundle(state_dir, bundle)
}

/// Sets the private file's modification time to [`DnssecKeyBundle::changed_ms`].
fn write_key_bundle(state_dir: &Path, bundle: &DnssecKeyBundle) -> Result<(), String> {
    let (origin, key, times) = bundle.parse()?;
    write_key_files(state_dir, &origin, &key, &times, Some(bundle.changed_ms))
        .map_err(|error| error.to_string())
}

pub fn is_key_path(path: &str) -> bool {
    let name = path.strip_prefix(KEYS_DIR).and_then(|rest| rest.strip_prefix("/K"));
    name.is_some_and(|name| !name.contains('/') && (name.ends_with(".key") || name.ends_with(".private")))
}

pub fn remove_key(state_dir: &Path, origin: &Name, key: &PublicKey) -> io::Result<()> {
    let stem = state_dir.join(KEYS_DIR).join(file_stem(origin, key));
    // The name contains dots, so `with_extension` would replace its last part.
    ["private", "key"]
        .iter()
        .try_for_each(|extension| fs::remove_file(format!("{}.{extension}", stem.display())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use steerdns_core::dns::dnssec::key::{DnssecAlgorithm, KSK};

    #[test]
    fn step_that_a_returning_member_repeats_does_not_replace_the_timing_of_its_fleet() {
        let origin = Name::parse("live.example.com.", None).unwrap();
        let key = Arc::new(DnssecKey::generate(DnssecAlgorithm::EcdsaP256, KSK, &[]).unwrap());
        let waiting = KeyTiming::default();
        // A restored file has the time of its backup. Without `Delete`, the fleet has canceled the removal.
        for (member_ms, fleet_change, fleet_delete) in [
            (1000, ChangeTime::Now, Some(100)),
            (90_000, ChangeTime::Now, Some(100)),
            (1000, ChangeTime::Unknown, Some(100)),
            (1000, ChangeTime::Now, None),
        ] {
            let steps = [(1000, fleet_change, fleet_delete), (member_ms, ChangeTime::Unknown, Some(900))];
            let servers = steps.map(|(written_ms, change_time, delete)| {
                let state = tempfile::tempdir().unwrap();
                write_key_files(state.path(), &origin, &key, &waiting, Some(written_ms)).unwrap();
                let updated = ZoneKey { key: Arc::clone(&key), times: KeyTiming { delete, ..waiting } };
                update_key_timing(state.path(), &origin, &updated, waiting, change_time).unwrap();
                (read_key_bundles(state.path()).remove(0), state)
            });

            for ((_, state), (bundle, _)) in servers.iter().zip(servers.iter().rev()) {
                import_key_if_newer(state.path(), bundle).unwrap();
                assert_eq!(read_zone_keys(state.path(), &origin).unwrap()[0].times.delete, fleet_delete);
            }
        }
    }

    #[test]
    fn keys_round_trip_and_are_rejected_if_readable_by_others() {
        let directory = tempfile::tempdir().unwrap();
        let state_dir = directory.path();
        let origin = Name::parse("live.example.com.", None).unwrap();
        assert!(read_zone_keys(state_dir, &origin).unwrap().is_empty());
        let key = DnssecKey::generate(DnssecAlgorithm::EcdsaP256, KSK, &[]).unwrap();
        let times = KeyTiming { created: Some(1_790_000_000), ..KeyTiming::default() };
        write_key(state_dir, &origin, &key, &times).unwrap();
        let keys = read_zone_keys(state_dir, &origin).unwrap();
        assert_eq!(keys.len(), 1);
        assert_eq!((keys[0].key.public_key(), keys[0].times), (key.public_key(), times));
        assert!(read_zone_keys(state_dir, &Name::parse("example.com.", None).unwrap()).unwrap().is_empty());
        let other = tempfile::tempdir().unwrap();
        for bundle in read_key_bundles(state_dir) {
            assert!(is_key_path(&format!("{KEYS_DIR}/{}.private", bundle.name)));
            assert_eq!(
                [import_key_if_newer(other.path(), &bundle), import_key_if_newer(other.path(), &bundle)],
                [Ok(true), Ok(false)]
            );
        }
        assert_eq!(read_zone_keys(other.path(), &origin).unwrap()[0].key.public_key(), key.public_key());
        let private =
            state_dir.join(KEYS_DIR).join(format!("{}.private", file_stem(&origin, key.public_key())));
        fs::set_permissions(&private, fs::Permissions::from_mode(0o640)).unwrap();
        assert!(
            read_zone_keys(state_dir, &origin)
                .unwrap_err()
                .contains("is accessible to other users (mode 640)")
        );
        fs::set_permissions(&private, fs::Permissions::from_mode(0o600)).unwrap();
        fs::write(&private, "Algorithm: 13").unwrap();
        assert!(
            read_zone_keys(state_dir, &origin)
                .unwrap_err()
                .contains("has no `PrivateKey` field; restore the key")
        );
        let [corrupt, intact] =
            [state_dir, other.path()].map(|state_dir| read_key_bundles(state_dir).remove(0));
        assert!(!corrupt.is_valid() && intact.is_valid());
        assert!(repair_key(state_dir, &corrupt.name, &corrupt).is_err());
        repair_key(state_dir, &corrupt.name, &intact).unwrap();
        assert_eq!(read_zone_keys(state_dir, &origin).unwrap()[0].key.public_key(), key.public_key());
        let quarantined = private.with_file_name(format!("{}.private.unusable", corrupt.name));
        assert_eq!(fs::read_to_string(quarantined).unwrap(), "Algorithm: 13");
        remove_key(state_dir, &origin, key.public_key()).unwrap();
        assert!(read_zone_keys(state_dir, &origin).unwrap().is_empty());
    }
}
