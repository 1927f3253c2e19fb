//! The proofs of ACME clients as writes of the journal, and back.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::dns::dynamic::rrset_write::{ChallengeLease, ChangeAuthor, RrsetWrite, RrsetWriter};
use crate::dns::wire::name::Name;
use crate::dns::zone::acme_challenge::{ChallengeToken, TokenChange};
use crate::serving::snapshot::Snapshot;

/// Whether a write publishes or removes a proof.
pub fn is_proof(write: &RrsetWrite) -> bool {
    matches!(write.key.writer, RrsetWriter::AcmeChallenge(_))
}

/// The writes of steps that are [possible](super::possible): one for each proof that they add, renew or remove. `now` is the moment of
/// `by`.
pub fn writes(
    snapshot: &Snapshot,
    steps: &[(Name, TokenChange)],
    by: &Arc<ChangeAuthor>,
    now: Instant,
) -> Vec<RrsetWrite> {
    let (before, mut after) = (&*snapshot.proofs, (*snapshot.proofs).clone());
    let mut named: BTreeSet<(&Name, &[u8])> = BTreeSet::new();
    for (owner, step) in steps {
        let Some(challenge) = snapshot.plan.challenge(owner) else { continue };
        let _ = after.apply_change(owner, step, now + challenge.token_lifetime);
        match step {
            TokenChange::Add(rdata, _) => _ = named.insert((owner, rdata)),
            // A nameserver that is out of reach may have the proof.
            TokenChange::Remove(rdata)
                if rdata.len() <= crate::dns::zone::acme_challenge::TOKEN_RDATA_LEN_MAX =>
            {
                _ = named.insert((owner, rdata))
            }
            _ => {}
        }
        let gone = before.tokens_for(owner).iter().filter(|proof| !after.tokens_for(owner).contains(proof));
        named.extend(gone.map(|proof| (owner, &*proof.rdata)));
    }
    let write = |(owner, rdata): (&Name, &[u8])| {
        let lease = after.tokens_for(owner).iter().find(|proof| *proof.rdata == *rdata).map(
            |ChallengeToken { expires_at: until, client, .. }| {
                let left_ms =
                    u64::try_from(until.saturating_duration_since(now).as_millis()).unwrap_or(u64::MAX);
                ChallengeLease { until_ms: by.at_ms.saturating_add(left_ms), client: client.clone() }
            },
        );
        RrsetWrite::from_acme_challenge(owner.clone(), rdata, lease, Arc::clone(by))
    };
    named.into_iter().map(write).collect()
}

/// The step that puts a write in force at its challenge name; `None`: the write is no proof's. `now_ms` is `now` since 1970.
pub fn step(write: &RrsetWrite, now: Instant, now_ms: u64) -> Option<(Name, TokenChange)> {
    let RrsetWriter::AcmeChallenge(rdata) = &write.key.writer else { return None };
    let standing = write.lease.as_ref().filter(|lease| lease.until_ms > now_ms).and_then(|lease| {
        let until = now.checked_add(Duration::from_millis(lease.until_ms - now_ms))?;
        Some(TokenChange::Restore(ChallengeToken {
            rdata: (**rdata).into(),
            expires_at: until,
            client: lease.client.clone(),
        }))
    });
    Some((write.key.owner.clone(), standing.unwrap_or_else(|| TokenChange::Remove(rdata.clone()))))
}
