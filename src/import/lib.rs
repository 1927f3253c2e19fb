//! Converts another DNS server's configuration into steerdns configuration files, with diagnostics.
//!
//! ```text
//! gdnsd      vscf, zones with DYNA     ┐
//! knot       YAML, zones               │
//! bind, nsd  their zones               │
//! pdns       zones with LUA, YAML      ├─ model: zones, services, sites ─ lower: names, locations, checks ─ emit, zonefile
//! route53    JSON, cli53 zones         │
//! terraform  state or plan as JSON     │
//! dnscontrol JSON, zones               │
//! octodns    YAML                      ┘
//! ```
//!
//! Three passes run on the model before it is lowered. `cname_flattening` replaces host names in answers with
//! their addresses from the imported zones, `unsupported` drops what steerdns would not load, and
//! `external_targets` turns names served elsewhere into clusters and traffic shares. After lowering, `roles`
//! merges the clusters of one site, and `shared_policies` the policies that differ only in their clusters.
//!
//! Each setting that cannot be imported gets a diagnostic with its source location and a hint. The `ledger`
//! reports whatever no importer consumed, and `summary` counts the result. See docs/migration.md.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![allow(clippy::result_large_err)] // Parsing a file stops at the first error, so there is at most one.

mod answer_differences;
mod bind;
mod bind_raw;
mod checks;
mod cname_flattening;
mod dnscontrol;
mod dual_stack;
mod emit;
mod external_targets;
mod gdnsd;
mod guess_location;
mod http_checks;
mod knot;
mod ledger;
mod loader;
mod lower;
mod merge;
mod min_nodes;
mod model;
mod nsd;
mod octodns;
mod pdns;
mod rdata_text;
mod record_list;
mod relocated_paths;
mod roles;
mod route53;
mod shared_policies;
mod simplify;
pub mod summary;
mod terraform;
mod unsupported;
mod unsupported_settings;
mod vscf;
mod zonefile;

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

use self::loader::ImportFileLoader;
use self::model::{CommentReason, ImportModel, ImportedZone};
use self::summary::{ImportSummary, ServiceSource};
use steerdns_config::diagnostic::{Diagnostic, Severity, SourceSpan, has_errors};
use steerdns_config::read::FileSystem;
use steerdns_config::text::wording::format_value;
use steerdns_core::base::text::format_list;
use steerdns_core::dns::wire::name::Name;

const NO_ZONE_MESSAGE: &str = "no importable zones found in the input files";

/// The server or tool whose configuration is imported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, clap::ValueEnum)]
#[strum(serialize_all = "lowercase")]
pub enum ImportFormat {
    Gdnsd,
    Knot,
    Pdns,
    Route53,
    Octodns,
    Bind,
    Nsd,
    #[value(alias = "opentofu", alias = "tofu")]
    Terraform,
    Dnscontrol,
}

/// Command-line options of an import.
#[derive(Clone, Debug, Default)]
pub struct ImportOptions {
    /// The current directory, used to make GeoIP database paths absolute.
    pub current_dir: PathBuf,
    /// The TCP port to probe on nodes that have no health check in the source.
    pub default_check_port: u16,
    /// The directory that represents `/` on the source machine. If `None`, files are looked up next to the
    /// configuration.
    pub root: Option<PathBuf>,
    /// The BIND view, the DNSControl tag, or `private` for Terraform's private zones. `None` selects the
    /// public zones.
    pub view: Option<String>,
    /// Zones for Terraform records whose zone is not in the imported files.
    pub zones: Vec<Name>,
}

#[derive(Clone, Debug)]
pub struct ImportOutput {
    /// The path and contents of each generated file. Paths are relative to the directory of steerdns.toml.
    pub files: Vec<(PathBuf, String)>,
    /// Warnings about settings that were skipped or changed.
    pub diagnostics: Vec<Diagnostic>,
    /// What was imported exactly, approximated and left out.
    pub summary: ImportSummary,
}

