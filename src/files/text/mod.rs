//! Values and words that files of several kinds have in common: from text to types, and into messages.

pub mod codes;
pub mod duration;
pub mod idn;
pub mod lines;
pub(super) mod lookalikes;
pub mod networks;
pub mod packed;
pub mod values;
pub mod words;
