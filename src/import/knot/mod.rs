//! Imports Knot DNS: knot.conf, its zones, and their mod-geoip responses.

mod file_pattern;
mod geoip;
mod syntax;

use std::path::{Path, PathBuf};

use super::ledger::LedgerRules;
use super::loader::{ImportFileLoader, resolve_relative_to};
use super::model::ImportModel;
use super::unsupported_settings::{self, UnsupportedSettings};
use super::zonefile;
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::text::wording::format_value;
use steerdns_config::zonefile::ZoneDialect;
use steerdns_core::dns::wire::name::Name;

/// The default of `storage`, the directory of Knot's zone files.
const DEFAULT_STORAGE_DIR: &str = "/var/lib/knot";
/// The settings of knot.conf that need no equivalent.
const LEDGER_RULES: LedgerRules = LedgerRules {
    irrelevant: &[
        (
            "/server/listen /server/rundir /server/user /server/pidfile /server/*-workers /server/async-start \
             /server/tcp-* /server/remote-* /server/socket-affinity /server/busypoll-* /xdp /module \
             */adjust-threads",
            "listen addresses and process settings",
        ),
        ("/log /stats /control /server/dbus-* */comment", "logging and administration settings"),
        ("/database */journal-* */zonefile-sync */semantic-checks */zone-max-size", "zone storage settings"),
    ],
    unset_values: &[],
};

const MISSING_ZONE_FILE_HINT: &str =
    "a secondary may store the zone only in its journal; run `knotc zone-flush` to write the zone file";

const MODULE_HINT: &str =
    "this module has no effect in steerdns; if it generates records, add them to the zone files manually";
/// The hint for a zone whose changes may exist only in Knot's journal.
const JOURNAL_HINT: &str =
    "the zone file may be missing changes from the journal; run `knotc -f zone-flush`, then import again";
/// The hint for a zone with an access list, which can allow transfers or updates.
const ACL_HINT: &str = "configure the secondaries in steerdns.toml (see docs/zones.md); for dynamic updates, see \
                        docs/dynamic-updates.md";
/// Zone settings that are not imported, each with a hint.
const UNSUPPORTED_SETTINGS: [(&str, &str); 3] = [
    ("master", unsupported_settings::SECONDARY_HINT),
    ("notify", unsupported_settings::TRANSFERS_HINT),
    ("acl", ACL_HINT),
];

