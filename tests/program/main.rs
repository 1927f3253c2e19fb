//! Tests of the program and its transports on loopback, with real sockets on port 0, and servers that misbehave on command.
#![allow(clippy::unwrap_used, reason = "a test may")]
#![allow(clippy::disallowed_methods, reason = "tests have clocks, sockets, files and programs of their own")]

#[path = "../support/mod.rs"]
mod support;

mod abuse;
mod compat;
mod demo;
mod diff;
mod encrypted;
mod expectations;
mod fleet;
mod habits;
mod import;
mod init;
mod learn;
mod metrics;
mod newcomer;
mod packaging;
mod page;
mod players;
mod probes;
mod probes_http;
mod probes_net;
mod readme;
mod replication;
mod server;
mod server_life;
