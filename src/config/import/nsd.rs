//! Imports an NSD configuration (nsd.conf) and its zones.

use std::path::Path;

use super::loader::{ImportFileLoader, resolve_relative_to};
use super::model::ImportModel;
use super::unsupported_settings::{self, UnsupportedSettings};
use super::value::{MAX_NESTING_DEPTH, SourceContent, SourceEntry, SourceValue};
use super::zonefile;
use crate::diagnostic::Diagnostic;
use crate::text::wording::format_value;
use crate::zonefile::ZoneDialect;
use steerdns_core::dns::wire::name::Name;

/// Zone settings that are not imported, each with a hint.
const UNSUPPORTED_SETTINGS: [(&str, &str); 4] = [
    ("request-xfr", unsupported_settings::SECONDARY_HINT),
    ("notify", unsupported_settings::TRANSFERS_HINT),
    ("provide-xfr", unsupported_settings::TRANSFERS_HINT),
    ("allow-query", unsupported_settings::QUERY_ACL_HINT),
];
/// Where NSD on Debian lists the zones added with `nsd-control addzone`.
const DEFAULT_ZONE_LIST: &str = "/var/lib/nsd/zone.list";

/// Imports an nsd.conf, including the zones that were added at run time.
pub(super) fn import_file(
    config: &Path,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportModel {
    let (mut clauses, mut model, mut settings) =
        (Vec::new(), ImportModel::default(), UnsupportedSettings::default());
    if let Err(diagnostic) = load_with_includes(config, loader, &mut clauses, 0, diagnostics) {
        diagnostics.push(diagnostic);
        return model;
    }
    let clauses_named = |key: &'static str| {
        clauses.iter().filter(move |clause| clause.key == key).map(|clause| &clause.value)
    };
    let server = |key: &str| clauses_named("server").filter_map(|server| server.get_str(key)).next_back();
    let directory = resolve_relative_to(config, server("zonesdir").unwrap_or_default());
    let list = server("zonelistfile").map_or_else(|| DEFAULT_ZONE_LIST.into(), |list| directory.join(list));
    let added = load_zone_list(&list, loader, diagnostics);
    for zone_config in clauses_named("zone").chain(&added) {
        let name = zone_config.get_str("name").unwrap_or_default();
        // The zone's own settings, then those of the patterns that it includes.
        let (mut scopes, mut index) = (vec![zone_config], 0);
        while index < scopes.len().min(MAX_NESTING_DEPTH) {
            let included = scopes[index].entries().iter().filter(|entry| entry.key == "include-pattern");
            let pattern = |entry: &SourceEntry| {
                clauses_named("pattern").find(|clause| clause.get_str("name") == entry.value.as_str())
            };
            scopes.extend(included.rev().filter_map(pattern));
            index += 1;
        }
        let lookup = |key: &str| scopes.iter().find_map(|scope| scope.get(key));
        let loaded =
            Name::parse(name, Some(&Name::root())).map_err(|reason| reason.to_string()).and_then(|origin| {
                let file = lookup("zonefile").and_then(SourceValue::as_str).ok_or("`zonefile` is not set")?;
                Ok((origin, loader.read_text(&directory.join(expand_zonefile_pattern(file, name)))?))
            });
        let (origin, source) = match loaded {
            Ok(loaded) => loaded,
            Err(reason) => {
                let message = format!("zone `{}` is not imported: {reason}", format_value(name));
                diagnostics.push(zone_config.warning(
                    message,
                    "for a secondary zone, run `nsd-control write` to create the zone file",
                ));
                continue;
            }
        };
        for (key, hint) in UNSUPPORTED_SETTINGS {
            lookup(key)
                .into_iter()
                .for_each(|value| settings.record_setting(key, hint, &origin, &value.span));
        }
        let zone = zonefile::parse_zone(
            &source,
            &origin,
            ZoneDialect::default(),
            Some(&directory),
            loader,
            diagnostics,
        );
        model.zones.extend(zone.map(|(zone, _)| zone));
    }
    settings.report(diagnostics);
    model
}

