//! Converts between ACME challenge changes and journal writes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::authority::snapshot::Snapshot;
use crate::dns::dynamic::rrset_write::{ChallengeLease, ChangeAuthor, RrsetWrite, RrsetWriter};
use crate::dns::wire::name::Name;
use crate::dns::zone::acme_challenge::{ChallengeToken, TokenChange};

pub fn is_acme_challenge(write: &RrsetWrite) -> bool {
    matches!(write.key.writer, RrsetWriter::AcmeChallenge(_))
}

/// Returns one write for each token that the [validated](super::validate_challenge_changes) changes add,
/// renew or remove. `now` must be the same moment as the timestamp of `author`.
pub fn changes_to_writes(
    snapshot: &Snapshot,
    changes: &[(Name, TokenChange)],
    author: &Arc<ChangeAuthor>,
    now: Instant,
) -> Vec<RrsetWrite> {
    let before = &*snapshot.acme_challenges;
    let mut after = (*snapshot.acme_challenges).clone();
    let mut affected: BTreeSet<(&Name, &[u8])> = BTreeSet::new();

    for (owner, change) in changes {
        let Some(challenge) = snapshot.plan.find_challenge(owner) else { continue };
        let _ = after.apply_change(owner, change, now + challenge.token_lifetime);
        match change {
            TokenChange::Add(rdata, _) => _ = affected.insert((owner, rdata)),
            // An unreachable nameserver may have the value.
            TokenChange::Remove(rdata)
                if rdata.len() <= crate::dns::zone::acme_challenge::TOKEN_RDATA_LEN_MAX =>
            {
                _ = affected.insert((owner, rdata))
            }
            _ => {}
        }
        let removed =
            before.tokens_for(owner).iter().filter(|token| !after.tokens_for(owner).contains(token));
        affected.extend(removed.map(|token| (owner, &*token.rdata)));
    }

    let write = |(owner, rdata): (&Name, &[u8])| {
        let lease = after.tokens_for(owner).iter().find(|token| *token.rdata == *rdata).map(
            |ChallengeToken { expires_at: until, client, .. }| {
                let remaining_ms =
                    u64::try_from(until.saturating_duration_since(now).as_millis()).unwrap_or(u64::MAX);
                ChallengeLease { until_ms: author.at_ms.saturating_add(remaining_ms), client: client.clone() }
            },
        );
        RrsetWrite::from_acme_challenge(owner.clone(), rdata, lease, Arc::clone(author))
    };
    affected.into_iter().map(write).collect()
}

/// Returns the change that restores the token, or removes it if it is no longer valid, or `None` if `write`
/// is not an ACME challenge. `now_ms` is `now` as Unix time.
pub fn write_to_change(write: &RrsetWrite, now: Instant, now_ms: u64) -> Option<(Name, TokenChange)> {
    let RrsetWriter::AcmeChallenge(rdata) = &write.key.writer else { return None };
    let active = write.lease.as_ref().filter(|lease| lease.until_ms > now_ms).and_then(|lease| {
        let until = now.checked_add(Duration::from_millis(lease.until_ms - now_ms))?;
        Some(TokenChange::Restore(ChallengeToken {
            rdata: (**rdata).into(),
            expires_at: until,
            client: lease.client.clone(),
        }))
    });
    Some((write.key.owner.clone(), active.unwrap_or_else(|| TokenChange::Remove(rdata.clone()))))
}
