//! Issues the operator commands that this server has applied, and reports which peers have them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{COMMAND_PREFIX, FleetAction, LocalMember};
use crate::base::text::format_list;
use crate::base::time::{CurrentTime, duration_to_millis};
use crate::dns::wire::name::Name;
use crate::dns::zone::acme_challenge::ChallengeToken;
use crate::fleet::commands::{CommandEnvelope, FleetCommand, SignedCommand};
use crate::fleet::gossip_entry::GossipPriority;
use crate::fleet::members::FleetMember;
use crate::fleet::signing::{Base64Bytes, MemberSigner, MemberVerifier};
use crate::health::overrides::{
    ClearScope, FleetStamp, NodeSelector, OverrideChange, OverrideIdentity, RuntimeOverride,
};

/// A command newer than this is sent [directly](GossipPriority::Immediate) to the peers.
pub(super) const DIRECT_SEND_MAX_AGE: Duration = Duration::from_secs(60);

/// Who issues a command and why, and the credentials to sign it with.
#[derive(Clone, Copy)]
pub struct CommandIssuer<'a> {
    pub who: &'a str,
    pub reason: &'a str,
    /// This server's key.
    pub signer: &'a dyn MemberSigner,
    /// This server's certificate.
    pub verifier: &'a dyn MemberVerifier,
}

/// A peer republishes a command once it has applied it.
pub(super) fn has_command(peer: &FleetMember, signed: &SignedCommand) -> bool {
    peer.raw_value(&format!("{COMMAND_PREFIX}{}", signed.envelope.subject)) == Some(&signed.wire_json)
}

/// Returns the command that sets `runtime` on other members.
pub(super) fn override_command(runtime: &RuntimeOverride, time: CurrentTime) -> FleetCommand {
    let target = runtime.target.to_string();
    let verdict = runtime.kind.keyword().into();
    let addresses = runtime.addresses.clone();
    let end_ms = |from: Instant, from_ms: u64| {
        runtime
            .until
            .map(|until| from_ms.saturating_add(duration_to_millis(until.saturating_duration_since(from))))
    };
    match runtime.scheduled_start {
        Some(start) => FleetCommand::Scheduled {
            target,
            addresses,
            verdict,
            from_ms: start.unix_ms,
            until_ms: end_ms(start.instant, start.unix_ms),
        },
        None => FleetCommand::Override {
            target,
            addresses,
            verdict,
            until_ms: end_ms(time.instant, time.unix_ms()),
        },
    }
}

impl LocalMember {
    /// Makes an override fleet-wide. Call this before applying `change`, and apply no other command until it has
    /// been issued.
    pub fn stamp_override(&mut self, change: &mut OverrideChange, time: CurrentTime) {
        if let OverrideChange::Set(runtime) = change {
            let clock = self.next_command_clock(time);
            runtime.stamp = Some(FleetStamp { clock, author: Arc::clone(&self.settings.name) });
        }
    }

    /// Issues the commands for `change`, and returns their subjects. A local change has none.
    pub fn issue_override(
        &mut self,
        change: &OverrideChange,
        issuer: CommandIssuer<'_>,
        time: CurrentTime,
    ) -> Vec<String> {
        match change {
            OverrideChange::Set(runtime) => {
                let issue = |stamp: &FleetStamp| {
                    self.issue_at(
                        override_command(runtime, time),
                        &runtime.coverage.addresses,
                        stamp.clock,
                        issuer,
                        time,
                    )
                };
                runtime.stamp.iter().map(issue).collect()
            }
            OverrideChange::Clear(_, ClearScope::Local(_)) => Vec::new(),
            OverrideChange::Clear(target, scope) => {
                let commands = self.clear_commands(target, *scope, time.unix_ms());
                commands.into_iter().map(|command| self.issue_command(command, issuer, time)).collect()
            }
        }
    }

