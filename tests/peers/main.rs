//! steerdns beside real servers, clients and tools: NSD, Knot, BIND, resolvers, nginx, media servers, Prometheus, a browser and others.
//!
//! A plain `cargo test` does not build this target: `./check peers --install` installs what it needs and runs it. What is not installed is
//! skipped with a line on standard error; with `STEERDNS_REQUIRE_PEERS=1` it fails.
#![allow(clippy::unwrap_used, reason = "a test may")]
#![allow(clippy::disallowed_methods, reason = "tests have clocks, sockets, files and programs of their own")]

#[path = "../support/mod.rs"]
mod support;

mod acme;
mod alerts;
mod bad_night;
mod cdn;
mod challenges;
#[cfg(target_os = "linux")]
mod daemons;
mod deaths;
mod differential;
mod differential_load;
mod dnssec;
mod dnstap;
#[cfg(target_os = "linux")]
mod dual_stack;
#[cfg(target_os = "linux")]
mod dynamic;
mod encrypted;
mod faults;
mod fleet;
mod flood;
mod import_peers;
mod installing;
mod interop;
mod key_files;
mod learn;
mod listeners;
mod media_servers;
mod packaging;
mod page_browser;
mod probing;
mod prometheus;
mod pushes;
mod review;
mod secondaries;
mod secondaries_night;
mod starter_checks;
mod typed_zones;
#[cfg(target_os = "linux")]
mod xdp;
