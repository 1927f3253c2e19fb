//! What operators said to other servers of the fleet: their changes are made here, too.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use super::Fleet;
use super::outside::Trouble;
use crate::base::lock::lock_ignore_poison;
use crate::dns::dynamic::rrset_write::{ChallengeLease, ChangeAuthor, RrsetWrite};
use crate::dns::wire::name::Name;
use crate::health::overrides::{
    ClearScope, FleetStamp, NodeSelector, OverrideChange, RuntimeOverride, ScheduledStart,
};
use crate::insight::alert::message::{format_rfc3339, humanize_rfc3339};
use crate::io::admin::backend::AuditActor;
use crate::io::clock::{duration_to_millis, unix_now};
use crate::io::fleet::command_store::MergeOutcome;
use crate::io::fleet::commands::{CommandEnvelope, FleetCommand, SignedCommand};
use crate::io::fleet::credentials::Base64Bytes;
use crate::io::state;
use crate::places::cluster::OverrideKind;
use crate::server::following::Errand;
use crate::server::requests::{ENDING, Request};
use crate::server::rollback::RollbackRequest;

impl Fleet {
    /// Reads the operators' changes ([`SignedCommand`]) that the state directory has from before the start,
    /// and makes sure that they are in force.
    pub(super) async fn recall(&self) {
        let words = state::read_fleet_commands(&self.shared.state).unwrap_or_else(|what| {
            tracing::error!("{what}");
            Vec::new()
        });
        let credentials = Arc::clone(&lock_ignore_poison(&self.credentials));
        let words: Vec<SignedCommand> = words
            .iter()
            .filter_map(|word| SignedCommand::parse_and_verify(word, &credentials, unix_now()))
            .collect();
        for word in words {
            let spoken = word.envelope.clone();
            lock_ignore_poison(&self.known).book.merge_command(word.clone());
            self.pass_on(&word);
            if !self.is_in_force(&spoken) {
                let _ = self.apply(&spoken).await;
            }
        }
    }

    /// Whether the change of a word is in force already, since the start read it from another file of the state
    /// directory.
    fn is_in_force(&self, spoken: &CommandEnvelope) -> bool {
        let snapshot = self.shared.live.load();
        match &spoken.command {
            FleetCommand::Override { target, verdict, until_ms }
            | FleetCommand::Scheduled { target, verdict, until_ms, .. } => {
                let is_over = until_ms.is_some_and(|until| u128::from(until) <= unix_now().as_millis());
                let from_ms = match &spoken.command {
                    FleetCommand::Scheduled { from_ms, .. } => Some(*from_ms),
                    _ => None,
                };
                let mut all = snapshot.overrides.iter().chain(&snapshot.scheduled);
                let found = all.find(|live| {
                    let own = live.identity();
                    own.is_fleet_wide && own.start_unix_ms == from_ms && own.target.to_string() == *target
                });
                match found.and_then(|live| live.stamp.as_ref()) {
                    Some(stamp) => (stamp.clock, &*stamp.author) == spoken.rank(),
                    None => verdict == "clear" || is_over,
                }
            }
            FleetCommand::AcmeChallenge { .. } | FleetCommand::Removed { .. } => false,
            FleetCommand::Commit { pin } => {
                let followed = self.shared.stats.followed();
                followed.is_none_or(|followed| followed.pin.as_ref().map(|pin| &*pin.id) == pin.as_deref())
            }
            FleetCommand::Unknown => true,
        }
    }

    /// Makes the changes of other servers' words, until this server ends.
    pub(super) async fn attend(self: Arc<Fleet>, mut said: mpsc::UnboundedReceiver<Arc<str>>) {
        while let Some(sealed) = said.recv().await {
            let credentials = Arc::clone(&lock_ignore_poison(&self.credentials));
            if let Some(word) = SignedCommand::parse_and_verify(&sealed, &credentials, unix_now()) {
                self.listen_to(word).await;
            }
        }
    }