    /// Issues the commands that make `tokens` the ACME challenges at `owner`, for members that record replication
    /// does not reach. Returns their subjects.
    pub fn issue_challenges(
        &mut self,
        owner: &Name,
        tokens: &[ChallengeToken],
        issuer: CommandIssuer<'_>,
        time: CurrentTime,
    ) -> Vec<String> {
        let name = owner.to_string();
        let challenge = |rdata, until_ms, unless_removed_ms, client| FleetCommand::AcmeChallenge {
            name: name.clone(),
            rdata,
            until_ms,
            unless_removed_ms,
            client,
        };

        let published = self.commands.commands().filter_map(|signed| match &signed.envelope.command {
            FleetCommand::AcmeChallenge { name: published_name, rdata, until_ms, .. }
                if *published_name == name =>
            {
                Some((rdata.clone(), (*until_ms)?))
            }
            _ => None,
        });
        let mut expiries: BTreeMap<Base64Bytes, u64> = published.collect();

        let mut changed = Vec::new();
        for ChallengeToken { rdata, expires_at, client } in tokens {
            let rdata = Base64Bytes(rdata.to_vec());
            let until_ms =
                duration_to_millis(time.unix_time + expires_at.saturating_duration_since(time.instant));
            // The expiry is recomputed each time, and may vary slightly.
            if expiries.remove(&rdata).is_none_or(|last| last.abs_diff(until_ms) > 1000) {
                changed.push(challenge(rdata, Some(until_ms), None, client.clone()));
            }
        }
        changed.extend(
            expiries.into_iter().map(|(rdata, until_ms)| challenge(rdata, None, Some(until_ms), None)),
        );

        changed.into_iter().map(|command| self.issue_command(command, issuer, time)).collect()
    }

    /// Signs and publishes `command`, and returns its subject. The caller must then persist
    /// [`LocalMember::commands_to_store`].
    pub fn issue_command(
        &mut self,
        command: FleetCommand,
        issuer: CommandIssuer<'_>,
        time: CurrentTime,
    ) -> String {
        let clock = self.next_command_clock(time);
        self.issue_at(command, &BTreeSet::new(), clock, issuer, time)
    }

    /// Prunes the commands that ended long ago, and returns the others in wire form.
    pub fn commands_to_store(&mut self, time: CurrentTime) -> Vec<Arc<str>> {
        for subject in self.commands.prune_ended(self.retention_clock(time)) {
            self.actions.push(FleetAction::Delete(format!("{COMMAND_PREFIX}{subject}")));
        }
        self.commands.commands().map(|signed| Arc::clone(&signed.wire_json)).collect()
    }

    /// Returns the reachable peers that lack the latest command for any of `subjects`.
    pub fn lagging_peers(&self, subjects: &[String], now: Instant) -> Vec<Arc<str>> {
        let commands = || subjects.iter().filter_map(|subject| self.commands.command_for(subject));
        let lagging = self.peers.iter().filter(|(name, peer)| {
            self.is_reachable(name, peer, now) && !commands().all(|signed| has_command(peer, signed))
        });
        lagging.map(|(name, _)| Arc::clone(name)).collect()
    }

    /// Returns the peers on which `runtime` is not known to work, or none if it is local. Unreachable peers count,
    /// because they may still answer queries.
    pub fn peers_without_override(&self, runtime: &RuntimeOverride, time: CurrentTime) -> Vec<Arc<str>> {
        let Some(stamp) = &runtime.stamp else { return Vec::new() };
        // An override takes effect here before its command replaces the previous one for the subject.
        let signed = self.commands.command_for(&override_command(runtime, time).subject());
        let signed = signed.filter(|signed| signed.envelope.rank() == (stamp.clock, &*stamp.author));
        let pending = self.peers.iter().filter(|(_, peer)| {
            signed.is_none_or(|signed| !has_command(peer, signed)) || self.is_ineffective_on(peer, runtime)
        });
        pending.map(|(name, _)| Arc::clone(name)).chain(self.never_seen_peers()).collect()
    }

    /// Returns the unreachable peers, or none unless this server and the others are a majority.
    pub fn lost_peers(&self, now: Instant) -> Vec<Arc<str>> {
        let (reachable, lost): (Vec<_>, Vec<_>) =
            self.peers.iter().partition(|(name, peer)| self.is_reachable(name, peer, now));
        let lost: Vec<Arc<str>> =
            lost.into_iter().map(|(name, _)| Arc::clone(name)).chain(self.never_seen_peers()).collect();
        if lost.len() <= reachable.len() { lost } else { Vec::new() }
    }

    /// Returns whether a later command has replaced or cleared `runtime`.
    pub fn is_superseded(&self, runtime: &RuntimeOverride, time: CurrentTime) -> bool {
        let stored = self.commands.command_for(&override_command(runtime, time).subject());
        stored
            .zip(runtime.stamp.as_ref())
            .is_some_and(|(stored, stamp)| stored.envelope.rank() > (stamp.clock, &*stamp.author))
    }

    /// Clears an override that has ended with its machine, for the members that missed the machine's departure.
    /// Returns the command's subject, or `None` if the override is local.
    pub fn clear_ended_override(
        &mut self,
        ended: &RuntimeOverride,
        issuer: CommandIssuer<'_>,
        time: CurrentTime,
    ) -> Option<String> {
        let command = FleetCommand::clear_override(ended.target.to_string(), ended.identity().start_unix_ms);
        // The lowest clock that outranks the override, so that a new override of the same name wins.
        Some(self.issue_at(command, &BTreeSet::new(), ended.stamp.as_ref()?.clock + 1, issuer, time))
    }

