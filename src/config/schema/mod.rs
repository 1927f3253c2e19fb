//! The configuration schema: the range, default and description of every TOML key, each defined once.
//!
//! `document` takes ranges and defaults from these tables, so parsers do not repeat them. The JSON Schema for
//! editors and docs/configuration.md are generated from the same tables. To add a key, add one line to its table's
//! parser and one line here:
//!
//! ```text
//! optional_key("idle", Duration("1s", "1h"), "10s", "What it does. When to increase or decrease it.")
//! ```

mod alerts;
pub(crate) mod check_kind;
mod checks;
mod clusters;
mod eviction;
mod expect;
mod file;
mod inventory;
mod json_schema;
mod key;
mod markdown;
mod policies;
mod secret;
mod server;
mod zone;

pub(crate) use clusters::CLUSTER;
pub(crate) use file::{CLUSTERS, EXPECTATIONS, EXPECTATIONS_SUFFIX, SERVER, ZONE};
pub use file::{FILES, FileSchema, schema_for_file_name};
pub use json_schema::{all_json_schemas, file_json_schema};
pub(crate) use key::FleetComparison;
pub use key::{KeyPresence, KeySchema, TableSchema, ValueType};
pub use markdown::{render_file_reference, render_reference};
pub(crate) use policies::POLICY;
pub(crate) use secret::{is_root_key, is_secret_key, is_secret_path};
pub(crate) use zone::{DEFAULT_TTL, DEFAULT_TTL_SECS};
