//! Tests that docs/metrics.md lists all metrics, that reloads do not mix up counters, and that nodes in rotation
//! are counted correctly.

mod documentation;
mod labels;
mod rotation;
