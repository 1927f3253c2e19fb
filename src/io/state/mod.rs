//! The state directory: what survives a restart. Each file is written as a whole or not at all.
#![allow(clippy::disallowed_methods, reason = "this shell writes the disk")]

mod alerts;
mod audit;
mod commits;
mod damaged;
mod dates;
mod failbacks;
mod fleet;
mod history;
mod keys;
pub mod load;
mod offer;
mod overrides;
mod proofs;
mod records;
mod serials;
mod trusted;
mod verdicts;
pub mod ways;

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use alerts::{FILE as ALERTS, Incidents, KeptAlerts, read_alerts, write_alerts};
pub use audit::{FILE as AUDIT, add_audit, read_audit};
pub use commits::{FILE as COMMITS, KeptCommits, good_by_audit, pin_by_audit, read_commits, write_commits};
pub use damaged::{Damaged, preserve, put_damaged_aside};
pub use dates::{date, newest};
pub use failbacks::{FAILBACKS, read_failbacks, write_failbacks};
pub use fleet::{
    CREDENTIALS, LIFE, Life, WORDS, read_credentials, read_life, read_words, write_credentials, write_life,
    write_words,
};
pub use history::{HISTORY, HISTORY_MAX, HistoryPage, add_history, read_history};
pub use keys::{
    KEYS, KeptKey, KeyFile, is_key, kept_keys, list_keys, mend_key, read_keys, read_listed, remove_key,
    take_key, write_key,
};
pub use offer::{KeptOffer, OFFER, read_offer, write_offer};
pub use overrides::{OVERRIDES, read_overrides, write_overrides};
pub use proofs::{KeptProof, PROOFS, read_proofs};
pub use records::{
    KeptRecords, RECORDS, add_records, keep_legacy_records, read_head_limit, read_records, replica_seed,
    write_head_limit, write_records,
};
pub use serials::{SERIALS, read_serials, write_serials};
pub use trusted::{Trusted, read_trusted, write_trusted};
pub use verdicts::{FILE, read_verdicts, write_verdicts};

use crate::base::private_dir;
use crate::dns::wire::cookie::COOKIE_SECRET_LEN;
use crate::health::target::TargetKey;
use crate::health::target_status::MAX_VERDICT_AGE;
use crate::io::clock::ms;

/// All files that must survive, beside those in [`KEYS`]. Anything else in the state directory is rebuilt, or is not
/// ours.
pub const FILES: [&str; 17] = [
    FILE,
    COOKIE,
    SERIALS,
    alerts::FILE,
    audit::FILE,
    audit::EARLIER,
    commits::FILE,
    failbacks::FAILBACKS,
    fleet::CREDENTIALS,
    fleet::LIFE,
    fleet::WORDS,
    load::FILE,
    overrides::OVERRIDES,
    proofs::PROOFS,
    records::RECORDS,
    trusted::TRUSTED,
    ways::FILE,
];
/// The largest file that is read, in octets: some 200,000 verdicts or baselines, or 100,000 alerts.
const SIZE_MAX: usize = 64 << 20;
/// The version of the format.
const VERSION: u32 = 1;

/// Reads a JSON file of the state directory, and returns what `convert` makes of it; the default if there is no file.
///
/// # Errors
/// A sentence: the file, why it or `convert` failed, and `loss`, what that means for the server.
fn read_json<Written: DeserializeOwned, Kept: Default>(
    directory: &Path,
    name: &str,
    loss: &str,
    convert: impl FnOnce(Written) -> Result<Kept, String>,
) -> Result<Kept, String> {
    let path = directory.join(name);
    let parse = |text: String| serde_json::from_str(&text).map_err(|error| error.to_string());
    let read = bounded(&path).and_then(|text| text.map(|text| convert(parse(text)?)).transpose());
    read.map(Option::unwrap_or_default).map_err(|what| format!("{}: {what}; {loss}", path.display()))
}

