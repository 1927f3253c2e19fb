//! Imports an octoDNS configuration and its YAML zones.
//!
//! ```text
//! octodns.yaml        zones, their sources -> files of YamlProviders
//! example.com.yaml    records -> master file lines; `dynamic` and `geo` -> services
//! ```

mod dynamic;
mod providers;
mod rdata;
mod zone;

use std::path::Path;

use self::providers::OctoDnsConfig;
use self::zone::{OctoDnsZoneFile, OctoDnsZoneFiles};
use super::ledger::LedgerRules;
use super::loader::ImportFileLoader;
use super::model::ImportModel;
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::foreign::yaml;
use steerdns_config::text::idn;
use steerdns_config::text::wording::format_value;

/// The parts of an octoDNS configuration file that do not affect DNS responses. Processors are reported where
/// they are used, not where they are defined.
const CONFIG_LEDGER_RULES: LedgerRules = LedgerRules {
    irrelevant: &[
        (
            "/manager/max_workers /manager/include_meta /manager/plan_outputs /manager/enable_checksum \
             /secret_handlers /processors /zones/*/always-dry-run /providers/*/supports_root_ns \
             /providers/*/split_catchall /providers/*/strict_supports /providers/*/*_pcent_threshold \
             /zones/*/*_pcent_threshold",
            "instructions for updating the provider",
        ),
        ("/zones/*/lenient /providers/*/enforce_order /providers/*/order_mode", "validation settings"),
    ],
    unset_values: &[],
};

/// The octoDNS default for `default_ttl`.
const DEFAULT_TTL_SECS: u32 = 3600;

/// Imports a zone file (`example.com.yaml`), or a configuration file that names the zone directories.
pub(super) fn import_file(
    file: &Path,
    current_dir: &Path,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Result<ImportModel, Diagnostic> {
    let mut model = ImportModel::default();
    let source = loader.read_text(file).map_err(Diagnostic::global_error)?;
    let root = yaml::parse_with_includes(&source, loader)?;

    // A zone can have a record that is named `providers`.
    let is_record = |value: &SourceValue| value.peek_str("type").is_some();
    if root.get("providers").is_none_or(|providers| providers.elements().iter().any(is_record)) {
        let name = file.file_stem().map(|stem| stem.to_string_lossy().into_owned()).unwrap_or_default();
        let span = root.span.clone();
        let part = OctoDnsZoneFile {
            default_ttl_secs: DEFAULT_TTL_SECS,
            replaces: false,
            escapes_semicolons: true,
            root,
        };
        let zone_files = OctoDnsZoneFiles { files: vec![part], targets: None };
        model.zones.extend(zone::import_zone(&name, &span, &zone_files, loader, diagnostics));
        return Ok(model);
    }

    root.warn_non_integers(&["default_ttl"], diagnostics);
    loader.ledger.track(&root, &CONFIG_LEDGER_RULES);
    let config = OctoDnsConfig { file, current_dir, root: &root, loader };
    let zones = root.get("zones").map_or_default(SourceValue::entries);

    for entry in zones {
        for name in config.zone_names(entry, zones, diagnostics) {
            // `alias` names another zone with the same records.
            let alias =
                entry.value.get_str("alias").and_then(|alias| zones.iter().find(|other| other.key == alias));
            let (zone_config, source_zone) =
                alias.map_or((&entry.value, name.as_str()), |other| (&other.value, other.key.as_str()));
            match config.load_zone_files(source_zone, zone_config, diagnostics) {
                Ok(zone_files) => model.zones.extend(zone::import_zone(
                    &name,
                    &entry.key_span,
                    &zone_files,
                    loader,
                    diagnostics,
                )),
                Err(reason) => {
                    entry.value.consume();
                    let message = format!("zone `{}` is not imported: {reason}", format_value(&name));
                    let hint = "run the import in the directory where you run octoDNS, or import the zone's YAML file directly";
                    diagnostics.push(
                        Diagnostic::warning(entry.key_span.clone(), message).with_hint(hint).omitting(1),
                    );
                }
            }
        }
    }
    config.consume_unused_providers();
    Ok(model)
}

/// Returns the ASCII (Punycode) form of a domain name, as octoDNS publishes it, or else `name` unchanged.
fn encode_name(name: &str) -> String {
    (!name.is_ascii()).then(|| idn::to_ascii_name(name)).flatten().unwrap_or_else(|| name.to_owned())
}
