//! The commits that were in force, and the pinned one.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{VERSION, check_version, read_json, write_json};
use crate::insight::alert::git_sync::CommitPin;
use crate::insight::alert::message::parse_rfc3339;
use crate::io::clock::ms;

/// The file of commits.
pub const FILE: &str = "commits.json";

/// The state of the followed repository.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeptCommits {
    /// Commits that were in force, newest first.
    pub good: Vec<Arc<str>>,
    /// The pinned commit.
    pub pin: Option<CommitPin>,
}

#[derive(Serialize, Deserialize)]
struct Written {
    steerdns_commits: u32,
    good: Vec<Arc<str>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pin: Option<Row>,
}

#[derive(Serialize, Deserialize)]
struct Row {
    commit: Arc<str>,
    who: Arc<str>,
    why: Arc<str>,
    since_unix_ms: u64,
}

/// Writes the commits.
///
/// # Errors
/// An error of the disk.
pub fn write_commits(directory: &Path, kept: &KeptCommits) -> io::Result<()> {
    let pin = kept.pin.as_ref().map(|pin| Row {
        commit: pin.id.clone(),
        who: pin.operator.clone(),
        why: pin.reason.clone(),
        since_unix_ms: ms(pin.since),
    });
    write_json(directory, FILE, &Written { steerdns_commits: VERSION, good: kept.good.clone(), pin })
}

/// Reads the commits; none if there is no file.
///
/// # Errors
/// Why the file is unusable, in a sentence.
pub fn read_commits(directory: &Path) -> Result<KeptCommits, String> {
    let loss = "no commit is pinned, and none is known to roll back to";
    read_json(directory, FILE, loss, |read: Written| {
        check_version("commits", read.steerdns_commits)?;
        let pin = read.pin.map(|row| CommitPin {
            id: row.commit,
            operator: row.who,
            reason: row.why,
            since: Duration::from_millis(row.since_unix_ms),
        });
        Ok(KeptCommits { good: read.good, pin })
    })
}

/// What the audit log tells of the pinned commit, for when [`FILE`] is lost. `changes` has the oldest first, `in_force`
/// is the commit that served last. `None`: the log tells neither of a pin nor of its end; `Some(None)`: no commit is
/// pinned.
pub fn pin_by_audit(changes: &[Value], in_force: Option<&str>) -> Option<Option<CommitPin>> {
    let is_done = |change: &&Value| change["done"] == true;
    let last = changes
        .iter()
        .filter(is_done)
        .rfind(|change| ["rollback", "commit"].iter().any(|what| change["what"] == *what))?;
    let (asked, text) = (&last["asked"], |value: &Value| value.as_str().unwrap_or_default().to_owned());
    // For a rollback at another server of a fleet, `asked` has the commit's whole ID, or none if it ended a pin.
    let is_told = asked["what"] == "commit";
    if last["what"] == "commit" || asked["resume"] == true || is_told && asked["pin"].is_null() {
        return Some(None);
    }
    // For a rollback at this server, the outcome begins with `commit c0ffee is in force and pinned`.
    let said = text(&last["outcome"]).split(' ').nth(1).unwrap_or_default().to_owned();
    let id = in_force.map(str::to_owned).unwrap_or(if is_told { text(&asked["pin"]) } else { said });
    let since = last["at"].as_str().and_then(parse_rfc3339).unwrap_or_default();
    Some(Some(CommitPin {
        id: id.into(),
        operator: text(&last["who"]).into(),
        reason: text(&asked["why"]).into(),
        since,
    }))
}

/// The commits of the branch that came in force, by the audit log: the newest first.
pub fn good_by_audit(changes: &[Value]) -> Vec<Arc<str>> {
    let mut good: Vec<Arc<str>> = Vec::new();
    for change in changes.iter().rev().filter(|change| change["what"] == "commit" && change["done"] == true) {
        let id = change["asked"]["commit"].as_str().filter(|id| !good.iter().any(|known| **known == **id));
        good.extend(id.map(Arc::from));
    }
    good
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::json;

    use super::*;

    #[test]
    fn the_audit_log_still_tells_of_a_pin_whose_file_is_lost() {
        let entry = |what: &str, asked: Value, outcome: &str| json!({ "at": "2026-12-22T03:00:00Z", "who": "ana", "what": what, "asked": asked, "done": true, "outcome": outcome });
        let followed = entry("commit", json!({ "commit": "c0ffee00" }), "in force");
        let pinned = entry(
            "rollback",
            json!({ "commit": "", "why": "c0ffee fails" }),
            "commit b0bb1e is in force and pinned; ...",
        );
        let drained = entry("override", json!({ "target": "sin" }), "sin: drain");
        let refused = json!({ "what": "rollback", "asked": { "resume": true }, "done": false });
        let mut log = vec![followed.clone(), pinned, drained, refused];
        let pin = pin_by_audit(&log, Some("b0bb1e99")).unwrap().unwrap();
        assert_eq!([&*pin.id, &*pin.operator, &*pin.reason], ["b0bb1e99", "ana", "c0ffee fails"]);
        assert_eq!(pin.since, Duration::from_secs(1_797_908_400));
        assert_eq!(&*pin_by_audit(&log, None).unwrap().unwrap().id, "b0bb1e", "the mirror is lost, too");
        log.push(entry("rollback", json!({ "resume": true }), "branch main is followed again"));
        assert_eq!(pin_by_audit(&log, None), Some(None));
        log.push(entry("rollback", json!({ "what": "commit", "pin": "b0bb1e99" }), "it follows"));
        assert_eq!(&*pin_by_audit(&log, None).unwrap().unwrap().id, "b0bb1e99");
        log.push(entry("rollback", json!({ "what": "commit" }), "it follows"));
        assert_eq!(pin_by_audit(&log, None), Some(None));
        assert_eq!(good_by_audit(&log), ["c0ffee00".into()]);
        assert_eq!(pin_by_audit(&[followed], None), Some(None));
        assert_eq!(pin_by_audit(&[], Some("b0bb1e99")), None);
    }

    #[test]
    fn commits_and_a_pin_are_kept_and_a_broken_file_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(read_commits(directory.path()).unwrap(), KeptCommits::default());
        let since = Duration::from_millis(1_795_000_000_123);
        let pin = CommitPin { id: "b".into(), operator: "ana".into(), reason: "c \"fails\"".into(), since };
        let kept = KeptCommits { good: vec!["c".into(), "b".into()], pin: Some(pin) };
        write_commits(directory.path(), &kept).unwrap();
        assert_eq!(read_commits(directory.path()).unwrap(), kept);
        let text = fs::read_to_string(directory.path().join(FILE)).unwrap();
        for broken in ["", "{}", &text[..text.len() / 2], &text.replace("_commits\": 1", "_commits\": 2")] {
            fs::write(directory.path().join(FILE), broken).unwrap();
            let what = read_commits(directory.path()).unwrap_err();
            assert!(what.ends_with("none is known to roll back to"), "{what}");
        }
    }
}
