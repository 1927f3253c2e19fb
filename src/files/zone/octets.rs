//! Master files are octets, not UTF-8 (RFC 1035 §5.1): old ones have comments and strings in Latin-1.

use std::fmt::Write;
use std::sync::Arc;

use crate::files::issue::{At, Issue, Source};
use crate::files::text::packed::Packing;

/// What begins a text of 16 bit characters, in either order.
const UTF_16_MARKS: [[u8; 2]; 2] = [[0xff, 0xfe], [0xfe, 0xff]];

/// The source of a master file, and a warning where an octet of its data is no UTF-8.
///
/// Such an octet becomes its escape, `\252`; in a comment, the letter of Latin-1.
///
/// # Errors
/// The rest of a sentence that begins with the file's path: `is UTF-16 text: …`.
pub fn master(path: &str, octets: Vec<u8>) -> Result<(Arc<Source>, Option<Issue>), &'static str> {
    if octets.first_chunk().is_some_and(|first| UTF_16_MARKS.contains(first)) {
        return Err("is UTF-16 text: save it as UTF-8");
    }
    if let Some(packing) = Packing::of(&octets) {
        return Err(packing.said());
    }
    let (text, escaped) = match String::from_utf8(octets) {
        Ok(text) => (text, None),
        Err(error) => escaped(error.as_bytes()),
    };
    let source = Arc::new(Source { path: path.into(), text });
    let warning = escaped.map(|at| {
        let escape = at..at + ESCAPE;
        let remedy = format!("save the file as UTF-8, or write `{}`", &source.text[escape.clone()]);
        let at = At { source: source.clone(), span: escape };
        Issue::warning(at, "an octet that is no UTF-8, taken as it stands").remedy(remedy)
    });
    Ok((source, warning))
}

/// How many octets `\252` has.
const ESCAPE: usize = 4;

/// The text of a file that is not all UTF-8, and where its first escape stands.
fn escaped(octets: &[u8]) -> (String, Option<usize>) {
    let (mut text, mut first, mut place) = (String::with_capacity(octets.len()), None, Place::Word);
    for chunk in octets.utf8_chunks() {
        text += chunk.valid();
        place = chunk.valid().bytes().fold(place, Place::behind);
        for octet in chunk.invalid() {
            match place {
                Place::Comment => text.push(char::from(*octet)),
                // The escape that is written below brings a backslash of its own.
                Place::Escaped { .. } => _ = text.pop(),
                Place::Word | Place::Quoted => {}
            }
            if place != Place::Comment {
                first.get_or_insert(text.len());
                write!(text, "\\{octet:03}").expect("a String takes all");
                place = place.behind(*octet);
            }
        }
    }
    (text, first)
}

/// What an octet of a master file stands in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Word,
    Quoted,
    /// Behind a backslash.
    Escaped {
        quoted: bool,
    },
    Comment,
}

impl Place {
    fn behind(self, octet: u8) -> Place {
        match (self, octet) {
            (Place::Escaped { quoted: true }, _) => Place::Quoted,
            (Place::Escaped { quoted: false }, _) => Place::Word,
            (_, b'\n' | b'\r') => Place::Word,
            (Place::Comment, _) => Place::Comment,
            (_, b'\\') => Place::Escaped { quoted: self == Place::Quoted },
            (Place::Word, b'"') => Place::Quoted,
            (Place::Quoted, b'"') => Place::Word,
            (Place::Word, b';') => Place::Comment,
            _ => self,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latin_1_is_read_in_comments_and_escaped_in_data() {
        let read = |octets: &[u8]| {
            let (source, warning) = master("a.zone", octets.to_vec()).unwrap();
            (source.text.clone(), warning.map(|warning| warning.at.unwrap().span))
        };
        assert_eq!(read(b"; M\xfcnchen\na A 1"), ("; München\na A 1".into(), None));
        assert_eq!(read(b"a TXT \"M\xfcnchen; \xe9\""), ("a TXT \"M\\252nchen; \\233\"".into(), Some(8..12)));
        assert_eq!(read(b"a TXT \\\xfc1 ; \"\xfc"), ("a TXT \\2521 ; \"ü".into(), Some(6..10)));
        assert_eq!(read("a TXT é\\\"".as_bytes()), ("a TXT é\\\"".into(), None));
        assert_eq!(
            master("a.zone", b"\xff\xfea\0".to_vec()).unwrap_err(),
            "is UTF-16 text: save it as UTF-8"
        );
    }
}
