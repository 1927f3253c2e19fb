//! The time at which an override begins, as an operator writes and reads it.

use std::time::Duration;

use jiff::Timestamp;

use crate::files::text::wording::format_count;
use crate::insight::alert::message::{format_date, format_rfc3339, humanize_rfc3339};

/// How far ahead an override may begin.
const AHEAD_MAX: Duration = Duration::from_secs(366 * 86_400);

/// Reads a time, in UTC unless it names an offset. Gives milliseconds since 1970; `now` is the time since then.
///
/// # Errors
/// The text is no time, has passed, or is more than a year ahead: a sentence that shows a good one.
pub(super) fn parse(text: &str, now: Duration) -> Result<u64, String> {
    let day = format_date(now + Duration::from_secs(86_400));
    let example = format!("write e.g. `{day} 02:00`, which is UTC, or `{day} 02:00+07:00`");
    let written = text.trim();
    // Operators copy times as steerdns shows them, with `UTC` at the end.
    let written = written.strip_suffix("UTC").map_or(written, str::trim_end);
    let time = format!("{written}Z").parse::<Timestamp>().or_else(|_| written.parse());
    let then = time.ok().and_then(|time| u64::try_from(time.as_millisecond()).ok());
    let Some(then) = then else { return Err(format!("`{text}` is no time: {example}")) };
    match Duration::from_millis(then).checked_sub(now) {
        None => Err(format!(
            "`{text}` has passed, since it is {}: {example}",
            humanize_rfc3339(&format_rfc3339(now))
        )),
        Some(ahead) if ahead > AHEAD_MAX => Err(format!("`{text}` is more than a year ahead: {example}")),
        Some(_) => Ok(then),
    }
}

/// The time at which an override begins: `2027-01-10 02:00 UTC`.
pub(super) fn shown(unix_ms: u64) -> String {
    humanize_rfc3339(&format_rfc3339(Duration::from_millis(unix_ms)))
}

/// A time to wait in its two largest units: `20 days 5 h`.
pub fn wait(left: Duration) -> String {
    let seconds = left.as_secs();
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60);
    let two = |first: String, second: u64, unit: &str| match second {
        0 => first,
        _ => format!("{first} {second} {unit}"),
    };
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds} s"),
        (0, 0, _) => format!("{minutes} min"),
        (0, ..) => two(format!("{hours} h"), minutes, "min"),
        _ => two(format_count(usize::try_from(days).unwrap_or(usize::MAX), "day"), hours, "h"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-12-20 21:14:07 UTC.
    const NOW: Duration = Duration::from_secs(1_797_801_247);

    #[test]
    fn a_time_is_in_utc_unless_it_says_otherwise() {
        let read = |text: &str| parse(text, NOW).map(shown);
        let in_utc = Ok("2027-01-10 02:00 UTC".to_owned());
        for text in [
            "2027-01-10 02:00",
            "2027-01-10T02:00",
            " 2027-01-10 02:00:00 ",
            "2027-01-10 02:00 UTC",
            "2027-01-10T02:00:00.000Z",
            "2027-01-10 02:00Z",
            "2027-01-10 09:00+07:00",
            "2027-01-09T21:00-05:00",
            "2027-01-10 03:00+01:00[Europe/Berlin]",
        ] {
            assert_eq!(read(text), in_utc, "{text}");
        }
        assert_eq!(read("2026-12-20 21:14:08"), Ok("2026-12-20 21:14:08 UTC".into()));
    }

    #[test]
    fn a_bad_time_is_told_with_a_good_one() {
        let example = "write e.g. `2026-12-21 02:00`, which is UTC, or `2026-12-21 02:00+07:00`";
        for text in [
            "tomorrow",
            "02:00",
            "2027-01-10",
            "10.01.2027 02:00",
            "2027-02-30 02:00",
            "2027-01-10 25:00",
            "2027-01-10 02:00 CET",
            "2027-01-10 02:00[Europe/Berlin]",
            "2h",
            "1797801247",
        ] {
            assert_eq!(parse(text, NOW), Err(format!("`{text}` is no time: {example}")));
        }
        let passed = "`2026-12-20 21:14` has passed, since it is 2026-12-20 21:14:07 UTC";
        assert_eq!(parse("2026-12-20 21:14", NOW), Err(format!("{passed}: {example}")));
        let far = "`2028-01-10 02:00` is more than a year ahead";
        assert_eq!(parse("2028-01-10 02:00", NOW), Err(format!("{far}: {example}")));
    }

    #[test]
    fn a_wait_has_two_units() {
        let waits = [7, 60, 3599, 3600, 3700, 86_400, 20 * 86_400 + 5 * 3600 + 59];
        let expected = ["7 s", "1 min", "59 min", "1 h", "1 h 1 min", "1 day", "20 days 5 h"];
        assert_eq!(waits.map(|seconds| wait(Duration::from_secs(seconds))), expected);
    }
}
