//! The kinds of TOML configuration files, and their schemas.

use super::key::TableSchema;
use super::{clusters, expect, server, zone};

/// The suffix that follows the zone name in the name of an expectations file.
pub(crate) const EXPECTATIONS_SUFFIX: &str = ".expect.toml";

/// The schema of one kind of configuration file.
#[derive(Clone, Copy, Debug)]
pub struct FileSchema {
    /// The relative path of the file; `<origin>` is a placeholder for a zone name.
    pub name: &'static str,
    pub description: &'static str,
    pub root: &'static TableSchema,
}

pub(crate) const SERVER: FileSchema =
    FileSchema { name: "steerdns.toml", description: "Server settings.", root: &server::ROOT };
pub(crate) const CLUSTERS: FileSchema = FileSchema {
    name: "zones/clusters.toml",
    description: "Clusters, nodes, health checks and policies, shared by all zones.",
    root: &clusters::ROOT,
};
pub(crate) const ZONE: FileSchema = FileSchema {
    name: "zones/<origin>.toml",
    description: "Steered services and other settings for a single zone.",
    root: &zone::ROOT,
};
pub(crate) const EXPECTATIONS: FileSchema = FileSchema {
    name: "zones/<origin>.expect.toml",
    description: "Routing tests that run whenever the configuration is loaded. See [Expectations](reloads.md#expectations).",
    root: &expect::ROOT,
};

/// All file schemas, in the order of docs/configuration.md.
pub const FILES: [FileSchema; 4] = [SERVER, CLUSTERS, ZONE, EXPECTATIONS];

/// Returns the schema for a file name. Any unrecognized name is treated as a zone's TOML file.
pub fn schema_for_file_name(name: &str) -> &'static FileSchema {
    match name {
        "steerdns.toml" => &SERVER,
        "clusters.toml" => &CLUSTERS,
        name if name.ends_with(EXPECTATIONS_SUFFIX) => &EXPECTATIONS,
        _ => &ZONE,
    }
}
