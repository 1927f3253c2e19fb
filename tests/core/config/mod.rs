//! Tests of reading, validating and generating configurations.

mod defaults;
mod diagnostics;
mod effective_settings;
mod ignored_files;
mod init_inputs;
mod laws;
mod lint_ipv6;
mod lint_location;
mod master_files;
mod no_effect;
mod node_sizes;
mod roles;
mod routine_edits;
pub(crate) mod short_ttl;
mod wrong_file_kinds;
mod yaml;
mod zonefile_typos;
