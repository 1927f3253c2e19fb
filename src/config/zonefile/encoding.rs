//! Decodes zone files, which are bytes rather than UTF-8 (RFC 1035 §5.1). Old files have Latin-1 comments and
//! strings.

use std::fmt::Write;
use std::sync::Arc;

use crate::diagnostic::{Diagnostic, SourceFile, SourceSpan};
use crate::text::file_kind::FileKind;

/// A byte that is not valid UTF-8 becomes an escape such as `\252`, with a warning, or the Latin-1 character
/// if it is in a comment.
///
/// Fails for a file of another [kind](FileKind), with a message that follows the file's path.
pub fn decode_zone_file(path: &str, bytes: Vec<u8>) -> Result<(Arc<SourceFile>, Option<Diagnostic>), String> {
    if let Some(kind) = FileKind::detect(&bytes) {
        return Err(kind.error_message());
    }
    let (text, first_escape) = match String::from_utf8(bytes) {
        Ok(text) => (text, None),
        Err(error) => escape_invalid_utf8(error.as_bytes()),
    };
    let source = Arc::new(SourceFile { path: path.into(), text });
    let warning = first_escape.map(|offset| {
        let escape = offset..offset + ESCAPE_LEN;
        let hint =
            format!("save the file as UTF-8, or escape the byte as `{}`", &source.text[escape.clone()]);
        let span = SourceSpan { source: source.clone(), range: escape };
        Diagnostic::warning(span, "invalid UTF-8; the raw byte is used unchanged").with_hint(hint)
    });
    Ok((source, warning))
}

/// The length of an escape such as `\252`.
const ESCAPE_LEN: usize = 4;

/// Each invalid byte becomes a `\DDD` escape, or a Latin-1 character in a comment. Also returns the offset of
/// the first escape.
fn escape_invalid_utf8(bytes: &[u8]) -> (String, Option<usize>) {
    let mut text = String::with_capacity(bytes.len());
    let mut first = None;
    let mut state = LexicalState::Unquoted;
    for chunk in bytes.utf8_chunks() {
        text += chunk.valid();
        state = chunk.valid().bytes().fold(state, LexicalState::advance);
        for byte in chunk.invalid() {
            match state {
                LexicalState::Comment => text.push(char::from(*byte)),
                // The escape written below has its own backslash.
                LexicalState::Escaped { .. } => _ = text.pop(),
                LexicalState::Unquoted | LexicalState::Quoted => {}
            }
            if state != LexicalState::Comment {
                first.get_or_insert(text.len());
                write!(text, "\\{byte:03}").expect("writing to a String cannot fail");
                state = state.advance(*byte);
            }
        }
    }
    (text, first)
}

/// The lexical context of a byte in a zone file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LexicalState {
    Unquoted,
    Quoted,
    /// After a backslash.
    Escaped {
        quoted: bool,
    },
    Comment,
}

impl LexicalState {
    fn advance(self, byte: u8) -> LexicalState {
        match (self, byte) {
            (LexicalState::Escaped { quoted: true }, _) => LexicalState::Quoted,
            (LexicalState::Escaped { quoted: false }, _) => LexicalState::Unquoted,
            (_, b'\n' | b'\r') => LexicalState::Unquoted,
            (LexicalState::Comment, _) => LexicalState::Comment,
            (_, b'\\') => LexicalState::Escaped { quoted: self == LexicalState::Quoted },
            (LexicalState::Unquoted, b'"') => LexicalState::Quoted,
            (LexicalState::Quoted, b'"') => LexicalState::Unquoted,
            (LexicalState::Unquoted, b';') => LexicalState::Comment,
            _ => self,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latin_1_is_read_in_comments_and_escaped_in_data() {
        let read = |bytes: &[u8]| {
            let (source, warning) = decode_zone_file("a.zone", bytes.to_vec()).unwrap();
            (source.text.clone(), warning.map(|warning| warning.span.unwrap().range))
        };
        assert_eq!(read(b"; M\xfcnchen\na A 1"), ("; München\na A 1".into(), None));
        assert_eq!(read(b"a TXT \"M\xfcnchen; \xe9\""), ("a TXT \"M\\252nchen; \\233\"".into(), Some(8..12)));
        assert_eq!(read(b"a TXT \\\xfc1 ; \"\xfc"), ("a TXT \\2521 ; \"ü".into(), Some(6..10)));
        assert_eq!(read("a TXT é\\\"".as_bytes()), ("a TXT é\\\"".into(), None));
        assert_eq!(
            decode_zone_file("a.zone", b"\xff\xfea\0".to_vec()).unwrap_err(),
            "is encoded as UTF-16; save it as UTF-8"
        );
    }
}
