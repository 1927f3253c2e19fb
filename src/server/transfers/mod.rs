//! Keeps secondary nameservers up to date: zone versions, NOTIFY and serial checks.

pub(crate) mod secondary_monitor;
pub(crate) mod zone_export;
