//! Reads and links TOML files, master files and RTT tables, and warns about dangling names in zones.

use std::cell::RefCell;
use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;

use super::ConfigLoader;
use super::parse_cache::ClustersParseCache;
use steerdns_config::diagnostic::{Diagnostic, SourceFile};
use steerdns_config::read::{FileSystem, WorkingCopy, read_config_with_parsers};
use steerdns_config::validate::ValidatedConfig;
use steerdns_config::zonefile;
use steerdns_config::zonefile::encoding;
use steerdns_config::zonefile::{ZoneFile, lint_dangling_targets};
use steerdns_core::dns::wire::name::Name;

impl ConfigLoader<'_> {
    /// Reads all TOML files, zone master files and round-trip time tables, and resolves the references
    /// between them. Returns the configuration, or `None` if errors prevent that, and all diagnostics.
    pub(super) fn read_and_link(self) -> (Option<ValidatedConfig>, Vec<Diagnostic>) {
        self.read_and_link_with(self.file_system)
    }

    /// Reads the configuration files and resolves the references between them, like
    /// [`ConfigLoader::read_and_link`]. Returns the configuration, or `None` if errors prevent that, and all
    /// diagnostics. Files that are only inspected to produce an informational diagnostic are read from
    /// `untracked_fs`, so that they are not recorded as inputs of the load.
    pub(super) fn read_and_link_with(
        self,
        untracked_fs: FileSystem<'_>,
    ) -> (Option<ValidatedConfig>, Vec<Diagnostic>) {
        let zones: RefCell<Vec<ZoneFile>> = RefCell::default();
        let read_zone = |source: &Arc<SourceFile>, origin: &Name, diagnostics: &mut Vec<Diagnostic>| {
            let mut include_diagnostics = Vec::new();
            let mut include = |path: &str, including_file: &str| {
                read_include(self.file_system, path, including_file, &mut include_diagnostics)
            };
            let file = zonefile::parse_zone_file(source, origin, &mut include, diagnostics);
            diagnostics.append(&mut include_diagnostics);
            let (records, spans) = (file.records.clone(), file.spans.clone());
            zones.borrow_mut().push(file);
            (records, spans)
        };
        let empty_cache = ClustersParseCache::default();
        let parse_cache = self.map_cache.map_or(&empty_cache, |cache| &cache.clusters);
        let parse_clusters = |source: &Arc<SourceFile>, edition, diagnostics: &mut Vec<Diagnostic>| {
            parse_cache.get_or_parse(source, edition, diagnostics)
        };
        let tree =
            self.working_copy.map_or(WorkingCopy::Active(self.find_active_copy), WorkingCopy::Directory);
        let (validated, mut diagnostics) = read_config_with_parsers(
            self.config_path,
            tree,
            self.file_system,
            untracked_fs,
            &parse_clusters,
            &read_zone,
        );
        if let Some(validated) = &validated {
            let owners = SynthesizedNames::new(validated);
            for file in zones.borrow().iter() {
                lint_dangling_targets(file, &|name| owners.covers_name(name), &mut diagnostics);
            }
        }
        (validated, diagnostics)
    }
}

/// The names that are answered without master file records: services, ACME challenge names, and names of
/// clusters and nodes.
struct SynthesizedNames<'l> {
    owners: HashSet<&'l Name>,
    /// The parents of wildcard services, and the apexes of dynamic zones.
    subtree_roots: HashSet<Name>,
}

impl<'l> SynthesizedNames<'l> {
    /// Collects the names that the server may answer for without a zone file record: services, generated
    /// names such as ACME challenges, and the subtrees of their wildcards and of dynamic zones.
    fn new(validated: &'l ValidatedConfig) -> SynthesizedNames<'l> {
        let challenges = validated.parts.zones.iter().flat_map(|zone| &zone.challenges);
        let generated = challenges.map(|challenge| &challenge.owner).chain(&validated.exposed_names);
        let owners: HashSet<&Name> =
            validated.parts.services().map(|service| &service.owner).chain(generated).collect();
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

    /// Returns whether the server may answer for `name` even though no zone file has a record for it. That
    /// holds for the name of a steered service, for a generated name such as an ACME challenge, for names
    /// that a wildcard of either kind may match, and for names below the apex of a dynamically updated zone.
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