/// Imports one file and those that it names. Fails if nothing can be imported from it.
type FileImporter<'a> =
    dyn Fn(&Path, &ImportFileLoader<'_>, &mut Vec<Diagnostic>) -> Result<ImportModel, Diagnostic> + 'a;

/// Converts `files`, and the files they reference. Fails with all diagnostics if any of them is an error.
pub fn import_config(
    format: ImportFormat,
    files: &[PathBuf],
    fs: FileSystem<'_>,
    options: &ImportOptions,
) -> Result<ImportOutput, Vec<Diagnostic>> {
    let ImportOptions { current_dir, default_check_port: port, .. } = options;
    let loader = ImportFileLoader::new(fs, options.root.clone());
    let view = options.view.as_deref();
    let mut diagnostics = Vec::new();

    let mut import_each = |read: &FileImporter<'_>| {
        let mut merged = ImportModel::default();
        for file in files {
            loader.set_config_path(file, current_dir);
            let imported = read(file, &loader, &mut diagnostics);
            let imported = imported.map_err(|error| diagnostics.push(error)).unwrap_or_default();
            merged.zones.extend(imported.zones);
            merged.databases.extend(
                imported.databases.into_iter().map(|(path, exists)| (loader.resolve_file(&path), exists)),
            );
        }
        merged
    };
    let mut model = match format {
        ImportFormat::Gdnsd => import_each(&gdnsd::import_file),
        ImportFormat::Knot => import_each(&knot::import_file),
        ImportFormat::Nsd => import_each(&nsd::import_file),
        ImportFormat::Pdns | ImportFormat::Bind => import_each(&|file, loader, diagnostics| {
            pdns::import_file(file, format, view, loader, diagnostics)
        }),
        ImportFormat::Octodns => import_each(&|file, loader, diagnostics| {
            octodns::import_file(file, current_dir, loader, diagnostics)
        }),
        ImportFormat::Route53 => route53::import_files(files, &loader, &mut diagnostics),
        ImportFormat::Terraform => terraform::import_files(files, options, &loader, &mut diagnostics),
        ImportFormat::Dnscontrol => dnscontrol::import_files(files, view, &loader, &mut diagnostics),
    };
    diagnostics.extend(loader.diagnostics());

    reject_duplicate_zones(&model.zones, &mut diagnostics);
    cname_flattening::flatten_targets(&mut model.zones, &mut diagnostics);
    unsupported::drop_unsupported(&mut model.zones, &mut diagnostics);
    if model.zones.is_empty() && !has_errors(&diagnostics) {
        diagnostics.push(Diagnostic::global_error(NO_ZONE_MESSAGE));
    }
    if has_errors(&diagnostics) {
        return Err(diagnostics);
    }

    let balance = loader.ledger.close();
    diagnostics.extend(balance.warnings());
    for zone in &mut model.zones {
        remove_static_addresses(zone, &mut diagnostics);
        zonefile::remove_signing_records(zone, &mut diagnostics);
    }
    external_targets::drop_cname_conflicts(&mut model.zones, &mut diagnostics);

    // The new steerdns.toml is in a different directory, where relative paths would resolve differently.
    model.databases.iter_mut().for_each(|(path, _)| *path = current_dir.join(&*path));
    if let Some((path, _)) = model.databases.iter().find(|(_, exists)| !exists) {
        let message = format!(
            "GeoIP database `{}` not found, so clients may be located differently and ASN rules may not match",
            format_value(&path.to_string_lossy())
        );
        let hint = "copy the database to this machine and add it to `databases` under `[geoip]` in \
             steerdns.toml; until then, the built-in table is used, which covers the \
             subdivisions of some countries but has no ASN data (see docs/geoip.md)";
        diagnostics.push(global_warning(message).with_hint(hint));
    }

    let mut service_sources: Vec<ServiceSource> =
        model.zones.iter().flat_map(|zone| &zone.services).map(ServiceSource::new).collect();
    let mut config = lower::lower_model(model, *port, &mut diagnostics);
    roles::merge_sites(&mut config);
    config.make_cluster_keys_unique();
    diagnostics.extend(config.warn_guessed_locations());
    diagnostics.extend(config.warn_shared_addresses());
    shared_policies::merge_equivalent_policies(&mut config);

    let source_path = files.first().map(PathBuf::as_path).unwrap_or(Path::new(""));
    let banner = emit::format_banner(format.into(), source_path);
    let mut output_files =
        vec![(PathBuf::from("steerdns.toml"), emit::render_server_toml(&config.databases, &banner))];
    if !config.clusters.is_empty() {
        output_files
            .push((PathBuf::from("zones/clusters.toml"), emit::render_clusters_toml(&config, &banner)));
    }

    let mut written_zones = Vec::new();
    let mut written_services = HashSet::<&Name>::new();
    for (zone, services) in &config.zones {
        let text = match zonefile::render_zone_file(zone, &banner) {
            Ok(text) => text,
            Err(diagnostic) => {
                let message = format!("zone `{}` is not imported: {}", zone.origin, diagnostic.message);
                diagnostics
                    .push(Diagnostic { severity: Severity::Warning, message, ..diagnostic }.omitting(1));
                continue;
            }
        };
        written_zones.push(zone);
        written_services.extend(services.iter().map(|service| &service.owner));

        let origin = zone.origin.to_string();
        // Only the root keeps its trailing dot. A file name cannot contain a slash (as in RFC 2317 zones).
        let origin = if origin == "." { origin } else { origin.trim_end_matches('.').replace('/', "\\047") };
        output_files.push((format!("zones/{origin}.zone").into(), text));
        if !services.is_empty() {
            let text = emit::render_zone_toml(&origin, &zone.origin, services, &config);
            output_files.push((format!("zones/{origin}.toml").into(), text));
        }
    }

    if written_zones.is_empty() {
        diagnostics.push(Diagnostic::global_error(NO_ZONE_MESSAGE));
        return Err(diagnostics);
    }

    service_sources.retain(|service| written_services.contains(service.owner()));
    let summary = ImportSummary::new(&written_zones, &service_sources, &balance, &diagnostics);
    Ok(ImportOutput { files: output_files, diagnostics, summary })
}

