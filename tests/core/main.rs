//! Tests of the core without sockets and processes, in virtual time.
//!
//! `cargo test --test core conformance::rfc4592` runs a part. Tests with sockets or the program are in `program`, those with other
//! people's servers in `peers`.
#![allow(clippy::unwrap_used, reason = "a test may")]
#![allow(clippy::disallowed_methods, reason = "virtual time begins somewhere, and files of tests are read")]

#[path = "../../examples/probe_simulation/world.rs"]
mod probing;
#[path = "../support/mod.rs"]
mod support;

mod account;
mod agreement;
mod alert_doubted;
mod alert_flapping;
mod alert_laws;
mod alert_rejected;
mod alert_standing;
mod allocations;
mod auth_failures;
mod balance;
mod bending;
mod builtin_geoip;
mod certificates;
mod conformance;
mod dnssec;
mod documentation;
mod downloads;
mod drill;
mod dynamic;
mod failback;
mod family_down;
mod fleet;
mod foreseen;
mod frames;
mod fuzz_seeds;
mod geoip;
mod half_failures;
mod history;
mod laws;
mod layering;
mod learn;
mod log_targets;
mod lookup_law;
mod master_files;
mod misplaced;
mod mistakes;
mod mutations;
mod no_effect;
mod outside_laws;
mod partly_failing;
mod pathways;
mod probe_laws;
mod replication;
mod scenarios;
mod scheduled;
mod secondaries;
mod static_answers;
mod strays;
mod typed_zones;
mod votes;
mod ways;
