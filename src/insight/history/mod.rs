//! The history of a server, and the report that is made of it.
//!
//! ```text
//! Snapshots --> outages, moves --\
//! events, changes, notifications --> entry: lines of the log --> testimony: what one server's log says of a period
//!                                       story: the testimonies of a fleet as one --> tables --> document --> Markdown, a page
//! ```
//!
//! An entry about an outage or a move has its whole state, so the last one counts, and one that is lost or deleted falsifies no other.

pub mod document;
pub mod entry;
pub mod moves;
pub mod outages;
pub mod period;
pub mod story;
pub mod tables;
pub mod testimony;
