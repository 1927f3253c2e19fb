//! Tests that docs/metrics.md lists all metrics, and that reloads do not mix up counters.
#![cfg(unix)]

mod documentation;
mod labels;
