//! The identity under which a server issues dots.
//!
//! A dot must never be issued twice, and a server cannot detect that its disk was rolled back to a snapshot.
//! So each run takes a new random identity, which adds one range to the causal context once the run accepts a
//! change. To bound the context, a server reuses its previous identity once there are [`REPLICAS_MAX`]
//! ranges, provided that the entire fleet confirms it has seen no later dot from that identity.

use std::num::NonZeroU64;

use dson::Identifier;

use super::dots::{CausalContext, Dot, dot_ranges};

/// The number of ranges in the causal context at which servers start trying to reuse their previous identity.
pub const REPLICAS_MAX: usize = 256;
/// The low bits of a sequence number, which count the dots of one identity. `dson`'s identifiers have only 20
/// bits, so the high bits of the sequence number hold 27 more random bits.
const COUNTER_BITS: u32 = 36;

/// A source of unique dots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DotIssuer {
    next: Dot,
}

impl DotIssuer {
    /// Creates an issuer of dots (unique IDs of replicated changes) with a new identity, which is derived
    /// from `random`.
    pub fn new(random: u64) -> DotIssuer {
        let id = Identifier::new(random as u8, (random >> 8) as u16 & 0xfff);
        DotIssuer { next: Dot::mint(id, (random >> 37 << COUNTER_BITS) + 1) }
    }

    /// Continues issuing dots (unique change IDs) under the identity that issued `dot`, after that identity's
    /// last dot in `context`, the set of dots seen so far. Returns `None` if the context has none of its
    /// dots.
    pub fn resume(dot: Dot, context: &CausalContext) -> Option<DotIssuer> {
        let last = dot_ranges(context)
            .map(|range| *range.end())
            .filter(|end| dot_identity(*end) == dot_identity(dot))
            .last()?;
        Some(DotIssuer { next: last.successor() })
    }

    /// Chooses the identity under which this server run issues dots (unique IDs of replicated record
    /// changes), before its first change. Normally this is a new identity derived from `random`. But each
    /// identity adds an ID range to `context`, the set of all IDs seen. So once that set has too many ranges,
    /// `previous` (an earlier run's issuer) is reused, provided that the set has no later ID from it.
    ///
    /// Pass `previous` only if the stored journal of dynamic records is intact and not a copy, and `context`
    /// includes the IDs seen by all other nameservers in the fleet.
    pub fn resume_or_create(previous: Option<DotIssuer>, context: &CausalContext, random: u64) -> DotIssuer {
        let is_unused = |previous: &DotIssuer| DotIssuer::resume(previous.next, context) == Some(*previous);
        let previous =
            previous.filter(|previous| dot_ranges(context).count() >= REPLICAS_MAX && is_unused(previous));
        previous.unwrap_or_else(|| DotIssuer::new(random))
    }

    /// Returns the dot (unique ID of a replicated change) that will be issued next, without using it up.
    pub fn peek_dot(&self) -> Dot {
        self.next
    }

    /// Returns whether both issue dots (unique change IDs) under the same identity, regardless of how many
    /// each has issued.
    pub fn has_same_identity(&self, other: &DotIssuer) -> bool {
        dot_identity(self.next) == dot_identity(other.next)
    }

    /// Returns a new dot (unique ID of a replicated change) and advances the counter.
    pub(crate) fn issue_dot(&mut self) -> Dot {
        let dot = self.next;
        self.next = dot.successor();
        dot
    }
}

/// Returns a copy of a set of dots (change IDs: an issuing server and a sequence number) with each issuer's
/// missing sequence numbers filled in, so that it has just one range per issuer.
pub(super) fn fill_gaps(dots: &CausalContext) -> CausalContext {
    let filled = dots.intervals().map(|(id, intervals)| {
        let mut spans: Vec<(NonZeroU64, Option<NonZeroU64>)> = Vec::new();
        for (first, last) in intervals {
            match spans.last_mut() {
                Some((start, end)) if start.get() >> COUNTER_BITS == first.get() >> COUNTER_BITS => {
                    *end = last.or(Some(first));
                }
                _ => spans.push((first, last)),
            }
        }
        (id, spans)
    });
    CausalContext::from_intervals(filled).unwrap_or_else(|_| dots.clone())
}

/// Returns the identity of the issuer of a dot (unique change ID): the dot's replica identifier and the
/// random upper bits of its sequence number, without the counter in the lower bits.
fn dot_identity(dot: Dot) -> (Identifier, u64) {
    (dot.actor(), dot.sequence().get() >> COUNTER_BITS)
}
