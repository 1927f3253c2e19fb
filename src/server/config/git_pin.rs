//! Restores the good commits and the pin of the git repository at startup. If their state file is lost, they
//! are recovered from the audit log, fleet commands and the mirror, so that a disk failure cannot reactivate
//! a commit that operators rolled back.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::git_sync::INTERACTIVE_GIT_TIMEOUT;
use crate::identity::read_credentials;
use steerdns_core::fleet::commands::{FleetCommand, SignedCommand};
use steerdns_core::observability::alert::condition::git_sync::{CommitPin, short_commit_id};
use steerdns_io::clock::unix_now;
use steerdns_io::git::command::GitLimits;
use steerdns_io::git::mirror::GitMirror;
use steerdns_io::state::{self, COMMITS_FILE, StoredCommits};

/// If the state file is lost, reconstructs the commits from the audit log, stored fleet commands and
/// `mirror`.
pub(crate) fn restore_commits(state_dir: &Path, mirror: &GitMirror) -> StoredCommits {
    let read = state::read_commits(state_dir);
    let is_damaged = read.is_err() || state_dir.join(format!("{COMMITS_FILE}.unusable")).exists();
    match read {
        Ok(stored) if state_dir.join(COMMITS_FILE).exists() => return stored,
        _ => {}
    }
    let audit_entries = state::read_audit_entries(state_dir, usize::MAX).unwrap_or_default();
    let active = mirror.active_commit().or_else(|| mirror.last_active_commit());
    let pin = state::recover_pin_from_audit(&audit_entries, active.as_deref())
        .or_else(|| pin_from_fleet_commands(state_dir))
        .unwrap_or_else(|| active.filter(|_| is_damaged).and_then(|id| infer_pin_from_mirror(id, mirror)));
    if let Some(pin) = &pin {
        tracing::error!(
            commit = %pin.id,
            "{COMMITS_FILE} was missing or corrupt; restored the pin on commit {}",
            short_commit_id(&pin.id)
        );
    }
    StoredCommits { known_good: state::recover_good_commits_from_audit(&audit_entries), pin }
}

/// Uses the last pin command sent to any server in the fleet. `None` means that there was none, and
/// `Some(None)` that the pin was removed.
fn pin_from_fleet_commands(state_dir: &Path) -> Option<Option<CommitPin>> {
    let credentials = read_credentials(state_dir).ok()?;
    let now = unix_now();
    let commands = state::read_fleet_commands(state_dir).ok()?;
    let commands = commands
        .iter()
        .filter_map(|signed| SignedCommand::parse_and_verify(signed, &credentials, now))
        .map(|signed| signed.envelope);
    commands.into_iter().find_map(|command| match command.command {
        FleetCommand::Commit { pin, .. } => Some(pin.map(|id| CommitPin {
            id: id.into(),
            operator: command.who.into(),
            reason: command.why.into(),
            since: std::time::Duration::from_millis(command.at_ms),
        })),
        _ => None,
    })
}

/// Guesses that the `active` commit was pinned if the branch has a newer one. If that is wrong, the
/// `CommitPinned` alert notifies operators, who can remove the pin.
fn infer_pin_from_mirror(active: String, mirror: &GitMirror) -> Option<CommitPin> {
    let limit = GitLimits { timeout: INTERACTIVE_GIT_TIMEOUT, cancel: &AtomicBool::new(false) };
    let newest = mirror.branch_tip(limit).ok()?;
    let reason: Arc<str> = format!("{COMMITS_FILE} was corrupt and may have recorded a pinned commit").into();
    (newest != active).then(|| CommitPin {
        id: active.into(),
        operator: "steerdns".into(),
        reason,
        since: unix_now(),
    })
}
