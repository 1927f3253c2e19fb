//! Sets of dots as ranges, and their encoding in JSON.

use std::num::NonZeroU64;
use std::ops::RangeInclusive;

use dson::Identifier;
pub use dson::{CausalContext, Dot};
use serde::{Deserialize, Serialize};

/// The maximum valid sequence number. It leaves headroom to count past any dot without overflow.
const SEQUENCE_MAX: u64 = u64::MAX >> 1;

/// A dot in JSON: its identifier and its sequence number.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct EncodedDot(u32, u64);

impl EncodedDot {
    pub fn new(dot: Dot) -> EncodedDot {
        EncodedDot(dot.actor().bits(), dot.sequence().get())
    }

    /// Returns `None` if the identifier or sequence number is invalid.
    pub fn decode(self) -> Option<Dot> {
        Some(Dot::from((Identifier::try_from(self.0).ok()?, validate_sequence(self.1)?)))
    }
}

/// A set of dots in JSON: for each identifier, the lengths of alternating gaps and runs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct EncodedDots(Vec<(u32, Vec<(u64, u64)>)>);

impl EncodedDots {
    pub(crate) fn new(dots: &CausalContext) -> EncodedDots {
        EncodedDots::from_ranges(dot_ranges(dots))
    }

    /// Encodes only the `count` longest runs, to limit the size.
    pub(crate) fn from_longest_ranges(dots: &CausalContext, count: usize) -> EncodedDots {
        let mut ranges: Vec<_> = dot_ranges(dots).collect();
        if ranges.len() > count {
            ranges.sort_by_key(|range| {
                u64::MAX - (range.end().sequence().get() - range.start().sequence().get())
            });
            ranges.truncate(count);
            ranges.sort_by_key(|range| *range.start());
        }
        EncodedDots::from_ranges(ranges.into_iter())
    }

    /// `ranges` must be disjoint, and sorted by replica and sequence.
    fn from_ranges(ranges: impl Iterator<Item = RangeInclusive<Dot>>) -> EncodedDots {
        let mut encoded = Vec::<(u32, Vec<(u64, u64)>)>::new();
        let mut end = 0;
        for range in ranges {
            let id = range.start().actor().bits();
            let first = range.start().sequence().get();
            let last = range.end().sequence().get();
            match encoded.last_mut() {
                Some((current, runs)) if *current == id => runs.push((first - end, last + 1 - first)),
                _ => encoded.push((id, vec![(first, last + 1 - first)])),
            }
            end = last + 1;
        }
        EncodedDots(encoded)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns `None` if the encoding is invalid.
    pub fn decode(&self) -> Option<CausalContext> {
        let mut decoded = Vec::new();
        for (id, runs) in &self.0 {
            let mut intervals = Vec::new();
            let mut end = 0_u64;
            for &(gap, len) in runs {
                let first = end.checked_add(NonZeroU64::new(gap)?.get())?;
                end = first.checked_add(NonZeroU64::new(len)?.get())?;
                let last = validate_sequence(end - 1)?;
                intervals.push((validate_sequence(first)?, (len > 1).then_some(last)));
            }
            intervals.first()?;
            decoded.push((Identifier::try_from(*id).ok()?, intervals));
        }
        CausalContext::from_intervals(decoded).ok()
    }
}

/// Returns the runs of consecutive dots, in ascending order.
pub fn dot_ranges(dots: &CausalContext) -> impl Iterator<Item = RangeInclusive<Dot>> {
    dots.intervals().flat_map(|(id, intervals)| {
        intervals.map(move |(first, last)| Dot::from((id, first))..=Dot::from((id, last.unwrap_or(first))))
    })
}

/// Returns `None` if `number` is zero or too large.
fn validate_sequence(number: u64) -> Option<NonZeroU64> {
    if number <= SEQUENCE_MAX { NonZeroU64::new(number) } else { None }
}
