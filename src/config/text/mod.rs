//! Value parsers and message formatting helpers shared by several file formats.

pub mod archives;
pub(crate) mod confusables;
pub mod duration;
pub mod geo_codes;
pub mod idn;
pub mod lines;
pub mod networks;
pub mod values;
pub mod wording;
