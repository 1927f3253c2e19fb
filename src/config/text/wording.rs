//! Helpers for messages: spelling suggestions, lists, escaping of values, and key validation.

use std::borrow::Cow;
use std::ops::Range;
use std::path::Path;

use super::confusables::ConfusableChar;
use steerdns_core::base::redact::find_userinfo;

/// The maximum length of an input or candidate for spelling suggestions, in characters.
const SUGGESTION_CHARS_MAX: usize = 64;
/// A shorter input is the start of too many names to be completed.
const COMPLETION_CHARS_MIN: usize = 3;
/// A value in a message is truncated after this many characters.
const DISPLAY_CHARS_MAX: usize = 60;
/// The same for a path, which may consist of the state directory, a commit ID and the longest zone name.
const PATH_CHARS_MAX: usize = 400;
/// The maximum length of a key, because keys are also used as DNS labels (RFC 1035 §2.3.4).
const KEY_BYTES_MAX: usize = 63;

/// Returns the shortest candidate that `input` abbreviates, or else the most similar one by edit distance, or
/// `None` if none is close.
pub fn closest_match<'a>(input: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let input_chars = input.chars().count();
    if input_chars > SUGGESTION_CHARS_MAX {
        return None;
    }
    let input = input.to_lowercase();

    let mut similar = Vec::new();
    for candidate in candidates {
        let candidate_chars = candidate.chars().count();
        if candidate_chars > SUGGESTION_CHARS_MAX {
            continue;
        }
        let lowercase = candidate.to_lowercase();
        let is_completion = is_abbreviation(&input, &lowercase);
        let distance = strsim::damerau_levenshtein(&input, &lowercase);
        // Allow a third of the characters to differ, so that `fra2` matches `fra-2` but `sin` does not match
        // `bkk`.
        let allowed = (input_chars.max(candidate_chars) / 3).max(1);
        if is_completion || distance <= allowed {
            similar.push(((!is_completion, distance), candidate));
        }
    }
    similar.into_iter().min_by_key(|(rank, _)| *rank).map(|(_, candidate)| candidate)
}

/// Returns whether `name` starts with `input`, as a whole or in each part: `sin-1` abbreviates `singapore-1`.
fn is_abbreviation(input: &str, name: &str) -> bool {
    fn is_start(input: &str, name: &str) -> bool {
        input == name || input.chars().count() >= COMPLETION_CHARS_MIN && name.starts_with(input)
    }
    let input_parts: Vec<&str> = input.split(['-', '/']).collect();
    let name_parts: Vec<&str> = name.split(['-', '/']).collect();
    is_start(input, name)
        || input_parts.len() == name_parts.len()
            && input_parts.into_iter().zip(name_parts).all(|(input, name)| is_start(input, name))
}

/// Formats a value for a message: truncated, on one line, and with invisible characters shown as code points.
/// The credentials of a URL are redacted first, because a truncated URL no longer shows where they end.
pub fn format_value(text: &str) -> String {
    format_truncated(text, DISPLAY_CHARS_MAX)
}

/// Like [`format_value`], but long enough for the name of a file in a Git working copy.
pub fn format_file_path(path: impl AsRef<Path>) -> String {
    format_truncated(&path.as_ref().to_string_lossy(), PATH_CHARS_MAX)
}

fn format_truncated(text: &str, max_chars: usize) -> String {
    let mut out = String::new();
    for (index, character) in redact_value_credentials(text).chars().enumerate() {
        if index == max_chars {
            out.push('…');
            break;
        }
        match character {
            '`' => out.push('\''),
            control if control.is_control() => out.extend(control.escape_default()),
            invisible if ConfusableChar::classify(invisible).is_some_and(ConfusableChar::is_invisible) => {
                out += &format!("<invisible U+{:04X}>", u32::from(invisible));
            }
            plain => out.push(plain),
        }
    }
    out
}

/// Replaces the credentials and the query string in `value`, a configuration value that may be a path or URL,
/// with an ellipsis each, because they may contain secrets.
pub(crate) fn redact_url_secrets(value: &str) -> Cow<'_, str> {
    // Redact the credentials first, because a password may contain `?`.
    let text = redact_value_credentials(value);
    match text.find('?') {
        Some(offset) => format!("{}?…", &text[..offset]).into(),
        None => text,
    }
}

/// Replaces the credentials in each value that `message` quotes in backticks with an ellipsis. The backticks
/// show where a value ends, so this also finds a password that contains spaces.
pub(crate) fn redact_quoted_credentials(message: &str) -> String {
    let parts = message.split('`').enumerate();
    let parts: Vec<Cow<'_, str>> = parts
        .map(|(index, part)| if index % 2 == 1 { redact_value_credentials(part) } else { part.into() })
        .collect();
    parts.join("`")
}

