//! Tests of CDNs, inventories and learned latency.

mod cdn;
#[cfg(target_os = "linux")]
mod consul;
mod learn;
