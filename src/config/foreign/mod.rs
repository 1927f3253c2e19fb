//! Parses other programs' YAML and JSON, for inventories and for the importers.

pub mod target_groups;
pub mod value;
pub mod yaml;
