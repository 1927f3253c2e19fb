//! All files before they are linked.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;

use crate::dns::wire::name::Name;
use crate::dns::zone::record::Record;
use crate::files::clusters::ClustersFile;
use crate::files::document::{Wholeness, Written};
use crate::files::expect::WrittenExpectation;
use crate::files::issue::At;
use crate::files::server::ServerFile;
use crate::files::steering::SteeringFile;
use crate::files::tables::rtt::Table;
use crate::insight::alert::receiver::AlertingConfig;
use crate::places::geo::location::Prefix;

/// All files, each checked by itself.
#[derive(Debug)]
pub struct World {
    /// steerdns.toml.
    pub server: ServerFile,
    /// clusters.toml; where there is none, its defaults.
    pub clusters: ClustersFile,
    /// The zones, each origin once.
    pub zones: Vec<WrittenZone>,
    /// The contents of the files that the TOML files name by path.
    pub includes: Includes,
}

impl World {
    /// Whether the TOML file of a zone, or clusters.toml, has lines that are no TOML: what seems to be missing may stand there.
    pub(super) fn is_torn(&self, zone: usize) -> bool {
        [self.clusters.wholeness, self.zones[zone].steering.wholeness].contains(&Wholeness::Torn)
    }
}

/// A zone: its master file, and what is steered in it.
#[derive(Debug)]
pub struct WrittenZone {
    /// The name of the zone.
    pub origin: Name,
    /// The records of the master file, and the plain ones that `expose` adds.
    pub records: Vec<Record>,
    /// Where each record is written.
    pub records_at: Vec<At>,
    /// The zone's TOML file; where there is none, its defaults.
    pub steering: SteeringFile,
    /// What operators expect of the zone.
    pub expectations: Vec<WrittenExpectation>,
    /// The names of clusters and nodes that `expose` added to `records`.
    pub exposed: HashSet<Name>,
}

/// The contents of files that TOML files name by path. Those that could not be read are absent, and reported.
#[derive(Debug, Default)]
pub struct Includes {
    /// Tables of measured round-trip times.
    pub rtt: HashMap<PathBuf, Table>,
    /// Prefix files.
    pub prefixes: HashMap<PathBuf, Vec<Written<Prefix>>>,
    /// Root and client certificates of checks, in PEM.
    pub certificates: HashMap<PathBuf, Arc<[u8]>>,
    /// Secrets of TSIG keys, cookies and checks, and tokens of the admin listener.
    pub secrets: HashMap<PathBuf, Vec<u8>>,
    /// The receivers of alerts, with their secrets.
    pub alerts: AlertingConfig,
}
