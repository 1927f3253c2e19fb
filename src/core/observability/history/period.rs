//! The time period of a report, and the time types that the history uses.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize, Serializer};

use super::entry::CHECKPOINT_INTERVAL;
use crate::base::time::{duration_to_millis, format_rfc3339};

/// How far beyond a period entries are read, in ms. Some entries are written shortly after the event that
/// they record, and the next entry shows that the server was still running.
const READ_MARGIN_MS: u64 = 120_000;

/// An inclusive time range, in Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportPeriod {
    pub since_ms: u64,
    pub until_ms: u64,
}

impl ReportPeriod {
    pub fn contains(self, ms: u64) -> bool {
        (self.since_ms..=self.until_ms).contains(&ms)
    }

    pub(crate) fn overlaps(self, since_ms: u64, until_ms: u64) -> bool {
        since_ms <= self.until_ms && until_ms >= self.since_ms
    }

    /// `kind` is the entry's tag, such as `outage`. Some entries outside the period are needed to know the
    /// state within it.
    pub fn needs_entry(self, kind: &str, ms: u64) -> bool {
        let lookback_ms = match kind {
            "server" | "start" | "stop" | "dropped" => return true,
            "outage" | "move" | "countries" | "path" | "restating" => {
                duration_to_millis(CHECKPOINT_INTERVAL) + READ_MARGIN_MS
            }
            _ => READ_MARGIN_MS,
        };
        self.overlaps(ms.saturating_sub(READ_MARGIN_MS), ms.saturating_add(lookback_ms))
    }
}

/// One moment on both the monotonic clock and the wall clock.
#[derive(Clone, Copy, Debug)]
pub struct ClockReading {
    pub instant: Instant,
    pub unix_ms: u64,
}

impl ClockReading {
    /// Converts an earlier instant to Unix milliseconds.
    pub(crate) fn unix_ms_at(self, earlier: Instant) -> u64 {
        self.unix_ms.saturating_sub(duration_to_millis(self.instant.saturating_duration_since(earlier)))
    }
}

/// A time in Unix milliseconds that is serialized as RFC 3339.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WallTime(pub u64);

impl Serialize for WallTime {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format_rfc3339(Duration::from_millis(self.0)))
    }
}

/// Rounds up to a length that reads well, such as 30 seconds or 5 minutes. Lengths above 12 hours are whole days.
pub(super) fn round_step_ms(min_ms: u64) -> u64 {
    const STEPS_SECS: [u64; 17] =
        [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10_800, 21_600, 43_200];
    let step_ms = STEPS_SECS.into_iter().map(|secs| secs * 1000).find(|ms| *ms >= min_ms);
    step_ms.unwrap_or_else(|| min_ms.next_multiple_of(86_400_000))
}
