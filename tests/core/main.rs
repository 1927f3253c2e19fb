//! Tests of the core, in virtual time and without sockets or processes.
//!
//! `cargo test --test core conformance::rfc4592` runs a subset. Tests that use sockets or the binary are in
//! `program`; tests against third-party servers are in `peers`.
#![allow(clippy::unwrap_used, reason = "allowed in tests")]
#![allow(
    clippy::disallowed_methods,
    reason = "virtual time needs a starting instant, and tests read fixture files"
)]

#[path = "../../benches/probe_simulation/simulation.rs"]
mod probing;
#[path = "../support/mod.rs"]
mod support;

mod alert_cache;
mod alert_conditions;
mod alert_flapping;
mod alert_isolation;
mod alert_outage_text;
mod alert_properties;
mod alert_rejected;
mod alert_summary;
mod allocations;
mod answer_properties;
mod auth_failures;
mod balance;
mod builtin_geoip;
mod cdn_properties;
mod certificates;
mod cli_reference;
mod conformance;
mod content_steering;
mod diagnostics;
mod dnssec;
mod documentation;
mod drain_progress;
mod drained_removal;
mod drill;
mod dynamic;
mod editions;
mod events;
mod eviction;
mod explain_consistency;
mod failback;
mod family_down;
mod fleet;
mod fleet_signing;
mod fleet_simulation;
mod fuzz_seeds;
mod geo_files;
mod geoip;
mod history;
mod ignored_files;
mod incident_keys;
mod init_inputs;
mod inventory;
mod layering;
mod learn;
mod lint_location;
mod live_prediction;
mod log_targets;
mod lookup_properties;
mod malformed_queries;
mod many_services;
mod master_files;
mod no_effect;
mod node_choice;
mod overload;
mod override_preview;
mod partial_failure_sim;
mod partly_failing;
mod path_quality;
mod prediction;
mod probe_grid;
mod probe_properties;
mod proxied_udp;
mod quorum;
mod replication;
mod report_figures;
mod rerank;
mod scenarios;
mod scheduled_overrides;
mod secondaries;
mod segment_mismatch;
mod series;
mod shared_tries;
mod short_ttl;
mod spread_answers;
mod starting_nodes;
mod static_answers;
mod wrong_file_kinds;
mod xdp_frames;
mod zonefile_typos;
