//! Imports a gdnsd 3 configuration and the zones next to it.
//!
//! ```text
//! zones/example.com      www 300/30 DYNA geoip!prod/fra
//! config                 plugins geoip maps, resources -> datacenters -> multifo, weighted, simplefo   -> sites and rules
//!                        service_types                                                                 -> checks
//! ```

mod admin_state;
mod geoip_map;
mod monitors;
mod resources;
mod sites;

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use self::resources::{GdnsdResolver, ResolvedResource};
use super::ledger::LedgerRules;
use super::loader::ImportFileLoader;
use super::model::{ImportModel, ImportedService};
use super::{global_warning, vscf, zonefile};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::read::parent_directory;
use steerdns_config::text::wording::format_value;
use steerdns_config::zonefile::normalize::ZoneSyntax;
use steerdns_config::zonefile::ttl::parse_seconds;
use steerdns_config::zonefile::{VendorRecord, ZoneDialect};
use steerdns_core::dns::wire::name::Name;

/// The default of `zones_default_ttl`: the TTL of records without one.
const DEFAULT_TTL_SECS: u32 = 86_400;

/// The settings of gdnsd's files that need no equivalent.
const LEDGER_RULES: LedgerRules = LedgerRules {
    irrelevant: &[
        (
            "/options/listen /options/dns_port /options/*_threads /options/tcp_* /options/udp_* /options/run_dir \
             /options/state_dir /options/lock_mem /options/username /options/disable_tcp_dso /plugins/extmon \
             /service_types/*/max_proc",
            "listen addresses and process settings",
        ),
        ("/options/http_* /options/log_stats", "logging and administration settings"),
        (
            "/options/zones_strict_* /options/disable_text_autosplit /plugins/geoip/undefined_datacenters_ok",
            "validation settings",
        ),
    ],
    unset_values: &[],
};

/// `config` is the path of the `config` file or of its directory.
pub(super) fn import_file(
    config: &Path,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Result<ImportModel, Diagnostic> {
    let nested = config.join("config");
    let config: PathBuf = if loader.exists(&nested) { nested } else { config.into() };
    let source = loader.read_text(&config).map_err(Diagnostic::global_error)?;
    let root = vscf::parse_vscf(&source, loader)?;

    loader.ledger.track(&root, &LEDGER_RULES);
    root.get("options").into_iter().for_each(SourceValue::recognize_table);
    root.warn_non_integers(&["zones_default_ttl", "interval", "timeout", "port"], diagnostics);
    warn_proxy_listeners(&root, diagnostics);

    let directory = parent_directory(&config).join("zones");
    let names = loader.file_names(&directory);
    if names.is_empty() {
        let message = format!("no zones found in `{}`", format_value(&directory.to_string_lossy()));
        diagnostics.push(
            Diagnostic::global_error(message)
                .with_hint("gdnsd zone files must be in the `zones` directory next to the `config` file"),
        );
    }

    let default_ttl_secs = root.get("options").and_then(|options| options.get_number("zones_default_ttl"));
    let dialect = ZoneDialect {
        vendor_types: &["DYNA", "DYNC"],
        default_ttl_secs: Some(default_ttl_secs.unwrap_or(DEFAULT_TTL_SECS)),
        syntax: ZoneSyntax::Gdnsd,
    };
    let mut resources = GdnsdResolver::new(&root, &config, loader, diagnostics);
    let mut model = ImportModel::default();
    let mut reported = HashMap::new();

    for name in names {
        // File names cannot contain the slashes of RFC 2317 zones, so gdnsd uses `@`.
        let Ok(origin) = Name::parse(&name.replace('@', "/"), Some(&Name::root())) else {
            diagnostics.push(
                global_warning(format!(
                    "file `{}` is not imported: its name is not a valid zone name",
                    format_value(&name)
                ))
                .omitting(1),
            );
            continue;
        };

        let path = directory.join(&name);
        let source = match loader.read_text(&path) {
            Ok(source) => source,
            // A subdirectory may hold files that the zones include.
            Err(_) if loader.is_directory(&path) => continue,
            Err(reason) => {
                diagnostics
                    .push(global_warning(format!("zone `{origin}` is not imported: {reason}")).omitting(1));
                continue;
            }
        };
        let Some((mut zone, dynamic_entries)) =
            zonefile::parse_zone(&source, &origin, dialect, None, loader, diagnostics)
        else {
            continue;
        };

        for entry in &dynamic_entries {
            let mut new_diagnostics = Vec::new();
            let service = build_service(entry, &mut resources, &mut new_diagnostics);
            // Names that share a resource also share the warnings about it.
            for diagnostic in new_diagnostics {
                let location =
                    diagnostic.span.as_ref().map(|span| (span.source.path.clone(), span.range.start));
                let index =
                    *reported.entry((location, diagnostic.message.clone())).or_insert(diagnostics.len());
                if index == diagnostics.len() {
                    diagnostics.push(diagnostic);
                }
                diagnostics[index].import_effect.names.push(entry.owner.clone());
            }
            zonefile::replace_entry_with_service(&mut zone, entry, service, Vec::push);
        }
        model.zones.push(zone);
    }

    model.databases = resources.into_databases();
    Ok(model)
}

/// Unlike the other settings of a listener, the PROXY protocol decides where clients are located.
fn warn_proxy_listeners(root: &SourceValue, diagnostics: &mut Vec<Diagnostic>) {
    let Some(listen) = root.get("options").and_then(|options| options.get("listen")) else { return };
    for listener in listen.entries().iter().filter(|listener| listener.value.is_enabled("tcp_proxy")) {
        let hint = "configure `[proxy_protocol]` in steerdns.toml; see docs/anycast.md";
        diagnostics.push(listener.value.reject("`tcp_proxy` in `listen` is not imported", hint));
    }
}

/// Converts a DYNA or DYNC record. Returns `None`, with a warning, if its resource cannot be imported.
fn build_service(
    entry: &VendorRecord,
    resources: &mut GdnsdResolver<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<ImportedService> {
    let reference = entry.fields.first().map_or_default(String::as_str);
    if entry.fields.len() > 1 {
        let message =
            format!("the {} record for `{}` has more than one resource", entry.type_name, entry.owner);
        let warning = Diagnostic::warning(entry.span.clone(), message).omitting(1);
        diagnostics.push(warning.with_hint("only the first resource is imported"));
    }
    let ResolvedResource { name, sites, rules, ecs, state_change_secs } =
        resources.resolve_reference(reference, &entry.span, diagnostics)?;
    let service =
        ImportedService::new(entry.owner.clone(), effective_ttl_secs(entry, state_change_secs), &entry.span);
    Some(ImportedService { policy_name: name, ecs, sites, rules, ..service })
}

/// Returns the TTL that gdnsd serves while all nodes are up: `state_change_secs`, clamped to the record's
/// `MAX/MIN` range.
fn effective_ttl_secs(entry: &VendorRecord, state_change_secs: Option<u32>) -> u32 {
    let raw = entry.ttl.as_deref().unwrap_or_default();
    let (max, min) = raw.split_once('/').unwrap_or((raw, ""));
    let max = parse_seconds(max).ok().or(entry.default_ttl_secs).unwrap_or(DEFAULT_TTL_SECS);
    let min = parse_seconds(min).unwrap_or(max / 2).min(max);
    state_change_secs.map_or(max, |state_change_secs| state_change_secs.clamp(min, max))
}
