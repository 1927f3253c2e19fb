//! Finds and loads the YAML files of each zone in an octoDNS configuration.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use super::zone::{OctoDnsZoneFile, OctoDnsZoneFiles};
use super::{DEFAULT_TTL_SECS, encode_name};
use crate::loader::{ImportFileLoader, matches_glob, resolve_relative_to};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::document::remove_parent_components;
use steerdns_config::foreign::value::{SourceContent, SourceEntry, SourceValue};
use steerdns_config::foreign::yaml;
use steerdns_config::text::wording::format_value;
use steerdns_core::base::text::format_list;

/// The octoDNS configuration file, which says where each zone's files are.
pub(super) struct OctoDnsConfig<'a> {
    pub(super) file: &'a Path,
    /// The directory in which the import runs.
    pub(super) current_dir: &'a Path,
    pub(super) root: &'a SourceValue,
    pub(super) loader: &'a ImportFileLoader<'a>,
}

/// The settings of an octoDNS `YamlProvider`, which is a directory of zone files.
struct OctoDnsYamlProvider<'a> {
    definition: &'a SourceValue,
    /// The places that the `directory` setting can refer to, in order of preference.
    directories: Vec<PathBuf>,
    /// The suffix of the directories that hold one zone in several files.
    split_extension: Option<&'a str>,
    /// Whether a zone can be in a file that is named after it.
    has_zone_files: bool,
    /// The file whose records are added to every zone.
    shared_filename: Option<&'a str>,
    default_ttl_secs: u32,
    replaces: bool,
    escapes_semicolons: bool,
    ignores_missing_zones: bool,
}

