//! Tests of the core, in virtual time and without sockets or processes.
//!
//! `cargo test --test core conformance::rfc4592` runs a subset. Tests that use sockets or the binary are in
//! `program`; tests against third-party servers are in `peers`.
#![allow(clippy::unwrap_used, reason = "allowed in tests")]

#[path = "../../benches/probe_simulation/simulation.rs"]
mod probing;
#[path = "../support/mod.rs"]
mod support;

mod alerts;
mod config;
mod dns;
mod dynamic;
mod fleet;
mod geo;
mod health;
mod maintenance;
mod observability;
mod repository;
mod steering;
