//! Imports PowerDNS: pdns.conf, bind backend zones with their LUA records, and the geoip backend's YAML.
//!
//! Zones in a database are imported from the master files that `pdnsutil list-zone` writes.

mod check_options;
mod conditions;
mod geoip_backend;
mod geoip_formats;
mod lua;
mod lua_record;
mod settings;

use std::cell::Cell;
use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::dual_stack::add_service;
use super::loader::{ImportFileLoader, resolve_relative_to};
use super::model::{ImportModel, ImportedZone};
use super::summary::attribute_to_name;
use super::{ImportFormat, bind, nsd, zonefile};
use steerdns_config::diagnostic::{Diagnostic, SourceFile, SourceSpan};
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::text::wording::format_value;
use steerdns_config::zonefile::ZoneDialect;
use steerdns_config::zonefile::normalize::ZoneSyntax;
use steerdns_core::dns::wire::name::Name;

/// The PowerDNS master file dialect: extra record types, the default TTL, and the meaning of `$ORIGIN`.
const DIALECT: ZoneDialect = ZoneDialect {
    vendor_types: &["LUA", "ALIAS"],
    default_ttl_secs: Some(3600),
    syntax: ZoneSyntax::PowerDns,
};
const DATABASE_HINT: &str = "for zones stored in a database, run \
                             `pdnsutil list-zone example.com >example.com.zone` and import that file";

/// The settings used to import one server's files.
struct PdnsImporter<'a> {
    dialect: ZoneDialect,
    /// The named.conf view that the operator selected.
    view: Option<&'a str>,
    loader: &'a ImportFileLoader<'a>,
    /// Whether any zone has a LUA record.
    has_lua_records: Cell<bool>,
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
) -> Result<ImportModel, Diagnostic> {
    let source = loader.read_text(file).map_err(Diagnostic::global_error)?;
    let dialect = if format == ImportFormat::Bind {
        ZoneDialect { vendor_types: DIALECT.vendor_types, ..ZoneDialect::default() }
    } else {
        DIALECT
    };
    let mut importer = PdnsImporter { dialect, view, loader, has_lua_records: Cell::new(false) };
    let mut model = ImportModel::default();
    let lines = || source.text.lines().map(|line| line.trim_start());
    let has_keyword = |keyword: &str| lines().any(|line| line.starts_with(keyword));
    if has_keyword("zonefile:") || has_keyword("zonesdir:") {
        return nsd::import_file(file, loader, diagnostics);
    } else if ["domains:", "zones_dir:", "zone:"].into_iter().any(has_keyword) {
        geoip_backend::import_zones(&source, loader, &mut model, diagnostics);
    } else if lines().any(bind::is_named_conf_line) {
        importer.import_named_conf(&source, &mut model, diagnostics);
    } else if source.text.split_whitespace().any(|keyword| keyword.eq_ignore_ascii_case("SOA")) {
        model.zones.extend(importer.import_master_file(&source, diagnostics));
    } else if format == ImportFormat::Bind
        && !["bind-config", "geoip-zones-file", "include-dir"].into_iter().any(has_keyword)
    {
        let span = SourceSpan { source: source.clone(), range: 0..0 };
        let hint = "if this is a zone file, add an SOA record, such as \
             `@ SOA ns1.example.com. hostmaster.example.com. 1 1h 15m 2w 5m`, and the zone's NS records";
        let message = "no zone found: the file has neither an SOA record nor a `zone` statement";
        return Err(Diagnostic::error(span, message).with_hint(hint));
    } else {
        importer.import_pdns_conf(&source, &mut model, diagnostics);
    }
    Ok(model)
}

