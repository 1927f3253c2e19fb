//! Applies the [registry](crate::fleet::registry) to connections, peers and operator requests.

use std::sync::Arc;

use super::outbound::CommandIssuer;
use super::{FleetAction, LocalMember, to_json};
use crate::base::time::CurrentTime;
use crate::fleet::commands::{FleetCommand, SignedCommand};
use crate::fleet::gossip_entry::GossipPriority;
use crate::fleet::registry::{Admission, MemberRegistry, MembershipFacts, Removal, Revocation};
use crate::fleet::signing::{MachineIdentity, MemberVerifier};

/// The gossip key of a member's [`MembershipFacts`].
pub(super) const REGISTRY_KEY: &str = "registry";
/// The gossip key of the names of the peers that a member lists.
const PEER_NAMES_KEY: &str = "members";

/// The result of [`LocalMember::remove_member`].
#[derive(Debug)]
pub struct IssuedRemoval {
    /// The subjects of the commands.
    pub subjects: Vec<String>,
    pub had_ca_key: bool,
}

impl LocalMember {
    pub fn registry(&self) -> &Arc<MemberRegistry> {
        &self.registry
    }

    /// Returns what to send first on a connection to `peer`.
    pub fn greeting_for(&self, peer: &MachineIdentity) -> MembershipFacts {
        let mut facts = self.registry.to_facts();
        if !self.registry.is_member(peer) {
            facts.retain_name(&peer.name);
        }
        facts
    }

    /// Handles the greeting of `peer`. The connection may carry other data only while [`LocalMember::may_connect`].
    pub fn receive_greeting(
        &mut self,
        peer: &MachineIdentity,
        facts: MembershipFacts,
        verifier: &dyn MemberVerifier,
        time: CurrentTime,
    ) {
        // A revoked machine may be compromised.
        if self.registry.is_member(peer) {
            self.learn_facts(facts, verifier, time);
            self.observe_machine(peer.clone(), verifier, time);
        }
    }

    pub(super) fn publish_peer_names(&mut self, time: CurrentTime) {
        let names: Vec<&Arc<str>> = self.peers.iter().map(|(name, _)| name).collect();
        self.publish_if_changed(PEER_NAMES_KEY, &to_json(&names), GossipPriority::Normal, time);
    }

    /// Returns the registered members of which no gossip has arrived, but which a peer waits for. The registry also
    /// has those that all peers have unlisted.
    pub(super) fn members_known_only_to_peers(&self) -> Vec<Arc<str>> {
        let names = self.registry.member_names();
        let unknown = names.filter(|name| **name != self.settings.name && self.peers.get(name).is_none());
        unknown.filter(|name| self.is_listed_by_a_peer(name)).cloned().collect()
    }

    fn is_listed_by_a_peer(&self, name: &Arc<str>) -> bool {
        self.peers.iter().any(|(_, peer)| match peer.raw_value(PEER_NAMES_KEY) {
            Some(json) => serde_json::from_str::<Vec<Arc<str>>>(json).is_ok_and(|names| names.contains(name)),
            // Any but a new member would have stored the name, unless it had unlisted it.
            None => self.is_new_member,
        })
    }

    pub fn may_connect(&self, peer: &MachineIdentity) -> bool {
        self.registry.is_member(peer) && self.registry.is_member(&self.identity)
    }

    /// Revokes every machine that has had this name. The caller must then persist [`LocalMember::commands_to_store`].
    /// The error has the names that can be removed.
    pub fn remove_member(
        &mut self,
        name: &str,
        issuer: CommandIssuer<'_>,
        time: CurrentTime,
    ) -> Result<IssuedRemoval, Vec<Arc<str>>> {
        let Some(newest) = self.registry.members_named(name).last().cloned() else {
            return Err(self
                .registry
                .member_names()
                .filter(|name| **name != self.settings.name)
                .cloned()
                .collect());
        };

        let admitted_before_ms = self.registry.next_admission_ms(name).max(time.unix_ms());
        let had_ca_key = newest.has_ca_key;
        let mut subjects = Vec::new();

        // Replaced machines get a command too, because old certificates have no admission time.
        let mut admissions = self.registry.admissions_of(name).to_vec();
        admissions
            .retain(|admission| self.registry.revocation(&admission.machine) != Some(Revocation::Removed));
        for Admission { machine: MachineIdentity { name: server, key, .. }, .. } in admissions {
            let subject =
                self.issue_command(FleetCommand::Removed { server, key, admitted_before_ms }, issuer, time);
            if let Some(signed) = self.commands.command_for(&subject).cloned() {
                self.learn_removal(&signed, issuer.verifier, time);
            }
            subjects.push(subject);
        }
        Ok(IssuedRemoval { subjects, had_ca_key })
    }

