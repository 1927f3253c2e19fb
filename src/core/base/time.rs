//! Time as an argument, for code that reads no clock, and its text formats.

use std::time::{Duration, Instant};

use jiff::Timestamp;

/// One moment on both of a server's clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CurrentTime {
    /// The monotonic clock.
    pub instant: Instant,
    /// The wall clock, which can be wrong and can step.
    pub unix_time: Duration,
}

impl CurrentTime {
    pub(crate) fn unix_time_at(self, instant: Instant) -> Duration {
        let ahead = instant.saturating_duration_since(self.instant);
        let behind = self.instant.saturating_duration_since(instant);
        self.unix_time.saturating_add(ahead).saturating_sub(behind)
    }

    /// Returns the present if the monotonic clock cannot represent `unix_time`.
    pub(crate) fn instant_at(self, unix_time: Duration) -> Instant {
        let ahead = self.instant.checked_add(unix_time.saturating_sub(self.unix_time));
        ahead
            .and_then(|ahead| ahead.checked_sub(self.unix_time.saturating_sub(unix_time)))
            .unwrap_or(self.instant)
    }

    pub fn unix_ms(self) -> u64 {
        duration_to_millis(self.unix_time)
    }

    pub fn unix_micros(self) -> u64 {
        u64::try_from(self.unix_time.as_micros()).unwrap_or(u64::MAX)
    }
}

/// Converts to whole milliseconds, the unit of state files and fleet messages. Saturates on overflow.
pub fn duration_to_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Formats a Unix time as RFC 3339, in UTC with milliseconds. All results have the same length, so they sort
/// correctly as text.
pub fn format_rfc3339(unix_time: Duration) -> String {
    format!("{:.3}", to_timestamp(unix_time))
}

/// Parses the output of [`format_rfc3339`] into a Unix time.
pub fn parse_rfc3339(text: &str) -> Option<Duration> {
    let time: Timestamp = text.parse().ok()?;
    u64::try_from(time.as_millisecond()).ok().map(Duration::from_millis)
}

/// Reformats the output of [`format_rfc3339`] for display: `2027-01-10 02:00 UTC`. Seconds are omitted if
/// they are zero.
pub fn humanize_rfc3339(rfc3339: &str) -> String {
    parse_rfc3339(rfc3339).map_or_else(|| rfc3339.into(), format_display_time)
}

/// Formats a Unix time as [`humanize_rfc3339`] does.
pub fn format_display_time(unix_time: Duration) -> String {
    let pattern = match unix_time.subsec_millis() {
        0 if unix_time.as_secs().is_multiple_of(60) => "%F %H:%M UTC",
        0 => "%F %T UTC",
        _ => "%F %T%.3f UTC",
    };
    to_timestamp(unix_time).strftime(pattern).to_string()
}

/// Formats the UTC date of a Unix time, such as `2027-01-10`.
pub fn format_date(unix_time: Duration) -> String {
    to_timestamp(unix_time).strftime("%F").to_string()
}

/// Converts a Unix time to a timestamp with millisecond precision, saturating at the maximum.
fn to_timestamp(unix_time: Duration) -> Timestamp {
    let ms = i64::try_from(unix_time.as_millis()).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    ms.unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1_795_000_000);

    #[test]
    fn timestamps_sort_as_text() {
        let timestamps = [0, 7, 120, 1000].map(|ms| format_rfc3339(NOW + Duration::from_millis(ms)));
        let expected =
            ["40.000", "40.007", "40.120", "41.000"].map(|seconds| format!("2026-11-18T11:06:{seconds}Z"));
        assert_eq!(timestamps, expected);
        let readable = [0, 20_000, 20_007].map(|ms| format_display_time(NOW - Duration::from_millis(ms)));
        assert_eq!(
            readable,
            ["2026-11-18 11:06:40 UTC", "2026-11-18 11:06:20 UTC", "2026-11-18 11:06:19.993 UTC"]
        );
        assert_eq!(humanize_rfc3339("2026-11-18T11:00:00.000Z"), "2026-11-18 11:00 UTC");
    }
}
