//! Keeps secondary nameservers up to date: zone versions, NOTIFY and serial checks.

pub mod secondary_monitor;
pub mod zone_export;
