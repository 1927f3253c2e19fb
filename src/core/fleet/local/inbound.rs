//! Decides which operator commands from peers and from the previous run to apply, and what each one does here.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::outbound::{CommandIssuer, DIRECT_SEND_MAX_AGE, override_command};
use super::{COMMAND_PREFIX, FleetAction, LocalMember};
use crate::authority::snapshot::Snapshot;
use crate::base::time::{CurrentTime, duration_to_millis, format_display_time};
use crate::dns::dynamic::rrset_write::{ChallengeLease, ChangeAuthor, RrsetWrite};
use crate::dns::wire::name::Name;
use crate::fleet::command_store::MergeOutcome;
use crate::fleet::commands::{CommandEnvelope, FleetCommand, SignedCommand};
use crate::fleet::signing::{MemberSigner, MemberVerifier};
use crate::health::overrides::{
    ClearScope, Coverage, FleetStamp, NodeSelector, OverrideChange, RuntimeOverride, ScheduledStart,
};
use crate::topology::cluster::OverrideKind;

/// How many ended commands one call stores. Each costs two signature checks, while the votes wait for the member.
const ENDED_BATCH_LEN: usize = 50;

/// A peer's command that is news to this member.
#[derive(Debug)]
pub struct ReceivedCommand {
    /// If a stored command has turned out to be [void](crate::fleet::registry), its envelope has the cancellation.
    pub signed: SignedCommand,
    /// Whether it must be applied and then passed to [`LocalMember::confirm_command`]. The author of a losing
    /// command receives the winning one by gossip, and applies it itself.
    pub wins: bool,
    /// A warning if the command conflicts with another, or is void.
    pub conflict: Option<String>,
}

/// What a command does on this server.
#[derive(Debug)]
pub enum CommandEffect {
    /// Set or clear an override.
    Override(OverrideChange),
    /// Add or remove an ACME challenge.
    Challenge(RrsetWrite),
    /// Serve this Git commit.
    PinCommit(String),
    /// Follow the branch again. The given commit is applied even if it is destructive.
    FollowBranch(Option<String>),
    /// Nothing remains to be done, because a removal takes effect when it is received.
    MemberRemoved,
}

impl LocalMember {
    /// Loads and republishes the `stored` commands of the previous run. Returns those that must be applied, which
    /// excludes the overrides that `snapshot` has from their own state file.
    pub fn restore_commands(
        &mut self,
        stored: &[Arc<str>],
        snapshot: &Snapshot,
        signer: &dyn MemberSigner,
        verifier: &dyn MemberVerifier,
        time: CurrentTime,
    ) -> Vec<CommandEnvelope> {
        self.discard_registry_of_another_fleet(verifier);
        self.register_self(verifier, time);
        self.register_stored_peers(verifier, time);

        // A command that fails verification is from another fleet, and so are the overrides.
        let mut is_same_fleet = true;
        for text in stored {
            match SignedCommand::parse_and_verify(text, verifier, time.unix_time) {
                Some(signed) => {
                    self.learn_removal(&signed, verifier, time);
                    self.commands.merge_command(signed);
                }
                None => is_same_fleet = false,
            }
        }

        if is_same_fleet {
            for runtime in snapshot.overrides.iter().chain(&snapshot.scheduled) {
                let issuer =
                    CommandIssuer { who: &runtime.operator, reason: &runtime.reason, signer, verifier };
                self.reissue_if_lost(runtime, issuer, time);
            }
        }
        self.prune_stored_commands(time);
        self.publish_coverage(snapshot, time);

        let commands: Vec<SignedCommand> =
            self.commands.commands().filter(|signed| !self.is_void(signed)).cloned().collect();
        commands.iter().for_each(|signed| self.publish_command(signed, time));
        let envelopes = commands.into_iter().map(|signed| signed.envelope);
        envelopes.filter(|envelope| !is_restored(envelope, snapshot, time.unix_ms())).collect()
    }

