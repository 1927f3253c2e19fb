//! Commands that validate and analyze a configuration, and the `learn` command.

pub(crate) mod answer_weights;
pub(crate) mod audience_args;
pub(crate) mod check;
pub(crate) mod delegation;
pub(crate) mod diff;
pub(crate) mod event_forecast;
pub(crate) mod explain;
pub(crate) mod git_revision;
pub(crate) mod impact_args;
pub(crate) mod learn;
pub(crate) mod live_notes;
pub(crate) mod live_server;
mod redundancy;
pub(crate) mod simulation;
pub(crate) mod stored_nodes;
