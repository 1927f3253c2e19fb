//! Reads and links TOML files, master files and RTT tables, and warns of names in zones that nothing answers.

use std::cell::RefCell;
use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;

use super::Loading;
use super::parsed::ParsedClusters;
use crate::dns::wire::name::Name;
use crate::files::diagnostic::{Diagnostic, SourceFile};
use crate::files::read::{FileSystem, WorkingCopy, read_config_with_parsers};
use crate::files::validate::ValidatedConfig;
use crate::files::zonefile;
use crate::files::zonefile::encoding;
use crate::files::zonefile::{ZoneFile, lint_dangling_targets};

impl Loading<'_> {
    /// Reads and links all TOML files, master files and RTT tables.
    pub(super) fn linked(self) -> (Option<ValidatedConfig>, Vec<Diagnostic>) {
        self.linked_beside(self.disk)
    }

    /// Like [`Loading::linked`], but reads from `aside` what it only looks at for a note, so that no record of `disk` has it.
    pub(super) fn linked_beside(self, aside: FileSystem<'_>) -> (Option<ValidatedConfig>, Vec<Diagnostic>) {
        let zones: RefCell<Vec<ZoneFile>> = RefCell::default();
        let read_zone = |source: &Arc<SourceFile>, origin: &Name, issues: &mut Vec<Diagnostic>| {
            let mut of_included = Vec::new();
            let mut include = |path: &str, from: &str| include(self.disk, path, from, &mut of_included);
            let file = zonefile::parse_zone_file(source, origin, &mut include, issues);
            issues.append(&mut of_included);
            let (records, at) = (file.records.clone(), file.spans.clone());
            zones.borrow_mut().push(file);
            (records, at)
        };
        let fresh = ParsedClusters::default();
        let parsed = self.kept.map_or(&fresh, |kept| &kept.clusters);
        let clusters = |source: &Arc<SourceFile>, issues: &mut Vec<Diagnostic>| parsed.read(source, issues);
        let tree = self.tree.map_or(WorkingCopy::Active(self.in_force), WorkingCopy::Directory);
        let (linked, mut issues) =
            read_config_with_parsers(self.config, tree, self.disk, aside, &clusters, &read_zone);
        if let Some(linked) = &linked {
            let steered = Owners::new(linked);
            for file in zones.borrow().iter() {
                lint_dangling_targets(file, &|name| steered.holds(name), &mut issues);
            }
        }
        (linked, issues)
    }
}

/// The names that are answered without records in a master file: services, challenge names, and names of clusters and nodes.
struct Owners<'l> {
    owners: HashSet<&'l Name>,
    /// The parents of wildcard services, and the apexes of dynamic zones.
    wild: HashSet<Name>,
}

impl<'l> Owners<'l> {
    fn new(linked: &'l ValidatedConfig) -> Owners<'l> {
        let challenges = linked.parts.zones.iter().flat_map(|zone| &zone.challenges);
        let made = challenges.map(|challenge| &challenge.owner).chain(&linked.exposed_names);
        let owners: HashSet<&Name> =
            linked.parts.services().map(|service| &service.owner).chain(made).collect();
        let wild = owners.iter().filter(|owner| owner.is_wildcard());
        let dynamic =
            linked.parts.zones.iter().filter(|zone| zone.dynamic.is_some()).map(|zone| zone.origin.clone());
        Owners { wild: wild.filter_map(|owner| owner.parent()).chain(dynamic).collect(), owners }
    }

    fn holds(&self, name: &Name) -> bool {
        let mut above = std::iter::successors(name.parent(), Name::parent);
        self.owners.contains(name) || above.any(|above| self.wild.contains(&above))
    }
}

/// Reads a file that `$INCLUDE` names, relative to the including file.
fn include(
    disk: FileSystem<'_>,
    path: &str,
    from: &str,
    issues: &mut Vec<Diagnostic>,
) -> Result<Arc<SourceFile>, String> {
    let path = Path::new(from).parent().unwrap_or(Path::new("")).join(path);
    let octets =
        (disk.read_file)(&path).map_err(|error| format!("`{}` cannot be read: {error}", path.display()))?;
    let read = encoding::decode_zone_file(&path.to_string_lossy(), octets);
    let (source, warning) = read.map_err(|what| format!("`{}` {what}", path.display()))?;
    issues.extend(warning);
    Ok(source)
}
