//! Interoperability tests with real servers, clients and tools: NSD, Knot, BIND, resolvers, nginx, media
//! servers, Prometheus, a browser and others.
//!
//! A plain `cargo test` does not build this target; `./check peers --install` installs its dependencies and
//! runs it. A test whose dependency is missing is skipped with a message on standard error, or fails if
//! `STEERDNS_REQUIRE_PEERS=1` is set.
#![allow(clippy::unwrap_used, reason = "allowed in tests")]

#[path = "../support/mod.rs"]
mod support;

mod config;
mod daemons;
mod deployment;
mod dns;
mod fleet;
mod health;
mod https;
mod media;
mod net;
mod observability;
mod steering;
mod updates;
