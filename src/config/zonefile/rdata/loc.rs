//! Parses and validates LOC records, which give the geographic location of a name (RFC 1876).

use crate::zonefile::lexer::ZoneSyntaxError;
use crate::zonefile::rdata::fields::RdataCursor;

/// The length of LOC RDATA in bytes (RFC 1876 §2).
pub(super) const LOC_RDATA_LEN: usize = 16;

/// The wire value of the equator and the prime meridian (RFC 1876 §2).
const ZERO_DEGREES: u32 = 1 << 31;
/// The offset added to an altitude, in centimeters (RFC 1876 §2).
const ALTITUDE_ZERO_CM: i64 = 10_000_000;
/// The largest size or precision that the wire format can represent: 9e9 centimeters.
const SIZE_CM_MAX: i64 = 9_000_000_000;

/// Parses `d1 [m1 [s1]] N|S d2 [m2 [s2]] E|W alt [size [horizontal [vertical
/// precision]]]` (RFC 1876 §3), and appends it to `out`.
pub(super) fn parse_loc(fields: &mut RdataCursor<'_>, out: &mut Vec<u8>) -> Result<(), ZoneSyntaxError> {
    let latitude = parse_angle(fields, "latitude", 90, ["N", "S"])?;
    let longitude = parse_angle(fields, "longitude", 180, ["E", "W"])?;
    let altitude_cm = parse_meters_as_cm(fields, "altitude")?;
    let altitude = u32::try_from(altitude_cm + ALTITUDE_ZERO_CM)
        .map_err(|_| fields.error_at_last_token("invalid altitude `%`: expected -100000m to 42849672.95m"))?;
    let mut sizes = [0x12, 0x16, 0x13]; // 1 m, 10 km and 10 m: the defaults of RFC 1876 §3
    for (size, field_name) in sizes.iter_mut().zip(["size", "horizontal precision", "vertical precision"]) {
        if fields.peek().is_none() {
            break;
        }
        let cm = parse_meters_as_cm(fields, field_name)?;
        *size = encode_size(cm).ok_or_else(|| {
            fields.error_at_last_token(&format!("invalid {field_name} `%`: expected 0m to 90000000m"))
        })?;
    }
    out.extend([0, sizes[0], sizes[1], sizes[2]]);
    out.extend(latitude.to_be_bytes());
    out.extend(longitude.to_be_bytes());
    out.extend(altitude.to_be_bytes());
    Ok(())
}

/// Returns whether `wire` is valid LOC RDATA (RFC 1876 §2). Versions other than 0 may have any contents.
pub(super) fn is_valid_loc(wire: &[u8]) -> bool {
    let is_valid_size = |byte: u8| byte >> 4 <= 9 && byte & 15 <= 9;
    match wire.first() {
        Some(0) => wire.len() == LOC_RDATA_LEN && wire[1..4].iter().all(|&byte| is_valid_size(byte)),
        Some(_) => true,
        None => false,
    }
}

