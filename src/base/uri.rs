//! Percent-encoding of request targets.

use percent_encoding::{AsciiSet, CONTROLS, percent_encode};

/// The ASCII characters that a request line cannot hold in both path and query. Non-ASCII bytes are always encoded.
const FORBIDDEN: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`');

/// Percent-encodes spaces, non-ASCII bytes and the like in a path or URL. Existing escapes, delimiters and dot segments stay as they are.
pub fn encode(target: impl AsRef<[u8]>) -> String {
    percent_encode(target.as_ref(), FORBIDDEN).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_request_line_cannot_hold_is_encoded() {
        assert_eq!(encode("/高清 1.m3u8?a=b c"), "/%E9%AB%98%E6%B8%85%201.m3u8?a=b%20c");
        assert_eq!(encode(b"/caf\xe9"), "/caf%E9");
        assert_eq!(encode("//a/../%20/${KEY}?a=[1]&b='+'"), "//a/../%20/${KEY}?a=[1]&b='+'");
    }
}
