//! Tables of networks as CSV: geofeeds, measured round-trip times, and the logs from which those are learnt.

pub mod csv;
pub mod geofeed;
pub mod rtt;
pub mod rtt_log;
