//! Tests that docs/metrics.md lists all metrics, and that reloads do not mix up counters.

mod documentation;
mod labels;
