//! Tests of nameservers that share state.

mod commit_history;
mod fleet_signing;
mod fleet_simulation;
mod gossip;
mod quorum;
mod replication;
