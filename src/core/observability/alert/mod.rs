//! Alerting: detects current problems and decides when to notify receivers. This module does no I/O. Times
//! are passed as arguments, mostly as Unix time.
//!
//! Alerts are derived from state, not from events, so a reload or restart neither loses nor repeats one.
//!
//! ```text
//! Snapshot, failed reload, databases --evaluate, expiry--> conditions --> AlertManager --tick--> notifications
//!                                                                                      \--firing--> Alertmanager, /status, /metrics
//! ```

pub mod active;
pub mod batch;
pub mod clock;
pub mod condition;
pub mod display_state;
pub mod evaluate;
pub mod expiry;
mod failback;
mod failover_targets;
pub mod file_faults;
pub mod filter;
pub mod flapping;
pub mod git_sync;
pub mod incident_keys;
pub mod inventory;
pub(crate) mod isolation;
pub mod large_removal;
pub(super) mod legacy;
mod limited;
pub mod listeners;
pub mod manager;
pub mod masked;
pub mod message;
mod names;
mod node_health;
pub mod notification;
pub mod outage_text;
mod overloaded;
mod overridden;
pub mod queue;
pub mod receiver;
pub mod receiver_failures;
pub mod recovery;
pub mod rejected;
pub mod runbook;
pub mod secondaries;
pub mod segment_mismatch;
pub mod signing;
pub mod slow_path;
pub mod subject;
pub mod summary;
pub mod template;
pub mod timing;
pub mod traffic_share;
pub mod unlocated;
mod unprobeable;
pub mod viewer_impact;
pub mod withdrawal;