/// Parses a LOC record's latitude or longitude: degrees up to `degrees_max`, optional minutes and seconds,
/// and one of `hemispheres` (the positive one first). Returns the wire value: thousandths of an arc second,
/// offset by `ZERO_DEGREES`.
fn parse_angle(
    fields: &mut RdataCursor<'_>,
    field_name: &str,
    degrees_max: u32,
    hemispheres: [&str; 2],
) -> Result<u32, ZoneSyntaxError> {
    let [positive, negative] = hemispheres;
    let mut ms = fields.parse_number(&format!("{field_name} degrees"), degrees_max)? * 3_600_000;
    for step in 0..3 {
        let token = fields.require_text(&format!("`{positive}` or `{negative}` after the {field_name}"))?;
        if token.eq_ignore_ascii_case(positive) || token.eq_ignore_ascii_case(negative) {
            if ms > degrees_max * 3_600_000 {
                return Err(
                    fields.error_at_last_token(&format!("{field_name} exceeds {degrees_max} degrees"))
                );
            }
            return Ok(if token.eq_ignore_ascii_case(positive) {
                ZERO_DEGREES + ms
            } else {
                ZERO_DEGREES - ms
            });
        }
        let part = match step {
            0 => parse_fixed_point(token, 0).filter(|&minutes| minutes < 60).map(|minutes| minutes * 60_000),
            1 => parse_fixed_point(token, 3).filter(|&ms| ms < 60_000),
            _ => None,
        };
        let expected = match step {
            0 => format!("expected minutes (0 to 59), `{positive}` or `{negative}`, found `%`"),
            1 => format!("expected seconds (0 to 59.999), `{positive}` or `{negative}`, found `%`"),
            _ => format!("expected `{positive}` or `{negative}`, found `%`"),
        };
        ms += part
            .and_then(|part| u32::try_from(part).ok())
            .ok_or_else(|| fields.error_at_last_token(&expected))?;
    }
    Err(fields.error_at_last_token(&format!("expected `{positive}` or `{negative}`, found `%`")))
}

/// Parses meters with up to two decimal places and an optional `m` suffix. Returns centimeters.
fn parse_meters_as_cm(fields: &mut RdataCursor<'_>, field_name: &str) -> Result<i64, ZoneSyntaxError> {
    let token = fields.require_text(field_name)?;
    let number = token.strip_suffix(['m', 'M']).unwrap_or(token);
    let (sign, digits) = match number.strip_prefix('-') {
        Some(digits) => (-1, digits),
        None => (1, number),
    };
    parse_fixed_point(digits, 2).map(|cm| sign * cm).ok_or_else(|| {
        fields.error_at_last_token(&format!("invalid {field_name} `%`: expected meters, such as `12.50m`"))
    })
}

/// Parses a decimal number scaled by 10 to the power of `places`: `12.5` with 2 places is 1250. Returns
/// `None` if the number is malformed, has more places, or is too large.
fn parse_fixed_point(text: &str, places: usize) -> Option<i64> {
    const DIGITS_MAX: usize = 10;
    let (integer, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let fits = !integer.is_empty() && integer.len() <= DIGITS_MAX && fraction.len() <= places;
    if !fits || !is_number(integer) || !is_number(fraction) || (places == 0 && text.contains('.')) {
        return None;
    }
    format!("{integer}{fraction:0<places$}").parse().ok()
}

/// Encodes a LOC record's size or precision, given in centimeters, as a one-digit mantissa and a power of ten
/// (RFC 1876 §2), rounding down. Returns `None` if it is out of range.
fn encode_size(cm: i64) -> Option<u8> {
    if !(0..=SIZE_CM_MAX).contains(&cm) {
        return None;
    }
    let mut digit = cm;
    let mut exponent = 0;
    while digit > 9 {
        digit /= 10;
        exponent += 1;
    }
    u8::try_from(digit << 4 | exponent).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_one_digit_and_a_power_of_ten() {
        assert_eq!(encode_size(0), Some(0x00));
        assert_eq!(encode_size(100), Some(0x12));
        assert_eq!(encode_size(1_000_000), Some(0x16));
        assert_eq!(encode_size(2599), Some(0x23));
        assert_eq!(encode_size(9_000_000_000), Some(0x99));
        assert_eq!(encode_size(9_000_000_001), None);
        assert_eq!(encode_size(-1), None);
    }

    #[test]
    fn fixed_point_numbers_are_scaled_and_validated() {
        assert_eq!(parse_fixed_point("12.5", 2), Some(1250));
        assert_eq!(parse_fixed_point("12", 3), Some(12_000));
        assert_eq!(parse_fixed_point("12.505", 2), None);
        assert_eq!(parse_fixed_point(".5", 2), None);
        assert_eq!(parse_fixed_point("12.", 0), None);
    }
}