/// Replaces the user name and password of a URL, or the password in `user:password@host`, with an ellipsis.
/// `value` is one complete configuration value.
fn redact_value_credentials(value: &str) -> Cow<'_, str> {
    match find_value_credentials(value) {
        Some(range) => format!("{}…{}", &value[..range.start], &value[range.end..]).into(),
        None => value.into(),
    }
}

/// Returns the byte range of the credentials in a configuration value: the user name and password of a URL,
/// or the password in `user:password@host`.
pub(crate) fn find_value_credentials(value: &str) -> Option<Range<usize>> {
    if value.contains("://") {
        return find_userinfo(value.as_bytes());
    }
    let (user, password) = value[..value.rfind('@')?].split_once(':')?;
    let start = user.len() + 1;
    // Sentences and records have spaces before or directly after the colon. A directory may precede the user.
    let name = user.rsplit_once('/').map_or(user, |(_, name)| name);
    let is_prose = password.contains(char::is_whitespace)
        && (name.contains(char::is_whitespace) || password.starts_with(char::is_whitespace));
    let is_password = !user.ends_with("mailto") && !is_prose;
    is_password.then_some(start..start + password.len())
}

/// Returns why `key`, a name defined in the configuration, is not a single DNS label of letters, digits and
/// hyphens (RFC 1123 §2.1), such as `is empty`. Returns `None` if it is valid.
pub fn invalid_key_reason(key: &str) -> Option<&'static str> {
    let is_ldh = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    match key {
        "" => Some("is empty"),
        long if long.len() > KEY_BYTES_MAX => Some("is longer than 63 bytes"),
        key if !key.bytes().all(is_ldh) => Some("contains characters other than letters, digits and hyphens"),
        key if key.starts_with('-') || key.ends_with('-') => Some("starts or ends with a hyphen"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typo_matches_the_intended_name() {
        assert_eq!(closest_match("fra2", ["sin", "fra-2", "bkk"]), Some("fra-2"));
        assert_eq!(closest_match("up_tresh", ["fall", "up_thresh"]), Some("up_thresh"));
        assert_eq!(closest_match("itnerval", ["timeout", "interval"]), Some("interval"));
        assert_eq!(closest_match("GET", ["get"]), Some("get"));
        assert_eq!(closest_match("sin", ["bkk", "fra"]), None);
        assert_eq!(closest_match(&"a".repeat(1_000_000), ["a"]), None);
    }

    #[test]
    fn name_that_starts_with_the_input_is_preferred_to_a_similar_spelling() {
        assert_eq!(closest_match("sin", ["sgn", "singapore/node-1", "singapore"]), Some("singapore"));
        assert_eq!(closest_match("sin-1", ["sgn-1", "singapore-2", "singapore-1"]), Some("singapore-1"));
        assert_eq!(closest_match("SIN", ["singapore", "sin"]), Some("sin"));
        assert_eq!(closest_match("sng", ["singapore", "sgn"]), Some("sgn"));
        assert_eq!(closest_match("s", ["singapore"]), None);
    }

    #[test]
    fn formatted_value_is_one_short_line() {
        assert_eq!(format_value("a\nb`c\u{1b}"), "a\\nb'c\\u{1b}");
        assert_eq!(format_value(&"é".repeat(100)).chars().count(), 61);
    }

    #[test]
    fn passwords_in_quoted_values_are_redacted_but_prose_is_not() {
        for (value, expected) in [
            ("ana:pass word@host", "ana:…@host"),
            ("https://ana:pass word@host/a.mmdb", "https://…@host/a.mmdb"),
            ("/my files/https:/ana:pass word@host/a.mmdb", "/my files/https:…@host/a.mmdb"),
            ("contact: ops@example.com", "contact: ops@example.com"),
            ("www AAAA 2001:db8::1 ; ops@example.com", "www AAAA 2001:db8::1 ; ops@example.com"),
        ] {
            let message = format!("cannot read `{value}`:ask ops@example.com");
            assert_eq!(redact_quoted_credentials(&message), message.replace(value, expected));
        }
    }

    #[test]
    fn a_key_is_one_ldh_label() {
        assert_eq!(invalid_key_reason("sin-1"), None);
        for bad in ["", "a_b", "-a", "a-", "a.b", "größe", &"a".repeat(64)] {
            assert!(invalid_key_reason(bad).is_some(), "{bad}");
        }
    }
}
