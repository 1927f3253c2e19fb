//! Parses time values in zone files: seconds, or numbers with BIND-style units (`1h30m`, `2w`).

/// The maximum TTL (RFC 2181 §8).
pub(super) const TTL_SECS_MAX: u32 = 0x7fff_ffff;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParseTtlError {
    /// The digits are missing, or a unit is not one of `w d h m s`.
    Malformed,
    /// The value exceeds 2^32 - 1 seconds.
    Overflow,
}

/// Parses a time value into seconds: a plain number, or a sequence of numbers with the case-insensitive units
/// `w d h m s`.
///
/// A trailing number without a unit counts as seconds, as in BIND.
pub fn parse_seconds(text: &str) -> Result<u32, ParseTtlError> {
    let mut sum: u64 = 0;
    let mut number: Option<u64> = None;
    for byte in text.bytes() {
        let unit = match byte.to_ascii_lowercase() {
            digit @ b'0'..=b'9' => {
                let next = number.unwrap_or(0).saturating_mul(10).saturating_add(u64::from(digit - b'0'));
                number = Some(next);
                continue;
            }
            b's' => 1,
            b'm' => 60,
            b'h' => 3600,
            b'd' => 86_400,
            b'w' => 604_800,
            _ => return Err(ParseTtlError::Malformed),
        };
        sum = sum.saturating_add(number.take().ok_or(ParseTtlError::Malformed)?.saturating_mul(unit));
    }
    match number {
        None if text.is_empty() => return Err(ParseTtlError::Malformed),
        None => {}
        Some(number) => sum = sum.saturating_add(number),
    }
    u32::try_from(sum).map_err(|_| ParseTtlError::Overflow)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_add_up() {
        assert_eq!(parse_seconds("0"), Ok(0));
        assert_eq!(parse_seconds("3600"), Ok(3600));
        assert_eq!(parse_seconds("1h30m"), Ok(5400));
        assert_eq!(parse_seconds("2W1d"), Ok(15 * 86_400));
        assert_eq!(parse_seconds("1m1"), Ok(61));
        assert_eq!(parse_seconds("4294967295"), Ok(u32::MAX));
    }

    #[test]
    fn invalid_time_values_are_rejected() {
        for bad in ["", "h", "1hh", "1x", "-1", "1.5h", "+1"] {
            assert_eq!(parse_seconds(bad), Err(ParseTtlError::Malformed), "{bad}");
        }
        for large in ["4294967296", "9999999999w", "99999999999999999999999999s"] {
            assert_eq!(parse_seconds(large), Err(ParseTtlError::Overflow), "{large}");
        }
    }
}
