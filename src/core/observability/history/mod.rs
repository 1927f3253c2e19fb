//! Records a server's history, and builds incident reports from it.
//!
//! ```text
//! answer counts --> query_shares
//!                        v
//! snapshots --> outages, traffic_shifts --\
//! events, changes, notifications ---------> entry: log lines --> server_log: one server's timeline for a period
//!     --> report: the merged timelines of a fleet, with their traffic_impact and summary
//!     --> report_text --> document --> Markdown, HTML
//! ```
//!
//! An entry about an outage or a traffic shift holds its complete state. The last entry therefore wins, and a
//! lost or deleted entry does not corrupt the others.

pub mod activity;
pub mod document;
pub mod entry;
pub mod outages;
pub mod period;
mod query_shares;
pub mod report;
pub mod report_text;
pub mod server_log;
pub mod summary;
pub mod traffic_impact;
pub mod traffic_shifts;
