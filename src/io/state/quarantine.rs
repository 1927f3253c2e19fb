//! Quarantines corrupt state files. This happens at startup before anything is written, so that their
//! contents are not lost and an empty state is not mistaken for the real one.

use std::fs;
use std::path::Path;
use std::time::SystemTime;

use super::{
    ALERTS_FILE, COMMITS_FILE, COOKIE_SECRET_FILE, COOKIE_SECRET_LEN, EVICTION_MACHINES_FILE, EVICTIONS_FILE,
    FAILBACKS_FILE, FLEET_COMMANDS_FILE, FLEET_STATE_FILE, LEGACY_CHALLENGES_FILE, MEMBERSHIPS_FILE,
    SECONDARIES_FILE, SERIALS_FILE, VERDICTS_FILE, demand, parent_ds, path_baselines, read_alerts,
    read_commits, read_cookie_secret, read_eviction_machines, read_evictions, read_failbacks,
    read_fleet_commands, read_fleet_state, read_legacy_challenges, read_memberships, read_parent_ds,
    read_secondaries, read_serials, read_verdicts, withdrawal,
};

/// A corrupt state file that was found at startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorruptStateFile {
    pub file: &'static str,
    /// A message that says what is wrong and where the file is now.
    pub reason: String,
    /// A message that says what was lost and what operators can do about it. `None` if the server rebuilds
    /// the contents by itself.
    pub impact: Option<String>,
}

/// Checks that a state file can be read.
type StateFileCheck = fn(&Path, SystemTime) -> Result<(), String>;

/// The files that are preserved in backups and checked at startup, each with its check and with the impact on
/// operators if it is corrupt.
pub(super) const CHECKED_FILES: [(&str, StateFileCheck, Option<&str>); 18] = [
    (VERDICTS_FILE, |state_dir, now| read_verdicts(state_dir, now).map(drop), None),
    (
        SERIALS_FILE,
        |state_dir, _| read_serials(state_dir).map(drop),
        Some("SOA serials were reset; force a zone transfer on any secondary that has a higher serial"),
    ),
    (
        ALERTS_FILE,
        |state_dir, _| read_alerts(state_dir).map(drop),
        Some(
            "notifications for firing alerts will be sent again, and pending notifications for resolved \
             alerts may have been lost",
        ),
    ),
    (
        COMMITS_FILE,
        |state_dir, _| read_commits(state_dir).map(drop),
        Some("if a rollback had pinned a commit, the pin may have been lost; check `steerdns status`"),
    ),
    (
        FAILBACKS_FILE,
        |state_dir, now| read_failbacks(state_dir, now).map(drop),
        Some(
            "clients will return to clusters that were awaiting manual failback; to prevent this, run \
             `steerdns down CLUSTER`",
        ),
    ),
    (
        LEGACY_CHALLENGES_FILE,
        |state_dir, now| read_legacy_challenges(state_dir, now).map(drop),
        Some("the stored ACME challenges are lost; rerun any ACME clients that are waiting for them"),
    ),
    (
        withdrawal::WITHDRAWAL_FILE,
        |state_dir, _| withdrawal::read_withdrawal(state_dir).map(drop),
        Some("if this nameserver was withdrawn, it reports ready again; repeat `steerdns withdraw`"),
    ),
    (SECONDARIES_FILE, |state_dir, _| read_secondaries(state_dir).map(drop), None),
    (parent_ds::PARENT_DS_FILE, |state_dir, _| read_parent_ds(state_dir).map(drop), None),
    (parent_ds::CACHED_DS_FILE, |state_dir, _| parent_ds::read_cached_ds(state_dir).map(drop), None),
    (demand::FILE, |state_dir, now| demand::read_demand(state_dir, now).map(drop), None),
    (
        path_baselines::FILE,
        |state_dir, now| path_baselines::read_path_baselines(state_dir, now).map(drop),
        None,
    ),
    (EVICTION_MACHINES_FILE, |state_dir, _| read_eviction_machines(state_dir).map(drop), None),
    (EVICTIONS_FILE, |state_dir, _| read_evictions(state_dir).map(drop), None),
    (MEMBERSHIPS_FILE, |state_dir, _| read_memberships(state_dir).map(drop), None),
    (FLEET_COMMANDS_FILE, |state_dir, _| read_fleet_commands(state_dir).map(drop), None),
    (FLEET_STATE_FILE, |state_dir, _| read_fleet_state(state_dir).map(drop), None),
    (
        COOKIE_SECRET_FILE,
        |state_dir, _| match read_cookie_secret(state_dir) {
            None if state_dir.join(COOKIE_SECRET_FILE).exists() => Err(format!(
                "cannot load {}: the file is unreadable or is not {COOKIE_SECRET_LEN} bytes long",
                state_dir.join(COOKIE_SECRET_FILE).display()
            )),
            _ => Ok(()),
        },
        None,
    ),
];

