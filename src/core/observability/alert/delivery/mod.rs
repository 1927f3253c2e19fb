//! Receivers: which alerts they get, in which order, and under which incident keys.

pub mod filter;
pub mod incident_keys;
pub mod queue;
pub mod receiver;
