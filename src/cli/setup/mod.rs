//! Commands that create configuration files, schemas and shell completions.

pub(crate) mod completions;
pub(crate) mod import;
pub(crate) mod init;
pub(crate) mod init_files;
pub(crate) mod init_prompts;
pub(crate) mod schema;
