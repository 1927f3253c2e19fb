//! Parses `publish` of `rtmp`, `rtmps` and `srt` checks.

use crate::document::ConfigValue;

/// Maximum length of `publish`, in bytes.
const PUBLISH_BYTES_MAX: usize = 400;

/// Parses `publish`: the name prefix of the test streams, with an optional query string.
pub(super) fn parse_publish_name(value: &ConfigValue<'_>) -> Option<String> {
    let text = value.parse_non_empty_string()?;
    let name = text.split('?').next().unwrap_or_default();
    let expected = if name.is_empty() || name.contains("://") || text.contains(char::is_whitespace) {
        "a stream name without a scheme, host or spaces"
    } else if text.len() > PUBLISH_BYTES_MAX {
        "at most 400 bytes long"
    } else {
        return Some(text.into());
    };
    value.report(
        value.invalid_value_error(expected).with_hint("for example, `\"probe\"` or `\"probe?key=${KEY}\"`"),
    );
    None
}
