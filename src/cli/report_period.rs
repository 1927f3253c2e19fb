//! The period of a report, as an operator writes it.

use std::time::Duration;

use crate::files::text::duration;
use crate::insight::alert::message::{format_date, format_rfc3339, humanize_rfc3339, parse_rfc3339};
use crate::insight::history::period::ReportPeriod;
use crate::io::clock::duration_to_millis;

const DAY_MS: u64 = 86_400_000;

/// A period, and the offset from UTC in which it was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Written {
    pub(super) period: ReportPeriod,
    pub(super) offset_s: i64,
}

/// A time as it was written.
enum Time {
    /// So many ms since 1970.
    At(u64),
    /// So many ms after midnight in UTC, of a day that is not named.
    OfDay(u64),
}

/// Reads --since and --until; `now` is the time since 1970. A time of day is the last one for --since, and the next one after that for
/// --until, which has the offset of --since unless it names its own. The period ends now at the latest.
///
/// # Errors
/// A sentence that shows good times.
pub(super) fn period(since: &str, until: Option<&str>, now: Duration) -> Result<Written, String> {
    let now_ms = duration_to_millis(now);
    let (first, offset_s) = time(since, 0, now)?;
    let since_ms = match first {
        Time::At(at) => at,
        Time::OfDay(of_day) => now_ms.saturating_sub((now_ms + DAY_MS - of_day) % DAY_MS),
    };
    let until_ms = match until.map(|until| time(until, offset_s, now)).transpose()? {
        None => now_ms,
        Some((Time::At(at), _)) => at,
        Some((Time::OfDay(of_day), _)) => since_ms + (of_day + DAY_MS - since_ms % DAY_MS) % DAY_MS,
    };
    let shown = |ms: u64| humanize_rfc3339(&format_rfc3339(Duration::from_secs(ms / 1000)));
    if since_ms >= now_ms {
        return Err(format!("--since is {}, which is yet to come: it is {}", shown(since_ms), shown(now_ms)));
    }
    if until_ms <= since_ms {
        return Err(format!(
            "--until is {}, which is not after --since, {}",
            shown(until_ms),
            shown(since_ms)
        ));
    }
    Ok(Written { period: ReportPeriod { since_ms, until_ms: until_ms.min(now_ms) }, offset_s })
}

/// Reads a time, and gives its offset from UTC: `usual_s`, unless it names one.
fn time(text: &str, usual_s: i64, now: Duration) -> Result<(Time, i64), String> {
    let written = text.trim().to_ascii_uppercase();
    let ago = if written == "NOW" {
        Some(Duration::ZERO)
    } else {
        duration::parse_duration(&written.to_ascii_lowercase())
    };
    if let Some(ago) = ago {
        return Ok((Time::At(duration_to_millis(now.saturating_sub(ago))), usual_s));
    }
    let read = || {
        let (local, offset_s) = without_offset(&written, usual_s)?;
        let (day, clock) = match local.split_once([' ', 'T']) {
            Some((day, clock)) => (Some(day), clock.trim()),
            None if local.contains(':') => (None, local),
            None => (Some(local), "00:00"),
        };
        let zero = if clock.find(':')? == 1 { "0" } else { "" };
        // The second day of 1970 stands in for a day that is not named, so that no offset leads before the first.
        let at = parse_rfc3339(&format!("{}T{zero}{clock}Z", day.unwrap_or("1970-01-02")))?;
        let at = duration_to_millis(at).checked_add_signed(-offset_s * 1000)?;
        Some((if day.is_some() { Time::At(at) } else { Time::OfDay(at % DAY_MS) }, offset_s))
    };
    read().ok_or_else(|| {
        format!("`{text}` is no time: write e.g. `03:00`, which is UTC, `03:00+07:00`, `{} 03:00`, or `2h` for two hours ago", format_date(now))
    })
}

/// A time without its offset from UTC, and that offset in seconds; `None`: the offset is malformed.
fn without_offset(text: &str, usual_s: i64) -> Option<(&str, i64)> {
    if let Some(local) = text.strip_suffix("UTC").or_else(|| text.strip_suffix('Z')) {
        return Some((local.trim_end(), 0));
    }
    let Some(at) = text.rfind(['+', '-']).filter(|at| text[..*at].contains(':')) else {
        return Some((text, usual_s));
    };
    let (local, offset) = text.split_at(at);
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
