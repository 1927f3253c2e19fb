//! Propagates operator commands issued on this server to its peers, and reports which peers have received
//! them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{Fleet, POLL_INTERVAL, records};
use steerdns_config::text::wording::format_list;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::acme_challenge::ChallengeToken;
use steerdns_core::health::overrides::{ClearScope, FleetStamp, OverrideChange, RuntimeOverride};
use steerdns_core::observability::alert::git_sync::CommitPin;
use steerdns_io::admin::error::AdminError;
use steerdns_io::clock::{duration_to_millis, unix_now};
use steerdns_io::fleet::commands::{CommandEnvelope, FleetCommand, SignedCommand};
use steerdns_io::fleet::credentials::Base64Bytes;
use steerdns_io::fleet::gossip::GossipPriority;
use steerdns_io::fleet::members::FleetMember;
use steerdns_io::state::{self, FLEET_COMMANDS_FILE};

/// The gossip key prefix for operator commands.
pub(super) const COMMAND_PREFIX: &str = "word/";
/// A command newer than this is sent [directly](GossipPriority::Immediate) to the peers.
const DIRECT_SEND_MAX_AGE: Duration = Duration::from_secs(60);
/// How long an operator waits for a command to reach the peers.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns whether the peer `member` has republished this exact operator command, which confirms that it has
/// applied it.
pub(super) fn has_command(member: &FleetMember, signed: &SignedCommand) -> bool {
    member.raw_value(&format!("{COMMAND_PREFIX}{}", signed.envelope.subject)) == Some(&signed.wire_json)
}

/// The exclusive right to issue commands. No other command is issued or applied while it is held.
pub(crate) struct CommandGuard<'f> {
    fleet: &'f Fleet,
    _guard: tokio::sync::MutexGuard<'f, ()>,
}