impl PdnsImporter<'_> {
    /// Imports the zones and GeoIP databases that a pdns.conf names, and its ECS setting.
    fn import_pdns_conf(
        &mut self,
        source: &Arc<SourceFile>,
        model: &mut ImportModel,
        diagnostics: &mut Vec<Diagnostic>,
    ) {
        let loader = self.loader;
        let settings = settings::load_settings(source, loader, diagnostics);
        let text = |key: &str| settings.get_str(key).filter(|text| !text.is_empty());
        let is_on = |key: &str| settings.get_str(key).is_some_and(|text| !matches!(text, "no" | "off"));
        if let Some(ttl_secs) = settings.get_number::<u32>("default-ttl") {
            self.dialect.default_ttl_secs = Some(ttl_secs);
        }

        let load_setting_file = |key: &str, diagnostics: &mut Vec<Diagnostic>| {
            let span = &settings.get(key)?.span;
            let loaded = loader.read_text(&resolve_relative_to(Path::new(&*span.source.path), text(key)?));
            loaded.map_err(|reason| diagnostics.push(Diagnostic::error(span.clone(), reason))).ok()
        };
        if let Some(zones) = load_setting_file("bind-config", diagnostics) {
            self.import_named_conf(&zones, model, diagnostics);
        }
        if let Some(zones) = load_setting_file("geoip-zones-file", diagnostics) {
            geoip_backend::import_zones(&zones, loader, model, diagnostics);
        }

        if text("bind-config").is_none() && text("geoip-zones-file").is_none() {
            let message = "no zones found: neither `bind-config` nor `geoip-zones-file` is set";
            diagnostics.push(Diagnostic::error(settings.span.clone(), message).with_hint(DATABASE_HINT));
        }
        if !is_on("enable-lua-records") && self.has_lua_records.get() {
            diagnostics.push(settings.warning(
                "`enable-lua-records` is off, so PowerDNS ignores LUA records unless a zone's metadata enables them",
                "the LUA records are imported; delete the generated services if they must not be served",
            ));
        }
        report_other_backends(&settings, diagnostics);

        if let Some(databases) = settings.get("geoip-database-files") {
            for entry in split_list(databases) {
                // `mmdb:/path;language=en`
                let path = entry.trim_prefix("mmdb:").split(';').next().unwrap_or_default();
                if entry.starts_with("mmdb:") || path.ends_with(".mmdb") {
                    model.databases.push((PathBuf::from(path), loader.exists(Path::new(path))));
                } else {
                    diagnostics.push(databases.reject(
                        format!("GeoIP database `{}` is not in MaxMind DB format", format_value(path)),
                        "the database is not imported; to use an `.mmdb` file instead, see docs/geoip.md",
                    ));
                }
            }
        }

        let ecs = is_on("edns-subnet-processing");
        model.zones.iter_mut().flat_map(|zone| &mut zone.services).for_each(|service| service.ecs = ecs);
    }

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

    /// Applies the pending changes in `journal`, and converts LUA and ALIAS records into services.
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
        let mut seen = HashSet::new();
        for entry in &foreign {
            let service = attribute_to_name(&entry.owner, diagnostics, |diagnostics| {
                lua_record::build_service(entry, diagnostics)
            });
            if service.is_some() && entry.type_name == "LUA" {
                self.has_lua_records.set(true);
                if !seen.insert((&entry.owner, entry.fields[0].to_ascii_uppercase())) {
                    let message = format!("`{}` has several LUA records of the same type", entry.owner);
                    let hint = "PowerDNS returns the results of all of them, but steerdns selects from their \
                                combined addresses; review `answers` and the rules of the generated service";
                    let warning = Diagnostic::warning(entry.span.clone(), message).with_hint(hint);
                    diagnostics.push(warning.affecting(&entry.owner));
                }
            }
            zonefile::replace_entry_with_service(&mut zone, entry, service, |services, service| {
                add_service(services, service, diagnostics)
            });
        }
        Some(zone)
    }
}

/// Warns about each launched backend that cannot be imported. The warning also covers the backend's own
/// settings.
fn report_other_backends(settings: &SourceValue, diagnostics: &mut Vec<Diagnostic>) {
    let Some(launch) = settings.get("launch") else { return };
    for backend in split_list(launch).filter(|backend| !matches!(*backend, "bind" | "geoip")) {
        let prefix = format!("{}-", backend.replace(':', "-"));
        let own_settings = settings.entries().iter().filter(|entry| entry.key.starts_with(&prefix));
        own_settings.for_each(|entry| entry.value.consume());
        let message = format!("zones in the `{}` backend are not imported", format_value(backend));
        diagnostics.push(launch.reject(message, DATABASE_HINT));
    }
}

/// Splits at commas and whitespace.
fn split_list(setting: &SourceValue) -> impl Iterator<Item = &str> {
    setting.as_str().unwrap_or_default().split([',', ' ', '\t']).filter(|item| !item.is_empty())
}