/// Expands a `zonefile` pattern for the zone `name`: `%s` is the name, `%1` to `%3` its first characters, and
/// `%z`, `%y` and `%x` its last labels.
fn expand_zonefile_pattern(file: &str, name: &str) -> String {
    let letters = ["%1", "%2", "%3"].into_iter().zip(name.chars().map(String::from));
    let labels = ["%z", "%y", "%x"].into_iter().zip(name.trim_end_matches('.').rsplit('.').map(String::from));
    letters.chain(labels).fold(file.replace("%s", name), |file, (placeholder, replacement)| {
        file.replace(placeholder, &replacement)
    })
}

/// Loads the zones that were added to NSD at run time from its `zonelistfile`, whose lines are
/// `add NAME PATTERN`. Returns each as the equivalent `zone:` clause.
fn load_zone_list(
    list: &Path,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<SourceValue> {
    let source = loader.exists(list).then(|| {
        loader.read_text(list).map_err(|reason| diagnostics.push(super::global_warning(reason))).ok()
    });
    let Some(source) = source.flatten() else { return Vec::new() };
    let zones = zonefile::lines_with_spans(&source).filter_map(|(line, span)| {
        let (name, pattern) = line.strip_prefix("add ")?.split_once(' ')?;
        Some(SourceValue::from_json(&serde_json::json!({ "name": name, "include-pattern": pattern }), &span))
    });
    zones.collect()
}

/// Parses an nsd.conf and the files it includes, and appends each clause (`zone:`) with its settings
/// (`name: example.com`) to `clauses`. `depth` counts the enclosing includes.
fn load_with_includes(
    path: &Path,
    loader: &ImportFileLoader<'_>,
    clauses: &mut Vec<SourceEntry>,
    depth: usize,
    diagnostics: &mut Vec<Diagnostic>,
) -> Result<(), Diagnostic> {
    let source = loader.read_text(path).map_err(Diagnostic::global_error)?;
    for (line, span) in zonefile::lines_with_spans(&source) {
        let mut tokens = tokenize_line(line).into_iter();
        while let Some(token) = tokens.next() {
            let Some(key) = token.strip_suffix(':') else { continue };
            let entry = |content| SourceEntry {
                key: key.into(),
                key_span: span.clone(),
                value: SourceValue::new(span.clone(), content),
            };
            if ["server", "zone", "pattern", "key", "remote-control", "tls-auth", "dnstap", "verify"]
                .contains(&key)
            {
                clauses.push(entry(SourceContent::Table(Vec::new())));
                continue;
            }
            let value = tokens.next().unwrap_or_default();
            if key != "include" {
                if let Some(SourceContent::Table(entries)) =
                    clauses.last_mut().map(|clause| &mut clause.value.content)
                {
                    entries.push(entry(SourceContent::Scalar(value.into())));
                }
                continue;
            }
            if depth == MAX_NESTING_DEPTH {
                return Err(Diagnostic::error(span, "includes are circular or nested too deeply"));
            }
            let include_warning = |reason| {
                Diagnostic::warning(span.clone(), reason).with_hint(
                    "if the included files define zones, copy those files to the configuration file's \
                         directory",
                )
            };
            for path in loader
                .expand_glob(&source.path, value)
                .map_err(|reason| diagnostics.push(include_warning(reason)))
                .unwrap_or_default()
            {
                load_with_includes(&path, loader, clauses, depth + 1, diagnostics)?;
            }
        }
    }
    Ok(())
}

/// Splits a line of nsd.conf at unquoted whitespace, removing quotes and any `#` comment.
fn tokenize_line(line: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    for (index, part) in line.split('"').enumerate() {
        if index % 2 == 1 {
            tokens.push(part);
            continue;
        }
        let before = part.split('#').next().unwrap_or_default();
        tokens.extend(before.split_whitespace().map(|token| token.trim_matches('\'')));
        if before.len() < part.len() {
            break;
        }
    }
    tokens
}
