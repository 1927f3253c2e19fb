//! Loads and reloads the configuration, from disk or from a Git repository.

pub(crate) mod file_watcher;
pub(crate) mod git_pin;
pub(crate) mod git_sync;
pub mod initial_config;
pub mod load;
mod load_inputs;
pub(crate) mod post_load;
pub(crate) mod reload;
mod reload_changes;
pub(crate) mod rollback;
