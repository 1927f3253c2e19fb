//! Imports PowerDNS: pdns.conf, bind backend zones with their LUA records, and the geoip backend's YAML.
//!
//! Zones in a database are imported from the master files that `pdnsutil list-zone` writes.

mod check_options;
mod conditions;
mod geoip_backend;
mod geoip_formats;
mod lua;
mod lua_record;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::loader::{ImportFileLoader, resolve_relative_to};
use super::model::{ImportModel, ImportedZone, add_service};
use super::{ImportFormat, bind, nsd, zonefile};
use crate::diagnostic::{Diagnostic, SourceFile, SourceSpan};
use crate::text::wording::format_value;
use crate::zonefile::ZoneDialect;
use crate::zonefile::normalize::ZoneSyntax;
use steerdns_core::dns::wire::name::Name;

/// The PowerDNS master file dialect: extra record types, the default TTL, and the meaning of `$ORIGIN`.
const DIALECT: ZoneDialect = ZoneDialect {
    vendor_types: &["LUA", "ALIAS"],
    default_ttl_secs: Some(3600),
    syntax: ZoneSyntax::PowerDns,
};
/// The hint for zones that are not stored in files.
const DATABASE_HINT: &str = "for zones stored in a database, run \
                             `pdnsutil list-zone example.com >example.com.zone` and import that file";

/// The settings used to import one server's files.
struct PdnsImporter<'a> {
    dialect: ZoneDialect,
    /// The named.conf view that the operator selected.
    view: Option<&'a str>,
    loader: &'a ImportFileLoader<'a>,
}

