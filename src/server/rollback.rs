//! Rollbacks: an operator pins an earlier commit of the repository, or follows its branch again.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::alerting::unix_now;
use super::following::{ASKED_WITHIN, Follower, NotTaken};
use super::overrides::one_line;
use super::requests::Broken;
use crate::insight::alert::git_sync::{CommitPin, GitSyncState, short_commit_id};
use crate::io::admin::events::EventKind;

/// The request of `steerdns rollback` and of the API.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RollbackRequest {
    /// The commit's ID or its first digits; empty: the good commit before the one in force.
    #[serde(default)]
    pub commit: String,
    /// Follow the branch again instead.
    #[serde(default)]
    pub resume: bool,
    /// The operator's reason.
    #[serde(default)]
    pub why: String,
    /// The operator's name.
    #[serde(default)]
    pub who: String,
    /// Whether the rollback concerns this nameserver alone, though that is in a fleet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub here: bool,
    /// Whether the operator means what the commit takes away. Without this, a commit that empties files is refused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_losses: bool,
}

impl Follower {
    /// Puts a commit in force, and pins it.
    pub(super) fn roll_back(&mut self, request: &RollbackRequest) -> Result<String, String> {
        let (why, who) = (one_line(&request.why), one_line(&request.who));
        if why.is_empty() {
            return Err("give a reason: --why \"c0ffee sends Asia to Europe\"".into());
        }
        let who = if who.is_empty() { "unknown".into() } else { who };
        let id: Arc<str> = match &*request.commit {
            "" => self.previous()?,
            words => self.find(words)?.into(),
        };
        let unseen = self.apply(&id, Broken::Reported).map_err(|NotTaken { what, others, .. }| {
            let more = if others > 0 { format!(" (and {others} more)") } else { String::new() };
            let (refused, serves) = (short_commit_id(&id), short_commit_id(&self.followed.active_commit));
            format!("commit {refused} is refused: {what}{more}; {serves} serves on")
        })?;
        let told = format!("commit {} is pinned", short_commit_id(&id));
        tracing::warn!(commit = %id, %who, %why, "{told}");
        self.happened(EventKind::Commit, &id, &format!("{told} by {who}: {why}"));
        self.followed.pin =
            Some(CommitPin { id: id.clone(), operator: who.into(), reason: why.into(), since: unix_now() });
        let branch = &self.followed.branch;
        let words = format!(
            "commit {} is in force and pinned; `steerdns rollback --resume` follows branch {branch} again{unseen}",
            short_commit_id(&id)
        );
        self.keep().map(|()| words.clone()).map_err(|what| {
            format!("{words}; but a restart will forget the pin until the disk takes it: {what}")
        })
    }

    /// The good commit before the one in force.
    fn previous(&self) -> Result<Arc<str>, String> {
        let GitSyncState { good_commits: good, active_commit: in_force, .. } = &self.followed;
        let place = good.iter().position(|id| id == in_force);
        let previous = place.and_then(|place| good.get(place + 1));
        previous.cloned().ok_or_else(|| {
            let known: Vec<&str> =
                good.iter().filter(|id| *id != in_force).map(|id| short_commit_id(id)).collect();
            match known.is_empty() {
                true => "no commit was in force before this one: say which".into(),
                false => format!(
                    "no commit is known to be good before this one: say which, e.g. {}",
                    known.join(", ")
                ),
            }
        })
    }

    /// The commit with this ID or these first digits. If the mirror has none, it fetches first.
    fn find(&mut self, words: &str) -> Result<String, String> {
        let words = words.to_ascii_lowercase();
        match self.mirror.resolve_commit(&words, self.limit()) {
            Ok(id) => Ok(id),
            Err(unknown) => {
                self.fetch(ASKED_WITHIN).ok_or_else(|| unknown.to_string())?;
                self.mirror.resolve_commit(&words, self.limit()).map_err(|failed| failed.to_string())
            }
        }
    }

    /// Removes the pin, and follows the branch again.
    pub(super) fn resume(&mut self, request: &RollbackRequest) -> Result<String, String> {
        let Some(pin) = self.followed.pin.take() else {
            return Err(format!("no commit is pinned: branch {} is followed", self.followed.branch));
        };
        let unkept = self.keep().err();
        let who = one_line(&request.who);
        let told = format!("commit {} is pinned no more", short_commit_id(&pin.id));
        tracing::warn!(commit = %pin.id, %who, "{told}");
        self.happened(EventKind::Commit, &pin.id, &told);
        let mut words = format!("branch {} is followed again", self.followed.branch);
        let newest = match self.fetch(ASKED_WITHIN) {
            Some(newest) => newest,
            None => {
                let why = self.followed.fetch_failure.as_ref().map(|unreached| unreached.message.to_string());
                words += &format!(
                    ", as it was fetched last: it cannot be fetched now: {}",
                    why.unwrap_or_default()
                );
                match self.mirror.branch_tip(self.limit()) {
                    Ok(newest) => newest.into(),
                    Err(_) => return Ok(words),
                }
            }
        };
        if newest != self.followed.active_commit {
            self.follow(&newest).map_err(|what| format!("{words}; {what}"))?;
        }
        self.remember();
        words += &format!(": commit {} is in force", short_commit_id(&newest));
        match unkept {
            None => Ok(words),
            Some(what) => {
                Err(format!("{words}; but a restart will pin it again until the disk takes that: {what}"))
            }
        }
    }
}
