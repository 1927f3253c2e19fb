//! Loads and reloads the configuration, from disk or from a Git repository.

pub mod file_watcher;
pub mod git_pin;
pub mod git_sync;
pub mod initial_config;
pub mod load;
pub mod post_load;
pub mod reload;
pub mod removal_guard;
pub mod rollback;
