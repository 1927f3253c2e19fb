//! Parses and formats durations such as `20ms`, `2.5s` and `1m30s`.

use std::fmt::Write;
use std::time::Duration;

/// The unit suffixes and their lengths in milliseconds, largest first.
const UNITS: [(&str, u64); 5] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

/// Parses a sequence of numbers with units, in descending order of unit and each unit at most once: `1h30m`,
/// `2.5s`, `0ms`.
///
/// A fraction is allowed if it amounts to whole milliseconds. Returns `None` for any other input.
pub fn parse_duration(text: &str) -> Option<Duration> {
    if text.is_empty() {
        return None;
    }
    let mut total_ms: u64 = 0;
    let mut rest = text;
    let mut units = &UNITS[..];
    while !rest.is_empty() {
        let number_end = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, remainder) = rest.split_at(number_end);
        let unit_end = remainder.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(remainder.len());
        let (unit, remainder) = remainder.split_at(unit_end);
        let unit_index = units.iter().position(|(suffix, _)| *suffix == unit)?;
        total_ms = total_ms.checked_add(to_millis(number, units[unit_index].1)?)?;
        units = &units[unit_index + 1..];
        rest = remainder;
    }
    Some(Duration::from_millis(total_ms))
}

/// Multiplies the decimal `number` by `unit_ms`. Returns `None` if the result is not a whole number of
/// milliseconds.
fn to_millis(number: &str, unit_ms: u64) -> Option<u64> {
    let (integer, fraction) = number.split_once('.').unwrap_or((number, "0"));
    if integer.is_empty() || fraction.is_empty() || fraction.len() > 9 {
        return None;
    }
    let scale = 10u64.pow(u32::try_from(fraction.len()).ok()?);
    let part = fraction.parse::<u64>().ok()?.checked_mul(unit_ms)?;
    let integer_ms = integer.parse::<u64>().ok()?.checked_mul(unit_ms)?;
    part.is_multiple_of(scale).then(|| integer_ms.checked_add(part / scale))?
}

/// Formats a duration, truncated to milliseconds, in the syntax that [`parse_duration`] accepts, so that it
/// can be copied into the configuration.
pub fn format_duration(duration: Duration) -> String {
    let ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    match ms {
        0 => "0s".into(),
        1..1000 => format!("{ms}ms"),
        _ => {
            let mut out = String::new();
            let mut remaining_ms = ms;
            for (suffix, unit_ms) in UNITS {
                if suffix == "s" && !remaining_ms.is_multiple_of(unit_ms) {
                    let fraction = format!("{:03}", remaining_ms % 1000);
                    write!(out, "{}.{}s", remaining_ms / 1000, fraction.trim_end_matches('0'))
                        .expect("writing to a String cannot fail");
                    break;
                }
                if remaining_ms >= unit_ms {
                    write!(out, "{}{suffix}", remaining_ms / unit_ms)
                        .expect("writing to a String cannot fail");
                    remaining_ms %= unit_ms;
                }
            }
            out
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn numbers_with_units_are_parsed() {
        for (text, ms) in [
            ("1s", 1000),
            ("2.5s", 2500),
            ("20ms", 20),
            ("1m30s", 90_000),
            ("1h", 3_600_000),
            ("1d", 86_400_000),
            ("0ms", 0),
            ("0.001s", 1),
            ("1.5m", 90_000),
        ] {
            assert_eq!(parse_duration(text), Some(Duration::from_millis(ms)), "{text}");
        }
    }

    #[test]
    fn invalid_durations_are_rejected() {
        for bad in [
            "",
            "20",
            "s",
            "1 s",
            "-1s",
            "1s1s",
            "1s1m",
            "1.s",
            ".5s",
            "0.0001s",
            "1e3s",
            "1S",
            "1sec",
            "+1s",
            "99999999999999999999s",
            "18446744073709551615d",
            "1.1.1s",
            "1sx",
            "١s",
        ] {
            assert_eq!(parse_duration(bad), None, "{bad}");
        }
    }

    #[test]
    fn durations_are_formatted_in_config_syntax() {
        for text in ["6.9s", "100ms", "1h", "1m30s", "1m5.9s", "20s", "1d", "2.75s", "0s"] {
            assert_eq!(format_duration(parse_duration(text).unwrap()), text);
        }
    }

    proptest! {
        // A formatted duration parses back to the same value.
        #[test]
        fn format_then_parse_round_trips(ms in 0u64..1_000_000_000_000) {
            let duration = Duration::from_millis(ms);
            prop_assert_eq!(parse_duration(&format_duration(duration)), Some(duration));
        }

        #[test]
        fn parsing_never_panics(text in "\\PC*|[0-9.dhms]{0,40}") {
            let _ = parse_duration(&text);
        }
    }
}
