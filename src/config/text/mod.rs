//! Value parsers and message formatting helpers shared by several file formats.

pub(crate) mod confusables;
pub mod duration;
pub mod file_kind;
pub(crate) mod geo_codes;
pub mod idn;
pub mod lines;
pub(crate) mod networks;
pub mod time;
pub(crate) mod url;
pub(crate) mod values;
pub mod wording;

/// Returns `None` unless `bytes` are valid text without NUL bytes. A byte order mark is dropped, and may select UTF-16.
pub fn decode_strictly(bytes: &[u8]) -> Option<std::borrow::Cow<'_, str>> {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    (!has_errors && !text.contains('\0')).then_some(text)
}
