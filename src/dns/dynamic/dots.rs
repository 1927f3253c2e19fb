//! Sets of dots as ranges, and their encoding in JSON.

use std::num::NonZeroU64;
use std::ops::RangeInclusive;

use dson::Identifier;
pub use dson::{CausalContext, Dot};
use serde::{Deserialize, Serialize};

/// The greatest valid sequence number. It leaves room to count past any dot without overflow.
const SEQUENCE_MAX: u64 = u64::MAX >> 1;

/// A dot in JSON: its identifier and its sequence number.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct EncodedDot(u32, u64);

impl EncodedDot {
    /// Encodes a dot.
    pub fn new(dot: Dot) -> EncodedDot {
        EncodedDot(dot.actor().bits(), dot.sequence().get())
    }

    /// The dot; `None` if it is invalid.
    pub fn decode(self) -> Option<Dot> {
        Some(Dot::from((Identifier::try_from(self.0).ok()?, sequence(self.1)?)))
    }
}

/// A set of dots in JSON: for each identifier, the lengths of alternating gaps and runs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct EncodedDots(Vec<(u32, Vec<(u64, u64)>)>);

impl EncodedDots {
    /// Encodes a set.
    pub fn new(dots: &CausalContext) -> EncodedDots {
        EncodedDots::from_ranges(ranges(dots))
    }

    /// Encodes the `count` longest ranges of a set.
    pub fn longest(dots: &CausalContext, count: usize) -> EncodedDots {
        let mut ranges: Vec<_> = ranges(dots).collect();
        if ranges.len() > count {
            ranges.sort_by_key(|range| {
                u64::MAX - (range.end().sequence().get() - range.start().sequence().get())
            });
            ranges.truncate(count);
            ranges.sort_by_key(|range| *range.start());
        }
        EncodedDots::from_ranges(ranges.into_iter())
    }

    fn from_ranges(ranges: impl Iterator<Item = RangeInclusive<Dot>>) -> EncodedDots {
        let (mut encoded, mut end) = (Vec::<(u32, Vec<(u64, u64)>)>::new(), 0);
        for range in ranges {
            let id = range.start().actor().bits();
            let (first, last) = (range.start().sequence().get(), range.end().sequence().get());
            match encoded.last_mut() {
                Some((current, runs)) if *current == id => runs.push((first - end, last + 1 - first)),
                _ => encoded.push((id, vec![(first, last + 1 - first)])),
            }
            end = last + 1;
        }
        EncodedDots(encoded)
    }

    /// Whether the set has no dots.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The set; `None` if the encoding is invalid.
    pub fn decode(&self) -> Option<CausalContext> {
        let mut all = Vec::new();
        for (id, runs) in &self.0 {
            let (mut intervals, mut end) = (Vec::new(), 0_u64);
            for &(gap, len) in runs {
                let first = end.checked_add(NonZeroU64::new(gap)?.get())?;
                end = first.checked_add(NonZeroU64::new(len)?.get())?;
                let last = sequence(end - 1)?;
                intervals.push((sequence(first)?, (len > 1).then_some(last)));
            }
            intervals.first()?;
            all.push((Identifier::try_from(*id).ok()?, intervals));
        }
        CausalContext::from_intervals(all).ok()
    }
}

/// The runs of consecutive dots in a set, in ascending order.
pub fn ranges(dots: &CausalContext) -> impl Iterator<Item = RangeInclusive<Dot>> {
    dots.intervals().flat_map(|(id, intervals)| {
        intervals.map(move |(first, last)| Dot::from((id, first))..=Dot::from((id, last.unwrap_or(first))))
    })
}

fn sequence(number: u64) -> Option<NonZeroU64> {
    NonZeroU64::new(number).filter(|_| number <= SEQUENCE_MAX)
}