pub(super) fn import_file(
    config: &Path,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Result<ImportModel, Diagnostic> {
    let mut files = Vec::new();
    load_with_includes(config, loader, &mut files, 0, diagnostics)?;

    // A section can appear several times, in several files.
    let section = |name: &str| -> Vec<&SourceValue> {
        let entries =
            files.iter().flat_map(|file: &SourceValue| file.entries()).filter(|entry| entry.key == name);
        entries.flat_map(|entry| entry.value.elements()).collect()
    };
    section("server").into_iter().for_each(SourceValue::recognize_table);
    let templates = section("template");
    let ecs = section("server").iter().any(|server| server.is_enabled("edns-client-subnet"));

    let mut model = ImportModel::default();
    let mut settings = UnsupportedSettings::default();
    for zone_config in section("zone") {
        let Some(domain) = zone_config.get_str("domain") else { continue };
        let Ok(origin) = Name::parse(domain, Some(&Name::root())) else {
            let message = format!("invalid zone name `{}`", format_value(domain));
            diagnostics.push(zone_config.reject(message, "the zone is not imported"));
            continue;
        };

        let template = find_item(&templates, zone_config.peek_str("template").unwrap_or("default"));
        if let (Some(reference), Some(_)) = (zone_config.get("template"), template) {
            reference.consume();
        }
        // A zone's own setting replaces that of its template.
        let lookup = |key: &str| {
            let own = zone_config.get(key);
            let inherited = template.and_then(|template| template.get(key));
            own.and(inherited).into_iter().for_each(SourceValue::consume);
            own.or(inherited)
        };
        // If a setting with one value is repeated, the last one applies.
        let lookup_text = |key: &str| lookup(key)?.string_elements().pop();

        let file = file_pattern::expand_file_pattern(lookup_text("file").unwrap_or("%s.zone"), domain);
        let path = Path::new(lookup_text("storage").unwrap_or(DEFAULT_STORAGE_DIR)).join(file);
        let source = match loader.read_text(&resolve_relative_to(config, &path.to_string_lossy())) {
            Ok(source) => source,
            Err(reason) => {
                let warning = zone_config
                    .reject(format!("zone `{origin}` is not imported: {reason}"), MISSING_ZONE_FILE_HINT);
                diagnostics.push(warning);
                continue;
            }
        };
        let Some((mut zone, _)) =
            zonefile::parse_zone(&source, &origin, ZoneDialect::default(), None, loader, diagnostics)
        else {
            zone_config.consume();
            continue;
        };

        for (key, hint) in UNSUPPORTED_SETTINGS {
            if let Some(value) = lookup(key) {
                value.consume();
                settings.record_setting(key, hint, &origin, &value.span);
            }
        }
        for key in ["zonefile-sync", "zonefile-load"] {
            let is_journal_newer = matches!(lookup_text(key), Some("-1" | "none" | "difference-no-serial"));
            if let Some(value) = lookup(key)
                && is_journal_newer
            {
                settings.record_setting(key, JOURNAL_HINT, &origin, &value.span);
            }
        }

        for value in lookup("module").map_or_default(SourceValue::elements) {
            let Some(name) = value.as_str() else { continue };
            let (kind, id) = name.split_once('/').unwrap_or((name, ""));
            let module = find_item(&section(kind), id);
            let Some(module) = module.filter(|_| kind == "mod-geoip") else {
                module.into_iter().for_each(SourceValue::consume);
                settings.record_setting(name, MODULE_HINT, &origin, &value.span);
                continue;
            };
            geoip::add_geoip_services(module, config, &mut zone, ecs, loader, diagnostics);
            if let Some(database) = module.get_str("geodb-file") {
                let path = resolve_relative_to(config, database);
                let exists = loader.exists(&path);
                if !model.databases.iter().any(|(parsed, _)| *parsed == path) {
                    model.databases.push((path, exists));
                }
            }
        }

        let is_signed = lookup_text("dnssec-signing")
            .is_some_and(|text| ["on", "true"].iter().any(|on| text.eq_ignore_ascii_case(on)));
        if let Some(signing) = lookup("dnssec-signing")
            && is_signed
        {
            let message =
                format!("zone `{origin}` is signed by Knot DNS, but its DNSSEC keys are not imported");
            diagnostics.push(signing.reject(
                message,
                "before you change the delegation, import the keys with `steerdns key import` and set \
                 `sign = true` in `[dnssec]`; see docs/dnssec.md",
            ));
        }
        model.zones.push(zone);
    }

    settings.report(diagnostics);
    Ok(model)
}

fn find_item<'v>(items: &[&'v SourceValue], id: &str) -> Option<&'v SourceValue> {
    let item = items.iter().copied().find(|item| item.peek_str("id") == Some(id))?;
    item.get("id")?.consume();
    Some(item)
}

/// Appends the file, then those it includes, to `files`. `depth` counts the enclosing includes.
fn load_with_includes(
    path: &Path,
    loader: &ImportFileLoader<'_>,
    files: &mut Vec<SourceValue>,
    depth: usize,
    diagnostics: &mut Vec<Diagnostic>,
) -> Result<(), Diagnostic> {
    let root = syntax::parse_knot_file(&loader.read_text(path).map_err(Diagnostic::global_error)?)?;
    loader.ledger.track(&root, &LEDGER_RULES);
    let includes = root.get("include").map_or_default(SourceValue::elements).to_vec();
    files.push(root);
    for include in includes {
        let pattern = include.as_str().unwrap_or_default();
        let paths = loader.expand_glob(&path.to_string_lossy(), pattern);
        // Knot also starts if the files of a pattern are missing.
        let paths: Vec<PathBuf> = paths.unwrap_or_else(|reason| {
            diagnostics.push(include.reject(
                reason,
                "if the included files define zones, copy those files to the configuration file's directory",
            ));
            Vec::new()
        });
        if depth == steerdns_config::foreign::value::MAX_NESTING_DEPTH {
            return Err(Diagnostic::error(include.span, "includes are recursive or nested too deeply"));
        }
        paths.iter().try_for_each(|path| load_with_includes(path, loader, files, depth + 1, diagnostics))?;
    }
    Ok(())
}
