//! Applies the member's registry to the fleet's connections, and reports if this server has been revoked.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Fleet;
use steerdns_core::fleet::join_state::FleetFault;
use steerdns_core::fleet::registry::{MembershipFacts, Revocation};
use steerdns_core::fleet::signing::{MachineIdentity, MemberVerifier};
use steerdns_io::fleet::mesh::MeshMember;

impl MeshMember for Fleet {
    fn is_member(&self, peer: &MachineIdentity) -> bool {
        self.member().registry().is_member(peer)
    }

    fn greeting_for(&self, peer: &MachineIdentity) -> MembershipFacts {
        self.member().greeting_for(peer)
    }

    fn receive_greeting(&self, peer: &MachineIdentity, facts: MembershipFacts) {
        self.update(|member, time| member.receive_greeting(peer, facts, &*self.credentials(), time));
        self.postdate_admission();
        self.persist_state();
    }

    fn may_connect(&self, peer: &MachineIdentity) -> bool {
        self.member().may_connect(peer)
    }

    fn on_connect(&self, peer: &Arc<str>) {
        self.may_postdate_admission.store(false, Ordering::Relaxed);
        self.gossip.sync_with(peer);
    }
}

impl Fleet {
    pub(super) fn enforce_membership(&self) {
        self.mesh.close_revoked_links();

        let readiness = &self.shared.stats.state.readiness;
        let credentials = self.credentials();
        let revocation = self.member().registry().revocation(&credentials.own_identity());
        let Some(revocation) = revocation else {
            // The removal has turned out to be void.
            if readiness.update(|lifecycle| std::mem::take(&mut lifecycle.is_revoked)) {
                readiness.update(|lifecycle| lifecycle.join.mark_joined());
                tracing::info!(
                    "this nameserver is a fleet member again, because the machine that removed it had left the fleet"
                );
            }
            return;
        };
        if self.may_postdate_admission.load(Ordering::Relaxed) {
            return;
        }

        readiness.update(|lifecycle| lifecycle.is_revoked = true);
        let cause = match revocation {
            Revocation::Removed => "this nameserver was removed from the fleet",
            Revocation::Replaced => "another machine has joined the fleet under this nameserver's name",
        };
        let name = &credentials.name;
        let steps = match credentials.authority_key {
            Some(_) => format!("`steerdns fleet add {name}` here"),
            None => {
                format!("`steerdns fleet add {name}` on the CA's nameserver and `steerdns fleet join` here")
            }
        };
        readiness
            .raise_fault(FleetFault::NotJoined, &format!("{cause}; to rejoin, run {steps}, and restart"));
    }

    /// Saves the member's state if it has changed, without waiting for the next heartbeat.
    pub(super) fn persist_state(&self) {
        self.update(|member, time| member.persist_if_due(time.instant));
    }

    /// A new machine with a shared CA key dates its admission by its own clock. If that is behind the clock of its
    /// predecessor or of a removal, it corrects the date once. A machine that has been a member never does.
    fn postdate_admission(&self) {
        let credentials = self.credentials();
        let registry = Arc::clone(self.member().registry());
        if registry.is_member(&credentials.own_identity())
            || !self.may_postdate_admission.swap(false, Ordering::Relaxed)
        {
            return;
        }

        let postdated = credentials.with_admission_time(registry.next_admission_ms(&credentials.name));
        if postdated.and_then(|credentials| self.mesh.replace_credentials(credentials)).is_ok() {
            self.save_and_publish_certificate();
        }
        self.update(|member, time| member.register_self(&*self.credentials(), time));
    }
}
