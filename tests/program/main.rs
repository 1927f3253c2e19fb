//! Tests the binary and its transports on loopback, with real sockets on ephemeral ports and mock servers
//! that inject faults.
#![allow(clippy::unwrap_used, reason = "allowed in tests")]

#[path = "../support/mod.rs"]
mod support;

mod abuse;
mod cli_basics;
mod compat;
mod content_steering;
mod dashboard;
mod dashboard_actions;
mod dashboard_graphs;
mod demo;
mod diff;
mod encrypted;
mod event_planning;
mod expectations;
mod fleet;
mod fleet_procedures;
mod geofeeds;
mod import;
mod init;
mod kubernetes;
mod learn;
mod learn_formats;
mod learn_problems;
mod metrics;
mod package_upgrade;
mod packaging;
mod probes;
mod probes_http;
mod probes_net;
mod quickstart;
mod readme;
mod replication;
mod server;
mod transports;
mod wrong_file_kinds;
