//! Parses CSV data about networks: geofeeds, RTT tables, and the logs from which RTT tables are built.

pub mod csv;
pub mod geofeed;
pub mod rtt;
pub mod rtt_log;
