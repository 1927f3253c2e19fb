//! Alerts: what is wrong now, and when to notify receivers. Pure: times are arguments, most
//! of them as durations since 1970 (UTC).
//!
//! ```text
//! Snapshot, refused reload, databases --standing, term--> Conditions --Desk::see-->  Desk  --Desk::tick--> Notifications
//!    (state, not events: a reload or restart neither loses nor repeats an alert)  \--firing--> Alertmanager, /status, /metrics
//! ```

pub mod account;
mod blind;
pub mod clock;
pub mod condition;
pub mod current;
pub mod desk;
mod doubted;
pub mod file_faults;
pub mod flapping;
pub mod followed;
mod held_back;
mod judged;
pub mod lane;
pub mod losses;
pub mod masked;
pub mod message;
mod names;
pub mod notification;
mod overloaded;
mod overridden;
pub mod queue;
pub mod receiver;
pub mod rejected;
pub mod runbook;
pub mod secondaries;
pub mod selection;
pub mod signing;
pub mod standing;
pub mod state;
pub mod template;
pub mod term;
pub mod timing;
pub mod unlocated;
pub mod viewers;
