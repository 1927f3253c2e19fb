//! Value parsers and message formatting helpers shared by several file formats.

pub mod archives;
pub(crate) mod confusables;
pub mod duration;
pub mod file_kind;
pub(crate) mod geo_codes;
pub mod idn;
pub mod lines;
pub(crate) mod networks;
pub(crate) mod values;
pub mod wording;
