//! Tests of probes and failure detection.

mod chaos;
mod check_table;
mod failover;
mod faults;
mod listeners;
pub(crate) mod probing;
