//! Tests of dynamic updates.

mod acme;
mod acme_update;
#[cfg(target_os = "linux")]
mod dynamic;
