//! Maintains the TXT records for ACME DNS-01 challenges.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Instant;

use super::Publisher;
use crate::dns::wire::name::Name;
use crate::dns::zone::acme_challenge;

impl Publisher {
    /// Ignores names that a reload has removed.
    pub(super) fn apply_acme_changes(&mut self, steps: &[(Name, acme_challenge::TokenChange)], now: Instant) {
        for (owner, step) in steps {
            let Some(challenge) = self.plan.find_challenge(owner) else { continue };
            let mut step = step.clone();
            let until = now + challenge.token_lifetime;
            // Cap the expiry at that of a new record, because the clock may have been set back.
            if let acme_challenge::TokenChange::Restore(record) = &mut step {
                record.expires_at = record.expires_at.min(until);
            }
            // The caller has already checked the record limit.
            let _ = Arc::make_mut(&mut self.acme_challenges).apply_change(owner, &step, until);
            self.needs_publish = true;
        }
    }

    /// Removes the ACME challenge TXT records that have expired or whose name is no longer configured.
    pub(super) fn expire_acme_challenges(&mut self, now: Instant) {
        let mut challenges = (*self.acme_challenges).clone();
        let owners: HashSet<&Name> = self.plan.challenges().map(|challenge| &challenge.owner).collect();
        challenges.remove_expired(now, |owner| owners.contains(owner));
        if challenges != *self.acme_challenges {
            self.acme_challenges = Arc::new(challenges);
            self.needs_publish = true;
        }
    }
}
