//! Persists the previously active commits and the pinned commit.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{FORMAT_VERSION, check_version, read_json, write_json};
use steerdns_core::base::time::{duration_to_millis, parse_rfc3339};
use steerdns_core::observability::alert::condition::git_sync::{CommitPin, GitSyncState};
use steerdns_core::observability::legacy;

pub const COMMITS_FILE: &str = "commits.json";

/// The persisted state of the followed repository.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredCommits {
    /// Commits that have been active, newest first.
    pub known_good: Vec<Arc<str>>,
    pub pin: Option<CommitPin>,
}

#[derive(Serialize, Deserialize)]
struct CommitsFile {
    steerdns_commits: u32,
    good: Vec<Arc<str>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pin: Option<PinRow>,
}

#[derive(Serialize, Deserialize)]
struct PinRow {
    commit: Arc<str>,
    who: Arc<str>,
    why: Arc<str>,
    since_unix_ms: u64,
}

pub fn write_commits(directory: &Path, stored: &StoredCommits) -> io::Result<()> {
    let pin = stored.pin.as_ref().map(|pin| PinRow {
        commit: pin.id.clone(),
        who: pin.operator.clone(),
        why: pin.reason.clone(),
        since_unix_ms: duration_to_millis(pin.since),
    });
    write_json(
        directory,
        COMMITS_FILE,
        &CommitsFile { steerdns_commits: FORMAT_VERSION, good: stored.known_good.clone(), pin },
    )
}

/// The result is empty if the file does not exist.
pub fn read_commits(directory: &Path) -> Result<StoredCommits, String> {
    let consequence = "the pinned commit and the list of known good commits will be recovered from the audit \
                       log if possible";
    read_json(directory, COMMITS_FILE, consequence, |file: CommitsFile| {
        check_version("commit state", file.steerdns_commits)?;
        let pin = file.pin.map(|row| CommitPin {
            id: row.commit,
            operator: row.who,
            reason: row.why,
            since: Duration::from_millis(row.since_unix_ms),
        });
        Ok(StoredCommits { known_good: file.good, pin })
    })
}

/// For when [`COMMITS_FILE`] is lost. `entries` are oldest first, and `active_commit` was served last.
/// Returns `None` if the log records neither a pin nor its removal, and `Some(None)` if no commit is pinned.
pub fn recover_pin_from_audit(entries: &[Value], active_commit: Option<&str>) -> Option<Option<CommitPin>> {
    let is_done = |entry: &&Value| entry["done"] == true;
    let last = entries
        .iter()
        .filter(is_done)
        .rfind(|entry| ["rollback", "commit"].iter().any(|action| entry["what"] == *action))?;
    let params = &last["asked"];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    // For a rollback made on another fleet member, `params` has the full commit ID, or no ID if the rollback
    // removed a pin.
    let is_from_peer = params["what"] == "commit";
    if last["what"] == "commit" || params["resume"] == true || is_from_peer && params["pin"].is_null() {
        return Some(None);
    }
    let id = active_commit
        .or(params["pin"].as_str().filter(|_| is_from_peer))
        .or(last["resolved"]["commit"].as_str())
        .or_else(|| legacy::parse_pinned_commit(last["outcome"].as_str()?))
        .unwrap_or_default();
    let since = last["at"].as_str().and_then(parse_rfc3339).unwrap_or_default();
    Some(Some(CommitPin {
        id: id.into(),
        operator: text(&last["who"]).into(),
        reason: text(&params["why"]).into(),
        since,
    }))
}

