//! Applies operator commands that were issued on other servers of the fleet.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use super::Fleet;
use super::join_state::FleetFault;
use crate::config::git_sync::GitSyncCommand;
use crate::publishing::requests::{PublisherRequest, SHUTTING_DOWN};
use crate::traffic::overrides::OverrideEffect;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::dns::dynamic::rrset_write::{ChallengeLease, ChangeAuthor, RrsetWrite};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::health::overrides::{
    ClearScope, FleetStamp, NodeSelector, OverrideChange, RuntimeOverride, ScheduledStart,
};
use steerdns_core::observability::alert::message::{format_rfc3339, humanize_rfc3339};
use steerdns_core::topology::cluster::OverrideKind;
use steerdns_io::admin::backend::AuditActor;
use steerdns_io::admin::requests::RollbackRequest;
use steerdns_io::clock::{duration_to_millis, unix_now};
use steerdns_io::fleet::command_store::MergeOutcome;
use steerdns_io::fleet::commands::{CommandEnvelope, FleetCommand, SignedCommand};
use steerdns_io::fleet::credentials::Base64Bytes;
use steerdns_io::state;

impl Fleet {
    /// Loads the operator commands ([`SignedCommand`]) persisted by the previous run, republishes them, and
    /// applies any that are not active yet.
    pub(super) async fn restore_commands(&self) {
        let commands = state::read_fleet_commands(&self.shared.state_dir).unwrap_or_else(|message| {
            tracing::error!(target: "steerdns::server::fleet::heard", "{message}");
            Vec::new()
        });
        let credentials = Arc::clone(&lock_ignore_poison(&self.credentials));
        let commands: Vec<SignedCommand> = commands
            .iter()
            .filter_map(|signed| SignedCommand::parse_and_verify(signed, &credentials, unix_now()))
            .collect();
        for signed in commands {
            let envelope = signed.envelope.clone();
            lock_ignore_poison(&self.view).commands.merge_command(signed.clone());
            self.publish_command(&signed);
            if !self.is_applied(&envelope) {
                let _ = self.apply_command(&envelope).await;
            }
        }
    }

    /// Returns whether a stored operator command (such as a drain or rollback) is already in effect, because
    /// startup restored its result from another state file.
    fn is_applied(&self, envelope: &CommandEnvelope) -> bool {
        let snapshot = self.shared.snapshot_cell.load();
        match &envelope.command {
            FleetCommand::Override { target, verdict, until_ms }
            | FleetCommand::Scheduled { target, verdict, until_ms, .. } => {
                let has_expired = until_ms.is_some_and(|until| u128::from(until) <= unix_now().as_millis());
                let from_ms = match &envelope.command {
                    FleetCommand::Scheduled { from_ms, .. } => Some(*from_ms),
                    _ => None,
                };
                let mut overrides = snapshot.overrides.iter().chain(&snapshot.scheduled);
                let found = overrides.find(|live_override| {
                    let key = live_override.identity();
                    key.is_fleet_wide && key.start_unix_ms == from_ms && key.target.to_string() == *target
                });
                match found.and_then(|live_override| live_override.stamp.as_ref()) {
                    Some(stamp) => (stamp.clock, &*stamp.author) == envelope.rank(),
                    None => verdict == "clear" || has_expired,
                }
            }
            FleetCommand::AcmeChallenge { .. } | FleetCommand::Removed { .. } => false,
            FleetCommand::Commit { pin } => {
                let followed = self.shared.stats.repository_state();
                followed.is_none_or(|followed| followed.pin.as_ref().map(|pin| &*pin.id) == pin.as_deref())
            }
            FleetCommand::Unknown => true,
        }
    }

    /// Verifies and applies the signed operator commands (such as drains and rollbacks) received from peers,
    /// until this server shuts down.
    pub(super) async fn process_commands(
        self: Arc<Fleet>,
        mut command_rx: mpsc::UnboundedReceiver<Arc<str>>,
    ) {
        while let Some(sealed) = command_rx.recv().await {
            let credentials = Arc::clone(&lock_ignore_poison(&self.credentials));
            if let Some(signed) = SignedCommand::parse_and_verify(&sealed, &credentials, unix_now()) {
                self.handle_command(signed).await;
            }
            self.pending_imports.fetch_sub(1, Ordering::Release);
        }
    }

