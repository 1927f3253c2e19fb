//! Commands that create configuration files, schemas and shell completions.

pub mod completions;
pub mod import;
pub mod init;
pub mod init_files;
pub mod init_prompts;
pub mod schema;
