//! Details that a probe collects in addition to its result.

use std::sync::Arc;

use super::certificate::CertificateValidity;
use super::lookup_failure::LookupError;
use super::segments::SegmentWindow;

/// A detail that a probe collects in addition to its result. It never changes a verdict.
#[derive(Clone, Debug, PartialEq)]
pub enum ProbeDetail {
    /// The most urgent of the certificates that clients need to verify the target.
    Certificate(CertificateValidity),
    /// The load that the target reports.
    Load {
        /// The fraction of the target's capacity in use: 0 is idle, 1 is full, above 1 is overloaded.
        used: f64,
    },
    /// How many clients are connected to the target. `None` if the probe could not read the number.
    Clients(Option<u32>),
    /// Whether the target has asked not to receive new clients.
    Drain(bool),
    /// The offset of the target's clock from this machine's.
    Clock {
        /// How many seconds the target's clock is ahead; negative if it is behind.
        ahead_secs: i64,
    },
    /// The newest segments in the target's HLS playlist.
    Segments(SegmentWindow),
    /// A one-line warning about the target. `None` clears the previous warning.
    Warning(Option<Arc<str>>),
    /// Why the probe used outdated addresses of the target's hostname. `None` if it did not.
    StaleLookup(Option<LookupError>),
}

/// What a target last reported about itself.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SelfReport {
    /// How many clients are connected. `None` unless the latest probe read the number.
    pub clients: Option<u32>,
    /// Whether the target has asked not to receive new clients.
    pub drain: bool,
    /// The current warning.
    pub warning: Option<Arc<str>>,
    /// See [`ProbeDetail::StaleLookup`].
    pub stale_lookup: Option<LookupError>,
}
