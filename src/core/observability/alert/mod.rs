//! Alerting: detects current problems and decides when to notify receivers. This module does no I/O. Times
//! are passed as arguments, mostly as Unix time.
//!
//! Alerts are derived from state, not from events, so a reload or restart neither loses nor repeats one.
//!
//! ```text
//! Snapshot, failed reload, databases --> condition --> manager --> notification --> delivery --> text
//!                                                         \--> active --> Alertmanager, /status, /metrics
//! ```

pub mod active;
pub mod condition;
pub mod delivery;
pub mod display_state;
pub(super) mod legacy;
pub mod manager;
pub mod notification;
pub mod subject;
pub mod summary;
pub mod text;
pub mod timing;
