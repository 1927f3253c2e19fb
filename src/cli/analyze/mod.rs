//! Commands that validate and analyze a configuration, and the `learn` command.

pub mod check;
pub mod diff;
pub mod explain;
pub mod git_revision;
pub mod learn;
pub mod learn_logs;
pub mod simulation;
