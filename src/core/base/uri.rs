//! Percent-encoding of request targets.

use percent_encoding::{AsciiSet, CONTROLS, percent_encode};

/// ASCII characters that are not allowed in the path or query of a request line. Non-ASCII bytes are always
/// encoded.
const FORBIDDEN: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`');

/// Percent-encodes spaces, non-ASCII bytes and similar characters in a path or URL. Existing escapes,
/// delimiters and dot segments are left unchanged.
pub fn encode_target(target: impl AsRef<[u8]>) -> String {
    percent_encode(target.as_ref(), FORBIDDEN).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_only_characters_invalid_in_a_request_line() {
        assert_eq!(encode_target("/高清 1.m3u8?a=b c"), "/%E9%AB%98%E6%B8%85%201.m3u8?a=b%20c");
        assert_eq!(encode_target(b"/caf\xe9"), "/caf%E9");
        assert_eq!(encode_target("//a/../%20/${KEY}?a=[1]&b='+'"), "//a/../%20/${KEY}?a=[1]&b='+'");
    }
}