impl Fleet {
    /// Waits for the lock that serializes this server's fleet-wide operator commands, such as overrides and
    /// rollbacks. The guard issues them.
    pub(crate) async fn lock_commands(&self) -> CommandGuard<'_> {
        CommandGuard { fleet: self, _guard: self.command_lock.lock().await }
    }

    /// Removes a server from the fleet. Returns a message that describes the effect and says which servers
    /// have the change.
    ///
    /// # Errors
    /// No peer has this name, or its certificate is unknown.
    pub(crate) async fn remove_member(
        &self,
        server: &str,
        who: &str,
        reason: &str,
    ) -> Result<String, AdminError> {
        if *server == *self.signer.name {
            return Err(AdminError::invalid(format!(
                "`{server}` cannot remove itself from the fleet; run the command on another nameserver"
            )));
        }
        let guard = self.lock_commands().await;
        let (name, key) = {
            // Two statements, so that the first lock is released before the second is taken. Other code takes
            // them in the opposite order.
            let credentials = Arc::clone(&lock_ignore_poison(&self.credentials));
            let view = lock_ignore_poison(&self.view);
            let names: Vec<_> = view.members.iter().map(|(name, _)| name).collect();
            let found = view.members.iter().find(|(name, _)| ***name == *server);
            let (name, member) = found.ok_or_else(|| {
                AdminError::not_found(match names.len() {
                    0 => format!("unknown nameserver `{server}`; the fleet has no other known members"),
                    _ => format!("unknown nameserver `{server}`; expected {}", format_list(&names, "or")),
                })
            })?;
            let key = credentials.extract_public_key(member.certificate());
            (
                Arc::clone(name),
                key.ok_or_else(|| {
                    AdminError::conflict(format!(
                        "cannot remove `{server}`: this nameserver has never received that member's \
                         certificate"
                    ))
                })?,
            )
        };
        self.revoke_member(&name, &key);
        let subject = guard
            .issue_command(
                FleetCommand::Removed { server: name, key },
                self.next_command_clock(),
                who,
                reason,
            )
            .await;
        drop(guard);
        let propagation = self.report_propagation(&[subject]).await;
        Ok(format!("removed {server} from the fleet and revoked its certificate\n{propagation}"))
    }

    /// Gossips an operator command (such as a drain or rollback) that this server has applied. This both
    /// spreads the command and confirms to peers that it is in effect here.
    pub(super) fn publish_command(&self, signed: &SignedCommand) {
        let key = format!("{COMMAND_PREFIX}{}", signed.envelope.subject);
        // A new member learns thousands of commands at once. Those can go by ordinary gossip.
        let is_recent = duration_to_millis(unix_now()).abs_diff(signed.envelope.at_ms)
            <= duration_to_millis(DIRECT_SEND_MAX_AGE);
        self.publish(
            &key,
            &signed.wire_json,
            if is_recent { GossipPriority::Immediate } else { GossipPriority::High },
        );
    }

    /// Queues a write of the fleet-wide operator commands (such as drains and rollbacks) to the state
    /// directory, so that they survive a restart.
    pub(super) fn persist_commands(&self) {
        let commands = self.sealed_commands();
        self.persist_file(FLEET_COMMANDS_FILE, move |state| state::write_fleet_commands(state, &commands));
    }

    /// Prunes ended commands from the log of fleet-wide operator commands (such as drains), and returns the
    /// remaining ones as signed JSON.
    fn sealed_commands(&self) -> Vec<Arc<str>> {
        let mut view = lock_ignore_poison(&self.view);
        view.commands.prune_ended(unix_now());
        view.commands.commands().map(|signed| Arc::clone(&signed.wire_json)).collect()
    }

    /// Waits up to `timeout` until all reachable peers have the latest operator command for each of
    /// `subjects` (keys that name what a command changes). Returns the peers that still lack one.
    async fn wait_for_propagation(&self, subjects: &[String], timeout: Duration) -> Vec<Arc<str>> {
        let (mut gossip_received, deadline) =
            (self.gossip_received.subscribe(), tokio::time::Instant::now() + timeout);
        loop {
            let (lagging, now) = (self.lagging_peers(subjects), tokio::time::Instant::now());
            if lagging.is_empty() || now >= deadline {
                return lagging;
            }
            // A server that has just failed also lags until its silence is detected, and no gossip signals
            // that.
            let _ =
                tokio::time::timeout_at(deadline.min(now + POLL_INTERVAL), gossip_received.changed()).await;
        }
    }

    /// Returns the reachable peers that lack the latest operator command for any of `subjects` (keys that
    /// name what a command changes).
    fn lagging_peers(&self, subjects: &[String]) -> Vec<Arc<str>> {
        let (is_reachable, view) = (self.reachability_check(), lock_ignore_poison(&self.view));
        let commands: Vec<&SignedCommand> =
            subjects.iter().filter_map(|subject| view.commands.command_for(subject)).collect();
        let has_all = |member: &FleetMember| commands.iter().all(|signed| has_command(member, signed));
        let lagging =
            view.members.iter().filter(|(name, member)| is_reachable(name, member) && !has_all(member));
        lagging.map(|(name, _)| Arc::clone(name)).collect()
    }

    /// Returns the fleet peers that have not confirmed applying the operator's node override `runtime` (such
    /// as a drain). Unreachable peers count, because they may still answer queries. Empty if the override is
    /// for this server only.
    pub(crate) fn peers_without_override(&self, runtime: &RuntimeOverride) -> Vec<Arc<str>> {
        let Some(stamp) = &runtime.stamp else { return Vec::new() };
        let (target, verdict) = (runtime.target.to_string(), String::new());
        let command = match runtime.scheduled_start {
            Some(start) => {
                FleetCommand::Scheduled { target, verdict, from_ms: start.unix_ms, until_ms: None }
            }
            None => FleetCommand::Override { target, verdict, until_ms: None },
        };
        let view = lock_ignore_poison(&self.view);
        // An override takes effect here before its command replaces the previous one for the subject.
        let signed = view.commands.command_for(&command.subject());
        let signed = signed.filter(|signed| signed.envelope.rank() == (stamp.clock, &*stamp.author));
        let pending = view
            .members
            .iter()
            .filter(|(_, member)| signed.is_none_or(|signed| !has_command(member, signed)));
        pending.map(|(name, _)| Arc::clone(name)).collect()
    }

    /// Waits a limited time for peers to receive the latest operator command for each of `subjects` (keys
    /// that name what a command changes). Returns a line for the operator that says which servers have them.
    async fn report_propagation(&self, subjects: &[String]) -> String {
        let mut lagging = self.wait_for_propagation(subjects, PROPAGATION_TIMEOUT).await;
        let (is_reachable, view) = (self.reachability_check(), lock_ignore_poison(&self.view));
        let unreachable = view.members.iter().filter(|(name, member)| !is_reachable(name, member));
        let unreachable: Vec<&Arc<str>> = unreachable.map(|(name, _)| name).collect();
        // A peer may have become unreachable in the meantime.
        lagging.retain(|name| !unreachable.contains(&name));
        let count = view.members.iter().count() + 1;
        let mut message = match count - unreachable.len() - lagging.len() {
            _ if count == 1 => "applied on this nameserver, the only known member of the fleet".to_owned(),
            2 if count == 2 => "propagated to both nameservers in the fleet".to_owned(),
            all if all == count => format!("propagated to all {count} nameservers in the fleet"),
            some => format!("propagated to {some} of {count} nameservers in the fleet"),
        };
        if !lagging.is_empty() {
            message += &format!("; still pending on {}", format_list(&lagging, "and"));
        }
        if !unreachable.is_empty() {
            message += &format!(
                "; {} cannot be reached and will catch up after reconnecting",
                format_list(&unreachable, "and")
            );
        }
        message
    }
}

