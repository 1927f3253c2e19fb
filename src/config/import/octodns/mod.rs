//! Imports an octoDNS configuration and its YAML zones.
//!
//! ```text
//! octodns.yaml        zones, their sources -> files of YamlProviders
//! example.com.yaml    records -> master file lines; `dynamic` and `geo` -> services
//! ```

mod dynamic;
mod zone;

use std::path::{Path, PathBuf};

use self::zone::OctoDnsZoneFiles;
use super::loader::{ImportFileLoader, matches_glob, resolve_relative_to};
use super::model::ImportModel;
use super::value::{SourceContent, SourceEntry, SourceValue};
use super::yaml;
use crate::diagnostic::Diagnostic;
use crate::text::wording::format_value;

/// The octoDNS default for `default_ttl`.
const DEFAULT_TTL_SECS: u32 = 3600;

/// Imports an octoDNS zone file (`example.com.yaml`), or an octoDNS configuration file that names the zone
/// directories.
pub(super) fn import_file(
    file: &Path,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportModel {
    let mut model = ImportModel::default();
    let loaded = loader.read_text(file).map_err(Diagnostic::global_error);
    let root = match loaded.and_then(|source| yaml::parse_with_includes(&source, loader)) {
        Ok(root) => root,
        Err(diagnostic) => {
            diagnostics.push(diagnostic);
            return model;
        }
    };
    if root.get("providers").is_none() {
        let name = file.file_stem().map(|stem| stem.to_string_lossy().into_owned()).unwrap_or_default();
        let part =
            zone::OctoDnsZoneFile { default_ttl_secs: DEFAULT_TTL_SECS, replaces: false, root: root.clone() };
        let zone_files = OctoDnsZoneFiles { files: vec![part], targets: None };
        model.zones.extend(zone::build_zone(&name, &root.span, &zone_files, diagnostics));
        return model;
    }
    root.warn_non_integers(&["default_ttl"], diagnostics);
    let config = OctoDnsConfig { file, root: &root, loader };
    let zones = root.get("zones").map(SourceValue::entries).unwrap_or_default();
    for entry in zones {
        for name in config.zone_names(entry, zones, diagnostics) {
            // `alias` names another zone with the same records.
            let alias =
                entry.value.get_str("alias").and_then(|alias| zones.iter().find(|other| other.key == alias));
            let (zone_config, source_zone) =
                alias.map_or((&entry.value, name.as_str()), |other| (&other.value, other.key.as_str()));
            match config.load_zone_files(source_zone, zone_config, diagnostics) {
                Ok(zone_files) => {
                    model.zones.extend(zone::build_zone(&name, &entry.key_span, &zone_files, diagnostics))
                }
                Err(reason) => {
                    let message = format!("zone `{}` is not imported: {reason}", format_value(&name));
                    diagnostics.push(
                        Diagnostic::warning(entry.key_span.clone(), message)
                            .with_hint("import the zone's YAML file directly"),
                    );
                }
            }
        }
    }
    model
}

/// The octoDNS configuration file, which says where each zone's files are.
struct OctoDnsConfig<'a> {
    file: &'a Path,
    root: &'a SourceValue,
    loader: &'a ImportFileLoader<'a>,
}

