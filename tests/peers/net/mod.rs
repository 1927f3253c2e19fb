//! Tests of anycast, load balancers, floods and XDP.

#[cfg(target_os = "linux")]
mod anycast;
mod flood;
#[cfg(target_os = "linux")]
mod load_balancers;
#[cfg(target_os = "linux")]
mod xdp;
