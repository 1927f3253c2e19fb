//! The keys of signed zones: `keys/` in the state directory, with files as BIND has them.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::{bounded, preserve, replace};
use crate::dns::dnssec::key::{DnssecKey, PublicKey};
use crate::dns::dnssec::key_file::{
    KeyTiming, file_prefix, file_stem, format_private_key_file, format_public_key_file,
    parse_private_key_file, parse_public_key_file,
};
use crate::dns::dnssec::signer::ZoneKey;
use crate::dns::wire::name::Name;
use crate::io::clock::ms;

/// The directory of the keys within the state directory.
pub const KEYS: &str = "keys";

/// A file of a private key, and when anything of it last changed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyFile {
    name: String,
    changed: (i64, i64),
}

/// The files of all private keys, by name.
///
/// # Errors
/// A sentence: the directory cannot be read.
pub fn list_keys(state: &Path) -> Result<Vec<KeyFile>, String> {
    let directory = state.join(KEYS);
    let entries = match fs::read_dir(&directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(|error| format!("`{}` cannot be read: {error}", directory.display()))?,
    };
    let file = |entry: io::Result<fs::DirEntry>| {
        let entry = entry.ok()?;
        let name = entry.file_name().into_string().ok().filter(|name| name.ends_with(".private"))?;
        Some(KeyFile { name, changed: changed(&entry.metadata().ok()?) })
    };
    let mut files: Vec<KeyFile> = entries.filter_map(file).collect();
    files.sort_unstable();
    Ok(files)
}

/// When a file's content, owner or mode last changed.
#[cfg(unix)]
fn changed(about: &fs::Metadata) -> (i64, i64) {
    use std::os::unix::fs::MetadataExt;
    (about.ctime(), about.ctime_nsec())
}

#[cfg(not(unix))]
fn changed(about: &fs::Metadata) -> (i64, i64) {
    let since = about.modified().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
    (since.as_secs().cast_signed(), i64::from(since.subsec_nanos()))
}

/// Reads the keys of a zone, the oldest first.
///
/// # Errors
/// A sentence about the first file that cannot be used: a zone is signed by all of its keys or not at all.
pub fn read_keys(state: &Path, origin: &Name) -> Result<Vec<ZoneKey>, String> {
    read_listed(state, origin, &list_keys(state)?)
}

/// [`read_keys`] from files that were listed.
///
/// # Errors
/// Those of [`read_keys`].
pub fn read_listed(state: &Path, origin: &Name, listed: &[KeyFile]) -> Result<Vec<ZoneKey>, String> {
    let (directory, front) = (state.join(KEYS), file_prefix(origin));
    let is_own = |name: &str| name.get(..front.len()).is_some_and(|own| own.eq_ignore_ascii_case(&front));
    let mut held = Vec::new();
    for name in listed.iter().map(|file| &file.name).filter(|name| is_own(name)) {
        let path = directory.join(name);
        let wrong = |path: &Path, what: String| format!("key `{}` {what}", path.display());
        only_ours(&path).map_err(|what| wrong(&path, what))?;
        let beside = path.with_extension("key");
        let public = text(&beside).and_then(|text| parse_public_key_file(&text)).and_then(|(owner, key)| {
            if owner == *origin { Ok(key) } else { Err(format!("is for `{owner}`")) }
        });
        let public = public.map_err(|what| wrong(&beside, what + RESTORE))?;
        let private = text(&path).and_then(|text| parse_private_key_file(&text, public));
        let (key, times) = private.map_err(|what| wrong(&path, what + RESTORE))?;
        held.push(ZoneKey { key: Arc::new(key), times });
    }
    held.sort_by_key(|held| held.times.created);
    Ok(held)
}

/// What to do about a damaged key.
const RESTORE: &str = ": restore it from a backup or another server; if it is lost for good, delete both of its files, run `steerdns key \
                       generate`, and replace the DS record at the parent";

fn text(path: &Path) -> Result<String, String> {
    bounded(path).map_err(|error| format!("cannot be read: {error}"))?.ok_or_else(|| "is missing".into())
}

