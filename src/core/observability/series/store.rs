//! The ring buffers that hold the time series.
//!
//! Each range has a ring of buckets, and every sample goes into all three. A bucket exists only if the server
//! was running, so a missing one is a gap. A full ring drops the bucket that was written longest ago,
//! whatever time it is labeled with. A wrong system clock therefore displaces old data no faster than a
//! correct one, and the earlier data reappears when the clock is corrected.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use super::sample::SeriesSample;
use crate::observability::shares::MIN_SHARE_QUERIES;

/// How many of the most recently written buckets can still be extended. Two are enough for a small clock step
/// back across the start of a bucket.
const OPEN_BUCKETS: usize = 2;

/// The period that a graph shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum SeriesRange {
    /// The last hour, in steps of 10 seconds.
    #[default]
    Hour,
    /// The last day, in steps of 5 minutes.
    Day,
    /// The last week, in steps of 30 minutes.
    Week,
}

impl SeriesRange {
    /// All ranges, shortest first.
    pub const ALL: [SeriesRange; 3] = [SeriesRange::Hour, SeriesRange::Day, SeriesRange::Week];

    pub fn parse(name: &str) -> Option<SeriesRange> {
        SeriesRange::ALL.into_iter().find(|range| range.name() == name)
    }

    pub fn name(self) -> &'static str {
        ["hour", "day", "week"][self as usize]
    }

    pub fn step_secs(self) -> u64 {
        [10, 300, 1800][self as usize]
    }

    pub fn point_count(self) -> usize {
        [360, 288, 336][self as usize]
    }
}

/// The samples of one step of a range, combined.
#[derive(Clone, Debug, PartialEq)]
pub struct SeriesBucket {
    pub range: SeriesRange,
    /// The bucket's start as Unix time, divided by the range's step.
    pub number: u64,
    pub sample: SeriesSample,
}

/// The time series of all ranges. A clone shares the buckets, so it is cheap.
#[derive(Clone, Debug, Default)]
pub struct SeriesStore {
    /// For each range, its buckets in the order of their last change, each with the revision of that change.
    rings: [VecDeque<(u64, Arc<SeriesBucket>)>; SeriesRange::ALL.len()],
    /// The number of changes to buckets so far.
    revision: u64,
}

impl SeriesStore {
    /// Adds a `sample` that ended at `unix_time` to all ranges. If the clock was set back, replaces what was
    /// recorded under that time.
    pub fn record_sample(&mut self, sample: &SeriesSample, unix_time: Duration) {
        for range in SeriesRange::ALL {
            let number = unix_time.as_secs() / range.step_secs();
            let ring = &mut self.rings[range as usize];
            let open = (ring.len().saturating_sub(OPEN_BUCKETS)..ring.len())
                .find(|index| ring[*index].1.number == number);
            let bucket = match open.and_then(|index| ring.remove(index)) {
                Some((_, bucket)) => {
                    let mut bucket = Arc::unwrap_or_clone(bucket);
                    bucket.sample.merge(sample);
                    bucket
                }
                None => SeriesBucket { range, number, sample: sample.clone() },
            };
            self.insert_bucket(bucket);
        }
    }

    /// Replaces any bucket for the same time. If the ring is full, drops the bucket that was written longest
    /// ago.
    pub fn insert_bucket(&mut self, bucket: SeriesBucket) {
        let ring = &mut self.rings[bucket.range as usize];
        ring.retain(|(_, stored)| stored.number != bucket.number);
        if ring.len() >= bucket.range.point_count() {
            ring.pop_front();
        }
        self.revision += 1;
        ring.push_back((self.revision, Arc::new(bucket)));
    }

    /// Returns a number that increases with every change to the time series.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the buckets that changed after `revision`, in the order in which to insert them into a copy.
    /// Revision 0 selects all.
    pub fn buckets_since(&self, revision: u64) -> impl Iterator<Item = &SeriesBucket> {
        let changed = self.rings.iter().flatten().filter(move |(changed_in, _)| *changed_in > revision);
        changed.map(|(_, bucket)| &**bucket)
    }

    /// Returns the samples of the `range` that ends at `unix_time`, each with its position on the time axis,
    /// most recently written first.
    pub(super) fn samples_in_range(
        &self,
        range: SeriesRange,
        unix_time: Duration,
    ) -> impl Iterator<Item = (usize, &SeriesSample)> {
        let last = unix_time.as_secs() / range.step_secs();
        self.rings[range as usize].iter().rev().filter_map(move |(_, bucket)| {
            let age = usize::try_from(last.checked_sub(bucket.number)?).ok()?;
            Some(((range.point_count() - 1).checked_sub(age)?, &bucket.sample))
        })
    }

    /// Returns the fraction of steered answers that pointed to `cluster` when it was last in rotation before
    /// `unix_time`, or `None` if too few were recorded.
    pub(super) fn last_serving_share(&self, cluster: &str, unix_time: Duration) -> Option<f64> {
        SeriesRange::ALL.into_iter().find_map(|range| {
            let mut own = 0.0_f64;
            let mut total = 0.0_f64;
            let mut index = 0_usize;
            self.samples_in_range(range, unix_time).find_map(|(_, sample)| {
                if sample.names.get(index).is_none_or(|name| **name != *cluster) {
                    index = sample.names.iter().position(|name| **name == *cluster)?;
                }
                own += f64::from(sample.clusters.get(index).filter(|entry| entry.was_serving())?.answers);
                total += sample.total_answers();
                (total >= MIN_SHARE_QUERIES as f64).then_some(own / total)
            })
        })
    }
}
