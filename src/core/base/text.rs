//! Formats lists, counts and durations for messages, and sanitizes, encodes and matches text.

use std::time::Duration;

/// Joins `items` in backticks for a message, such as `` `a`, `b` or `c` `` if `conjunction` is `or`.
pub fn format_list<T: AsRef<str>>(items: &[T], conjunction: &str) -> String {
    let quoted: Vec<String> = items.iter().map(|item| format!("`{}`", item.as_ref())).collect();
    match quoted.split_last() {
        None => String::new(),
        Some((only, [])) => only.clone(),
        Some((end, front)) => format!("{} {conjunction} {end}", front.join(", ")),
    }
}

/// Formats a count with a singular or plural noun: `1 error`, `2 errors`.
pub fn format_count(count: usize, noun: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{plural}")
}

/// Lists the first `limit` items and counts the rest: `a, b, c and 5 more`.
pub fn join_truncated(items: impl IntoIterator<Item = impl ToString>, limit: usize) -> String {
    let mut items = items.into_iter();
    let listed = items.by_ref().take(limit).map(|item| item.to_string()).collect::<Vec<_>>().join(", ");
    match items.count() {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}

/// Returns a suffix such as ` (and 2 more)`, or an empty string if `more` is 0.
pub fn format_and_more(more: usize) -> String {
    if more == 0 { String::new() } else { format!(" (and {more} more)") }
}

/// Names one item and counts the others, if any: `a and 2 other services`. `noun` is singular.
pub(crate) fn format_and_others(first: &str, others: usize, noun: &str) -> String {
    match others {
        0 => first.into(),
        _ => format!("{first} and {}", format_count(others, &format!("other {noun}"))),
    }
}

/// Formats a duration as prose, truncated to its largest unit and the next: `42 s`, `1 min 30 s`, `3 h`,
/// `20 days 5 h`.
pub fn format_time_span(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let days = seconds / 86_400;
    let hours = seconds / 3600 % 24;
    let minutes = seconds / 60 % 60;
    let (largest, remainder, unit) = match (days, hours, minutes) {
        (0, 0, 0) => return format!("{seconds} s"),
        (0, 0, _) => (format!("{minutes} min"), seconds % 60, "s"),
        (0, ..) => (format!("{hours} h"), minutes, "min"),
        _ => (format_count(days as usize, "day"), hours, "h"),
    };
    if remainder == 0 { largest } else { format!("{largest} {remainder} {unit}") }
}

/// Like [`format_time_span`], for a text that should rarely change, such as an alert's. Rounds down to days
/// from two days and to hours from two hours, and otherwise up to minutes.
pub(crate) fn format_coarse_time_span(duration: Duration) -> String {
    format_time_span(Duration::from_secs(match duration.as_secs() {
        seconds @ 172_800.. => seconds / 86_400 * 86_400,
        seconds @ 7200.. => seconds / 3600 * 3600,
        _ => duration.as_millis().div_ceil(60_000) as u64 * 60,
    }))
}

/// Formats a link speed in its largest unit, with up to two decimals: `800 Mbit/s`, `2.5 Gbit/s`.
pub fn format_link_speed(mbits_per_sec: f64) -> String {
    let (amount, unit) = match mbits_per_sec {
        mbits if mbits >= 1e6 => (mbits / 1e6, "Tbit/s"),
        mbits if mbits >= 1e3 => (mbits / 1e3, "Gbit/s"),
        mbits => (mbits, "Mbit/s"),
    };
    format!("{} {unit}", (100.0 * amount).round() / 100.0)
}

/// Keeps the first `max_chars` characters of untrusted `text`, and replaces control characters with spaces.
pub fn to_single_line(text: &str, max_chars: usize) -> String {
    text.chars().take(max_chars).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// Encodes `bytes` as lowercase hex without separators.
pub fn encode_hex(bytes: impl AsRef<[u8]>) -> String {
    data_encoding::HEXLOWER.encode(bytes.as_ref())
}

/// Accepts either letter case.
pub fn decode_hex(hex: &str) -> Option<Box<[u8]>> {
    data_encoding::HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).ok().map(Into::into)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_and_counts_are_formatted_as_prose() {
        assert_eq!(format_list(&["a"], "or"), "`a`");
        assert_eq!(format_list(&["a", "b", "c"], "and"), "`a`, `b` and `c`");
        assert_eq!(format_list::<&str>(&[], "or"), "");
        assert_eq!(format_count(1, "error"), "1 error");
        assert_eq!(format_count(0, "warning"), "0 warnings");
    }

    #[test]
    fn time_span_uses_at_most_two_units() {
        let seconds = [0, 60, 90, 3599, 3600, 3700, 86_400, 20 * 86_400 + 5 * 3600 + 59];
        let expected =
            ["0 s", "1 min", "1 min 30 s", "59 min 59 s", "1 h", "1 h 1 min", "1 day", "20 days 5 h"];
        assert_eq!(seconds.map(Duration::from_secs).map(format_time_span), expected);
    }

    #[test]
    fn coarse_time_span_is_rounded() {
        let seconds = [1, 60, 61, 7199, 10_799, 172_799, 172_800, 1_209_599];
        let expected = ["1 min", "1 min", "2 min", "2 h", "2 h", "1 day 23 h", "2 days", "13 days"];
        assert_eq!(seconds.map(Duration::from_secs).map(format_coarse_time_span), expected);
    }

    #[test]
    fn link_speed_uses_its_largest_unit() {
        let expected = ["800 Mbit/s", "25 Gbit/s", "12.35 Gbit/s", "1.6 Tbit/s"];
        assert_eq!([800.0, 25_000.0, 12_347.0, 1.6e6].map(format_link_speed), expected);
    }

    #[test]
    fn long_lists_count_what_they_omit() {
        assert_eq!(
            [2, 3].map(|limit| join_truncated(["a", "b", "c"], limit)),
            ["a, b and 1 more", "a, b, c"]
        );
        let expected = ["a", "a and 1 other name", "a and 2 other names"];
        assert_eq!([0, 1, 2].map(|others| format_and_others("a", others, "name")), expected);
    }
}
