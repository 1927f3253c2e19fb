//! The good commits and the pin of a followed repository, from before the start. If their file is lost, the audit log,
//! the fleet's words and the mirror tell of them: a commit that operators rolled back must not serve again because a
//! disk failed.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::alerting::unix_now;
use super::fleet::read_credentials;
use super::following::ASKED_WITHIN;
use crate::insight::alert::git_sync::{CommitPin, short_commit_id};
use crate::io::fleet::commands::{FleetCommand, SignedCommand};
use crate::io::git::command::GitLimits;
use crate::io::git::mirror::GitMirror;
use crate::io::state::{self, COMMITS, StoredCommits};

/// The good commits and the pin, from the state directory; if their file is lost, from what else tells of them.
pub(super) fn kept_commits(state: &Path, mirror: &GitMirror) -> StoredCommits {
    let read = state::read_commits(state);
    let is_damaged = read.is_err() || state.join(format!("{COMMITS}.unusable")).exists();
    match read {
        Ok(kept) if state.join(COMMITS).exists() => return kept,
        _ => {}
    }
    let changes = state::read_audit_entries(state, usize::MAX).unwrap_or_default();
    let in_force = mirror.active_commit().or_else(|| mirror.last_active_commit());
    let pin = state::recover_pin_from_audit(&changes, in_force.as_deref())
        .or_else(|| pin_by_word(state))
        .unwrap_or_else(|| in_force.filter(|_| is_damaged).and_then(|id| pin_by_force(id, mirror)));
    if let Some(pin) = &pin {
        tracing::error!(commit = %pin.id, "{COMMITS} is lost, but commit {} was pinned, and stays so", short_commit_id(&pin.id));
    }
    StoredCommits { known_good: state::recover_good_commits_from_audit(&changes), pin }
}

/// What operators last said of the pin to any server of the fleet; `None`: nothing.
fn pin_by_word(state: &Path) -> Option<Option<CommitPin>> {
    let (credentials, now) = (read_credentials(state).ok()?, unix_now());
    let words = state::read_fleet_commands(state).ok()?;
    let words = words
        .iter()
        .filter_map(|word| SignedCommand::parse_and_verify(word, &credentials, now))
        .map(|word| word.envelope);
    words.into_iter().find_map(|spoken| match spoken.command {
        FleetCommand::Commit { pin } => Some(pin.map(|id| CommitPin {
            id: id.into(),
            operator: spoken.who.into(),
            reason: spoken.why.into(),
            since: std::time::Duration::from_millis(spoken.at_ms),
        })),
        _ => None,
    })
}

/// A commit that served although the branch had a newer one: most likely it was pinned. If not, the alert
/// `CommitPinned` tells operators, who can end the pin.
fn pin_by_force(in_force: String, mirror: &GitMirror) -> Option<CommitPin> {
    let limit = GitLimits { timeout: ASKED_WITHIN, cancel: &AtomicBool::new(false) };
    let newest = mirror.branch_tip(limit).ok()?;
    let why: Arc<str> = format!("{COMMITS} was damaged, and may have had a pin").into();
    (newest != in_force).then(|| CommitPin {
        id: in_force.into(),
        operator: "steerdns".into(),
        reason: why,
        since: unix_now(),
    })
}
