//! Tests of probe scheduling and health decisions.

mod cache_misses;
mod certificates;
mod counter_rates;
mod fail_open;
mod family_down;
mod hostnames;
mod keyframes;
mod lookup_failures;
mod missing_results;
mod partial_failure_sim;
mod partly_failing;
mod probe_grid;
pub(crate) mod probe_properties;
mod segment_mismatch;
mod stream_simulation;
