//! The identity under which a server issues dots.
//!
//! A dot must never be issued twice, and a server cannot detect that its disk was rolled back to a snapshot. So each run takes a new random
//! identity, which adds one range to the causal context once the run accepts a change. To bound the context, a server continues its previous
//! identity when there are [`REPLICAS_MAX`] ranges, provided that the whole fleet confirms that it has seen no later dot of it.

use std::num::NonZeroU64;

use dson::Identifier;

use super::dots::{CausalContext, Dot, ranges};

/// The number of ranges in the causal context from which servers try to continue their previous identity.
pub const REPLICAS_MAX: usize = 256;
/// The low bits of a sequence number, which count the dots of one identity. `dson`'s identifiers have only 20 bits, so the high bits of the
/// sequence number hold 27 more random bits.
const COUNTER_BITS: u32 = 36;

/// A source of unique dots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replica {
    next: Dot,
}

impl Replica {
    /// A new identity.
    pub fn new(random: u64) -> Replica {
        let id = Identifier::new(random as u8, (random >> 8) as u16 & 0xfff);
        Replica { next: Dot::mint(id, (random >> 37 << COUNTER_BITS) + 1) }
    }

    /// The identity that `dot` belongs to, positioned after its last dot in `context`; `None` if the context has none of its dots.
    pub fn after(dot: Dot, context: &CausalContext) -> Option<Replica> {
        let last =
            ranges(context).map(|range| *range.end()).filter(|end| identity(*end) == identity(dot)).last()?;
        Some(Replica { next: last.successor() })
    }

    /// Chooses the identity of a run, before its first change. Pass the `previous` one only if the journal is intact and not a copy, and
    /// `context` includes the contexts of all other servers of the fleet.
    pub fn choose(previous: Option<Replica>, context: &CausalContext, random: u64) -> Replica {
        let is_unused = |previous: &Replica| Replica::after(previous.next, context) == Some(*previous);
        let previous =
            previous.filter(|previous| ranges(context).count() >= REPLICAS_MAX && is_unused(previous));
        previous.unwrap_or_else(|| Replica::new(random))
    }

    /// The dot that will be issued next.
    pub fn peek(&self) -> Dot {
        self.next
    }

    /// Whether both have the same identity, whatever their positions.
    pub fn is_same(&self, other: &Replica) -> bool {
        identity(self.next) == identity(other.next)
    }

    /// Issues a dot.
    pub fn issue(&mut self) -> Dot {
        let dot = self.next;
        self.next = dot.successor();
        dot
    }
}

/// The set with the gaps between the dots of each identity filled in, so that it has one range per identity.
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

fn identity(dot: Dot) -> (Identifier, u64) {
    (dot.actor(), dot.sequence().get() >> COUNTER_BITS)
}