    /// Handles an operator command (such as a drain or rollback) received from a peer. Unless it is already
    /// known or loses to a conflicting command, applies, persists, republishes and audits it.
    async fn handle_command(&self, signed: SignedCommand) {
        let _guard = self.command_lock.lock().await;
        let envelope = signed.envelope.clone();
        let disposition = lock_ignore_poison(&self.view).commands.merge_command(signed.clone());
        let wins = match &disposition {
            MergeOutcome::Ignored => return,
            MergeOutcome::Applied => true,
            MergeOutcome::Conflict { wins, other } => {
                let (winner, loser) = if *wins { (&envelope, &**other) } else { (&**other, &envelope) };
                let message = format!(
                    "concurrent fleet commands conflict: {} (issued on {} at logical time {}) takes \
                     precedence over {} (issued on {} at logical time {})",
                    format_command(winner),
                    winner.author,
                    winner.clock,
                    format_command(loser),
                    loser.author,
                    loser.clock
                );
                tracing::warn!(target: "steerdns::server::fleet::heard", "{message}");
                let actor = AuditActor::system("fleet");
                let _ = self
                    .shared
                    .audit_log
                    .record("contradiction", actor, json!(envelope.command), Ok(message))
                    .await;
                *wins
            }
        };
        if !wins {
            // The author of the losing command receives the winning one by gossip, and applies it itself.
            return;
        }
        let outcome = self.apply_command(&envelope).await;
        self.persist_commands();
        // Republish only now, because peers take that to mean that the command is in effect here.
        self.publish_command(&signed);
        let actor = AuditActor {
            name: envelope.who.clone(),
            // Do not reword: incident reports parse `server NAME` from stored history.
            origin: format!("server {}", envelope.author),
            token_name: None,
        };
        let mut request = json!(envelope.command);
        request["why"] = envelope.why.clone().into();
        self.shared.audit_log.record(audit_action(&envelope.command), actor, request, outcome).await;
    }