    /// Returns the next command that needs attention. Issue no command until it has been confirmed.
    pub fn next_command(
        &mut self,
        verifier: &dyn MemberVerifier,
        time: CurrentTime,
    ) -> Option<ReceivedCommand> {
        if let Some(cancellation) = self.next_void_command(time) {
            return Some(cancellation);
        }

        let mut ended_count = 0;
        while ended_count < ENDED_BATCH_LEN {
            let text = self.received_commands.pop_front()?;
            let Some(signed) = SignedCommand::parse_and_verify(&text, verifier, time.unix_time) else {
                continue;
            };
            // This clock may be ahead. The command is queued again once the peers' clocks are known.
            let is_expiry_uncertain = !signed.envelope.command.is_cancellation()
                && self.commands.command_for(&signed.envelope.subject).is_none()
                && self.commands.has_long_ended(&signed.envelope, time.unix_time)
                && !self.peers.iter().any(|(_, peer)| peer.is_alive(time.instant));
            if is_expiry_uncertain
                || self.is_void(&signed)
                || self.commands.is_obsolete(&signed.envelope, self.retention_clock(time))
            {
                self.discard_copies(&signed, time);
                continue;
            }

            self.learn_removal(&signed, verifier, time);
            if self.is_only_history(&signed.envelope, time) {
                self.store_ended_command(&signed, time);
                ended_count += 1;
                continue;
            }

            let (wins, conflict) = match self.commands.merge_command(signed.clone()) {
                MergeOutcome::Ignored => continue,
                MergeOutcome::Applied => (true, None),
                MergeOutcome::Conflict { wins: true, other } => {
                    (true, Some(format_conflict(&signed.envelope, &other)))
                }
                MergeOutcome::Conflict { wins: false, other } => {
                    (false, Some(format_conflict(&other, &signed.envelope)))
                }
            };
            self.running_imports += usize::from(wins);
            return Some(ReceivedCommand { signed, wins, conflict });
        }

        self.actions.push(FleetAction::ApplyCommands);
        None
    }

    /// Stores and republishes a received command, which peers take to mean that it is in effect here.
    pub fn confirm_command(&mut self, signed: &SignedCommand, time: CurrentTime) {
        self.running_imports = self.running_imports.saturating_sub(1);
        if self.is_void(signed) {
            return self.drop_command(&signed.envelope.subject, time);
        }

        // Challenges are applied concurrently, so a later command may have replaced this one.
        if self.commands.command_for(&signed.envelope.subject) == Some(signed) {
            self.publish_command(signed, time);
        }
        self.persist_commands(time);
    }

    pub(super) fn persist_commands(&mut self, time: CurrentTime) {
        self.has_unsaved_commands = false;
        let commands = self.commands_to_store(time);
        self.actions.push(FleetAction::PersistCommands(commands));
    }

    /// Records that the fleet-wide rollback or resume with this clock has taken effect here.
    pub fn confirm_rollback(&mut self, clock: u64) {
        self.applied_rollback = Some(clock);
        self.persisted = None;
    }

    /// Returns whether a fleet-wide rollback is in effect, even if this server no longer has its pin.
    pub fn is_fleet_pinned(&self) -> bool {
        let mut commands = self.commands.commands().map(|signed| &signed.envelope.command);
        commands.any(|command| matches!(command, FleetCommand::Commit { pin: Some(_), .. }))
    }

    /// Returns the list in the fleet's latest rollback or resume.
    pub fn rolled_back_commits(&self) -> Vec<Arc<str>> {
        let mut commands = self.commands.commands().map(|signed| &signed.envelope.command);
        let list = commands.find_map(|command| match command {
            FleetCommand::Commit { rolled_back, .. } => Some(rolled_back.clone()),
            _ => None,
        });
        list.unwrap_or_default()
    }

    /// Returns whether a stored rollback or resume took effect before the restart, so that a different pin is a later,
    /// local one. `pinned_since` is the Unix time of the current pin.
    pub fn has_applied_rollback(&self, envelope: &CommandEnvelope, pinned_since: Option<Duration>) -> bool {
        match self.applied_rollback {
            Some(clock) => clock == envelope.clock,
            // 7ceb256 and earlier releases do not record this.
            None => pinned_since.is_some_and(|since| duration_to_millis(since) > envelope.at_ms),
        }
    }

