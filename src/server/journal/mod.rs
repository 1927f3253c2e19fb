//! Commits changes to dynamic records.
//!
//! | module | purpose |
//! | --- | --- |
//! | `committer` | applies changes in order, and batches all queued ones into one disk write |
//! | `store` | the journal and its file |
//! | `audit` | logs and audits changes and rejections |

pub(crate) mod audit;
pub(crate) mod committer;
pub(crate) mod store;
