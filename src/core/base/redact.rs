//! Removes the user name and password from URLs (the userinfo of RFC 3986 §3.2.1) in text for people.
//!
//! Every diagnostic, log line and command error passes through this module on its way out, so the code that
//! builds a message does not need to know whether a value is a URL.

use std::borrow::Cow;
use std::ops::Range;

/// Replaces each byte of a secret where the length of the text must not change.
const MASK_BYTE: u8 = b'*';
const SCHEME_SEPARATOR: &[u8] = b"://";

/// Returns `text` with the user name and password of each URL replaced by `…`. Credentials that are already
/// masked with asterisks are left unchanged, so that the columns of a quoted source line stay aligned.
pub fn redact_url_credentials(text: &str) -> Cow<'_, str> {
    let mut redacted = String::new();
    let mut copied_to = 0;
    for range in find_all_userinfo(text.as_bytes()) {
        if text[range.clone()].bytes().any(|byte| byte != MASK_BYTE) {
            redacted.extend([&text[copied_to..range.start], "…"]);
            copied_to = range.end;
        }
    }
    if copied_to == 0 { text.into() } else { (redacted + &text[copied_to..]).into() }
}

/// Returns `bytes` with the user name and password of each URL overwritten by asterisks. The length does not
/// change, so this is safe for encoded messages that contain length prefixes.
pub fn mask_url_credentials(bytes: &[u8]) -> Cow<'_, [u8]> {
    let mut masked = Cow::Borrowed(bytes);
    for range in find_all_userinfo(bytes) {
        masked.to_mut()[range].fill(MASK_BYTE);
    }
    masked
}

/// Returns the byte range of the user name and password in `value`, a single value that may contain a URL.
///
/// People rarely percent-encode a password, so it may contain `/` or `@`. The range therefore extends to the
/// last `@` in the value, even if that hides too much of a URL that has both a port and an `@` in its path.
pub fn find_userinfo(value: &[u8]) -> Option<Range<usize>> {
    let end = value.iter().rposition(|byte| *byte == b'@')?;
    let is_userinfo = |start: &usize| {
        let candidate = &value[*start..end];
        let Some(slash) = candidate.iter().position(|byte| *byte == b'/') else { return true };
        let authority = &candidate[..slash];
        authority.contains(&b'@') || authority.contains(&b':') && !authority.starts_with(b"[")
    };
    let start = value[..end]
        .windows(SCHEME_SEPARATOR.len())
        .enumerate()
        .filter(|(_, window)| *window == SCHEME_SEPARATOR)
        .map(|(offset, _)| offset + SCHEME_SEPARATOR.len())
        .find(is_userinfo)?;
    Some(start..end)
}

/// Returns the byte ranges of the user names and passwords of all URLs in `text`, in order. A URL ends at
/// whitespace, a double quote or a backtick.
fn find_all_userinfo(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut next_start = 0;
    text.split(|byte| byte.is_ascii_whitespace() || b"\"`".contains(byte)).filter_map(move |word| {
        let start = next_start;
        next_start += word.len() + 1;
        find_userinfo(word).map(|range| start + range.start..start + range.end)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_redacted_even_if_the_password_is_not_encoded() {
        for userinfo in ["ana:hunter2", "token", "ana:a/b?c#d", "ana@example.com:p@ss/x", ":ü"] {
            let text = format!("`smtp://{userinfo}@a.example:587` and http://{userinfo}@[::1]/x failed");
            assert_eq!(redact_url_credentials(&text), "`smtp://…@a.example:587` and http://…@[::1]/x failed");
            let masked = text.replace(userinfo, &"*".repeat(userinfo.len()));
            assert_eq!(&*mask_url_credentials(text.as_bytes()), masked.as_bytes());
        }
    }

    #[test]
    fn text_without_credentials_is_unchanged() {
        for text in [
            "http://a.example:8080/x failed; contact ops@example.com",
            "https://a.example/@scope/name",
            "https://[2001:db8::1]:8443/@scope",
            "git@git.example.com:dns/zones.git",
            r#"{"url":"http://a.example:80","to":"ops@example.com"}"#,
            "server = \"smtp://*********@a.example\"",
            "://@",
        ] {
            assert_eq!(redact_url_credentials(text), text);
        }
    }
}
