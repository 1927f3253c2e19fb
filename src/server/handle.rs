//! Requests of operators to a running server, by the control socket, the admin listener or a signal.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::time::{Duration, Instant};

use serde::Deserialize;
use serde_json::Value;
use tokio::sync::oneshot;

use super::drill_requests::DrillCommand;
use super::fleet::Joined;
use super::following::Errand;
use super::overrides::{OverrideRequest, one_line};
use super::requests::{ENDING, Request, Word};
use super::rollback::RollbackRequest;
use super::shared::Shared;
use super::writing::Writing;
use crate::health::overrides::OverrideChange;
use crate::io::admin::backend::AuditActor;
use crate::io::clock::unix_now;

/// Sends requests to a running server, from any thread. Each change goes to the audit log with its outcome.
#[derive(Clone, Debug)]
pub struct Handle {
    pub(super) shared: Shared,
    pub(super) fleet: Joined,
    pub(super) writing: Writing,
}

/// How long a reload waits for the repository's newest commit, so that a dead network holds nobody up.
const FETCH_AWAITED: Duration = Duration::from_secs(5);

/// The reply to a request for the last good files of a repository.
const NO_COPY: &str =
    "zones come from a repository: `steerdns rollback --why …` brings back the commit of before\n";

impl Handle {
    /// Reloads the files, then fetches the repository if there is one. `Err`: the files or the newest commit are
    /// rejected, and those before them stay in force.
    pub async fn reload(&self, asked: Value, by: AuditActor) -> Result<String, String> {
        let asked_at = Instant::now();
        let word = match (asked["accept_losses"] == true, asked["last_good"] == true) {
            (true, _) => Word::Accepted,
            (_, true) => Word::LastGood,
            _ => Word::Unsaid,
        };
        let mut outcome = match &self.shared.follower {
            // The copy of the last good files has none of the repository.
            Some(_) if word == Word::LastGood => Err(NO_COPY.into()),
            _ => self.shared.requests.ask(|reply| Request::reload(word, reply)).await,
        };
        // Where zones come from a repository, an operator who reloads wants its newest commit.
        if let (Ok(words), Some(follower)) = (&outcome, &self.shared.follower) {
            let (reply, fetched) = oneshot::channel();
            follower.ask(Errand::Fetch(asked_at, word, reply));
            let fetched = match tokio::time::timeout(FETCH_AWAITED, fetched).await {
                Ok(fetched) => fetched.unwrap_or_else(|_| Err(ENDING.into())),
                Err(_) => Ok("the repository has not answered yet".into()),
            };
            outcome = fetched.map(|fetched| format!("{words}\n{fetched}"));
        }
        self.shared.clerk.written("reload", by, asked, outcome).await
    }

    /// Pins an earlier commit of the repository, or follows its branch again.
    pub(super) async fn roll_back(&self, asked: Value, by: AuditActor) -> Result<String, String> {
        let outcome = self.rolled_back(&asked).await;
        self.shared.clerk.written("rollback", by, asked, outcome).await
    }

    async fn rolled_back(&self, asked: &Value) -> Result<String, String> {
        let request: RollbackRequest =
            Deserialize::deserialize(asked).map_err(|error| format!("not a rollback: {error}"))?;
        let none = "no `[git]` is in steerdns.toml: there is nothing to roll back";
        let follower = self.shared.follower.as_ref().ok_or(none)?;
        let (reply, outcome) = oneshot::channel();
        let here = request.here;
        let fleet = self.fleet.get().filter(|_| !here);
        let (who, why) = (one_line(&request.who), one_line(&request.why));
        follower.ask(Errand::Rollback(request, reply));
        let words = outcome.await.unwrap_or_else(|_| Err(ENDING.into()))?;
        // Only now: git may take long, and a drain must not wait for it.
        let Some(fleet) = fleet else { return Ok(self.with_reach(words, here)) };
        let turn = fleet.turn().await;
        let followed = self.shared.stats.followed();
        let reached =
            turn.rolled_back(followed.as_ref().and_then(|followed| followed.pin.as_ref()), &who, &why);
        Ok(format!("{words}\n{}", reached.await))
    }

    /// Removes a server from the fleet.
    pub(super) async fn remove_server(&self, asked: Value, by: AuditActor) -> Result<String, String> {
        let outcome = async {
            let word = |key: &str| one_line(asked[key].as_str().unwrap_or_default());
            let (server, who, why) = (word("server"), word("who"), word("why"));
            let none = || match self.fleet.why_outside() {
                Some(why) => format!("this server is outside its fleet: {why}"),
                None => "this server is in no fleet".into(),
            };
            let fleet = self.fleet.get().ok_or_else(none)?;
            match (&*server, &*why) {
                ("", _) => Err("say which server".into()),
                (_, "") => Err("give a reason: --why \"stolen\"".into()),
                _ => fleet.remove(&server, &who, &why).await,
            }
        };
        let outcome = outcome.await;
        self.shared.clerk.written("fleet", by, asked, outcome).await
    }

    /// Begins, watches or ends a drill, and returns its report.
    pub(super) async fn drill(&self, command: DrillCommand) -> Result<Value, String> {
        self.shared.requests.ask(|reply| Request::Drill(command, reply)).await
    }

    /// Sets or clears an override, and waits until that is in force and on the disk. The outcome describes the effect on viewers.
    pub(super) async fn override_nodes(&self, asked: Value, by: AuditActor) -> Result<String, String> {
        let outcome = self.overridden(&asked).await;
        self.shared.clerk.written("override", by, asked, outcome).await
    }

    async fn overridden(&self, asked: &Value) -> Result<String, String> {
        let request =
            OverrideRequest::deserialize(asked).map_err(|error| format!("not an override: {error}"))?;
        let mut change = request.change(Instant::now(), unix_now())?;
        let turn = match self.fleet.get().filter(|_| !request.here) {
            Some(fleet) => Some(fleet.turn().await),
            None => None,
        };
        if let (OverrideChange::Set(live), Some(turn)) = (&mut change, &turn) {
            live.stamp = Some(turn.stamp());
        }
        let word = if request.yes { Word::Accepted } else { Word::Unsaid };
        let effect = self.shared.requests.ask(|reply| Request::Override(change, word, reply)).await?;
        let change = effect.change.clone();
        let words = tokio::task::spawn_blocking(move || effect.words());
        let reached = match turn {
            Some(turn) => turn.overridden(&change, &one_line(&request.who), &one_line(&request.why)).await,
            None => None,
        };
        let words = words.await;
        let words = words
            .unwrap_or_else(|error| Err(format!("it is in force, but its effect is unknown: {error}")))?;
        match reached {
            Some(reached) => Ok(format!("{words}\n{reached}")),
            None => Ok(self.with_reach(words, request.here)),
        }
    }

    /// Adds to the words on a change that only this server has it, where the operator meant the whole fleet.
    fn with_reach(&self, words: String, here: bool) -> String {
        match self.fleet.why_outside().filter(|_| !here) {
            Some(why) => {
                format!("{words}\nonly this nameserver has it, since it is outside its fleet: {why}")
            }
            None => words,
        }
    }
}