    /// Takes a word of another server: makes its change, and writes it down.
    async fn listen_to(&self, word: SignedCommand) {
        let _turn = self.turn.lock().await;
        let spoken = word.envelope.clone();
        let heard = lock_ignore_poison(&self.known).book.merge_command(word.clone());
        let counts = match &heard {
            MergeOutcome::Ignored => return,
            MergeOutcome::Applied => true,
            MergeOutcome::Conflict { wins: counts, other } => {
                let (winner, loser) = if *counts { (&spoken, &**other) } else { (&**other, &spoken) };
                let what = format!(
                    "{} at {} and {} at {} were said at once: the greater clock counts ({}, {})",
                    in_words(winner),
                    winner.author,
                    in_words(loser),
                    loser.author,
                    winner.clock,
                    loser.clock
                );
                tracing::warn!("{what}");
                let by = AuditActor::system("fleet");
                let _ = self.shared.clerk.written("contradiction", by, json!(spoken.command), Ok(what)).await;
                *counts
            }
        };
        if !counts {
            // The author of the losing change hears the winning word by gossip, and makes that change itself.
            return;
        }
        let outcome = self.apply(&spoken).await;
        self.keep();
        // Only now, since the others read from this that the change is in force here.
        self.pass_on(&word);
        let by = AuditActor {
            name: spoken.who.clone(),
            origin: format!("server {}", spoken.author),
            token_name: None,
        };
        let mut asked = json!(spoken.command);
        asked["why"] = spoken.why.clone().into();
        let _ = self.shared.clerk.written(deed(&spoken.command), by, asked, outcome).await;
    }

    /// Makes the change of another server's word.
    async fn apply(&self, spoken: &CommandEnvelope) -> Result<String, String> {
        match &spoken.command {
            FleetCommand::Override { target, verdict, until_ms } => {
                let until = until_ms.map(|until| Instant::now() + self.until(until, spoken));
                self.overridden(spoken, target, verdict, None, until).await
            }
            FleetCommand::Scheduled { target, verdict, from_ms, until_ms } => {
                // By this server's clock: that may be set until then, and is right when it matters.
                let begins = ScheduledStart::new(*from_ms, unix_now(), Instant::now());
                let length = |until_ms: u64| Duration::from_millis(until_ms.saturating_sub(*from_ms));
                let until = until_ms.map(|until_ms| begins.instant + length(until_ms));
                self.overridden(spoken, target, verdict, Some(begins), until).await
            }
            FleetCommand::AcmeChallenge { name, rdata, until_ms, client, .. } => {
                let owner = Name::parse(name, None).map_err(|error| error.to_string())?;
                let left = until_ms.map(|until| self.until(until, spoken)).filter(|left| !left.is_zero());
                let lease = left.map(|left| ChallengeLease {
                    until_ms: duration_to_millis(unix_now() + left),
                    client: client.clone(),
                });
                let (server, who) = (Arc::clone(&spoken.author), (&*spoken.who).into());
                let by = ChangeAuthor {
                    clock: spoken.clock,
                    server,
                    at_ms: spoken.at_ms,
                    who,
                    from: "fleet".into(),
                };
                self.shared
                    .scribe
                    .import(vec![RrsetWrite::from_acme_challenge(owner, &rdata.0, lease, Arc::new(by))])
                    .await
                    .ok_or(ENDING)?;
                Ok("in force".into())
            }
            FleetCommand::Commit { pin } => {
                let follower = self.shared.follower.as_ref().ok_or("no `[git]` is in steerdns.toml")?;
                let (reply, outcome) = oneshot::channel();
                let (commit, resume) = (pin.clone().unwrap_or_default(), pin.is_none());
                let (why, who) = (spoken.why.clone(), spoken.who.clone());
                follower
                    // An operator has decided already, on another server.
                    .ask(Errand::Rollback(
                        RollbackRequest { commit, resume, why, who, here: true, accept_losses: true },
                        reply,
                    ));
                // A fetch may take long, and other words must not wait for it.
                tokio::spawn(async move {
                    if let Ok(Err(what)) = outcome.await {
                        tracing::error!("a rollback on another server of the fleet is not followed: {what}");
                    }
                });
                Ok("it follows".into())
            }
            FleetCommand::Removed { server, key } => {
                self.shut_out(server, key);
                Ok("its certificate is refused".into())
            }
            FleetCommand::Unknown => {
                Err("this release does not know such a change: it only passes it on".into())
            }
        }
    }

