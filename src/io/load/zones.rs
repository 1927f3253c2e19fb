//! Reads and links TOML files, master files and RTT tables, and warns about dangling names in zones.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;

use super::ConfigLoader;
use super::parse_cache::ClustersParseCache;
use steerdns_config::diagnostic::{Diagnostic, SourceFile, SourceSpan};
use steerdns_config::read::{FileSystem, WorkingCopy, read_config_with_parsers};
use steerdns_config::validate::ValidatedConfig;
use steerdns_config::zonefile;
use steerdns_config::zonefile::encoding;
use steerdns_config::zonefile::{ZoneFile, lint_dangling_targets};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::Record;

impl ConfigLoader<'_> {
    /// Returns the configuration, or `None` if errors prevent that, and all diagnostics.
    pub(super) fn read_and_link(self) -> (Option<ValidatedConfig>, Vec<Diagnostic>) {
        self.read_and_link_with(self.file_system)
    }

    /// Like [`ConfigLoader::read_and_link`]. Files that are only inspected to produce an informational
    /// diagnostic are read from `untracked_fs`, so that they are not recorded as inputs of the load.
    pub(super) fn read_and_link_with(
        self,
        untracked_fs: FileSystem<'_>,
    ) -> (Option<ValidatedConfig>, Vec<Diagnostic>) {
        let record_spans: RefCell<Vec<(Name, Vec<SourceSpan>)>> = RefCell::default();
        let read_zone = |source: &Arc<SourceFile>, origin: &Name, diagnostics: &mut Vec<Diagnostic>| {
            let mut include_diagnostics = Vec::new();
            let mut include = |path: &str, including_file: &str| {
                read_include(self.file_system, path, including_file, &mut include_diagnostics)
            };
            let file = zonefile::parse_zone_file(source, origin, &mut include, diagnostics);
            diagnostics.append(&mut include_diagnostics);
            record_spans.borrow_mut().push((file.origin, file.spans.clone()));
            (file.records, file.spans)
        };

        let empty_cache = ClustersParseCache::default();
        let parse_cache = self.map_cache.map_or(&empty_cache, |cache| &cache.clusters);
        let parse_clusters = |source: &Arc<SourceFile>, diagnostics: &mut Vec<Diagnostic>| {
            parse_cache.get_or_parse(source, diagnostics)
        };
        let tree =
            self.working_copy.map_or(WorkingCopy::Active(self.find_active_copy), WorkingCopy::Directory);
        let (mut validated, mut diagnostics) = read_config_with_parsers(
            self.config_path,
            tree,
            self.file_system,
            untracked_fs,
            self.secret_files,
            &parse_clusters,
            &read_zone,
        );

        if let Some(validated) = &mut validated {
            lint_zone_targets(validated, record_spans.take(), &mut diagnostics);
        }
        (validated, diagnostics)
    }
}

/// Warns about dangling names in the zone files, each given as its origin and the spans of its records.
fn lint_zone_targets(
    validated: &mut ValidatedConfig,
    record_spans: Vec<(Name, Vec<SourceSpan>)>,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let owners = SynthesizedNames::new(validated);
    let mut zones: HashMap<&Name, &mut Vec<Record>> =
        validated.parts.zones.iter_mut().map(|zone| (&zone.origin, &mut zone.records)).collect();
    for (origin, spans) in record_spans {
        let Some(records) = zones.remove(&origin) else { continue };
        // Borrow the file's records instead of copying them. Validation has appended those of `expose`.
        let exposed = records.split_off(spans.len());
        let file = ZoneFile { origin, records: std::mem::take(records), spans };
        lint_dangling_targets(&file, &|name| owners.covers_name(name), diagnostics);
        *records = file.records;
        records.extend(exposed);
    }
}

/// The names that are answered without master file records: services, ACME challenge names, and names of
/// clusters and nodes.
struct SynthesizedNames {
    owners: HashSet<Name>,
    /// The parents of wildcard services, and the apexes of dynamic zones.
    subtree_roots: HashSet<Name>,
}

impl SynthesizedNames {
    fn new(validated: &ValidatedConfig) -> SynthesizedNames {
        let challenges = validated.parts.zones.iter().flat_map(|zone| &zone.challenges);
        let generated = challenges.map(|challenge| &challenge.owner).chain(&validated.exposed_names);
        let owners: HashSet<Name> = validated
            .parts
            .services()
            .flat_map(|service| service.names())
            .chain(generated)
            .cloned()
            .collect();
        let wildcards = owners.iter().filter(|owner| owner.is_wildcard());
        let dynamic = validated
            .parts
            .zones
            .iter()
            .filter(|zone| zone.dynamic.is_some())
            .map(|zone| zone.origin.clone());
        SynthesizedNames {
            subtree_roots: wildcards.filter_map(|owner| owner.parent()).chain(dynamic).collect(),
            owners,
        }
    }

    /// Also covers names that a wildcard service or generated wildcard may match, and names below the apex of
    /// a dynamic zone.
    fn covers_name(&self, name: &Name) -> bool {
        let mut ancestors = std::iter::successors(name.parent(), Name::parent);
        self.owners.contains(name) || ancestors.any(|ancestor| self.subtree_roots.contains(&ancestor))
    }
}

/// Reads the file that a `$INCLUDE` directive names. `path` is relative to `including_file`.
fn read_include(
    file_system: FileSystem<'_>,
    path: &str,
    including_file: &str,
    diagnostics: &mut Vec<Diagnostic>,
) -> Result<Arc<SourceFile>, String> {
    let path = Path::new(including_file).parent().unwrap_or(Path::new("")).join(path);
    let bytes = (file_system.read_file)(&path)
        .map_err(|error| format!("cannot read `{}`: {error}", path.display()))?;
    let result = encoding::decode_zone_file(&path.to_string_lossy(), bytes);
    let (source, warning) = result.map_err(|message| format!("`{}` {message}", path.display()))?;
    diagnostics.extend(warning);
    Ok(source)
}
