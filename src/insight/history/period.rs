//! The period of a report, and times in it.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize, Serializer};

use super::entry::RESTATED_EVERY;
use crate::insight::alert::message::moment;

/// How far beyond a period entries are read, in ms: some are written a little after what they tell of, and the next entry shows that
/// the server still ran.
const MARGIN_MS: u64 = 120_000;

/// A period, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Period {
    /// The first millisecond.
    pub since_ms: u64,
    /// The last millisecond.
    pub until_ms: u64,
}

impl Period {
    /// Whether a time is in the period.
    pub fn holds(self, ms: u64) -> bool {
        (self.since_ms..=self.until_ms).contains(&ms)
    }

    /// Whether any time from `since_ms` to `until_ms` is in the period.
    pub fn touches(self, since_ms: u64, until_ms: u64) -> bool {
        since_ms <= self.until_ms && until_ms >= self.since_ms
    }

    /// Whether a report of the period needs an entry of this kind and time.
    pub fn needs(self, kind: &str, ms: u64) -> bool {
        let before_ms = match kind {
            "server" | "start" | "stop" | "dropped" => return true,
            "outage" | "move" | "countries" | "restating" => whole_ms(RESTATED_EVERY) + MARGIN_MS,
            _ => MARGIN_MS,
        };
        self.touches(ms.saturating_sub(MARGIN_MS), ms.saturating_add(before_ms))
    }
}

/// One moment by both clocks.
#[derive(Clone, Copy, Debug)]
pub struct BothClocks {
    /// The moment by the monotonic clock.
    pub instant: Instant,
    /// The moment in milliseconds since 1970.
    pub ms: u64,
}

impl BothClocks {
    /// An earlier instant in milliseconds since 1970.
    pub fn of(self, earlier: Instant) -> u64 {
        self.ms.saturating_sub(whole_ms(self.instant.saturating_duration_since(earlier)))
    }
}

/// A time in milliseconds since 1970, which JSON has in RFC 3339.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WallTime(pub u64);

impl Serialize for WallTime {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&moment(Duration::from_millis(self.0)))
    }
}

/// A duration in whole milliseconds.
pub fn whole_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