    /// Gives or clears an override as another server did.
    async fn overridden(
        &self,
        spoken: &CommandEnvelope,
        target: &str,
        verdict: &str,
        begins: Option<ScheduledStart>,
        until: Option<Instant>,
    ) -> Result<String, String> {
        let target = NodeSelector::parse(target)?;
        let (now, age) = (Instant::now(), spoken.age(duration_to_millis(unix_now()), self.ahead_ms(spoken)));
        let change = match OverrideKind::parse(verdict) {
            Some(kind) => OverrideChange::Set(RuntimeOverride {
                target,
                kind,
                reason: (&*spoken.why).into(),
                operator: (&*spoken.who).into(),
                since: now.checked_sub(age).unwrap_or(now),
                scheduled_start: begins,
                until,
                stamp: Some(FleetStamp { clock: spoken.clock, author: Arc::clone(&spoken.author) }),
            }),
            None => OverrideChange::Clear(target, ClearScope::Fleet(begins.map(|begins| begins.unix_ms))),
        };
        self.shared.requests.ask(|reply| Request::FleetOverride(change, reply)).await?.words()
    }

    /// Refuses the certificate of a server that was removed, and forgets what it wrote.
    pub(super) fn shut_out(&self, server: &Arc<str>, key: &Base64Bytes) {
        let credentials = {
            let mut own = lock_ignore_poison(&self.credentials);
            if own.extract_public_key(&own.certificate).as_ref() == Some(key) {
                return self.troubles.begin(Trouble::Outside, &self.signer.name, "it was removed");
            }
            let mut fresh = (**own).clone();
            fresh.removed.insert(key.clone());
            *own = Arc::new(fresh);
            Arc::clone(&own)
        };
        if let Err(what) = self.mesh.update_credentials(Arc::clone(&credentials)) {
            self.troubles.begin(Trouble::Certificate, &self.signer.name, &what);
        }
        let mut known = lock_ignore_poison(&self.known);
        // Another server may have the name by now.
        let has_come = known
            .members
            .get(server)
            .is_some_and(|its| credentials.verify_member(its.certificate()).is_some());
        if !has_come {
            known.members.mark_removed(server);
            drop(known);
            self.mesh.disconnect_peer(server, "this server was removed from the fleet");
        }
    }

    /// The time until a moment of the author's clock.
    fn until(&self, at_ms: u64, spoken: &CommandEnvelope) -> Duration {
        spoken.remaining_time(at_ms, duration_to_millis(unix_now()), self.ahead_ms(spoken))
    }

    /// How far the clock of a word's author is ahead of ours; 0 if that server was never heard.
    fn ahead_ms(&self, spoken: &CommandEnvelope) -> i64 {
        lock_ignore_poison(&self.known).members.get(&spoken.author).map_or(0, |member| member.clock_offset_ms)
    }
}

/// The name of a change in the audit log.
fn deed(said: &FleetCommand) -> &'static str {
    match said {
        FleetCommand::Override { .. } | FleetCommand::Scheduled { .. } => "override",
        FleetCommand::AcmeChallenge { .. } => "challenge",
        FleetCommand::Commit { .. } => "rollback",
        FleetCommand::Removed { .. } => "fleet",
        FleetCommand::Unknown => "unknown",
    }
}

/// A word as an operator would say it.
fn in_words(spoken: &CommandEnvelope) -> String {
    match &spoken.command {
        FleetCommand::Override { target, verdict, .. } => format!("`{verdict} {target}`"),
        FleetCommand::Scheduled { target, verdict, from_ms, .. } => {
            format!(
                "`{verdict} {target}` at {}",
                humanize_rfc3339(&format_rfc3339(Duration::from_millis(*from_ms)))
            )
        }
        FleetCommand::AcmeChallenge { name, until_ms, .. } => {
            format!("`{name}` {} a proof", if until_ms.is_some() { "has" } else { "no longer has" })
        }
        FleetCommand::Commit { pin: Some(pin) } => format!("`rollback {pin}`"),
        FleetCommand::Commit { pin: None } => "`rollback --resume`".into(),
        FleetCommand::Removed { server, .. } => format!("`fleet remove {server}`"),
        FleetCommand::Unknown => Value::from(&*spoken.subject).to_string(),
    }
}
