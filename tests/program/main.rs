//! Tests the binary and its transports on loopback, with real sockets on ephemeral ports and mock servers
//! that inject faults.
#![allow(clippy::unwrap_used, reason = "a test may")]
#![allow(clippy::disallowed_methods, reason = "tests have clocks, sockets, files and programs of their own")]

#[path = "../support/mod.rs"]
mod support;

mod abuse;
mod cli_basics;
mod compat;
mod content_steering;
mod dashboard;
mod demo;
mod diff;
mod encrypted;
mod expectations;
mod fleet;
mod import;
mod init;
mod learn;
mod metrics;
mod packaging;
mod probes;
mod probes_http;
mod probes_net;
mod quickstart;
mod readme;
mod replication;
mod server;
mod transports;
