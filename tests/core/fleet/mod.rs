//! Tests of nameservers that share state.

mod fleet_signing;
mod fleet_simulation;
mod gossip;
mod quorum;
mod replication;