    /// Applies on this server an operator command (such as a drain or rollback) received from a peer, and
    /// returns the outcome message for the audit log.
    async fn apply_command(&self, envelope: &CommandEnvelope) -> Result<String, String> {
        match &envelope.command {
            FleetCommand::Override { target, verdict, until_ms } => {
                let until = until_ms.map(|until| Instant::now() + self.time_until(until, envelope));
                self.apply_override(envelope, target, verdict, None, until).await
            }
            FleetCommand::Scheduled { target, verdict, from_ms, until_ms } => {
                // Use this server's clock: it may be adjusted before the start time, and will be right when
                // it matters.
                let start = ScheduledStart::new(*from_ms, unix_now(), Instant::now());
                let length = |until_ms: u64| Duration::from_millis(until_ms.saturating_sub(*from_ms));
                let until = until_ms.map(|until_ms| start.instant + length(until_ms));
                self.apply_override(envelope, target, verdict, Some(start), until).await
            }
            FleetCommand::AcmeChallenge { name, rdata, until_ms, client, .. } => {
                let owner = Name::parse(name, None).map_err(|error| error.to_string())?;
                let remaining = until_ms
                    .map(|until| self.time_until(until, envelope))
                    .filter(|remaining| !remaining.is_zero());
                let lease = remaining.map(|remaining| ChallengeLease {
                    until_ms: duration_to_millis(unix_now() + remaining),
                    client: client.clone(),
                });
                let (server, who) = (Arc::clone(&envelope.author), (&*envelope.who).into());
                let authorship = ChangeAuthor {
                    clock: envelope.clock,
                    server,
                    at_ms: envelope.at_ms,
                    who,
                    from: "fleet".into(),
                };
                self.shared
                    .committer
                    .commit_legacy(vec![RrsetWrite::from_acme_challenge(
                        owner,
                        &rdata.0,
                        lease,
                        Arc::new(authorship),
                    )])
                    .await
                    .ok_or(SHUTTING_DOWN)?;
                Ok("applied".into())
            }
            FleetCommand::Commit { pin } => {
                let follower =
                    self.shared.git_sync.as_ref().ok_or("`[git]` is not configured in steerdns.toml")?;
                let (reply, outcome) = oneshot::channel();
                let (commit, resume) = (pin.clone().unwrap_or_default(), pin.is_none());
                let (reason, who) = (envelope.why.clone(), envelope.who.clone());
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
            FleetCommand::Removed { server, key } => {
                self.revoke_member(server, key);
                Ok("revoked the nameserver's certificate".into())
            }
            FleetCommand::Unknown => Err(
                "relayed the command without applying it because this steerdns version does not support it"
                    .into(),
            ),
        }
    }

    /// Sets or clears an operator's override (such as a drain) on the nodes that `target` selects, as a
    /// peer's command specifies. `verdict` names the override kind, and any other value clears it. Returns
    /// the outcome message.
    async fn apply_override(
        &self,
        envelope: &CommandEnvelope,
        target: &str,
        verdict: &str,
        start: Option<ScheduledStart>,
        until: Option<Instant>,
    ) -> Result<String, String> {
        let target = NodeSelector::parse(target)?;
        let (now, age) = (
            Instant::now(),
            envelope.age(duration_to_millis(unix_now()), self.author_clock_offset_ms(envelope)),
        );
        let change = match OverrideKind::parse(verdict) {
            Some(kind) => OverrideChange::Set(RuntimeOverride {
                target,
                kind,
                reason: (&*envelope.why).into(),
                operator: (&*envelope.who).into(),
                since: now.checked_sub(age).unwrap_or(now),
                scheduled_start: start,
                until,
                stamp: Some(FleetStamp { clock: envelope.clock, author: Arc::clone(&envelope.author) }),
            }),
            None => OverrideChange::Clear(target, ClearScope::Fleet(start.map(|start| start.unix_ms))),
        };
        self.shared
            .requests
            .call(|reply| PublisherRequest::FleetOverride(change, reply))
            .await
            .and_then(OverrideEffect::into_message)
            .map_err(|error| error.message)
    }

    /// Revokes the certificate key of a removed server, disconnects that server, and discards its published
    /// values.
    pub(super) fn revoke_member(&self, server: &Arc<str>, key: &Base64Bytes) {
        let credentials = {
            let mut current = lock_ignore_poison(&self.credentials);
            if current.extract_public_key(&current.certificate).as_ref() == Some(key) {
                return self.faults.raise(
                    FleetFault::NotJoined,
                    &self.signer.name,
                    "this nameserver was removed from the fleet",
                );
            }
            let mut updated = (**current).clone();
            updated.removed.insert(key.clone());
            *current = Arc::new(updated);
            Arc::clone(&current)
        };
        if let Err(message) = self.mesh.update_credentials(Arc::clone(&credentials)) {
            self.faults.raise(FleetFault::UnusableCertificate, &self.signer.name, &message);
        }
        let mut view = lock_ignore_poison(&self.view);
        // Another server may have taken the name by now.
        let is_name_reused = view
            .members
            .get(server)
            .is_some_and(|member| credentials.verify_member(member.certificate()).is_some());
        if !is_name_reused {
            view.members.mark_removed(server);
            drop(view);
            self.mesh.disconnect_peer(server, "the peer was removed from the fleet");
        }
    }

    /// Returns the time remaining until `deadline_ms`, a Unix time in the operator command `envelope`.
    /// Corrects for the clock offset of the fleet nameserver that issued the command.
    fn time_until(&self, deadline_ms: u64, envelope: &CommandEnvelope) -> Duration {
        envelope.remaining_time(
            deadline_ms,
            duration_to_millis(unix_now()),
            self.author_clock_offset_ms(envelope),
        )
    }

    /// Returns how far the clock of the fleet server that issued the command is ahead of ours, or 0 if that
    /// server has never been seen.
    fn author_clock_offset_ms(&self, envelope: &CommandEnvelope) -> i64 {
        lock_ignore_poison(&self.view)
            .members
            .get(&envelope.author)
            .map_or(0, |member| member.clock_offset_ms)
    }
}

/// Returns the action name, such as `override` or `rollback`, under which the audit log records an operator
/// command received from a fleet peer.
fn audit_action(command: &FleetCommand) -> &'static str {
    match command {
        FleetCommand::Override { .. } | FleetCommand::Scheduled { .. } => "override",
        FleetCommand::AcmeChallenge { .. } => "challenge",
        FleetCommand::Commit { .. } => "rollback",
        FleetCommand::Removed { .. } => "fleet",
        FleetCommand::Unknown => "unknown",
    }
}

/// Formats a command received from a fleet peer the way an operator would type it, such as `drain sin/sin-1`
/// or `rollback --resume`.
fn format_command(envelope: &CommandEnvelope) -> String {
    match &envelope.command {
        FleetCommand::Override { target, verdict, .. } => format!("`{verdict} {target}`"),
        FleetCommand::Scheduled { target, verdict, from_ms, .. } => {
            format!(
                "`{verdict} {target}` scheduled for {}",
                humanize_rfc3339(&format_rfc3339(Duration::from_millis(*from_ms)))
            )
        }
        FleetCommand::AcmeChallenge { name, until_ms, .. } => {
            format!(
                "{} an ACME challenge at `{name}`",
                if until_ms.is_some() { "adding" } else { "removing" }
            )
        }
        FleetCommand::Commit { pin: Some(pin) } => format!("`rollback {pin}`"),
        FleetCommand::Commit { pin: None } => "`rollback --resume`".into(),
        FleetCommand::Removed { server, .. } => format!("`fleet remove {server}`"),
        FleetCommand::Unknown => Value::from(&*envelope.subject).to_string(),
    }
}
