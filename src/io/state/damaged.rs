//! Damaged files of the state directory. A start finds them before anything is written, and puts them aside, so that nothing of them is lost
//! for good and nobody takes an empty state for a true one.

use std::fs;
use std::path::Path;
use std::time::SystemTime;

use super::{
    ALERTS, COMMITS, COOKIE, COOKIE_SECRET_LEN, FAILBACKS, FILE, LIFE, PROOFS, SERIALS, WORDS, load,
    read_alerts, read_commits, read_cookie_secret, read_failbacks, read_life, read_proofs, read_serials,
    read_trusted, read_verdicts, read_words, trusted, ways,
};

/// A damaged file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damaged {
    /// The file's name in the state directory.
    pub file: &'static str,
    /// What is wrong, and where the file is now: a sentence.
    pub why: String,
    /// What is lost, and what operators can do about it: a sentence. `None`: the server learns the content anew.
    pub lost: Option<String>,
}

/// Reads a file of the state directory; only whether it can be read matters.
type Reads = fn(&Path, SystemTime) -> Result<(), String>;

/// The files that a start checks, each with its reader and with what operators lose if it is damaged. Overrides are
/// left out, since the sound ones in a damaged file stay; so are the credentials of a fleet, which are no use aside.
const CHECKED: [(&str, Reads, Option<&str>); 12] = [
    (FILE, |state, now| read_verdicts(state, now).map(drop), None),
    (
        SERIALS,
        |state, _| read_serials(state).map(drop),
        Some("serials begin anew; transfer zones again at secondaries that have a higher one"),
    ),
    (
        ALERTS,
        |state, _| read_alerts(state).map(drop),
        Some("alerts that still stand are sent again, and the ends of others may be missing"),
    ),
    (
        COMMITS,
        |state, _| read_commits(state).map(drop),
        Some("`steerdns status` shows whether the commit of a rollback is still pinned"),
    ),
    (
        FAILBACKS,
        |state, now| read_failbacks(state, now).map(drop),
        Some("viewers return to clusters that failed; `steerdns down CLUSTER` keeps them away"),
    ),
    (
        PROOFS,
        |state, now| read_proofs(state, now).map(drop),
        Some("the records at challenge names are lost; run ACME clients that wait for them again"),
    ),
    (trusted::TRUSTED, |state, _| read_trusted(state).map(drop), None),
    (load::FILE, |state, now| load::read(state, now).map(drop), None),
    (ways::FILE, |state, now| ways::read(state, now).map(drop), None),
    (WORDS, |state, _| read_words(state).map(drop), None),
    (LIFE, |state, _| read_life(state).map(drop), None),
    (
        COOKIE,
        |state, _| match read_cookie_secret(state) {
            None if state.join(COOKIE).exists() => {
                Err(format!("{}: not {COOKIE_SECRET_LEN} octets", state.join(COOKIE).display()))
            }
            _ => Ok(()),
        },
        None,
    ),
];

/// Puts all damaged files aside.
pub fn put_damaged_aside(state: &Path, now: SystemTime) -> Vec<Damaged> {
    let damaged = CHECKED.into_iter().filter_map(|(file, reads, then)| {
        let path = state.join(file);
        // A file that cannot even be found, e.g. for lack of permission, need not be damaged.
        let what = reads(state, now).err().filter(|_| path.exists())?;
        let preserved = preserve(&path);
        if preserved.is_ok() {
            // Else the next start would take it for a new loss.
            let _ = fs::remove_file(path);
        }
        let (Ok(place) | Err(place)) = preserved;
        let lost = then.map(|then| format!("{file} was damaged when this server started: {then}"));
        Some(Damaged { file, why: format!("{what}; {place}"), lost })
    });
    damaged.collect()
}

/// Gives a damaged file the second name `NAME.unusable`, by which it stays when it is overwritten. Returns where it is
/// kept, in a few words.
///
/// # Errors
/// Why the file cannot be kept, in a few words.
pub fn preserve(path: &Path) -> Result<String, String> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let aside = path.with_file_name(format!("{name}.unusable"));
    let _ = fs::remove_file(&aside);
    match fs::hard_link(path, &aside) {
        Ok(()) => Ok(format!("the damaged file is kept as {}", aside.display())),
        Err(error) => Err(format!("the damaged file cannot be kept as {}: {error}", aside.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::state::{KeptCommits, write_commits};

    #[test]
    fn each_damaged_file_is_put_aside_and_told_and_sound_ones_stay() {
        let directory = tempfile::tempdir().unwrap();
        let (state, now) = (directory.path(), SystemTime::UNIX_EPOCH);
        assert_eq!(put_damaged_aside(state, now), [], "a new state directory is not damaged");
        write_commits(state, &KeptCommits::default()).unwrap();
        let others = || CHECKED.iter().map(|(file, ..)| *file).filter(|file| *file != COMMITS);
        for damage in ["", "{ \"a\": [1, ", "[[1], 2]", "\"x\"", "\0\0\0\0"] {
            others().for_each(|file| fs::write(state.join(file), damage).unwrap());
            let found = put_damaged_aside(state, now);
            assert!(found.iter().map(|damaged| damaged.file).eq(others()), "{damage}: {found:?}");
            for Damaged { file, why, .. } in found {
                assert!(why.contains(file) && why.ends_with(&format!("{file}.unusable")), "{why}");
                assert_eq!(fs::read_to_string(state.join(format!("{file}.unusable"))).unwrap(), damage);
            }
            assert_eq!(put_damaged_aside(state, now), []);
        }
        assert!(state.join(COMMITS).exists());
    }
}
