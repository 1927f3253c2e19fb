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
    /// Derives a new identity from `random`.
    pub fn new(random: u64) -> DotIssuer {
        let id = Identifier::new(random as u8, (random >> 8) as u16 & 0xfff);
        DotIssuer { next: Dot::mint(id, (random >> 37 << COUNTER_BITS) + 1) }
    }

    /// Continues the identity of `dot`, after its last dot in `context`. Returns `None` if the context has
    /// none of its dots.
    pub fn resume(dot: Dot, context: &CausalContext) -> Option<DotIssuer> {
        let last = dot_ranges(context)
            .map(|range| *range.end())
            .filter(|end| dot_identity(*end) == dot_identity(dot))
            .last()?;
        Some(DotIssuer { next: last.successor() })
    }

    /// Normally creates a new identity from `random`. Once `context` has too many ranges, reuses `previous`,
    /// provided that the context has no later dot from it.
    ///
    /// Pass `previous` only if the stored journal is intact and not a copy, and `context` includes the dots
    /// seen by all other nameservers in the fleet.
    pub fn resume_or_create(previous: Option<DotIssuer>, context: &CausalContext, random: u64) -> DotIssuer {
        let is_unused = |previous: &DotIssuer| DotIssuer::resume(previous.next, context) == Some(*previous);
        let previous =
            previous.filter(|previous| dot_ranges(context).count() >= REPLICAS_MAX && is_unused(previous));
        previous.unwrap_or_else(|| DotIssuer::new(random))
    }

    pub fn peek_dot(&self) -> Dot {
        self.next
    }

    pub fn has_same_identity(&self, other: &DotIssuer) -> bool {
        dot_identity(self.next) == dot_identity(other.next)
    }

    pub(crate) fn issue_dot(&mut self) -> Dot {
        let dot = self.next;
        self.next = dot.successor();
        dot
    }
}

/// Fills in each issuer's missing sequence numbers, so that it has just one range.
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

/// Returns the replica identifier and the random upper bits of the sequence number, without the counter.
fn dot_identity(dot: Dot) -> (Identifier, u64) {
    (dot.actor(), dot.sequence().get() >> COUNTER_BITS)
}