/// Refuses a file that others than its owner can read.
fn only_ours(path: &Path) -> Result<(), String> {
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt;
        let about = fs::metadata(path).map_err(|error| format!("cannot be read: {error}"))?;
        let mode = about.permissions().mode() & 0o777;
        if mode & 0o077 != 0 {
            return Err(format!("can be read by others (mode {mode:o}): `chmod 600` it"));
        }
    }
    Ok(())
}

/// Writes the files of a key.
///
/// # Errors
/// Why the disk does not take them.
pub fn write_key(state: &Path, origin: &Name, key: &DnssecKey, times: &KeyTiming) -> io::Result<()> {
    let (directory, stem) = (state.join(KEYS), file_stem(origin, key.public_key()));
    // The private half last: a key counts once that is there.
    replace(&directory, &format!("{stem}.key"), format_public_key_file(origin, key.public_key()).as_bytes())?;
    replace(&directory, &format!("{stem}.private"), format_private_key_file(key, times).as_bytes())
}

/// A key in the form in which the servers of a fleet pass it on.
#[derive(Clone, Deserialize, Serialize)]
pub struct KeptKey {
    /// The name of the key's files, without `.key` and `.private`.
    pub name: String,
    /// When the private file, which has the key's times, was last written, in milliseconds since 1970.
    pub changed_ms: u64,
    public: String,
    private: String,
}

impl KeptKey {
    /// The key itself, with its owner; checks all of it.
    fn read(&self) -> Result<(Name, DnssecKey, KeyTiming), String> {
        let (origin, public) = parse_public_key_file(&self.public)?;
        let (key, times) = parse_private_key_file(&self.private, public)?;
        Ok((origin, key, times))
    }

    /// Whether the key's files are undamaged.
    pub fn is_sound(&self) -> bool {
        self.read().is_ok()
    }
}

/// All keys of the state directory; also damaged ones, since other servers may have them whole.
pub fn kept_keys(state: &Path) -> Vec<KeptKey> {
    let directory = state.join(KEYS);
    let key = |listed: KeyFile| {
        let name = listed.name.strip_suffix(".private")?.to_owned();
        let file = |end: &str| directory.join(format!("{name}.{end}"));
        only_ours(&file("private")).ok()?;
        let changed_ms = changed_ms(&file("private"))?;
        let [public, private] = ["key", "private"].map(|end| text(&file(end)).unwrap_or_default());
        Some(KeptKey { name, changed_ms, public, private })
    };
    list_keys(state).unwrap_or_default().into_iter().filter_map(key).collect()
}

fn changed_ms(path: &Path) -> Option<u64> {
    Some(ms(fs::metadata(path).ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?))
}

/// Writes a key of another server, unless this one has it in the same or a newer version. Returns whether it did.
///
/// # Errors
/// Why the key is not kept, in a few words: it is invalid, or the disk does not take it.
pub fn take_key(state: &Path, kept: &KeptKey) -> Result<bool, String> {
    let (origin, key, _) = kept.read()?;
    // The path is made of the key itself: the name that the sender gives might lead elsewhere.
    let path = state.join(KEYS).join(format!("{}.private", file_stem(&origin, key.public_key())));
    if changed_ms(&path).is_some_and(|own| own >= kept.changed_ms) {
        return Ok(false);
    }
    keep_key(state, kept)?;
    Ok(true)
}

/// Replaces a damaged key by that of another server. The damaged files stay as `NAME.unusable`.
///
/// # Errors
/// Why the key stays damaged, in a few words: the other server's is damaged, too, or is another key, or the disk does
/// not take it.
pub fn mend_key(state: &Path, damaged: &str, kept: &KeptKey) -> Result<(), String> {
    let (origin, key, _) = kept.read()?;
    if file_stem(&origin, key.public_key()) != damaged {
        return Err("is another one".into());
    }
    for end in ["key", "private"] {
        let path = state.join(KEYS).join(format!("{damaged}.{end}"));
        preserve(&path).or_else(|what| if path.exists() { Err(what) } else { Ok(what) })?;
    }
    keep_key(state, kept)
}

