//! Handles the nonstandard syntax that Windows DNS Server writes into zone files.

use super::lexer::{ZoneSyntaxError, ZoneToken};
use super::record_header::is_class_name;

/// The prefixes of the time at which a client last refreshed its record, in zone files and in the output of
/// `dnscmd /zoneprint`.
const TIMESTAMP_PREFIXES: [&str; 2] = ["[AGE:", "[AGING:"];
/// The record types that make Windows DNS Server query NetBIOS for names that are not in the zone.
const WINS_TYPES: [&str; 3] = ["WINS", "WINSR", "WINS-R"];

/// Returns the index of the first token after the TTL and class, if it is unquoted. `header_start` is the
/// index after the owner.
fn skip_ttl_and_class(text: &str, tokens: &[ZoneToken], header_start: usize) -> Option<usize> {
    let is_ttl_or_class =
        |token: &str| token.starts_with(|first: char| first.is_ascii_digit()) || is_class_name(token);
    (header_start..tokens.len())
        .find(|index| !is_ttl_or_class(tokens[*index].raw_text(text)))
        .filter(|index| tokens[*index].is_unquoted())
}

/// Removes an aging timestamp such as `[AGE:3687212]` from `tokens`, and returns a note about it.
/// `header_start` is the index after the owner.
pub(super) fn strip_timestamp(
    text: &str,
    tokens: &mut Vec<ZoneToken>,
    header_start: usize,
) -> Option<ZoneSyntaxError> {
    let index = skip_ttl_and_class(text, tokens, header_start).filter(|index| index + 1 < tokens.len())?;
    let token = tokens[index].raw_text(text).strip_suffix(']')?;
    let (front, _) = token.split_at(token.find(':')? + 1);
    TIMESTAMP_PREFIXES.iter().find(|stamp| stamp.eq_ignore_ascii_case(front))?;
    let note = ZoneSyntaxError::new(
        tokens.remove(index).range(),
        "ignoring Windows DNS timestamp; record aging is not supported",
    );
    Some(note.with_hint("remove the timestamp; BIND, NSD and Knot reject it"))
}

/// Returns a warning for a WINS record, which is skipped. `header_start` is the index after the owner.
pub(super) fn detect_wins_record(
    text: &str,
    tokens: &[ZoneToken],
    header_start: usize,
) -> Option<ZoneSyntaxError> {
    let token = tokens[skip_ttl_and_class(text, tokens, header_start)?];
    let keyword = WINS_TYPES.iter().find(|keyword| keyword.eq_ignore_ascii_case(token.raw_text(text)))?;
    let message = format!("ignoring `{keyword}` record; NetBIOS name lookups are not supported");
    Some(
        ZoneSyntaxError::new(token.range(), message)
            .with_hint("remove this record, and add records for any hosts that are registered only in WINS"),
    )
}
