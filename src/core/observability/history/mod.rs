//! Records a server's history, and builds incident reports from it.
//!
//! ```text
//! snapshots --> outages, traffic_shifts --\
//! events, changes, notifications ---------> entry: log lines --> server_log: one server's timeline for a period
//!     --> report: the merged timelines of a fleet --> report_text --> document --> Markdown, dashboard
//! ```
//!
//! An entry about an outage or a traffic shift holds its complete state. The last entry therefore wins, and a
//! lost or deleted entry does not corrupt the others.

pub mod activity;
pub mod document;
pub mod entry;
pub mod outages;
pub mod period;
pub mod report;
pub mod report_text;
pub mod server_log;
pub mod traffic_shifts;