    /// Translates a command to this server's clocks. The error is a message for the audit log.
    pub fn command_effect(
        &self,
        envelope: &CommandEnvelope,
        time: CurrentTime,
    ) -> Result<CommandEffect, String> {
        let offset_ms = self.peers.get(&envelope.author).map_or(0, |author| author.clock_offset_ms);
        let remaining = |until_ms: u64| envelope.remaining_time(until_ms, time.unix_ms(), offset_ms);
        let change = |target: &str, verdict: &str, start: Option<ScheduledStart>, until: Option<Instant>| {
            let target = NodeSelector::parse(target)?;
            Ok(CommandEffect::Override(match OverrideKind::parse(verdict) {
                Some(kind) => OverrideChange::Set(RuntimeOverride {
                    target,
                    addresses: envelope.command.machine_addresses().to_vec(),
                    coverage: Coverage::from_addresses(self.latest_addresses(envelope)),
                    kind,
                    reason: (&*envelope.why).into(),
                    operator: (&*envelope.who).into(),
                    since: time
                        .instant
                        .checked_sub(envelope.age(time.unix_ms(), offset_ms))
                        .unwrap_or(time.instant),
                    scheduled_start: start,
                    until,
                    stamp: Some(FleetStamp { clock: envelope.clock, author: Arc::clone(&envelope.author) }),
                }),
                None => OverrideChange::Clear(target, ClearScope::Fleet(start.map(|start| start.unix_ms))),
            }))
        };

        match &envelope.command {
            FleetCommand::Override { target, verdict, until_ms, .. } => {
                change(target, verdict, None, until_ms.map(|until_ms| time.instant + remaining(until_ms)))
            }
            FleetCommand::Scheduled { target, verdict, from_ms, until_ms, .. } => {
                // Use this server's clock: it may be adjusted before the start time, and will be right when it
                // matters.
                let start = ScheduledStart::new(*from_ms, time.unix_time, time.instant);
                let length = |until_ms: u64| Duration::from_millis(until_ms.saturating_sub(*from_ms));
                change(
                    target,
                    verdict,
                    Some(start),
                    until_ms.map(|until_ms| start.instant + length(until_ms)),
                )
            }
            FleetCommand::AcmeChallenge { name, rdata, until_ms, client, .. } => {
                let owner = Name::parse(name, None).map_err(|error| error.to_string())?;
                let lease =
                    until_ms.map(remaining).filter(|left| !left.is_zero()).map(|left| ChallengeLease {
                        until_ms: duration_to_millis(time.unix_time + left),
                        client: client.clone(),
                    });
                let author = ChangeAuthor {
                    clock: envelope.clock,
                    server: Arc::clone(&envelope.author),
                    at_ms: envelope.at_ms,
                    who: (&*envelope.who).into(),
                    from: "fleet".into(),
                };
                Ok(CommandEffect::Challenge(RrsetWrite::from_acme_challenge(
                    owner,
                    &rdata.0,
                    lease,
                    Arc::new(author),
                )))
            }
            FleetCommand::Commit { pin: Some(pin), .. } => Ok(CommandEffect::PinCommit(pin.clone())),
            FleetCommand::Commit { pin: None, confirmed, .. } => {
                Ok(CommandEffect::FollowBranch(confirmed.clone()))
            }
            FleetCommand::Removed { .. } => Ok(CommandEffect::MemberRemoved),
            FleetCommand::Unknown => Err(
                "relayed the command without applying it because this steerdns version does not support it"
                    .into(),
            ),
        }
    }

    pub(super) fn queue_command(&mut self, subject: &str, text: Arc<str>) {
        if self.commands.command_for(subject).is_none_or(|known| known.wire_json != text) {
            self.received_commands.push_back(text);
            self.actions.push(FleetAction::ApplyCommands);
        }
    }

    /// Returns whether commands or DNSSEC keys from peers have yet to take effect.
    pub(super) fn is_importing(&self) -> bool {
        self.running_imports > 0 || !self.received_commands.is_empty()
    }

    /// Returns whether the command is about an override that has ended, and that this member does not have.
    fn is_only_history(&self, envelope: &CommandEnvelope, time: CurrentTime) -> bool {
        let Ok(CommandEffect::Override(change)) = self.command_effect(envelope, time) else { return false };
        let has_ended = match &change {
            OverrideChange::Set(runtime) => runtime.until.is_some_and(|until| until <= time.instant),
            // A recent `clear` may have released a manual failback, which belongs in the audit log.
            OverrideChange::Clear(..) => envelope.age(time.unix_ms(), 0) > DIRECT_SEND_MAX_AGE,
        };

        let stored = self.commands.command_for(&envelope.subject);
        let is_unaffected = |snapshot: &Arc<Snapshot>| {
            let mut overrides = snapshot.overrides.iter().chain(&snapshot.scheduled);
            !overrides.any(|runtime| change.removes_override(runtime.identity()))
        };
        has_ended
            && stored.is_none_or(|stored| stored.envelope.command.is_cancellation())
            && self.published_votes.snapshot.as_ref().is_some_and(is_unaffected)
    }

    fn store_ended_command(&mut self, signed: &SignedCommand, time: CurrentTime) {
        let outcome = self.commands.merge_command(signed.clone());
        if let MergeOutcome::Applied | MergeOutcome::Conflict { wins: true, .. } = outcome {
            self.publish_command(signed, time);
            self.has_unsaved_commands = true;
        }
    }

    pub(super) fn is_void(&self, signed: &SignedCommand) -> bool {
        self.registry.is_void(&signed.author, signed.envelope.clock)
    }

