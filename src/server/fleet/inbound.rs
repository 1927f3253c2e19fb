//! Applies operator commands that were issued on other servers of the fleet.

use std::sync::Arc;

use serde_json::json;
use tokio::sync::oneshot;

use super::Fleet;
use crate::error::{ReplySender, SHUTTING_DOWN};
use crate::requests::PublisherRequest;
use crate::requests::git_sync::GitSyncCommand;
use steerdns_core::fleet::commands::{CommandEnvelope, FleetCommand, SignedCommand};
use steerdns_core::fleet::commit_history::FleetCommits;
use steerdns_core::fleet::local::inbound::{CommandEffect, ReceivedCommand};
use steerdns_io::admin::backend::AuditActor;
use steerdns_io::admin::requests::RollbackRequest;
use steerdns_io::state;

impl Fleet {
    pub(super) async fn restore_commands(self: &Arc<Fleet>) {
        let stored = state::read_fleet_commands(&self.shared.state_dir)
            .inspect_err(|error| tracing::error!("{error}"))
            .unwrap_or_default();
        let stored: Vec<Arc<str>> = stored.into_iter().map(Arc::from).collect();
        let snapshot = arc_swap::Guard::into_inner(self.shared.snapshot_cell.load());
        let credentials = self.credentials();
        let envelopes = self.update(|member, time| {
            member.restore_commands(&stored, &snapshot, &self.signer, &*credentials, time)
        });
        for envelope in envelopes {
            match &envelope.command {
                FleetCommand::Commit { pin, .. } if self.has_applied_rollback(&envelope, pin.as_deref()) => {
                    self.member().confirm_rollback(envelope.clock);
                }
                _ => _ = self.apply_command(&envelope).await,
            }
        }
    }

    /// `pin` is the commit that the command pins, or `None` if it resumes. Returns `true` without a repository.
    fn has_applied_rollback(&self, envelope: &CommandEnvelope, pin: Option<&str>) -> bool {
        let Some(repository) = self.shared.stats.state.repository_state() else { return true };
        let current = repository.pin.as_ref();
        current.map(|current| &*current.id) == pin
            || self.member().has_applied_rollback(envelope, current.map(|current| current.since))
    }

    /// Applies the peers' commands until this server shuts down.
    pub(super) async fn process_commands(self: Arc<Fleet>) {
        loop {
            let guard = self.command_lock.lock().await;
            let credentials = self.credentials();
            match self.update(|member, time| member.next_command(&*credentials, time)) {
                Some(received) => self.handle_command(received).await,
                None => {
                    drop(guard);
                    tokio::task::yield_now().await;
                    self.commands_received.notified().await;
                }
            }
        }
    }

    async fn handle_command(self: &Arc<Fleet>, ReceivedCommand { signed, wins, conflict }: ReceivedCommand) {
        let command = &signed.envelope.command;
        if let Some(message) = conflict {
            tracing::warn!("{message}");
            let actor = AuditActor::system("fleet");
            self.shared.audit_log.record_in_background(
                "contradiction",
                &actor,
                &json!(command),
                &Ok(message),
            );
        }
        if !wins {
            return;
        }
        if !matches!(command, FleetCommand::AcmeChallenge { .. }) {
            return self.apply_and_confirm(&signed).await;
        }

        // A record takes effect only after the journal's write, which a drain must not wait for.
        let import = Arc::clone(&self.challenge_imports).read_owned().await;
        let fleet = Arc::clone(self);
        tokio::spawn(async move {
            fleet.apply_and_confirm(&signed).await;
            drop(import);
        });
    }

    async fn apply_and_confirm(self: &Arc<Fleet>, signed: &SignedCommand) {
        let envelope = &signed.envelope;
        let outcome = self.apply_command(envelope).await;
        self.update(|member, time| member.confirm_command(signed, time));

        let actor = AuditActor::on_peer(&envelope.who, &envelope.author);
        let mut request = json!(envelope.command);
        request["why"] = envelope.why.clone().into();
        self.shared.audit_log.record_in_background(
            audit_action(&envelope.command),
            &actor,
            &request,
            &outcome,
        );
    }

    /// Returns the outcome for the audit log.
    async fn apply_command(self: &Arc<Fleet>, envelope: &CommandEnvelope) -> Result<String, String> {
        match self.update(|member, time| member.command_effect(envelope, time))? {
            CommandEffect::Override(change) => {
                let effect =
                    self.shared.requests.call(|reply| PublisherRequest::FleetOverride(change, reply)).await;
                effect.map(|effect| effect.into_message(&self.shared.stats)).map_err(|error| error.message)
            }
            CommandEffect::Challenge(write) => {
                self.shared.committer.commit_legacy(vec![write]).await.ok_or(SHUTTING_DOWN)?;
                Ok("applied".into())
            }
            CommandEffect::PinCommit(commit) => {
                let request = RollbackRequest {
                    commit,
                    resume: false,
                    why: envelope.why.clone(),
                    who: envelope.who.clone(),
                    here: true,
                    // An operator has already confirmed this on another server.
                    accept_losses: true,
                };
                self.apply_rollback(envelope.clock, |reply| {
                    GitSyncCommand::Rollback(request, FleetCommits::default(), reply)
                })
            }
            CommandEffect::FollowBranch(confirmed) => {
                let who = envelope.who.clone();
                let rolled_back = self.member().rolled_back_commits();
                self.apply_rollback(envelope.clock, |reply| GitSyncCommand::FollowFleet {
                    who,
                    confirmed,
                    rolled_back,
                    reply,
                })
            }
            CommandEffect::MemberRemoved => {
                self.persist_state();
                Ok("revoked the nameserver's certificate".into())
            }
        }
    }

    /// Runs a rollback or resume in the background, because a fetch can be slow and must not block other commands.
    fn apply_rollback(
        self: &Arc<Fleet>,
        clock: u64,
        command: impl FnOnce(ReplySender) -> GitSyncCommand,
    ) -> Result<String, String> {
        let git_sync = self.shared.git_sync.as_ref().ok_or("`[git]` is not configured in steerdns.toml")?;
        let (reply, outcome) = oneshot::channel();
        git_sync.send(command(reply));

        let fleet = Arc::downgrade(self);
        tokio::spawn(async move {
            match outcome.await {
                Ok(Ok(_)) => {
                    let Some(fleet) = fleet.upgrade() else { return };
                    fleet.member().confirm_rollback(clock);
                    // Otherwise, a restart before the next heartbeat would repeat the command.
                    fleet.persist_state();
                }
                Ok(Err(message)) => {
                    tracing::error!("failed to apply a rollback issued on another nameserver: {message}");
                }
                Err(_) => {}
            }
        });
        Ok("accepted; applying in the background".into())
    }
}

fn audit_action(command: &FleetCommand) -> &'static str {
    match command {
        FleetCommand::Override { .. } | FleetCommand::Scheduled { .. } => "override",
        FleetCommand::AcmeChallenge { .. } => "challenge",
        FleetCommand::Commit { .. } => "rollback",
        FleetCommand::Removed { .. } => "fleet",
        FleetCommand::Unknown => "unknown",
    }
}