fn global_warning(message: impl Into<String>) -> Diagnostic {
    Diagnostic { severity: Severity::Warning, ..Diagnostic::global_error(message) }
}

/// Formats `values` as a list for a message, replacing all but the first few with "and N more".
fn format_truncated_list<T: ToString>(values: impl IntoIterator<Item = T>) -> String {
    const MAX_LISTED: usize = 6;
    let values: Vec<String> = values.into_iter().map(|value| format_value(&value.to_string())).collect();
    if values.len() <= MAX_LISTED {
        return format_list(&values, "and");
    }
    format!("`{}` and {} more", values[..MAX_LISTED].join("`, `"), values.len() - MAX_LISTED)
}

/// Reports an error for each zone that is defined twice, such as a public and a private Route 53 hosted zone.
fn reject_duplicate_zones(zones: &[ImportedZone], diagnostics: &mut Vec<Diagnostic>) {
    let mut seen: HashMap<&Name, &SourceSpan> = HashMap::new();
    for zone in zones {
        let Some(other) = seen.insert(&zone.origin, &zone.span) else { continue };
        let message =
            format!("zone `{}` is also defined in `{}`", zone.origin, format_value(&other.source.path));
        let diagnostic =
            Diagnostic::error(zone.span.clone(), message).with_related(other.clone(), "also defined here");
        diagnostics.push(
            diagnostic
                .with_hint("import the two zones separately, into different directories (`--output-dir`)"),
        );
    }
}

/// Removes the address and CNAME records of each name that is also a service, with a warning. A name cannot
/// be both.
fn remove_static_addresses(zone: &mut ImportedZone, diagnostics: &mut Vec<Diagnostic>) {
    let owners: Vec<_> =
        zone.services.iter().map(|service| (service.owner.clone(), service.span.clone())).collect();
    for (owner, span) in owners {
        let removed = zonefile::take_address_records(zone, &owner, CommentReason::Skipped);
        let aliases = removed.iter().filter_map(|node| Some(node.target()?.to_string()));
        let addresses = removed.iter().flat_map(|node| &node.addresses).map(ToString::to_string);
        let addresses: Vec<String> = addresses.chain(aliases).collect();
        if !addresses.is_empty() {
            let message = format!(
                "`{owner}` is imported as a service, but also has static records that point to {}",
                format_list(&addresses, "and")
            );
            let diagnostic = Diagnostic::warning(span, message);
            diagnostics.push(
                diagnostic
                    .with_hint(
                        "the static records are not imported, because the service answers all A and AAAA \
             queries for this name; to keep serving those addresses, add them as nodes to one of \
             the service's clusters",
                    )
                    .omitting(removed.len()),
            );
        }
    }
}
