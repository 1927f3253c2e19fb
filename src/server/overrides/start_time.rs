//! Parses and formats the start time of a scheduled override.

use std::time::Duration;

use steerdns_config::text::time::OperatorTime;
use steerdns_core::base::time::{format_date, format_display_time};

/// How far in the future an override may start.
const MAX_SCHEDULE_AHEAD: Duration = Duration::from_secs(366 * 86_400);

/// Parses a time, in UTC unless it has an offset, into Unix milliseconds. `now` is Unix time. Fails, with a
/// valid example, if the time is invalid, in the past, or more than a year ahead.
pub(super) fn parse_start_time(text: &str, now: Duration) -> Result<u64, String> {
    let tomorrow = format_date(now + Duration::from_secs(86_400));
    let example = format!("use a time such as `{tomorrow} 02:00` (UTC) or `{tomorrow} 02:00+07:00`");
    let time = OperatorTime::parse(text).filter(|time| time.date.is_some() && time.time.is_some());
    let unix_ms = time.and_then(|time| time.to_unix_ms(0));
    let Some(unix_ms) = unix_ms else { return Err(format!("invalid time `{text}`: {example}")) };
    match Duration::from_millis(unix_ms).checked_sub(now) {
        None => Err(format!(
            "`{text}` is in the past (the current time is {}): {example}",
            format_display_time(now)
        )),
        Some(ahead) if ahead > MAX_SCHEDULE_AHEAD => {
            Err(format!("`{text}` is more than a year in the future: {example}"))
        }
        Some(_) => Ok(unix_ms),
    }
}

/// Formats a time such as `2027-01-10 02:00 UTC`.
pub(super) fn format_start_time(unix_ms: u64) -> String {
    format_display_time(Duration::from_millis(unix_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-12-20 21:14:07 UTC.
    const NOW: Duration = Duration::from_secs(1_797_801_247);

    #[test]
    fn time_defaults_to_utc() {
        let read = |text: &str| parse_start_time(text, NOW).map(format_start_time);
        let in_utc = Ok("2027-01-10 02:00 UTC".to_owned());
        for text in [
            "2027-01-10 02:00",
            "2027-01-10T02:00",
            "2027-01-10 2:00",
            "2027-01-10 9:00+7",
            "20270110T020000Z",
            "2027-01-10 02:00:00+00:00 UTC",
            "2027-01-10 02:00 utc",
            "2027-01-10 09:00 +07:00",
            "2027-01-10 09:00:00 UTC+07:00",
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
    fn invalid_time_error_includes_an_example() {
        let example = "use a time such as `2026-12-21 02:00` (UTC) or `2026-12-21 02:00+07:00`";
        for text in [
            "tomorrow",
            "02:00",
            "2027-01-10",
            "10.01.2027 02:00",
            "2027-02-30 02:00",
            "2027-01-10 25:00",
            "2027-01-10 1 2:00",
            "2027-01-10 02:00 CET",
            "2027-01-10 02:00[Europe/Berlin]",
            "2h",
            "1797801247",
        ] {
            assert_eq!(parse_start_time(text, NOW), Err(format!("invalid time `{text}`: {example}")));
        }
        let passed = "`2026-12-20 21:14` is in the past (the current time is 2026-12-20 21:14:07 UTC)";
        assert_eq!(parse_start_time("2026-12-20 21:14", NOW), Err(format!("{passed}: {example}")));
        let far = "`2028-01-10 02:00` is more than a year in the future";
        assert_eq!(parse_start_time("2028-01-10 02:00", NOW), Err(format!("{far}: {example}")));
    }
}
