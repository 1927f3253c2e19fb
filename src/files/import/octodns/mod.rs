//! octoDNS: its configuration, and zones as YAML.
//!
//! ```text
//! octodns.yaml        zones, their sources -> files of YamlProviders
//! example.com.yaml    records -> lines of a master file; `dynamic` and `geo` -> services
//! ```

mod dynamic;
mod zone;

use std::path::{Path, PathBuf};

use self::zone::Written;
use super::draft::Draft;
use super::sources::{Sources, beside, is_like};
use super::tree::{Entry, Form, Value};
use super::yaml;
use crate::files::issue::Issue;
use crate::files::text::words::shown;

/// octoDNS's own `default_ttl`.
const TTL_S: u32 = 3600;

/// Reads zones (`example.com.yaml`), or a configuration that names their directories.
pub(super) fn read(file: &Path, sources: &Sources<'_>, remarks: &mut Vec<Issue>) -> Draft {
    let mut draft = Draft::default();
    let read = sources.text(file).map_err(Issue::of_all);
    let root = match read.and_then(|source| yaml::read_whole(&source, sources)) {
        Ok(root) => root,
        Err(issue) => {
            remarks.push(issue);
            return draft;
        }
    };
    if root.get("providers").is_none() {
        let name = file.file_stem().map(|stem| stem.to_string_lossy().into_owned()).unwrap_or_default();
        let part = zone::Part { ttl_s: TTL_S, replaces: false, root: root.clone() };
        let written = Written { parts: vec![part], targets: None };
        draft.zones.extend(zone::read(&name, &root.at, &written, remarks));
        return draft;
    }
    root.doubt_numbers(&["default_ttl"], remarks);
    let config = Config { file, root: &root, sources };
    let zones = root.get("zones").map(Value::entries).unwrap_or_default();
    for entry in zones {
        for name in config.names(entry, zones, remarks) {
            // `alias` is another zone with the same records.
            let alias =
                entry.value.text_of("alias").and_then(|alias| zones.iter().find(|own| own.key == alias));
            let (of, written) =
                alias.map_or((&entry.value, name.as_str()), |own| (&own.value, own.key.as_str()));
            match config.zone(written, of, remarks) {
                Ok(found) => draft.zones.extend(zone::read(&name, &entry.key_at, &found, remarks)),
                Err(why) => {
                    let what = format!("the zone `{}` is left out: {why}", shown(&name));
                    remarks.push(
                        Issue::warning(entry.key_at.clone(), what).remedy("import the zone's file itself"),
                    );
                }
            }
        }
    }
    draft
}

/// The configuration file, which says where the files of each zone are.
struct Config<'a> {
    file: &'a Path,
    root: &'a Value,
    sources: &'a Sources<'a>,
}

impl Config<'_> {
    /// The providers that a zone comes from: those whose records are in files.
    fn providers(&self, zone: &Value, remarks: &mut Vec<Issue>) -> Vec<&Value> {
        let all = self.root.get("providers").map(Value::entries).unwrap_or_default();
        let is_yaml =
            |provider: &Value| provider.text_of("class").is_some_and(|class| class.ends_with("YamlProvider"));
        let Some(named) = zone.get("sources") else {
            return all.iter().map(|entry| &entry.value).filter(|provider| is_yaml(provider)).collect();
        };
        let mut found = Vec::new();
        for source in named.elements() {
            let name = source.text().unwrap_or_default();
            match all.iter().find(|entry| entry.key == name).filter(|entry| is_yaml(&entry.value)) {
                Some(entry) => found.push(&entry.value),
                None => {
                    let what = format!("the source `{}` has its records in no files", shown(name));
                    remarks.push(
                        source.remark(what, "what it adds to the zone is not here: write it into the zone"),
                    );
                }
            }
        }
        found
    }

    /// The zones of an entry: `example.com.` itself; for `*`, all zones of its providers that have no entry of their own.
    fn names(&self, entry: &Entry, zones: &[Entry], remarks: &mut Vec<Issue>) -> Vec<String> {
        if !entry.key.starts_with('*') {
            return vec![entry.key.clone()];
        }
        let mut names = Vec::new();
        for provider in self.providers(&entry.value, remarks) {
            let directory = self.directory(provider);
            let extension = provider.text_of("split_extension").unwrap_or_default();
            for name in self.sources.names(&directory) {
                let is_split = !extension.is_empty() && self.sources.is_directory(&directory.join(&name));
                let of_file = name.strip_suffix("yaml").filter(|stem| stem.matches('.').count() > 1);
                let of_directory =
                    name.strip_suffix(extension).filter(|_| is_split).map(|stem| format!("{stem}."));
                names.extend(of_directory.or_else(|| of_file.map(str::to_owned)));
            }
        }
        let pattern = entry.value.text_of("glob").unwrap_or("*");
        if entry.value.get("regex").is_some() {
            let remedy = "all zones of its directory are here: delete the files of those that are not meant";
            remarks.push(entry.value.remark("`regex` is not read", remedy));
        }
        names.retain(|name| is_like(name, pattern) && zones.iter().all(|own| own.key != *name));
        names.sort();
        names.dedup();
        names
    }

    fn directory(&self, provider: &Value) -> PathBuf {
        beside(self.file, provider.text_of("directory").unwrap_or_default())
    }

    /// All files of a zone.
    fn zone(&self, name: &str, zone: &Value, remarks: &mut Vec<Issue>) -> Result<Written, String> {
        if let Some(processors) =
            zone.get("processors").filter(|processors| !processors.elements().is_empty())
        {
            let what = format!("processors change the records of `{}` on their way", shown(name));
            remarks.push(processors.remark(what, "here the records are as they stand in the files"));
        }
        let mut parts = Vec::new();
        for provider in self.providers(zone, remarks) {
            let directory = self.directory(provider);
            let mut paths = Vec::new();
            if let Some(extension) =
                provider.text_of("split_extension").filter(|extension| !extension.is_empty())
            {
                let split = directory.join(format!("{}{extension}", name.trim_end_matches('.')));
                let names = self.sources.names(&split).into_iter().filter(|name| name.ends_with(".yaml"));
                paths.extend(names.map(|name| split.join(name)));
            }
            let whole = directory.join(format!("{}.yaml", name.trim_end_matches('.')));
            paths.extend(
                Some(whole).filter(|path| !provider.flag_of("disable_zonefile") && self.sources.has(path)),
            );
            paths.extend(provider.text_of("shared_filename").map(|name| directory.join(name)));
            for path in paths {
                let root = yaml::read_whole(&self.sources.text(&path)?, self.sources);
                parts.push(zone::Part {
                    ttl_s: provider.number_of("default_ttl").unwrap_or(TTL_S),
                    replaces: provider.flag_of("populate_should_replace"),
                    root: root.map_err(|issue| issue.what)?,
                });
            }
        }
        let has_records = parts.iter().any(|part| matches!(part.root.form, Form::Table(_)));
        let targets =
            zone.get("targets").map(|targets| targets.texts().into_iter().map(str::to_owned).collect());
        if has_records {
            Ok(Written { parts, targets })
        } else {
            Err("it is in no directory of a YamlProvider".into())
        }
    }
}