/// Replaces a JSON file of the state directory atomically; the JSON is indented.
fn write_json(directory: &Path, name: &str, content: &impl Serialize) -> io::Result<()> {
    replace(directory, name, (serde_json::to_string_pretty(content)? + "\n").as_bytes())
}

/// Refuses a file of another format than [`VERSION`]; `what` names its content.
fn check_version(what: &str, version: u32) -> Result<(), String> {
    if version == VERSION { Ok(()) } else { Err(format!("{what} of version {version}, not {VERSION}")) }
}

/// The text of a file; `None` if there is none.
///
/// # Errors
/// Why it cannot be read, in a few words.
fn bounded(path: &Path) -> Result<Option<String>, String> {
    let text = octets(path)?.map(String::from_utf8).transpose();
    text.map_err(|_| "not UTF-8 text".into())
}

/// The content of a file; `None` if there is none. An oversized file is not read at all: a damaged file system may report one.
///
/// # Errors
/// Why it cannot be read, in a few words.
fn octets(path: &Path) -> Result<Option<Vec<u8>>, String> {
    let about = match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        about => about.map_err(|error| error.to_string())?,
    };
    // Opening a pipe would wait for its writer.
    if !about.is_file() {
        return Err("not a regular file".into());
    }
    if about.len() > SIZE_MAX as u64 {
        return Err(too_large());
    }
    let mut octets = Vec::new();
    let read = File::open(path).and_then(|file| file.take(SIZE_MAX as u64 + 1).read_to_end(&mut octets));
    read.map_err(|error| error.to_string())?;
    if octets.len() > SIZE_MAX { Err(too_large()) } else { Ok(Some(octets)) }
}

fn too_large() -> String {
    format!("larger than {} MiB", SIZE_MAX >> 20)
}

/// The file of the secret for DNS cookies.
pub const COOKIE: &str = "cookie.secret";

/// Reads the generated secret for DNS cookies, if it is complete.
pub fn read_cookie_secret(directory: &Path) -> Option<[u8; COOKIE_SECRET_LEN]> {
    octets(&directory.join(COOKIE)).ok()??.try_into().ok()
}

/// Writes the secret for DNS cookies, which then survive a restart.
pub fn write_cookie_secret(directory: &Path, secret: &[u8; COOKIE_SECRET_LEN]) -> io::Result<()> {
    replace(directory, COOKIE, secret)
}

/// Replaces a file atomically. Only the server's user can read it.
fn replace(directory: &Path, name: &str, octets: &[u8]) -> io::Result<()> {
    private_dir::create_private_dir(directory)?;
    let (path, fresh) = (directory.join(name), directory.join(format!("{name}.new")));
    let mut file = private(&fresh)?;
    file.write_all(octets)?;
    file.sync_all()?;
    drop(file);
    fs::rename(&fresh, &path)?;
    File::open(directory)?.sync_all()
}

/// Creates a file that only the server's user can read.
fn private(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.write(true).create(true).truncate(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path)
}

/// A target and how it was probed.
#[derive(Serialize, Deserialize)]
struct Target {
    cluster: String,
    node: String,
    address: IpAddr,
    check: String,
    kind: String,
    probe: SocketAddr,
}

impl Target {
    fn of(key: &TargetKey, kind: &str, probe: SocketAddr) -> Target {
        Target {
            cluster: key.cluster.to_string(),
            node: key.node.to_string(),
            address: key.address,
            check: key.check.to_string(),
            kind: kind.to_owned(),
            probe,
        }
    }

    fn key(&self) -> TargetKey {
        TargetKey {
            cluster: self.cluster.as_str().into(),
            node: self.node.as_str().into(),
            address: self.address,
            check: self.check.as_str().into(),
        }
    }
}

fn unix_ms(now: SystemTime, age: Duration) -> u64 {
    let since_1970 = now.duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(age);
    ms(since_1970)
}