/// Renames each corrupt state file to `NAME.unusable`, and returns a report for each.
pub fn quarantine_corrupt_files(state_dir: &Path, now: SystemTime) -> Vec<CorruptStateFile> {
    let corrupt = CHECKED_FILES.into_iter().filter_map(|(file, check, impact)| {
        let path = state_dir.join(file);
        // A file that cannot even be found, for example for lack of permission, is not necessarily corrupt.
        let error = check(state_dir, now).err()?;
        if !path.exists() {
            return None;
        }
        let preserved = preserve_corrupt_file(&path);
        if preserved.is_ok() {
            // Otherwise the next start would report it again.
            let _ = fs::remove_file(path);
        }
        let (Ok(outcome) | Err(outcome)) = preserved;
        let impact = impact.map(|impact| format!("{file} was corrupt at startup: {impact}"));
        Some(CorruptStateFile { file, reason: format!("{error}; {outcome}"), impact })
    });
    corrupt.collect()
}

/// Hard-links the file as `NAME.unusable`, so that its contents survive when it is replaced. Returns a short
/// message with the new path.
pub fn preserve_corrupt_file(path: &Path) -> Result<String, String> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let quarantine_path = path.with_file_name(format!("{name}.unusable"));
    let _ = fs::remove_file(&quarantine_path);
    match fs::hard_link(path, &quarantine_path) {
        Ok(()) => Ok(format!("saved the corrupt file as {}", quarantine_path.display())),
        Err(error) => Err(format!("cannot save the corrupt file as {}: {error}", quarantine_path.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{StoredCommits, write_commits};

    #[test]
    fn corrupt_files_are_quarantined_and_reported_and_valid_files_remain() {
        let directory = tempfile::tempdir().unwrap();
        let state_dir = directory.path();
        let now = SystemTime::UNIX_EPOCH;
        assert_eq!(quarantine_corrupt_files(state_dir, now), [], "a new state directory is not corrupt");
        write_commits(state_dir, &StoredCommits::default()).unwrap();
        let others = || CHECKED_FILES.iter().map(|(file, ..)| *file).filter(|file| *file != COMMITS_FILE);
        for garbage in ["", "{ \"a\": [1, ", "[[1], 2]", "\"x\"", "\0\0\0\0"] {
            others().for_each(|file| fs::write(state_dir.join(file), garbage).unwrap());
            let found = quarantine_corrupt_files(state_dir, now);
            assert!(found.iter().map(|corrupt| corrupt.file).eq(others()), "{garbage}: {found:?}");
            for CorruptStateFile { file, reason, .. } in found {
                assert!(reason.contains(file) && reason.ends_with(&format!("{file}.unusable")), "{reason}");
                assert_eq!(fs::read_to_string(state_dir.join(format!("{file}.unusable"))).unwrap(), garbage);
            }
            assert_eq!(quarantine_corrupt_files(state_dir, now), []);
        }
        assert!(state_dir.join(COMMITS_FILE).exists());
    }
}
