//! Time series for the dashboard's graphs: answers and load by cluster, response codes, healthy nodes and probe
//! latency over the last hour, day and week. They are sampled from the counters behind `/metrics`, so they
//! add nothing to the query path.
//!
//! ```text
//! counters, Snapshot --sampler--> sample (one second) --> store (three ring buffers) --> view (`/series`)
//!                            \--> observability::shares
//! ```
//!
//! Rates are divided by the time that the server was measuring, according to the monotonic clock. A full ring
//! discards the point that was recorded longest ago, regardless of its timestamp. A wrong system clock
//! therefore does not erase the series, and the earlier points reappear when the clock is corrected. If the
//! clock is set back, new points replace those with the same timestamps.
//!
//! Once per minute, the changed points are appended to `series.bin` with checksums. The file is rewritten
//! when it has doubled in size.
//!
//! The counters record whether an answer was the client's first choice, but not which cluster the client
//! preferred. Rerouted answers are therefore attributed to a failed cluster only if no other cluster sends
//! clients to the same destinations.

pub mod sample;
pub mod sampler;
pub mod store;
pub mod view;