fn unix_ms_in(now: SystemTime, left: Duration) -> u64 {
    let since_1970 = now.duration_since(UNIX_EPOCH).unwrap_or_default().saturating_add(left);
    ms(since_1970)
}

/// The time left until `unix_ms`; zero if that has passed.
fn left(unix_ms: u64, now: SystemTime) -> Duration {
    Duration::from_millis(unix_ms).saturating_sub(now.duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// The age of a time. If the clock was set back a little, it is zero; if it was set back far, the time cannot be trusted and counts as
/// too old.
fn age(unix_ms: u64, now: SystemTime) -> Duration {
    let (then, now) = (Duration::from_millis(unix_ms), now.duration_since(UNIX_EPOCH).unwrap_or_default());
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
    use crate::dns::wire::name::Name;
    use crate::dns::zone::version::ZoneCheckpoint;

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_800_000_000 + seconds)
    }

    #[test]
    fn serials_and_the_cookies_secret_are_kept() {
        let directory = tempfile::tempdir().unwrap();
        let state = directory.path().join("state");
        assert_eq!(read_serials(&state).unwrap(), HashMap::new());
        let mark = ZoneCheckpoint {
            serial: 1_795_000_000,
            digest: u64::MAX,
            tainted_serial: Some(7),
            assigned_unix_secs: Some(1_795_000_001),
        };
        let serials = HashMap::from([(Name::parse("live.example.com.", None).unwrap(), mark)]);
        write_serials(&state, &serials).unwrap();
        assert_eq!(read_serials(&state).unwrap(), serials);
        assert_eq!(read_cookie_secret(&state), None);
        write_cookie_secret(&state, &[7; COOKIE_SECRET_LEN]).unwrap();
        assert_eq!(read_cookie_secret(&state), Some([7; COOKIE_SECRET_LEN]));
        fs::write(state.join(COOKIE), [1; 3]).unwrap();
        assert_eq!(read_cookie_secret(&state), None, "one that is cut off is none");
        fs::write(state.join(SERIALS), "[").unwrap();
        assert!(read_serials(&state).unwrap_err().ends_with("serials begin anew"));
        let files: Vec<_> = fs::read_dir(&state).unwrap().map(|entry| entry.unwrap()).collect();
        #[cfg(unix)]
        for file in files {
            use std::os::unix::fs::PermissionsExt;
            let mode = file.metadata().unwrap().permissions().mode() & 0o777;
            assert!(mode == 0o600 || mode == 0o644 && file.file_name() == SERIALS, "{file:?} {mode:o}");
        }
    }

    #[test]
    fn an_oversized_file_is_not_read_whichever_it_is() {
        let directory = tempfile::tempdir().unwrap();
        let state = directory.path();
        for name in FILES {
            File::create(state.join(name)).unwrap().set_len(3 << 30).unwrap();
        }
        let large = "larger than 64 MiB";
        assert!(read_verdicts(state, at(0)).unwrap_err().to_string().contains(large));
        assert!(read_serials(state).unwrap_err().contains(large));
        assert!(read_alerts(state).unwrap_err().contains(large));
        assert!(read_commits(state).unwrap_err().contains(large));
        assert!(read_proofs(state, at(0)).unwrap_err().contains(large));
        assert!(read_failbacks(state, at(0)).unwrap_err().contains(large));
        assert!(load::read(state, at(0)).unwrap_err().contains(large));
        assert!(ways::read(state, at(0)).unwrap_err().contains(large));
        assert!(read_audit(state, 1).unwrap_err().to_string().contains(large));
        assert_eq!(read_cookie_secret(state), None);
        let (overrides, errors) = read_overrides(state, at(0), Instant::now());
        assert!(overrides.is_empty() && errors[0].contains(large), "{errors:?}");
        assert!(errors[1].ends_with("overrides.json.unusable"), "{errors:?}");
    }
}
