//! Parses the timestamps in access logs.

use std::ops::RangeInclusive;

use jiff::civil::DateTime;
use jiff::fmt::strtime::BrokenDownTime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

use super::values::last_word;

/// The Unix times that a log can have, from 2001 to 2106. The range spans less than a factor of 1,000, so a
/// number's size determines its unit.
const UNIX_SECS: RangeInclusive<u64> = 1_000_000_000..=u32::MAX as u64;
/// The most words in a timestamp, as in `26 Dec 2026 12:00:00 GMT`.
const TIMESTAMP_WORDS_MAX: usize = 5;
/// The formats of a date and time that a UTC offset may follow, each with the index and value of a byte that
/// identifies it. Dates such as `01/02/2026` are absent, because the day and month could be in either order.
const DATE_TIME_FORMATS: [(usize, u8, &str); 4] = [
    (4, b'-', "%Y-%m-%d %H:%M:%S%.f"),
    (4, b'/', "%Y/%m/%d %H:%M:%S%.f"),
    (2, b'/', "%d/%b/%Y:%H:%M:%S%.f"),
    (2, b' ', "%d %b %Y %H:%M:%S%.f"),
];

/// The timestamp of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogTime {
    Absent,
    /// Unix time, in seconds.
    Unix(u32),
    /// A local date and time whose UTC offset is unknown.
    MissingOffset,
    /// Text that is not a timestamp in a supported format.
    Invalid,
}

/// Parses a UTC offset such as `+08:00`, `-0500`, `Z` or `UTC` into seconds.
pub fn parse_utc_offset(text: &str) -> Option<i32> {
    if matches!(text, "Z" | "UTC" | "GMT") {
        return Some(0);
    }
    let format = if text.contains(':') { "%:z" } else { "%z" };
    Some(BrokenDownTime::parse(format, text).ok()?.offset()?.seconds())
}

/// Parses the timestamp at the end of `field`, ignoring any syslog prefix. `default_offset_secs` is the UTC
/// offset of a date and time that has none.
pub(super) fn parse_log_time(field: &str, default_offset_secs: Option<i32>) -> LogTime {
    if matches!(field, "" | "-") {
        return LogTime::Absent;
    }
    if let Some(secs) = parse_unix_time(last_word(field)) {
        return LogTime::Unix(secs);
    }
    let word_starts = field.rmatch_indices([' ', '\t']).map(|(space, _)| space + 1).chain([0]);
    let parsed = word_starts.take(TIMESTAMP_WORDS_MAX).find_map(|start| {
        let text = field[start..].trim_matches(['[', ']', '"']);
        parse_unix_time(text).map(LogTime::Unix).or_else(|| {
            let (date_time, offset_secs) = parse_date_time(text)?;
            let Some(offset_secs) = offset_secs.or(default_offset_secs) else {
                return Some(LogTime::MissingOffset);
            };
            let timestamp = Offset::from_seconds(offset_secs).ok()?.to_timestamp(date_time).ok()?;
            let secs = u64::try_from(timestamp.as_second()).ok()?;
            UNIX_SECS.contains(&secs).then_some(LogTime::Unix(secs as u32))
        })
    });
    parsed.unwrap_or(LogTime::Invalid)
}

/// Parses a Unix time in seconds, milliseconds, microseconds or nanoseconds into whole seconds.
fn parse_unix_time(text: &str) -> Option<u32> {
    let (integer, fraction) = text.split_once('.').unwrap_or((text, ""));
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let number: u64 = integer.parse().ok()?;
    let mut in_each_unit = std::iter::successors(Some(number), |number| Some(number / 1000)).take(4);
    in_each_unit.find(|secs| UNIX_SECS.contains(secs)).map(|secs| secs as u32)
}

/// Parses a date and time in ISO 8601 or a common log format. Returns it with its UTC offset in seconds, if it
/// has one.
fn parse_date_time(text: &str) -> Option<(DateTime, Option<i32>)> {
    let bytes = text.as_bytes();
    // Errors allocate, so try only the formats that the text resembles.
    if !bytes.first()?.is_ascii_digit() {
        return None;
    }
    let is_iso = bytes.get(4) == Some(&b'-') || bytes.get(8) == Some(&b'T');
    if is_iso && let Ok(pieces) = Pieces::parse(text) {
        let offset_secs = pieces.to_numeric_offset().map(|offset| offset.seconds());
        return Some((pieces.date().to_datetime(pieces.time()?), offset_secs));
    }
    let (_, _, format) = DATE_TIME_FORMATS.iter().find(|(index, byte, _)| bytes.get(*index) == Some(byte))?;
    let (parsed, length) = BrokenDownTime::parse_prefix(*format, text).ok()?;
    let offset_secs = match text.get(length..)?.trim_start() {
        "" => None,
        offset => Some(parse_utc_offset(offset)?),
    };
    Some((parsed.to_datetime().ok()?, offset_secs))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIDNIGHT: LogTime = LogTime::Unix(1_767_571_200);

    #[test]
    fn every_format_gives_the_same_instant() {
        for text in [
            "1767571200",
            "1767571200.999",
            "1767571200999",
            "1767571200999999",
            "1767571200999999999",
            "[1767571200]",
            "2026-01-05T00:00:00Z",
            "2026-01-05T05:30:00.123456789+05:30",
            "2026-01-05T08:00:00+0800",
            "20260105T000000Z",
            "2026-01-05 08:00:00 +0800",
            "2026-01-05 00:00:00.5 UTC",
            "05/Jan/2026:08:00:00 +0800",
            "[04/Jan/2026:19:00:00 -0500]",
            "05/Jan/2026:00:00:00.123 +0000",
            "05 Jan 2026 00:00:00 GMT",
        ] {
            // A timestamp's own offset takes precedence over the default.
            assert_eq!(parse_log_time(text, Some(3600)), MIDNIGHT, "{text}");
            let with_prefix = format!("Jan  9 00:00:00 lb nginx: {text}");
            assert_eq!(parse_log_time(&with_prefix, None), MIDNIGHT, "{text}");
        }
    }

    #[test]
    fn local_time_needs_an_offset() {
        for text in
            ["2026-01-05T08:00:00", "2026-01-05 08:00:00", "2026/01/05 08:00:00", "05/Jan/2026:08:00:00.123"]
        {
            assert_eq!(parse_log_time(text, None), LogTime::MissingOffset, "{text}");
            assert_eq!(parse_log_time(text, parse_utc_offset("+08:00")), MIDNIGHT, "{text}");
        }
    }

    #[test]
    fn other_numbers_and_ambiguous_dates_are_invalid() {
        for text in [
            "+0800",
            "200",
            "0.125",
            "46027.5",
            "20260105",
            "20260105000000",
            "2026-01-05",
            "01/05/2026 00:00:00",
            "2026-01-05 08:00:00 CST",
            "2026-01-05 08:00:00 PM",
            "1970-01-01T00:00:00Z",
        ] {
            assert_eq!(parse_log_time(text, Some(0)), LogTime::Invalid, "{text}");
        }
    }
}
