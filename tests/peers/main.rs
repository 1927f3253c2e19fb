//! Interoperability tests with real servers, clients and tools: NSD, Knot, BIND, resolvers, nginx, media
//! servers, Prometheus, a browser and others.
//!
//! A plain `cargo test` does not build this target; `./check peers --install` installs its dependencies and
//! runs it. A test whose dependency is missing is skipped with a message on standard error, or fails if
//! `STEERDNS_REQUIRE_PEERS=1` is set.
#![allow(clippy::unwrap_used, reason = "allowed in tests")]
#![allow(clippy::disallowed_methods, reason = "these tests use real clocks, sockets, files and processes")]

#[path = "../support/mod.rs"]
mod support;

mod acme;
mod acme_update;
mod alerts;
#[cfg(target_os = "linux")]
mod anycast;
mod cargo_install;
mod cdn;
mod chaos;
mod ci_workflows;
#[cfg(target_os = "linux")]
mod consul;
mod cookies;
#[cfg(target_os = "linux")]
mod daemons;
mod dashboard_browser;
mod differential;
mod differential_load;
mod dnssec;
mod dnstap;
#[cfg(target_os = "linux")]
mod dual_stack;
#[cfg(target_os = "linux")]
mod dynamic;
mod encrypted;
mod eviction;
mod failover;
mod faults;
mod fleet;
mod flood;
mod importers;
mod init_checks;
mod key_files;
mod learn;
mod listeners;
#[cfg(target_os = "linux")]
mod load_balancers;
mod media_servers;
mod packaging;
mod probing;
mod prometheus;
mod publish;
mod secondaries;
mod secondaries_chaos;
#[cfg(target_os = "linux")]
mod viewer_failover;
#[cfg(target_os = "linux")]
mod xdp;
mod zonefile_typos;