/// Writes a key of another server, with the date that its private file has there: [`KeptKey::changed_ms`].
fn keep_key(state: &Path, kept: &KeptKey) -> Result<(), String> {
    let (origin, key, times) = kept.read()?;
    let path = state.join(KEYS).join(format!("{}.private", file_stem(&origin, key.public_key())));
    let written = write_key(state, &origin, &key, &times).and_then(|()| {
        File::options()
            .write(true)
            .open(&path)?
            .set_modified(UNIX_EPOCH + Duration::from_millis(kept.changed_ms))
    });
    written.map_err(|error| error.to_string())
}

/// Whether a path within the state directory is that of a key.
pub fn is_key(path: &str) -> bool {
    let name = path.strip_prefix(KEYS).and_then(|rest| rest.strip_prefix("/K"));
    name.is_some_and(|name| !name.contains('/') && (name.ends_with(".key") || name.ends_with(".private")))
}

/// Removes the files of a key.
///
/// # Errors
/// Why the disk keeps them.
pub fn remove_key(state: &Path, origin: &Name, key: &PublicKey) -> io::Result<()> {
    let stem = state.join(KEYS).join(file_stem(origin, key));
    // The name ends with numbers behind dots, which `with_extension` would take for an ending.
    ["private", "key"].iter().try_for_each(|end| fs::remove_file(format!("{}.{end}", stem.display())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::dnssec::key::{DnssecAlgorithm, KSK};

    #[test]
    fn keys_are_read_as_they_were_written_unless_others_can_read_them() {
        let directory = tempfile::tempdir().unwrap();
        let (state, origin) = (directory.path(), Name::parse("live.example.com.", None).unwrap());
        assert!(read_keys(state, &origin).unwrap().is_empty());
        let key = DnssecKey::generate(DnssecAlgorithm::EcdsaP256, KSK, &[]).unwrap();
        let times = KeyTiming { created: Some(1_790_000_000), ..KeyTiming::default() };
        write_key(state, &origin, &key, &times).unwrap();
        let held = read_keys(state, &origin).unwrap();
        assert_eq!(held.len(), 1);
        assert_eq!((held[0].key.public_key(), held[0].times), (key.public_key(), times));
        assert!(read_keys(state, &Name::parse("example.com.", None).unwrap()).unwrap().is_empty());
        let other = tempfile::tempdir().unwrap();
        for kept in kept_keys(state) {
            assert!(is_key(&format!("{KEYS}/{}.private", kept.name)));
            assert_eq!([take_key(other.path(), &kept), take_key(other.path(), &kept)], [Ok(true), Ok(false)]);
        }
        assert_eq!(read_keys(other.path(), &origin).unwrap()[0].key.public_key(), key.public_key());
        let private = state.join(KEYS).join(format!("{}.private", file_stem(&origin, key.public_key())));
        #[cfg(unix)]
        {
            use std::os::unix::fs::PermissionsExt;
            fs::set_permissions(&private, fs::Permissions::from_mode(0o640)).unwrap();
            assert!(read_keys(state, &origin).unwrap_err().contains("can be read by others (mode 640)"));
            fs::set_permissions(&private, fs::Permissions::from_mode(0o600)).unwrap();
        }
        fs::write(&private, "Algorithm: 13").unwrap();
        assert!(read_keys(state, &origin).unwrap_err().contains("has no `PrivateKey`: restore it"));
        let [damaged, whole] = [state, other.path()].map(|state| kept_keys(state).remove(0));
        assert!(!damaged.is_sound() && whole.is_sound());
        assert!(mend_key(state, &damaged.name, &damaged).is_err());
        mend_key(state, &damaged.name, &whole).unwrap();
        assert_eq!(read_keys(state, &origin).unwrap()[0].key.public_key(), key.public_key());
        let aside = private.with_file_name(format!("{}.private.unusable", damaged.name));
        assert_eq!(fs::read_to_string(aside).unwrap(), "Algorithm: 13");
        remove_key(state, &origin, key.public_key()).unwrap();
        assert!(read_keys(state, &origin).unwrap().is_empty());
    }
}
