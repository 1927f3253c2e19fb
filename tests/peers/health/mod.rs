//! Tests of probes and failure detection.

mod chaos;
#[cfg(target_os = "linux")]
mod check_table;
mod failover;
mod faults;
mod listeners;
pub(crate) mod probing;