    /// Registers this machine. Call this at startup, and after its certificate has been issued again.
    pub fn register_self(&mut self, verifier: &dyn MemberVerifier, time: CurrentTime) {
        self.identity = verifier.own_identity();
        let own =
            Admission { machine: self.identity.clone(), seen_at: None, has_ca_key: self.settings.has_ca_key };
        Arc::make_mut(&mut self.registry).merge(MembershipFacts::from_admission(own));
        self.apply_registry(verifier, time);
    }

    /// The names in another fleet's registry would revoke their namesakes in this one.
    pub(super) fn discard_registry_of_another_fleet(&mut self, verifier: &dyn MemberVerifier) {
        let own = verifier.own_identity();
        let has_own_machine =
            self.registry.admissions_of(&own.name).iter().any(|known| known.machine.key == own.key);
        if !has_own_machine && self.peers.identify_machines(verifier).is_empty() {
            self.registry = Arc::default();
        }
    }

    /// Registers the peers from the stored state of a release without a registry.
    pub(super) fn register_stored_peers(&mut self, verifier: &dyn MemberVerifier, time: CurrentTime) {
        for machine in self.peers.identify_machines(verifier) {
            self.observe_machine(machine, verifier, time);
        }
    }

    pub(super) fn observe_machine(
        &mut self,
        machine: MachineIdentity,
        verifier: &dyn MemberVerifier,
        time: CurrentTime,
    ) {
        let mut admissions = self.registry.admissions_of(&machine.name).iter();
        if admissions.any(|known| known.machine == machine && known.seen_at.is_some()) {
            return;
        }

        let seen_at = Some(self.command_clock(time));
        let admission = Admission { machine, seen_at, has_ca_key: false };
        self.learn_facts(MembershipFacts::from_admission(admission), verifier, time);
    }

    /// Does nothing for other commands.
    pub(super) fn learn_removal(
        &mut self,
        signed: &SignedCommand,
        verifier: &dyn MemberVerifier,
        time: CurrentTime,
    ) {
        let FleetCommand::Removed { server, key, admitted_before_ms } = &signed.envelope.command else {
            return;
        };
        let removal = Removal {
            clock: signed.envelope.clock,
            author: signed.author.clone(),
            name: Arc::clone(server),
            key: key.clone(),
            admitted_before_ms: *admitted_before_ms,
        };
        self.learn_facts(MembershipFacts::from_removal(removal), verifier, time);
    }

    pub(super) fn learn_facts(
        &mut self,
        facts: MembershipFacts,
        verifier: &dyn MemberVerifier,
        time: CurrentTime,
    ) {
        let previous = Arc::clone(&self.registry);
        if !Arc::make_mut(&mut self.registry).merge(facts) {
            return;
        }
        self.apply_registry(verifier, time);

        // The values of the reinstated member were discarded, and gossip delivers each value only once.
        if self.registry.voids_removal_of(&previous) {
            self.restart_gossip(None);
        }
    }

    fn apply_registry(&mut self, verifier: &dyn MemberVerifier, time: CurrentTime) {
        self.actions.push(FleetAction::EnforceMembership);
        self.peers.apply_registry(&self.registry, verifier);
        self.may_have_void_commands = true;
        self.actions.push(FleetAction::ApplyCommands);

        self.publish(REGISTRY_KEY, &to_json(&self.registry.to_facts()), GossipPriority::High, time);
        self.persisted = None;
    }
}