/// Imports a pdns.conf, a named.conf, a geoip backend YAML file or a single master file, detected by content.
///
/// `format` (PowerDNS or BIND) determines how master files are interpreted.
pub(super) fn import_file(
    file: &Path,
    format: ImportFormat,
    view: Option<&str>,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportModel {
    let source = match loader.read_text(file) {
        Ok(source) => source,
        Err(reason) => {
            diagnostics.push(Diagnostic::global_error(reason));
            return ImportModel::default();
        }
    };
    let dialect = if format == ImportFormat::Bind {
        ZoneDialect { vendor_types: DIALECT.vendor_types, ..ZoneDialect::default() }
    } else {
        DIALECT
    };
    let (importer, mut model) = (PdnsImporter { dialect, view, loader }, ImportModel::default());
    let lines = || source.text.lines().map(|line| line.trim_start_matches('\u{feff}').trim_start());
    let has_keyword = |keyword: &str| lines().any(|line| line.starts_with(keyword));
    if has_keyword("zonefile:") || has_keyword("zonesdir:") {
        return nsd::import_file(file, loader, diagnostics);
    } else if ["domains:", "zones_dir:", "zone:"].into_iter().any(has_keyword) {
        geoip_backend::import_zones(&source, loader, &mut model, diagnostics);
    } else if lines().any(bind::is_named_conf_line) {
        importer.import_named_conf(&source, &mut model, diagnostics);
    } else if source.text.split_whitespace().any(|keyword| keyword.eq_ignore_ascii_case("SOA")) {
        model.zones.extend(importer.import_master_file(&source, diagnostics));
    } else {
        importer.import_pdns_conf(&source, &mut model, diagnostics);
    }
    model
}

impl PdnsImporter<'_> {
    /// Imports the zones and GeoIP databases that a pdns.conf names, and its ECS setting.
    fn import_pdns_conf(
        &self,
        source: &Arc<SourceFile>,
        model: &mut ImportModel,
        diagnostics: &mut Vec<Diagnostic>,
    ) {
        let (loader, mut files) = (self.loader, vec![source.clone()]);
        if let Some((directory, span)) = last_setting_value(&files, "include-dir") {
            let directory = resolve_relative_to(Path::new(&*source.path), &directory);
            let mut warn = |reason: String| {
                diagnostics.push(
                    Diagnostic::warning(span.clone(), reason)
                        .with_hint("the included settings are not imported"),
                )
            };
            if !loader.is_directory(&directory) {
                warn(format!("cannot read directory `{}`", format_value(&directory.to_string_lossy())));
            }
            let names = loader.file_names(&directory).into_iter().filter(|name| name.ends_with(".conf"));
            files.extend(
                names.filter_map(|name| loader.read_text(&directory.join(name)).map_err(&mut warn).ok()),
            );
        }
        let load_setting_file = |key: &str, diagnostics: &mut Vec<Diagnostic>| {
            let (path, span) = last_setting_value(&files, key)?;
            let loaded = loader.read_text(&resolve_relative_to(Path::new(&*span.source.path), &path));
            loaded.map_err(|reason| diagnostics.push(Diagnostic::error(span, reason))).ok()
        };
        if let Some(zones) = load_setting_file("bind-config", diagnostics) {
            self.import_named_conf(&zones, model, diagnostics);
        }
        if let Some(zones) = load_setting_file("geoip-zones-file", diagnostics) {
            geoip_backend::import_zones(&zones, loader, model, diagnostics);
        }
        if ["bind-config", "geoip-zones-file"].iter().all(|key| last_setting_value(&files, key).is_none()) {
            let message = "no zones found: neither `bind-config` nor `geoip-zones-file` is set";
            diagnostics.push(
                Diagnostic::error(SourceSpan { source: source.clone(), range: 0..0 }, message)
                    .with_hint(DATABASE_HINT),
            );
        }
        for (backends, span) in setting_values(&files, "launch") {
            let unsupported =
                backends.split([',', ' ']).filter(|backend| !["", "bind", "geoip"].contains(backend));
            for backend in unsupported {
                let message = format!("zones in the `{}` backend are not imported", format_value(backend));
                diagnostics.push(Diagnostic::warning(span.clone(), message).with_hint(DATABASE_HINT));
            }
        }
        let databases =
            last_setting_value(&files, "geoip-database-files").map(|(paths, _)| paths).unwrap_or_default();
        for path in databases.split([',', ' ', '\t']) {
            // `mmdb:/path;language=en`
            let path = path.strip_prefix("mmdb:").unwrap_or(path).split(';').next().unwrap_or_default();
            if path.ends_with(".mmdb") {
                model.databases.push((PathBuf::from(path), loader.exists(Path::new(path))));
            }
        }
        let ecs =
            last_setting_value(&files, "edns-subnet-processing").is_some_and(|(value, _)| value != "no");
        model.zones.iter_mut().flat_map(|zone| &mut zone.services).for_each(|service| service.ecs = ecs);
    }

    /// Imports the zones of a named.conf.
    fn import_named_conf(
        &self,
        source: &Arc<SourceFile>,
        model: &mut ImportModel,
        diagnostics: &mut Vec<Diagnostic>,
    ) {
        let (directory, zones) = bind::load_zones(source, self.view, self.loader, diagnostics);
        for bind::BindZone { origin, zone_file, journal } in zones {
            model.zones.extend(self.import_zone(
                &zone_file,
                &origin,
                Some(&directory),
                &journal,
                diagnostics,
            ));
        }
    }

    /// Imports a standalone master file, inferring its origin.
    fn import_master_file(
        &self,
        source: &Arc<SourceFile>,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Option<ImportedZone> {
        let origin = zonefile::infer_origin(source, diagnostics)
            .map_err(|diagnostic| diagnostics.push(diagnostic))
            .ok()?;
        self.import_zone(source, &origin, None, Path::new(&format!("{}.jnl", source.path)), diagnostics)
    }

    /// Imports the BIND or PowerDNS master file `source` as the zone `origin`. Applies the pending changes in
    /// its BIND `journal` file, and converts its LUA and ALIAS records into services (steered names).
    /// `directory` is searched for `$INCLUDE` files. Returns `None` if the zone has no SOA.
    fn import_zone(
        &self,
        source: &Arc<SourceFile>,
        origin: &Name,
        directory: Option<&Path>,
        journal: &Path,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Option<ImportedZone> {
        let (mut zone, foreign) =
            zonefile::parse_zone(source, origin, self.dialect, directory, self.loader, diagnostics)?;
        bind::apply_journal(&mut zone, journal, self.loader, diagnostics);
        for entry in &foreign {
            let service = lua_record::build_service(entry, diagnostics);
            zonefile::replace_entry_with_service(&mut zone, entry, service, |services, service| {
                add_service(services, service, diagnostics)
            });
        }
        Some(zone)
    }
}

/// Returns the last value of the PowerDNS setting `key` in the configuration `files`, with its span, unless
/// that value is empty.
fn last_setting_value(files: &[Arc<SourceFile>], key: &str) -> Option<(String, SourceSpan)> {
    setting_values(files, key).pop().filter(|(value, _)| !value.is_empty())
}

/// Returns the value and span of every `key=value` or `key+=value` line in the PowerDNS configuration
/// `files`.
fn setting_values(files: &[Arc<SourceFile>], key: &str) -> Vec<(String, SourceSpan)> {
    let mut found = Vec::new();
    for source in files {
        for (line, span) in zonefile::lines_with_spans(source) {
            let line = line.split(" #").next().unwrap_or_default();
            let value =
                line.split_once('=').filter(|(line_key, _)| line_key.trim_end_matches('+').trim() == key);
            found.extend(value.map(|(_, value)| (value.trim().to_owned(), span)));
        }
    }
    found
}
