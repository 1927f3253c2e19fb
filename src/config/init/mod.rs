//! Generates the initial configuration for `steerdns init`.
//!
//! ```text
//! input       flags and prompt answers -> the types of this module
//! templates   those types -> steerdns.toml, the three files in zones/, and the delegation
//! comments    the comments in the generated files, in each language
//! ```

mod comments;
pub mod input;
mod templates;

use std::net::{IpAddr, SocketAddr};

use steerdns_core::topology::geo::cities::DataCenterCity;
use steerdns_core::topology::geo::location::GeoPoint;

/// The settings from which the initial configuration is generated.
#[derive(Clone, Debug)]
pub struct InitConfig {
    /// The name of the zone: lowercase ASCII, without the trailing dot.
    pub zone: String,
    /// The clusters, at least one.
    pub clusters: Vec<InitCluster>,
    /// The steered names, at least one.
    pub services: Vec<InitService>,
    /// The nameservers of the zone. If empty, two with example addresses are generated.
    pub nameservers: Vec<InitNameserver>,
    /// The DNS listen addresses.
    pub listen: Vec<SocketAddr>,
    /// The address of the admin listener.
    pub admin: SocketAddr,
    /// The state directory.
    pub state: &'static str,
    pub language: CommentLanguage,
}

/// The language of the comments in generated files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommentLanguage {
    English,
    /// Simplified Chinese.
    Chinese,
}

/// A cluster in the initial configuration.
#[derive(Clone, Debug)]
pub struct InitCluster {
    /// The key: one label.
    pub key: String,
    pub location: InitLocation,
    /// The nodes, at least one.
    pub nodes: Vec<InitNode>,
}

/// The location of a cluster, as the operator entered it.
#[derive(Clone, Copy, Debug)]
pub enum InitLocation {
    /// A city from the built-in table.
    City(&'static DataCenterCity),
    /// Latitude and longitude.
    Point(GeoPoint),
}

/// A node in the initial configuration.
#[derive(Clone, Debug)]
pub struct InitNode {
    /// The addresses served in DNS responses, at least one.
    pub addresses: Vec<IpAddr>,
    /// The address to probe instead, with an optional port.
    pub probe: Option<String>,
}

/// A service in the initial configuration, and its check.
#[derive(Clone, Debug)]
pub struct InitService {
    /// One label below the zone, or `@`.
    pub name: String,
    /// The kind of the check.
    pub kind: &'static str,
    pub port: u16,
    /// The path that the check requests. Without one, the check accepts client errors.
    pub path: Option<String>,
    /// Whether the default check applies because the operator did not specify one.
    pub has_default_check: bool,
}

/// A nameserver in the initial configuration.
#[derive(Clone, Debug)]
pub enum InitNameserver {
    /// A server with these addresses, which gets a name in the zone and glue records.
    InZone(Vec<IpAddr>),
    /// A host name in another zone, without the trailing dot.
    External(String),
}
