//! The texts of challenge names, with which ACME clients prove control.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Instant;

use super::Publisher;
use crate::dns::wire::name::Name;
use crate::dns::zone::acme_challenge;

impl Publisher {
    /// Applies changes to challenge names; ignores names that a reload has removed.
    pub(super) fn prove(&mut self, steps: &[(Name, acme_challenge::TokenChange)], now: Instant) {
        for (owner, step) in steps {
            let Some(challenge) = self.plan.challenge(owner) else { continue };
            let (mut step, until) = (step.clone(), now + challenge.token_lifetime);
            // A text stays no longer than a new one, since the clock may have been set back.
            if let acme_challenge::TokenChange::Restore(proof) = &mut step {
                proof.expires_at = proof.expires_at.min(until);
            }
            // The caller has checked that there is room.
            let _ = Arc::make_mut(&mut self.proofs).apply_change(owner, &step, until);
            self.changed = true;
        }
    }

    /// Removes texts that have expired, or whose challenge name is gone.
    pub(super) fn expire_proofs(&mut self, now: Instant) {
        let mut proofs = (*self.proofs).clone();
        let owners: HashSet<&Name> = self.plan.challenges().map(|challenge| &challenge.owner).collect();
        proofs.remove_expired(now, |owner| owners.contains(owner));
        if proofs != *self.proofs {
            self.proofs = Arc::new(proofs);
            self.changed = true;
        }
    }
}
