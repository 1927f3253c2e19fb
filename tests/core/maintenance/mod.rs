//! Tests of overrides, inventories and evictions.

mod deploys;
mod drain_progress;
mod drained_removal;
mod edits;
mod eviction;
mod inventory;
mod renames;
mod replaced_nodes;
mod scheduled_overrides;
mod starting_nodes;
mod stopping;
