//! Time series for the dashboard's graphs: answers by cluster, response codes, healthy nodes and probe
//! latency over the last hour, day and week. They are sampled from the counters behind `/metrics`, so they
//! add nothing to the query path.
//!
//! ```text
//! counters, Snapshot --sampler--> sample (one second) --> store (three ring buffers) --> view (`/series`)
//!                            \--> observability::shares
//! ```

pub mod sample;
pub mod sampler;
pub mod store;
pub mod view;