impl OctoDnsConfig<'_> {
    /// Returns the key of `entry` or, for `*`, all zones in its providers' directories that have no entry of
    /// their own.
    pub(super) fn zone_names(
        &self,
        entry: &SourceEntry,
        zones: &[SourceEntry],
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Vec<String> {
        if !entry.key.starts_with('*') {
            return vec![entry.key.clone()];
        }
        let mut names = Vec::new();
        for provider in self.yaml_providers(&entry.value, diagnostics) {
            let mut listings =
                provider.directories.iter().map(|directory| self.list_zones(&provider, directory));
            match listings.find(|listing| !listing.is_empty()) {
                Some(listing) => names.extend(listing),
                None => {
                    let message = format!("no zone files found in {}", format_paths(&provider.directories));
                    let hint = "run the import in the directory where you run octoDNS";
                    diagnostics.push(provider.definition.warning(message, hint).omitting(1));
                }
            }
        }
        let pattern = entry.value.get_str("glob").unwrap_or("*");
        if let Some(regex) = entry.value.get("regex") {
            let hint = "all zones in the directory are imported; delete any generated files you do not need";
            diagnostics.push(regex.reject("`regex` is not supported", hint));
        }
        let listed: HashSet<String> = zones.iter().map(|other| encode_name(&other.key)).collect();
        names.retain(|name| matches_glob(name, pattern) && !listed.contains(&encode_name(name)));
        names.sort();
        names.dedup();
        if names.is_empty() {
            entry.value.consume();
        }
        names
    }

    /// The error is the reason the zone is skipped.
    pub(super) fn load_zone_files(
        &self,
        name: &str,
        zone: &SourceValue,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Result<OctoDnsZoneFiles, String> {
        if let Some(processors) =
            zone.get("processors").filter(|processors| !processors.elements().is_empty())
        {
            let message = format!("the octoDNS processors for zone `{}` are ignored", format_value(name));
            diagnostics.push(
                processors.reject(message, "the records are imported as they appear in the YAML files"),
            );
        }

        let mut files = Vec::new();
        let mut missing = Vec::new();
        let providers = self.yaml_providers(zone, diagnostics);
        for provider in &providers {
            let paths = self.find_zone_files(provider, name, diagnostics);
            if paths.is_empty() {
                missing.push(provider);
            }
            for path in paths {
                let root = yaml::parse_with_includes(&self.loader.read_text(&path)?, self.loader);
                files.push(OctoDnsZoneFile {
                    default_ttl_secs: provider.default_ttl_secs,
                    replaces: provider.replaces,
                    escapes_semicolons: provider.escapes_semicolons,
                    root: root.map_err(|diagnostic| diagnostic.message)?,
                });
            }
        }

        if !files.iter().any(|file| matches!(file.root.content, SourceContent::Table(_))) {
            return Err(match missing.is_empty() {
                true => "no records found in any YamlProvider directory".into(),
                false => describe_missing_files(&missing, name),
            });
        }
        missing.retain(|provider| !provider.ignores_missing_zones);
        if let Some(sources) = zone.get("sources")
            && !missing.is_empty()
        {
            let hint = "only the records from the zone's other sources are imported";
            diagnostics
                .push(sources.warning(describe_missing_files(&missing, name), hint).omitting(missing.len()));
        }

        let targets = zone
            .get("targets")
            .map(|targets| targets.string_elements().into_iter().map(str::to_owned).collect());
        Ok(OctoDnsZoneFiles { files, targets })
    }

    /// Suppresses warnings about providers that no zone was read from: the accounts that octoDNS publishes
    /// to, or sources that already have a warning.
    pub(super) fn consume_unused_providers(&self) {
        let providers = self.root.get("providers").map_or_default(SourceValue::entries);
        let is_unused = |entry: &&SourceEntry| entry.value.get("class").is_some_and(|class| !class.is_read());
        providers.iter().filter(is_unused).for_each(|entry| entry.value.consume());
    }

    /// Returns the `YamlProvider`s in the zone's `sources`, or all of them if it has none. Warns about its
    /// other sources.
    fn yaml_providers(
        &self,
        zone: &SourceValue,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Vec<OctoDnsYamlProvider<'_>> {
        let providers = self.root.get("providers").map_or_default(SourceValue::entries);
        let Some(source_names) = zone.get("sources") else {
            return providers.iter().filter_map(|entry| self.parse_provider(&entry.value)).collect();
        };
        let mut found = Vec::new();
        for source in source_names.elements() {
            let name = source.as_str().unwrap_or_default();
            match providers
                .iter()
                .find(|entry| entry.key == name)
                .and_then(|entry| self.parse_provider(&entry.value))
            {
                Some(provider) => found.push(provider),
                None => {
                    let message = format!(
                        "source `{}` is not imported because it is not a YamlProvider",
                        format_value(name)
                    );
                    diagnostics.push(source.reject(message, "add its records to the zone file manually"));
                }
            }
        }
        found
    }

    /// Returns `None` if it is not a `YamlProvider`.
    fn parse_provider<'v>(&self, definition: &'v SourceValue) -> Option<OctoDnsYamlProvider<'v>> {
        definition.peek_str("class").filter(|class| class.ends_with("YamlProvider"))?;
        let is_split = definition.get_str("class")?.ends_with("SplitYamlProvider");
        let split_extension = match is_split {
            true => definition.get_str("extension").or(Some(".")),
            false => definition.get_str("split_extension"),
        };
        let is_off = |text: &str| ["", "false"].iter().any(|off| text.eq_ignore_ascii_case(off));
        Some(OctoDnsYamlProvider {
            definition,
            directories: self.candidate_directories(definition.get_str("directory").unwrap_or_default()),
            split_extension: split_extension.filter(|extension| !is_off(extension)),
            has_zone_files: !definition.is_enabled("disable_zonefile"),
            shared_filename: definition.get_str("shared_filename").filter(|name| !is_off(name)),
            default_ttl_secs: definition.get_number("default_ttl").unwrap_or(DEFAULT_TTL_SECS),
            replaces: definition.is_enabled("populate_should_replace"),
            escapes_semicolons: definition.get("escaped_semicolons").is_none()
                || definition.is_enabled("escaped_semicolons"),
            ignores_missing_zones: definition.is_enabled("ignore_missing_zones"),
        })
    }

    /// octoDNS resolves `directory` against its working directory, which may be that of the configuration
    /// file, that of the import, or the parent of the former.
    fn candidate_directories(&self, directory: &str) -> Vec<PathBuf> {
        let in_parent = Path::new("..").join(directory);
        let mut candidates = vec![
            resolve_relative_to(self.file, directory),
            Path::new(".").join(directory).components().collect(),
            resolve_relative_to(self.file, &in_parent.to_string_lossy()),
        ];
        let mut seen = HashSet::new();
        candidates.retain(|path| seen.insert(remove_parent_components(&self.current_dir.join(path))));
        candidates
    }

    /// The names have trailing dots.
    fn list_zones(&self, provider: &OctoDnsYamlProvider<'_>, directory: &Path) -> Vec<String> {
        let zone_name = |name: &String| {
            let path = directory.join(name);
            let stem = provider.split_extension.and_then(|extension| name.strip_suffix(extension));
            if let Some(stem) = stem
                && self.loader.is_directory(&path)
            {
                return Some(format!("{stem}."));
            }
            let stem = name.strip_suffix("yaml").filter(|stem| stem.matches('.').count() > 1)?;
            (provider.has_zone_files && path.file_name() != self.file.file_name()).then(|| stem.to_owned())
        };
        self.loader.file_names(directory).iter().filter_map(zone_name).collect()
    }

    /// Includes the shared file. Uses the first possible directory that has the zone, and warns if another
    /// one has it too.
    fn find_zone_files(
        &self,
        provider: &OctoDnsYamlProvider<'_>,
        name: &str,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Vec<PathBuf> {
        let listings = provider
            .directories
            .iter()
            .map(|directory| (directory, self.list_zone_files(provider, directory, name)));
        let mut found = listings.filter(|(_, paths)| !paths.is_empty());
        let Some((directory, mut paths)) = found.next() else {
            let shared = provider
                .directories
                .iter()
                .filter_map(|directory| Some(directory.join(provider.shared_filename?)));
            return shared.filter(|path| self.loader.exists(path)).take(1).collect();
        };
        if let Some((other, _)) = found.next() {
            let message = format!(
                "`directory` is ambiguous because `{}` also has zone files",
                format_value(&other.to_string_lossy())
            );
            let hint = format!(
                "the zones are read from `{}`; to use the other directory, set `directory` to an absolute path",
                format_value(&directory.to_string_lossy())
            );
            diagnostics.push(provider.definition.warning(message, hint));
        }
        paths.extend(provider.shared_filename.map(|name| directory.join(name)));
        paths
    }

    /// Returns the files in `directory` that belong to the zone `name` only. They can be named after the zone
    /// as it is written, or after its Punycode form.
    fn list_zone_files(
        &self,
        provider: &OctoDnsYamlProvider<'_>,
        directory: &Path,
        name: &str,
    ) -> Vec<PathBuf> {
        let stem = name.trim_end_matches('.');
        let mut stems = vec![stem.to_owned(), encode_name(stem)];
        stems.dedup();
        let mut paths = Vec::new();
        for stem in stems {
            if let Some(extension) = provider.split_extension {
                let split = directory.join(format!("{stem}{extension}"));
                let names = self.loader.file_names(&split).into_iter().filter(|name| name.ends_with(".yaml"));
                paths.extend(names.map(|name| split.join(name)));
            }
            let zone_file = directory.join(format!("{stem}.yaml"));
            if provider.has_zone_files && self.loader.exists(&zone_file) {
                paths.push(zone_file);
            }
        }
        paths
    }
}

fn describe_missing_files(providers: &[&OctoDnsYamlProvider<'_>], name: &str) -> String {
    let stem = name.trim_end_matches('.');
    let mut tried = Vec::new();
    for provider in providers {
        for suffix in provider.split_extension.into_iter().chain(provider.has_zone_files.then_some(".yaml")) {
            tried.extend(
                provider.directories.iter().map(|directory| directory.join(format!("{stem}{suffix}"))),
            );
        }
    }
    format!("cannot find {}", format_paths(&tried))
}

fn format_paths(paths: &[PathBuf]) -> String {
    let paths: Vec<String> =
        paths.iter().map(|path| path.to_string_lossy().replace(char::is_control, "?")).collect();
    format_list(&paths, "or")
}
