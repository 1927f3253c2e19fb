//! The parsed configuration, before references between files are resolved.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;

use crate::clusters::ClustersConfig;
use crate::diagnostic::{Diagnostic, SourceFile, SourceSpan};
use crate::document::{ParseStatus, SpannedValue};
use crate::expect::RawExpectation;
use crate::server::ServerConfig;
use crate::tables::rtt::ParsedRttTable;
use crate::text::file_kind::explain_parse_failure;
use crate::text::wording::format_value;
use crate::zone_config::ZoneConfig;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::Record;
use steerdns_core::observability::alert::delivery::receiver::AlertingConfig;
use steerdns_core::observability::eviction::hook::EvictionHook;
use steerdns_core::topology::geo::location::Prefix;

/// All configuration files, each parsed and validated on its own.
#[derive(Debug)]
pub(crate) struct ParsedConfig {
    pub server: ServerConfig,
    /// The contents of clusters.toml, or the defaults if it does not exist.
    pub clusters: ClustersConfig,
    /// The zones. Their origins are unique.
    pub zones: Vec<RawZone>,
    /// The contents of the files that the TOML files refer to by path.
    pub includes: ReferencedFiles,
}

impl ParsedConfig {
    /// Returns whether the zone's TOML file or clusters.toml has syntax errors, which may hide definitions
    /// that appear to be missing.
    pub(super) fn has_syntax_errors(&self, zone_index: usize) -> bool {
        [self.clusters.parse_status, self.zones[zone_index].steering.parse_status]
            .contains(&ParseStatus::Partial)
    }
}

/// A parsed zone: its zone file records and its steering configuration.
#[derive(Debug)]
pub(crate) struct RawZone {
    pub origin: Name,
    /// The zone file's records, plus the static records that `expose` adds.
    pub records: Vec<Record>,
    /// The span of each of `records`.
    pub record_spans: Vec<SourceSpan>,
    /// The zone's TOML file, or the defaults if it does not exist.
    pub steering: ZoneConfig,
    pub expectations: Vec<RawExpectation>,
    /// The cluster and node names that `expose` added to `records`.
    pub exposed_names: HashSet<Name>,
}

/// The contents of the files that TOML files refer to by path. Unreadable files are reported and omitted.
#[derive(Debug, Default)]
pub(crate) struct ReferencedFiles {
    /// Tables of measured round-trip times.
    pub rtt: HashMap<PathBuf, ParsedRttTable>,
    /// The prefixes in each prefix file.
    pub prefixes: HashMap<PathBuf, Vec<SpannedValue<Prefix>>>,
    /// A short description of the contents of each RTT table and prefix file.
    pub table_summaries: HashMap<PathBuf, String>,
    /// clusters.toml, and each zone's TOML file with its origin.
    pub toml_sources: Vec<(Option<Name>, Arc<SourceFile>)>,
    /// The root and client certificates of health checks, in PEM format.
    pub certificates: HashMap<PathBuf, Arc<[u8]>>,
    /// The secrets of TSIG keys, cookies and health checks, and the admin tokens.
    pub secrets: HashMap<PathBuf, Vec<u8>>,
    /// The alert receivers, including their secrets.
    pub alerts: AlertingConfig,
    /// The eviction hooks, including their secrets.
    pub eviction_hooks: Vec<Arc<EvictionHook>>,
}

impl ReferencedFiles {
    /// Parses the secret file at `path`. Returns `None` if it was unreadable, or, with an error, if it is invalid.
    pub(super) fn parse_secret<T>(
        &self,
        path: &SpannedValue<PathBuf>,
        parse: impl FnOnce(&[u8]) -> Result<T, String>,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Option<T> {
        let bytes = self.secrets.get(&path.value)?;
        let parsed = parse(bytes).map_err(|reason| {
            let file = format_value(&path.value.to_string_lossy());
            Diagnostic::error(path.span.clone(), format!("`{file}` {}", explain_parse_failure(bytes, reason)))
        });
        parsed.map_err(|error| diagnostics.push(error)).ok()
    }
}
