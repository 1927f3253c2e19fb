//! Parses the --since and --until options of a report.

use std::time::Duration;

use steerdns_config::text::duration;
use steerdns_core::base::time::{duration_to_millis, format_date, format_display_time, parse_rfc3339};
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
    let normalized = text.trim().to_ascii_uppercase();
    let ago = if normalized == "NOW" {
        Some(Duration::ZERO)
    } else {
        duration::parse_duration(&normalized.to_ascii_lowercase())
    };
    if let Some(ago) = ago {
        return Ok((TimeSpec::Absolute(duration_to_millis(now.saturating_sub(ago))), default_offset_secs));
    }

    let parse = || {
        let (local, offset_secs) = split_utc_offset(&normalized, default_offset_secs)?;
        let (day, clock) = match local.split_once([' ', 'T']) {
            Some((day, clock)) => (Some(day), clock.trim()),
            None if local.contains(':') => (None, local),
            None => (Some(local), "00:00"),
        };
        let zero = if clock.find(':')? == 1 { "0" } else { "" };
        // An unspecified day is treated as January 2, 1970, so that no offset leads to a time before the
        // epoch.
        let unix_ms = parse_rfc3339(&format!("{}T{zero}{clock}Z", day.unwrap_or("1970-01-02")))?;
        let unix_ms = duration_to_millis(unix_ms).checked_add_signed(-offset_secs * 1000)?;
        Some((
            if day.is_some() { TimeSpec::Absolute(unix_ms) } else { TimeSpec::TimeOfDay(unix_ms % DAY_MS) },
            offset_secs,
        ))
    };

    parse().ok_or_else(|| {
        format!(
            "invalid time `{text}`: use a format such as `03:00` (UTC), `03:00+07:00`, `{} 03:00`, or `2h` \
             for two hours ago",
            format_date(now)
        )
    })
}

/// Splits a time into its local part and its UTC offset in seconds. Returns `None` if the offset is
/// malformed.
fn split_utc_offset(text: &str, default_offset_secs: i64) -> Option<(&str, i64)> {
    if let Some(local) = text.strip_suffix("UTC").or_else(|| text.strip_suffix('Z')) {
        return Some((local.trim_end(), 0));
    }
    let Some(sign_pos) = text.rfind(['+', '-']).filter(|sign_pos| text[..*sign_pos].contains(':')) else {
        return Some((text, default_offset_secs));
    };
    let (local, offset) = text.split_at(sign_pos);
    let digits = &offset[1..];
    let (hours, minutes) =
        digits.split_once(':').or_else(|| digits.split_at_checked(2)).unwrap_or((digits, ""));
    let hours = hours.parse::<u8>().ok().filter(|hours| *hours < 24)?;
    let minutes =
        if minutes.is_empty() { 0 } else { minutes.parse::<u8>().ok().filter(|minutes| *minutes < 60)? };
    let seconds = i64::from(hours) * 3600 + i64::from(minutes) * 60;
    // Reports show offsets as `UTC+07:00`.
    let local = local.strip_suffix("UTC").unwrap_or(local);
    Some((local.trim_end(), if offset.starts_with('-') { -seconds } else { seconds }))
}