impl OctoDnsConfig<'_> {
    /// Returns the definitions of the octoDNS `YamlProvider`s (directories of zone files) that `zone` lists
    /// in `sources`, or all of them if it has no `sources`. Warns about its other sources.
    fn yaml_providers(&self, zone: &SourceValue, diagnostics: &mut Vec<Diagnostic>) -> Vec<&SourceValue> {
        let providers = self.root.get("providers").map(SourceValue::entries).unwrap_or_default();
        let is_yaml = |provider: &SourceValue| {
            provider.get_str("class").is_some_and(|class| class.ends_with("YamlProvider"))
        };
        let Some(source_names) = zone.get("sources") else {
            return providers.iter().map(|entry| &entry.value).filter(|provider| is_yaml(provider)).collect();
        };
        let mut found = Vec::new();
        for source in source_names.elements() {
            let name = source.as_str().unwrap_or_default();
            match providers.iter().find(|entry| entry.key == name).filter(|entry| is_yaml(&entry.value)) {
                Some(entry) => found.push(&entry.value),
                None => {
                    let message = format!(
                        "source `{}` is not imported because it is not a YamlProvider",
                        format_value(name)
                    );
                    diagnostics.push(source.warning(message, "add its records to the zone file manually"));
                }
            }
        }
        found
    }

    /// Returns the zone names that `entry`, one of the `zones` in an octoDNS configuration, stands for: its
    /// own key or, for `*`, all zones in its providers' directories that have no entry of their own.
    fn zone_names(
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
            let directory = self.provider_directory(provider);
            let extension = provider.get_str("split_extension").unwrap_or_default();
            for name in self.loader.file_names(&directory) {
                let is_split = !extension.is_empty() && self.loader.is_directory(&directory.join(&name));
                let file_zone = name.strip_suffix("yaml").filter(|stem| stem.matches('.').count() > 1);
                let directory_zone =
                    name.strip_suffix(extension).filter(|_| is_split).map(|stem| format!("{stem}."));
                names.extend(directory_zone.or_else(|| file_zone.map(str::to_owned)));
            }
        }
        let pattern = entry.value.get_str("glob").unwrap_or("*");
        if entry.value.get("regex").is_some() {
            let hint = "all zones in the directory are imported; delete any generated files you do not need";
            diagnostics.push(entry.value.warning("`regex` is not supported", hint));
        }
        names.retain(|name| matches_glob(name, pattern) && zones.iter().all(|other| other.key != *name));
        names.sort();
        names.dedup();
        names
    }

    /// Returns the directory that holds an octoDNS provider's YAML zone files: its `directory` setting,
    /// resolved relative to the directory of the configuration file.
    fn provider_directory(&self, provider: &SourceValue) -> PathBuf {
        resolve_relative_to(self.file, provider.get_str("directory").unwrap_or_default())
    }

    /// Loads all files of the zone `name`. The error is the reason the zone is skipped.
    fn load_zone_files(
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
                processors.warning(message, "the records are imported as they appear in the YAML files"),
            );
        }
        let mut parts = Vec::new();
        for provider in self.yaml_providers(zone, diagnostics) {
            let directory = self.provider_directory(provider);
            let mut paths = Vec::new();
            if let Some(extension) =
                provider.get_str("split_extension").filter(|extension| !extension.is_empty())
            {
                let split = directory.join(format!("{}{extension}", name.trim_end_matches('.')));
                let names = self.loader.file_names(&split).into_iter().filter(|name| name.ends_with(".yaml"));
                paths.extend(names.map(|name| split.join(name)));
            }
            let zone_path = directory.join(format!("{}.yaml", name.trim_end_matches('.')));
            paths.extend(
                Some(zone_path)
                    .filter(|path| !provider.is_enabled("disable_zonefile") && self.loader.exists(path)),
            );
            paths.extend(provider.get_str("shared_filename").map(|name| directory.join(name)));
            for path in paths {
                let root = yaml::parse_with_includes(&self.loader.read_text(&path)?, self.loader);
                parts.push(zone::OctoDnsZoneFile {
                    default_ttl_secs: provider.get_number("default_ttl").unwrap_or(DEFAULT_TTL_SECS),
                    replaces: provider.is_enabled("populate_should_replace"),
                    root: root.map_err(|diagnostic| diagnostic.message)?,
                });
            }
        }
        let has_records = parts.iter().any(|part| matches!(part.root.content, SourceContent::Table(_)));
        let targets = zone
            .get("targets")
            .map(|targets| targets.string_elements().into_iter().map(str::to_owned).collect());
        if has_records {
            Ok(OctoDnsZoneFiles { files: parts, targets })
        } else {
            Err("no records found in any YamlProvider directory".into())
        }
    }
}