    /// Finds a command that was applied before this member learned that its author had been revoked.
    fn next_void_command(&mut self, time: CurrentTime) -> Option<ReceivedCommand> {
        // A revoked machine still answers queries, and its operator may drain nodes there.
        while self.may_have_void_commands && self.registry.is_member(&self.identity) {
            let Some(mut signed) = self.commands.commands().find(|signed| self.is_void(signed)).cloned()
            else {
                self.may_have_void_commands = false;
                break;
            };
            let Some(cancellation) = signed.envelope.command.cancellation() else {
                self.drop_command(&signed.envelope.subject, time);
                continue;
            };

            let conflict = format!(
                "undoing {}, which was issued on {} after that machine had left the fleet",
                format_command(&signed.envelope),
                signed.envelope.author
            );
            signed.envelope.command = cancellation;
            signed.envelope.who = "steerdns".into();
            signed.envelope.why = "the command's author has left the fleet".into();
            self.running_imports += 1;
            return Some(ReceivedCommand { signed, wins: true, conflict: Some(conflict) });
        }
        None
    }

    /// The peers' command for the subject, if any, applies again.
    fn drop_command(&mut self, subject: &str, time: CurrentTime) {
        self.commands.remove_command(subject);
        self.actions.push(FleetAction::Delete(format!("{COMMAND_PREFIX}{subject}")));
        self.persist_commands(time);
        self.requeue_missing_commands(time);
    }

    /// Overrides and commands are saved in separate files, so a crash or a full disk can leave a fleet-wide
    /// override without its command. Unless another member has that, it would stay local.
    fn reissue_if_lost(&mut self, runtime: &RuntimeOverride, issuer: CommandIssuer<'_>, time: CurrentTime) {
        let Some(stamp) = &runtime.stamp else { return };
        let command = override_command(runtime, time);
        let stored = self.commands.command_for(&command.subject());
        if stored.is_none_or(|stored| stored.envelope.rank() < (stamp.clock, &*stamp.author)) {
            // The original outranks this copy, in case a member still has it.
            let signed = self.sign_command(
                command,
                &runtime.coverage.addresses,
                stamp.clock.saturating_sub(1),
                issuer,
                time,
            );
            self.commands.merge_command(signed);
            self.commands.max_clock = self.commands.max_clock.max(stamp.clock);
        }
    }
}

fn is_restored(envelope: &CommandEnvelope, snapshot: &Snapshot, now_ms: u64) -> bool {
    let (target, from_ms) = match &envelope.command {
        FleetCommand::Override { target, .. } => (target, None),
        FleetCommand::Scheduled { target, from_ms, .. } => (target, Some(*from_ms)),
        other => return matches!(other, FleetCommand::Removed { .. } | FleetCommand::Unknown),
    };
    let found = snapshot.overrides.iter().chain(&snapshot.scheduled).find(|runtime| {
        let identity = runtime.identity();
        identity.is_fleet_wide && identity.start_unix_ms == from_ms && identity.target.to_string() == *target
    });
    match found.and_then(|runtime| runtime.stamp.as_ref()) {
        Some(stamp) => (stamp.clock, &*stamp.author) == envelope.rank(),
        None => {
            envelope.command.is_cancellation()
                || envelope.command.expires_at_ms().is_some_and(|end| end <= now_ms)
        }
    }
}

fn format_conflict(winner: &CommandEnvelope, loser: &CommandEnvelope) -> String {
    let [winner, loser] = [winner, loser].map(|envelope| {
        format!(
            "{} (issued on {} at logical time {})",
            format_command(envelope),
            envelope.author,
            envelope.clock
        )
    });
    format!("concurrent fleet commands conflict: {winner} takes precedence over {loser}")
}

/// Formats a command the way an operator would type it.
fn format_command(envelope: &CommandEnvelope) -> String {
    match &envelope.command {
        FleetCommand::Override { target, verdict, .. } => format!("`{verdict} {target}`"),
        FleetCommand::Scheduled { target, verdict, from_ms, .. } => {
            format!(
                "`{verdict} {target}` scheduled for {}",
                format_display_time(Duration::from_millis(*from_ms))
            )
        }
        FleetCommand::AcmeChallenge { name, until_ms, .. } => {
            format!(
                "{} an ACME challenge at `{name}`",
                if until_ms.is_some() { "adding" } else { "removing" }
            )
        }
        FleetCommand::Commit { pin: Some(pin), .. } => format!("`rollback {pin}`"),
        FleetCommand::Commit { pin: None, .. } => "`rollback --resume`".into(),
        FleetCommand::Removed { server, .. } => format!("`fleet remove {server}`"),
        FleetCommand::Unknown => Value::from(&*envelope.subject).to_string(),
    }
}
