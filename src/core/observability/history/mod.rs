//! Records a server's history, and builds incident reports from it.
//!
//! ```text
//! answer counts --> query_shares
//!                        v
//! snapshots --> outages, traffic_shifts, path_incidents --\
//! events, changes, notifications -------------------------> entry: log lines --> server_log: one server's timeline for a period
//!     --> isolation --> report: the merged timelines of a fleet --> incidents, each with its traffic_impact and summary
//!     --> report_text --> document --> Markdown, HTML
//! ```
//!
//! An entry about an outage, a traffic shift or a path holds its complete state. The last entry therefore wins, and a
//! lost or deleted entry does not corrupt the others.
//!
//! Low-priority threads compare the routing state before and after each change, and append the differences to
//! JSON Lines files.
//!
//! The server records a heartbeat every 10 seconds, which lets a report detect gaps caused by crashes, stalls
//! and clock changes. Fleet members exchange history only when a report is requested. Each nameserver
//! measures durations with its own clock. If several nameservers timed the same event, the report shows the
//! longest duration.
//!
//! Answers are counted by service and by the cluster that they contain, not by the cluster that the client
//! prefers. The history thread therefore learns each cluster's share of queries while the cluster serves its
//! own clients, as a moving average over about five minutes, and retains that share while the clients are
//! elsewhere. A cluster's queries are divided among its clients by address space, and equally between A and
//! AAAA. This adds no work to the query path.

pub mod activity;
pub mod document;
pub mod entry;
mod incidents;
pub mod isolation;
pub mod outages;
pub mod path_incidents;
pub mod period;
mod query_shares;
pub mod report;
pub mod report_text;
mod sampled_clients;
pub mod server_log;
pub mod summary;
pub mod traffic_impact;
pub mod traffic_shifts;