/// Rebuilds [`StoredCommits::known_good`] by replaying the commits and rollbacks in `entries`, which are oldest first.
pub fn recover_good_commits_from_audit(entries: &[Value]) -> Vec<Arc<str>> {
    let mut state = GitSyncState::default();
    for entry in entries.iter().filter(|entry| entry["done"] == true) {
        let pinned = entry["resolved"]["commit"].as_str().or(entry["asked"]["pin"].as_str());
        match (entry["what"].as_str(), entry["asked"]["commit"].as_str(), pinned) {
            (Some("commit"), Some(id), _) => {
                let id: Arc<str> = id.into();
                state.good_commits = state.history_after_following(&id);
                state.active_commit = id;
            }
            (Some("rollback"), _, Some(id)) => {
                let id: Arc<str> = id.into();
                // The log does not show ancestry, so a commit that it lacks counts as the oldest.
                state.good_commits = state.history_after_pinning(&id, |_, _| true);
                state.active_commit = id;
            }
            _ => {}
        }
    }
    state.good_commits
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::json;

    use super::*;

    #[test]
    fn pin_is_recovered_from_the_audit_log() {
        let entry = |action: &str, params: Value, outcome: &str| json!({ "at": "2026-12-22T03:00:00Z", "who": "ana", "what": action, "asked": params, "done": true, "outcome": outcome });
        let followed = entry("commit", json!({ "commit": "c0ffee00" }), "in force");
        let pinned = entry(
            "rollback",
            json!({ "commit": "", "why": "c0ffee fails" }),
            "commit b0bb1e is in force and pinned; ...",
        );
        let drained = entry("override", json!({ "target": "sin" }), "sin: drain");
        let rejected = json!({ "what": "rollback", "asked": { "resume": true }, "done": false });
        let mut log = vec![followed.clone(), pinned, drained, rejected];
        let pin = recover_pin_from_audit(&log, Some("b0bb1e99")).unwrap().unwrap();
        assert_eq!([&*pin.id, &*pin.operator, &*pin.reason], ["b0bb1e99", "ana", "c0ffee fails"]);
        assert_eq!(pin.since, Duration::from_secs(1_797_908_400));
        assert_eq!(
            &*recover_pin_from_audit(&log, None).unwrap().unwrap().id,
            "b0bb1e",
            "the ID comes from the outcome if the mirror is also lost"
        );
        (log[1]["resolved"], log[1]["outcome"]) = (json!({ "commit": "b0bb1e99" }), "reworded".into());
        assert_eq!(&*recover_pin_from_audit(&log, None).unwrap().unwrap().id, "b0bb1e99");
        log.push(entry("rollback", json!({ "resume": true }), "branch main is followed again"));
        assert_eq!(recover_pin_from_audit(&log, None), Some(None));
        log.push(entry("rollback", json!({ "what": "commit", "pin": "b0bb1e99" }), "it follows"));
        assert_eq!(&*recover_pin_from_audit(&log, None).unwrap().unwrap().id, "b0bb1e99");
        log.push(entry("rollback", json!({ "what": "commit" }), "it follows"));
        assert_eq!(recover_pin_from_audit(&log, None), Some(None));
        assert_eq!(recover_good_commits_from_audit(&log), ["c0ffee00".into(), "b0bb1e99".into()]);
        log.push(entry("commit", json!({ "commit": "f17ed000" }), "applied"));
        assert_eq!(recover_good_commits_from_audit(&log), ["f17ed000".into(), "b0bb1e99".into()]);
        assert_eq!(recover_pin_from_audit(&[followed], None), Some(None));
        assert_eq!(recover_pin_from_audit(&[], Some("b0bb1e99")), None);
    }

    #[test]
    fn commits_and_pin_round_trip_and_a_corrupt_file_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(read_commits(directory.path()).unwrap(), StoredCommits::default());
        let since = Duration::from_millis(1_795_000_000_123);
        let pin = CommitPin { id: "b".into(), operator: "ana".into(), reason: "c \"fails\"".into(), since };
        let stored = StoredCommits { known_good: vec!["c".into(), "b".into()], pin: Some(pin) };
        write_commits(directory.path(), &stored).unwrap();
        assert_eq!(read_commits(directory.path()).unwrap(), stored);
        let text = fs::read_to_string(directory.path().join(COMMITS_FILE)).unwrap();
        for corrupt in ["", "{}", &text[..text.len() / 2], &text.replace("_commits\": 1", "_commits\": 2")] {
            fs::write(directory.path().join(COMMITS_FILE), corrupt).unwrap();
            let message = read_commits(directory.path()).unwrap_err();
            assert!(message.ends_with("recovered from the audit log if possible"), "{message}");
        }
    }
}
