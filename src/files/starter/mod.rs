//! Starter files: what `steerdns init` is told, and the files that follow from it.
//!
//! ```text
//! told       flags and answers -> the types of this module
//! texts      those -> steerdns.toml, the three files in zones/, and the delegation
//! comments   the comments of these files, in each language
//! ```

mod comments;
mod texts;
pub mod told;

use std::net::{IpAddr, SocketAddr};

use crate::places::geo::cities::DataCenterCity;
use crate::places::geo::location::GeoPoint;

/// Everything that starter files say.
#[derive(Clone, Debug)]
pub struct Starter {
    /// The name of the zone: ASCII, lower case, without the final dot.
    pub zone: String,
    /// The clusters, at least one.
    pub clusters: Vec<StarterCluster>,
    /// The steered names, at least one.
    pub services: Vec<StarterService>,
    /// The nameservers of the zone; without any, the files have two with example addresses.
    pub nameservers: Vec<StarterNameserver>,
    /// Where the server answers.
    pub listen: Vec<SocketAddr>,
    /// Where the admin listener is.
    pub admin: SocketAddr,
    /// The state directory.
    pub state: &'static str,
    /// The language of comments.
    pub language: CommentLanguage,
}

/// The language of the comments in starter files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommentLanguage {
    /// English.
    English,
    /// Simplified Chinese.
    Chinese,
}

/// A cluster of starter files.
#[derive(Clone, Debug)]
pub struct StarterCluster {
    /// The key: one label.
    pub key: String,
    /// Where the cluster stands.
    pub place: StarterPlace,
    /// The nodes, at least one.
    pub nodes: Vec<StarterNode>,
}

/// The place of a cluster, as the operator gave it.
#[derive(Clone, Copy, Debug)]
pub enum StarterPlace {
    /// A city of the table.
    City(&'static DataCenterCity),
    /// Latitude and longitude.
    Point(GeoPoint),
}

/// A node of starter files.
#[derive(Clone, Debug)]
pub struct StarterNode {
    /// The addresses for answers, at least one.
    pub addresses: Vec<IpAddr>,
    /// Where probes go instead: an address, with or without a port.
    pub probe: Option<String>,
}

/// A steered name of starter files, with a check of its own.
#[derive(Clone, Debug)]
pub struct StarterService {
    /// One label below the zone, or `@`.
    pub name: String,
    /// The kind of the check.
    pub kind: &'static str,
    /// The port of the check.
    pub port: u16,
    /// The path that the check requests. Without one, the check accepts any response and any certificate.
    pub path: Option<String>,
    /// Whether the operator named no check.
    pub has_default_check: bool,
}

/// A nameserver of starter files.
#[derive(Clone, Debug)]
pub enum StarterNameserver {
    /// A machine with these addresses, which gets a name in the zone, and glue.
    Inside(Vec<IpAddr>),
    /// A host name in another zone, without the final dot.
    Outside(String),
}