    /// Returns a line for the operator that says which members have the latest commands for `subjects`.
    pub fn describe_propagation(&self, subjects: &[String], now: Instant) -> String {
        let lagging = self.lagging_peers(subjects, now);
        let unreachable = self.peers.iter().filter(|(name, peer)| !self.is_reachable(name, peer, now));
        let unknown = self.never_seen_peers();
        let unreachable: Vec<&Arc<str>> = unreachable.map(|(name, _)| name).chain(&unknown).collect();
        let count = self.peers.iter().count() + unknown.len() + 1;
        let mut message = match count - unreachable.len() - lagging.len() {
            _ if count == 1 => "applied on this nameserver, the only known member of the fleet".to_owned(),
            2 if count == 2 => "propagated to both nameservers in the fleet".to_owned(),
            all if all == count => format!("propagated to all {count} nameservers in the fleet"),
            some => format!("propagated to {some} of {count} nameservers in the fleet"),
        };
        if !lagging.is_empty() {
            message += &format!("; still pending on {}", format_list(&lagging, "and"));
        }
        if !self.registry.is_member(&self.identity) {
            return "applied only on this nameserver, which is no longer a member of the fleet".into();
        }
        if !unreachable.is_empty() {
            message += &format!(
                "; {} cannot be reached and will catch up after reconnecting",
                format_list(&unreachable, "and")
            );
        }
        message
    }

    /// Spreads a command, and confirms to peers that it is in effect here.
    pub(super) fn publish_command(&mut self, signed: &SignedCommand, time: CurrentTime) {
        // A new member learns thousands of commands at once. Those can go by ordinary gossip.
        let is_recent =
            time.unix_ms().abs_diff(signed.envelope.at_ms) <= duration_to_millis(DIRECT_SEND_MAX_AGE);
        let priority = if is_recent { GossipPriority::Immediate } else { GossipPriority::High };
        self.publish(
            &format!("{COMMAND_PREFIX}{}", signed.envelope.subject),
            &signed.wire_json,
            priority,
            time,
        );
    }

    pub(super) fn sign_command(
        &self,
        command: FleetCommand,
        covered_addresses: &BTreeSet<IpAddr>,
        clock: u64,
        issuer: CommandIssuer<'_>,
        time: CurrentTime,
    ) -> SignedCommand {
        let subject = command.subject();
        let previous = self.commands.command_for(&subject);
        let envelope = CommandEnvelope {
            subject,
            clock,
            author: Arc::clone(&self.settings.name),
            seen_clocks: previous
                .map(|signed| signed.envelope.seen_clocks_for_successor())
                .unwrap_or_default(),
            at_ms: time.unix_ms(),
            who: issuer.who.into(),
            why: issuer.reason.into(),
            command,
            covered_addresses: covered_addresses.clone(),
        };
        SignedCommand::sign(envelope, issuer.verifier, issuer.signer)
    }

    fn issue_at(
        &mut self,
        command: FleetCommand,
        covered_addresses: &BTreeSet<IpAddr>,
        clock: u64,
        issuer: CommandIssuer<'_>,
        time: CurrentTime,
    ) -> String {
        let signed = self.sign_command(command, covered_addresses, clock, issuer, time);
        self.commands.merge_command(signed.clone());
        self.publish_command(&signed, time);
        if let FleetCommand::Commit { .. } = signed.envelope.command {
            self.confirm_rollback(clock);
        }
        signed.envelope.subject
    }

    /// Returns one command for each override of `selector` that `scope` includes.
    fn clear_commands(&self, selector: &NodeSelector, scope: ClearScope, now_ms: u64) -> Vec<FleetCommand> {
        let target = &selector.to_string();
        let includes = |start_unix_ms| {
            scope.includes(OverrideIdentity { target: selector, is_fleet_wide: true, start_unix_ms })
        };
        let scheduled = self.commands.commands().filter_map(|signed| match &signed.envelope.command {
            FleetCommand::Scheduled { target: scheduled_target, from_ms, until_ms, .. }
                if scheduled_target == target
                    && includes(Some(*from_ms))
                    && until_ms.is_none_or(|until| until > now_ms) =>
            {
                signed.envelope.command.cancellation()
            }
            _ => None,
        });
        let immediate = includes(None).then(|| FleetCommand::clear_override(target.clone(), None));
        immediate.into_iter().chain(scheduled).collect()
    }
}
