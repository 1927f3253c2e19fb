//! Applies operator commands that were issued on other servers of the fleet.

use std::sync::Arc;

use serde_json::json;
use tokio::sync::oneshot;

use super::Fleet;
use crate::error::SHUTTING_DOWN;
use crate::overrides::OverrideEffect;
use crate::requests::PublisherRequest;
use crate::requests::git_sync::GitSyncCommand;
use steerdns_core::fleet::commands::{CommandEnvelope, FleetCommand};
use steerdns_core::fleet::join_state::FleetFault;
use steerdns_core::fleet::local::inbound::{CommandEffect, ReceivedCommand};
use steerdns_core::fleet::signing::Base64Bytes;
use steerdns_io::admin::backend::AuditActor;
use steerdns_io::admin::requests::RollbackRequest;
use steerdns_io::state;

impl Fleet {
    pub(super) async fn restore_commands(&self) {
        let stored = state::read_fleet_commands(&self.shared.state_dir).unwrap_or_else(|message| {
            tracing::error!(target: "steerdns::server::fleet::heard", "{message}");
            Vec::new()
        });
        let stored: Vec<Arc<str>> = stored.into_iter().map(Arc::from).collect();
        let snapshot = arc_swap::Guard::into_inner(self.shared.snapshot_cell.load());
        let credentials = self.credentials();
        let envelopes = self.update(|member, time| {
            member.restore_commands(&stored, &snapshot, &self.signer, &*credentials, time)
        });
        for envelope in envelopes {
            let is_pinned = matches!(&envelope.command, FleetCommand::Commit { pin } if self.is_pinned_to(pin.as_deref()));
            if !is_pinned {
                let _ = self.apply_command(&envelope).await;
            }
        }
    }

    /// Returns whether this server already serves the commit `pin`, follows the branch if it is `None`, or has no
    /// repository.
    fn is_pinned_to(&self, pin: Option<&str>) -> bool {
        let followed = self.shared.stats.state.repository_state();
        followed.is_none_or(|followed| followed.pin.as_ref().map(|pin| &*pin.id) == pin)
    }

    /// Applies the peers' commands until this server shuts down.
    pub(super) async fn process_commands(self: Arc<Fleet>) {
        loop {
            let (guard, credentials) = (self.command_lock.lock().await, self.credentials());
            match self.update(|member, time| member.next_command(&*credentials, time)) {
                Some(received) => self.handle_command(received).await,
                None => {
                    drop(guard);
                    self.commands_received.notified().await;
                }
            }
        }
    }

    async fn handle_command(&self, ReceivedCommand { signed, wins, conflict }: ReceivedCommand) {
        let envelope = &signed.envelope;
        let audit_log = &self.shared.audit_log;
        if let Some(message) = conflict {
            tracing::warn!(target: "steerdns::server::fleet::heard", "{message}");
            let actor = AuditActor::system("fleet");
            let _ = audit_log.record("contradiction", actor, json!(envelope.command), Ok(message)).await;
        }
        if !wins {
            return;
        }
        let outcome = self.apply_command(envelope).await;
        self.update(|member, time| member.confirm_command(&signed, time));
        let actor = AuditActor::on_peer(&envelope.who, &envelope.author);
        let mut request = json!(envelope.command);
        request["why"] = envelope.why.clone().into();
        audit_log.record(audit_action(&envelope.command), actor, request, outcome).await;
    }

    /// Returns the outcome for the audit log.
    async fn apply_command(&self, envelope: &CommandEnvelope) -> Result<String, String> {
        match self.update(|member, time| member.command_effect(envelope, time))? {
            CommandEffect::Override(change) => {
                let effect =
                    self.shared.requests.call(|reply| PublisherRequest::FleetOverride(change, reply)).await;
                effect.and_then(OverrideEffect::into_message).map_err(|error| error.message)
            }
            CommandEffect::Challenge(write) => {
                self.shared.committer.commit_legacy(vec![write]).await.ok_or(SHUTTING_DOWN)?;
                Ok("applied".into())
            }
            CommandEffect::PinCommit(pin) => {
                let follower =
                    self.shared.git_sync.as_ref().ok_or("`[git]` is not configured in steerdns.toml")?;
                let (reply, outcome) = oneshot::channel();
                let commit = pin.clone().unwrap_or_default();
                let resume = pin.is_none();
                let reason = envelope.why.clone();
                let who = envelope.who.clone();
                follower
                    // An operator has already confirmed this on another server.
                    .send(GitSyncCommand::Rollback(
                        RollbackRequest { commit, resume, why: reason, who, here: true, accept_losses: true },
                        reply,
                    ));
                // A fetch can be slow, and must not block other commands.
                tokio::spawn(async move {
                    if let Ok(Err(message)) = outcome.await {
                        tracing::error!(target: "steerdns::server::fleet::heard", "failed to apply a rollback issued on another nameserver: {message}");
                    }
                });
                Ok("accepted; applying in the background".into())
            }
            CommandEffect::Revoke(server, key) => {
                self.revoke_member(&server, &key);
                Ok("revoked the nameserver's certificate".into())
            }
        }
    }

    /// Revokes the certificate key of a removed server, disconnects that server, and discards its published
    /// values.
    pub(super) fn revoke_member(&self, server: &Arc<str>, key: &Base64Bytes) {
        let readiness = &self.shared.stats.state.readiness;
        let credentials = self.credentials();
        if credentials.extract_public_key(&credentials.certificate).as_ref() == Some(key) {
            return readiness
                .raise_fault(FleetFault::NotJoined, "this nameserver was removed from the fleet");
        }
        self.mesh.revoke_key(server, key);
        self.member()
            .remove_peer(server, |certificate| self.credentials().verify_member(certificate).is_some());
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
