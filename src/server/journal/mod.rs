//! Commits changes to dynamic records.
//!
//! | module | purpose |
//! | --- | --- |
//! | `committer` | applies changes in order, and batches all queued ones into one disk write |
//! | `store` | the journal and its file |
//! | `audit` | logs and audits changes and rejections |
#![allow(clippy::disallowed_methods)] // I/O layer: reads the clock.

pub(crate) mod audit;
pub(crate) mod committer;
pub(crate) mod store;