impl CommandGuard<'_> {
    /// Returns the logical timestamp and author name for the next operator override, by which all fleet
    /// servers put overrides in the same order.
    pub(crate) fn next_stamp(&self) -> FleetStamp {
        FleetStamp { clock: self.fleet.next_command_clock(), author: Arc::clone(&self.fleet.signer.name) }
    }

    /// Gossips to the fleet that a node override (such as a drain) was set or cleared, which is already in
    /// effect here. Returns a line for the operator that says which servers have the change, or `None` if it
    /// is for this server only.
    pub(crate) async fn propagate_override(
        self,
        change: &OverrideChange,
        who: &str,
        reason: &str,
    ) -> Option<String> {
        let mut subjects = Vec::new();
        match change {
            OverrideChange::Set(live_override) => {
                let (target, verdict) =
                    (live_override.target.to_string(), live_override.kind.keyword().into());
                let remaining_ms = |from: Instant| {
                    live_override.until.map(|until| duration_to_millis(until.saturating_duration_since(from)))
                };
                let command = match live_override.scheduled_start {
                    Some(start) => {
                        let (from_ms, length_ms) = (start.unix_ms, remaining_ms(start.instant));
                        let until_ms = length_ms.map(|length_ms| from_ms.saturating_add(length_ms));
                        FleetCommand::Scheduled { target, verdict, from_ms, until_ms }
                    }
                    None => {
                        let until_ms = remaining_ms(Instant::now())
                            .map(|left_ms| duration_to_millis(unix_now()) + left_ms);
                        FleetCommand::Override { target, verdict, until_ms }
                    }
                };
                subjects.push(
                    self.issue_command(command, live_override.stamp.as_ref()?.clock, who, reason).await,
                );
            }
            OverrideChange::Clear(_, ClearScope::Local) => return None,
            OverrideChange::Clear(target, _) => {
                for command in self.clear_commands(&target.to_string()) {
                    subjects.push(
                        self.issue_command(command, self.fleet.next_command_clock(), who, reason).await,
                    );
                }
            }
        }
        let fleet = self.fleet;
        drop(self);
        Some(fleet.report_propagation(&subjects).await)
    }

    /// Returns the fleet commands that clear the operator overrides on the nodes named by `target`: one for
    /// its immediate override, and one for each scheduled override.
    fn clear_commands(&self, target: &str) -> Vec<FleetCommand> {
        let (view, now_ms, clear) =
            (lock_ignore_poison(&self.fleet.view), duration_to_millis(unix_now()), || "clear".to_owned());
        let scheduled = view.commands.commands().filter_map(|signed| match &signed.envelope.command {
            FleetCommand::Scheduled { target: scheduled_target, verdict, from_ms, until_ms }
                if scheduled_target == target
                    && verdict != "clear"
                    && until_ms.is_none_or(|until| until > now_ms) =>
            {
                let (target, verdict, from_ms) = (scheduled_target.clone(), clear(), *from_ms);
                Some(FleetCommand::Scheduled { target, verdict, from_ms, until_ms: None })
            }
            _ => None,
        });
        let immediate =
            FleetCommand::Override { target: target.to_owned(), verdict: clear(), until_ms: None };
        [immediate].into_iter().chain(scheduled).collect()
    }

    /// Gossips the TXT records at the ACME challenge names `owners`, as changed by `who`, for fleet
    /// nameservers that ordinary record replication does not reach. Returns the reachable peers that lack the
    /// change, since a CA might query one of them.
    pub(super) async fn propagate_challenges(self, owners: &BTreeSet<&Name>, who: &str) -> Vec<Arc<str>> {
        let mut subjects = Vec::new();
        for owner in owners {
            let (name, now, unix_time) = (owner.to_string(), Instant::now(), unix_now());
            let current = self.fleet.shared.snapshot_cell.load().acme_challenges.tokens_for(owner).to_vec();
            let challenge_command = |rdata, until_ms, unless_removed_ms, client| {
                let name = name.clone();
                FleetCommand::AcmeChallenge { name, rdata, until_ms, unless_removed_ms, client }
            };
            let changed: Vec<FleetCommand> = {
                let view = lock_ignore_poison(&self.fleet.view);
                // The records already published for this name, each with its expiry.
                let published =
                    view.commands.commands().filter_map(|signed| match &signed.envelope.command {
                        FleetCommand::AcmeChallenge { name: published_name, rdata, until_ms, .. }
                            if *published_name == name =>
                        {
                            Some((rdata, *until_ms))
                        }
                        _ => None,
                    });
                let mut published: BTreeMap<&Base64Bytes, Option<u64>> = published.collect();
                let mut changed = Vec::new();
                for ChallengeToken { rdata, expires_at: until, client } in current {
                    let rdata = Base64Bytes(rdata.to_vec());
                    let until_ms = duration_to_millis(unix_time + until.saturating_duration_since(now));
                    // The expiry is recomputed each time, and may vary slightly.
                    if published.remove(&rdata).flatten().is_none_or(|last| last.abs_diff(until_ms) > 1000) {
                        changed.push(challenge_command(rdata, Some(until_ms), None, client));
                    }
                }
                let removed = published.into_iter().filter(|(_, until_ms)| until_ms.is_some());
                changed.extend(
                    removed.map(|(rdata, until_ms)| challenge_command(rdata.clone(), None, until_ms, None)),
                );
                changed
            };
            for command in changed {
                subjects.push(self.issue_command(command, self.fleet.next_command_clock(), who, "").await);
            }
        }
        let fleet = self.fleet;
        drop(self);
        fleet.wait_for_propagation(&subjects, records::REPLICATION_TIMEOUT).await
    }

    /// Tells all fleet servers to stay on the git commit `pin` that a rollback pinned here, or to follow the
    /// branch again if `pin` is `None`. Returns a line for the operator that says which servers have the
    /// change.
    pub(crate) async fn propagate_rollback(self, pin: Option<&CommitPin>, who: &str, reason: &str) -> String {
        let command = FleetCommand::Commit { pin: pin.map(|pin| pin.id.to_string()) };
        let subject = self.issue_command(command, self.fleet.next_command_clock(), who, reason).await;
        let fleet = self.fleet;
        drop(self);
        fleet.report_propagation(&[subject]).await
    }

    /// Signs an operator's command, persists it, and gossips it to the fleet. `clock` is its logical
    /// timestamp. Returns its subject, the key under which it supersedes older commands.
    async fn issue_command(&self, command: FleetCommand, clock: u64, who: &str, reason: &str) -> String {
        let fleet = self.fleet;
        let subject = command.subject();
        let seen_clocks = lock_ignore_poison(&fleet.view)
            .commands
            .command_for(&subject)
            .map(|signed| signed.envelope.seen_clocks_for_successor())
            .unwrap_or_default();
        let envelope = CommandEnvelope {
            subject: subject.clone(),
            clock,
            author: Arc::clone(&fleet.signer.name),
            seen_clocks,
            at_ms: duration_to_millis(unix_now()),
            who: who.into(),
            why: reason.into(),
            command,
        };
        let signed =
            SignedCommand::sign(envelope, &lock_ignore_poison(&fleet.credentials).clone(), &fleet.signer);
        let _ = lock_ignore_poison(&fleet.view).commands.merge_command(signed.clone());
        let (state, commands, state_writer) =
            (fleet.shared.state_dir.clone(), fleet.sealed_commands(), Arc::clone(&fleet.shared.state_writer));
        let write = move || state::write_fleet_commands(&state, &commands).map_err(|error| error.to_string());
        // If the write fails, the state writer reports it, and the peers still receive the command.
        let _ = tokio::task::spawn_blocking(move || state_writer.write_blocking(FLEET_COMMANDS_FILE, write))
            .await;
        fleet.publish_command(&signed);
        subject
    }
}
