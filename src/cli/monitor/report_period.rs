//! Parses the --since and --until options of a report.

use std::time::Duration;

use steerdns_config::text::duration;
use steerdns_config::text::time::OperatorTime;
use steerdns_core::base::time::{duration_to_millis, format_date, format_display_time};
use steerdns_core::observability::history::period::ReportPeriod;

const DAY_MS: u64 = 86_400_000;

/// A report period, and the UTC offset in which the operator gave it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ParsedPeriod {
    pub(crate) period: ReportPeriod,
    pub(crate) offset_secs: i64,
}

/// A time as the operator gave it.
enum TimeSpec {
    /// Unix time in milliseconds.
    Absolute(u64),
    /// Milliseconds after midnight UTC, on an unspecified day.
    TimeOfDay(u64),
}

/// Parses --since and --until. `now` is Unix time.
///
/// A time of day means its most recent occurrence for --since, and the next occurrence after that for
/// --until. --until inherits the UTC offset of --since unless it has its own. The period ends no later than
/// now, and must not be empty.
pub(crate) fn parse_period(since: &str, until: Option<&str>, now: Duration) -> Result<ParsedPeriod, String> {
    let now_ms = duration_to_millis(now);
    let (first, offset_secs) = parse_time(since, 0, now)?;
    let since_ms = match first {
        TimeSpec::Absolute(unix_ms) => unix_ms,
        TimeSpec::TimeOfDay(time_of_day_ms) => {
            now_ms.saturating_sub((now_ms + DAY_MS - time_of_day_ms) % DAY_MS)
        }
    };
    let until_ms = match until.map(|until| parse_time(until, offset_secs, now)).transpose()? {
        None => now_ms,
        Some((TimeSpec::Absolute(unix_ms), _)) => unix_ms,
        Some((TimeSpec::TimeOfDay(time_of_day_ms), _)) => {
            since_ms + (time_of_day_ms + DAY_MS - since_ms % DAY_MS) % DAY_MS
        }
    };

    let format_time = |ms: u64| format_display_time(Duration::from_secs(ms / 1000));
    if since_ms >= now_ms {
        return Err(format!(
            "--since ({}) is in the future; the current time is {}",
            format_time(since_ms),
            format_time(now_ms)
        ));
    }
    if until_ms <= since_ms {
        return Err(format!(
            "--until ({}) must be later than --since ({})",
            format_time(until_ms),
            format_time(since_ms)
        ));
    }

    Ok(ParsedPeriod { period: ReportPeriod { since_ms, until_ms: until_ms.min(now_ms) }, offset_secs })
}

/// Parses `now`, a duration before `now`, a date, a time of day, or both. Also returns the UTC offset in
/// seconds.
fn parse_time(text: &str, default_offset_secs: i64, now: Duration) -> Result<(TimeSpec, i64), String> {
    let normalized = text.trim().to_ascii_lowercase();
    let ago = if normalized == "now" { Some(Duration::ZERO) } else { duration::parse_duration(&normalized) };
    if let Some(ago) = ago {
        return Ok((TimeSpec::Absolute(duration_to_millis(now.saturating_sub(ago))), default_offset_secs));
    }

    let parse = || {
        let time = OperatorTime::parse(text)?;
        let unix_ms = time.to_unix_ms(default_offset_secs.try_into().ok()?)?;
        let spec = if time.date.is_some() {
            TimeSpec::Absolute(unix_ms)
        } else {
            TimeSpec::TimeOfDay(unix_ms % DAY_MS)
        };
        Some((spec, time.offset_secs.map_or(default_offset_secs, i64::from)))
    };

    parse().ok_or_else(|| {
        format!(
            "invalid time `{text}`: use a format such as `03:00` (UTC), `03:00+07:00`, `{} 03:00`, or `2h` \
             for two hours ago",
            format_date(now)
        )
    })
}
