//! Parses the standard log format, `[time,]address[,cluster],rtt`, with any separator.
//!
//! Most lines of most logs take this path, so it does not allocate for a valid line with a Unix time.

use std::borrow::Cow;

use super::columns::LogField;
use super::time::{LogTime, parse_log_time};
use super::values::{last_word, parse_client_address, parse_rtt};
use super::{LogLineError, LogParseOptions, RttLogSample};

/// Reads from the right, so that any syslog prefix is ignored.
pub(super) fn parse_line<'t>(
    line: &'t str,
    separator: u8,
    options: &LogParseOptions,
) -> Result<RttLogSample<'t>, LogLineError> {
    let split = |text: Option<&'t str>| {
        text.map(|text| split_last_field(text, separator)).ok_or(LogLineError::UnknownFormat)
    };
    let (rest, rtt) = split_last_field(line, separator);
    let (rest, second_last) = split(rest)?;
    // Without a cluster, the second-to-last field is the address.
    let (rest, address_field, address, cluster) = match parse_client_address(last_word(second_last)) {
        Some(address) => (rest, second_last, address, None),
        None => {
            let (rest, field) = split(rest)?;
            let address = parse_client_address(last_word(field)).ok_or(LogLineError::UnknownFormat)?;
            (rest, field, address, Some(second_last))
        }
    };

    // Many messages end with an address and a number, so with spaces, a mismatch means another format.
    let has_spaces = separator == b' ';
    let invalid = |field| match has_spaces {
        true => LogLineError::UnknownFormat,
        false => LogLineError::InvalidValue(field),
    };
    let rtt = parse_rtt(rtt).ok_or(invalid(LogField::Rtt))?;

    let time = match rest {
        // A syslog prefix directly precedes the address.
        Some(_) if last_word(address_field).len() < address_field.len() => LogTime::Absent,
        Some(rest) if has_spaces && cluster.is_some() && rest.ends_with(':') => LogTime::Absent,
        Some(_) if options.columns.is_ignored(LogField::Time) => LogTime::Absent,
        Some(rest) => {
            let field = if has_spaces { rest } else { split_last_field(rest, separator).1 };
            match parse_log_time(field, options.utc_offset_secs) {
                // One of the two addresses is from a forwarding header, or is the server's.
                LogTime::Invalid if !has_spaces && parse_client_address(last_word(field)).is_some() => {
                    return Err(LogLineError::AmbiguousColumn(LogField::Address));
                }
                // The other fields may not be what they seem either.
                LogTime::Invalid | LogTime::Absent => return Err(invalid(LogField::Time)),
                time => time,
            }
        }
        None => LogTime::Absent,
    };

    let cluster =
        if options.columns.is_ignored(LogField::Cluster) { None } else { cluster.map(Cow::Borrowed) };
    Ok(RttLogSample { address, cluster, is_cluster_tentative: false, rtt, time })
}

/// Splits `text` at its last `separator`. Returns the text before it, if there is a separator, and the last
/// field without whitespace and quotes.
fn split_last_field(text: &str, separator: u8) -> (Option<&str>, &str) {
    let (rest, field) = match text.rsplit_once(char::from(separator)) {
        Some((rest, field)) if separator == b' ' => (Some(rest.trim_ascii_end()), field),
        Some((rest, field)) => (Some(rest), field),
        None => (None, text),
    };
    (rest, field.trim().trim_matches('"'))
}
