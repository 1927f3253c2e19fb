//! The core of steerdns: the DNS protocol, health state, steering, and query answering.
//!
//! This crate performs no I/O and reads no clock. Time, bytes and randomness are arguments, so tests can run
//! it in virtual time. It is internal to steerdns and has no stable API.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

// Every other crate depends on this one, so the build stops here.
#[cfg(not(target_os = "linux"))]
compile_error!("steerdns needs Linux");

pub mod authority;
pub mod base;
pub mod dns;
pub mod fleet;
pub mod health;
pub mod observability;
pub mod steering;
pub mod topology;
