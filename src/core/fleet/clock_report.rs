//! Reports to a restarted server that its logical clock is behind that of one of its earlier runs.
//!
//! Peers ignore values whose stamps or generation are lower than those they have seen, which prevents replay.
//! A server saves its clock, but a crash or a restored snapshot can lose the latest value. Its peers still
//! have that value, so they publish it, and the server continues from there.

use serde::{Deserialize, Serialize};

/// The prefix of the gossip keys of [`ClockReport`]s. The name of the server that is behind follows.
pub const CLOCK_REPORT_PREFIX: &str = "clock/";

/// A peer's observation that one run of a server started behind a clock value that the server had used
/// before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReport {
    /// The generation of the gossip engine that is behind.
    pub generation: u64,
    /// The highest clock value that the peer has seen from the server, in Unix microseconds.
    pub used_clock: u64,
}
