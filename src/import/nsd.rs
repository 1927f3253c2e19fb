//! Imports an NSD configuration (nsd.conf) and its zones.

use std::path::Path;

use super::ledger::LedgerRules;
use super::loader::{ImportFileLoader, resolve_relative_to};
use super::model::ImportModel;
use super::unsupported_settings::{self, UnsupportedSettings};
use super::zonefile;
use steerdns_config::diagnostic::{Diagnostic, SourceSpan};
use steerdns_config::foreign::value::{MAX_NESTING_DEPTH, SourceContent, SourceEntry, SourceValue};
use steerdns_config::text::wording::format_value;
use steerdns_config::zonefile::ZoneDialect;
use steerdns_core::dns::wire::name::Name;

/// Zone settings that are not imported, each with a hint.
const UNSUPPORTED_SETTINGS: [(&str, &str); 4] = [
    ("request-xfr", unsupported_settings::SECONDARY_HINT),
    ("notify", unsupported_settings::TRANSFERS_HINT),
    ("provide-xfr", unsupported_settings::TRANSFERS_HINT),
    ("allow-query", unsupported_settings::QUERY_ACL_HINT),
];
/// The settings of nsd.conf that need no equivalent.
const LEDGER_RULES: LedgerRules = LedgerRules {
    irrelevant: &[
        (
            "/server/ip-* /server/interface /server/port /server/do-ip? /server/reuseport /server/*-buffer-size \
             /server/server-count /server/*cpu-affinity /server/*tcp-* /server/pidfile /server/chroot \
             /server/username /server/use-systemd /server/debug-mode /server/xfrd-*",
            "listen addresses and process settings",
        ),
        (
            "/server/log* /server/verbosity /server/statistics /server/metrics-* /remote-control /dnstap \
             */zonestats",
            "logging and administration settings",
        ),
        (
            "/server/database /server/difffile /server/xfrdfile /server/xfrdir /server/zonefiles-*",
            "zone storage settings",
        ),
    ],
    unset_values: &[],
};
/// The settings that the import reads, with their colons. Each takes one value.
const SINGLE_VALUE_KEYS: [&str; 6] =
    ["name:", "zonefile:", "include-pattern:", "include:", "zonesdir:", "zonelistfile:"];
/// The maximum number of `include-pattern` settings followed for one zone, because patterns could include
/// each other.
const MAX_PATTERNS_PER_ZONE: usize = 64;
/// Where NSD on Debian lists the zones added with `nsd-control addzone`.
const DEFAULT_ZONE_LIST: &str = "/var/lib/nsd/zone.list";

pub(super) fn import_file(
    config: &Path,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Result<ImportModel, Diagnostic> {
    let mut clauses = Vec::new();
    let mut model = ImportModel::default();
    let mut settings = UnsupportedSettings::default();
    load_with_includes(config, loader, &mut clauses, 0, diagnostics)?;

    let Some(span) = clauses.first().map(|clause| clause.key_span.clone()) else { return Ok(model) };
    let root = SourceValue::new(span, SourceContent::Table(clauses));
    loader.ledger.track(&root, &LEDGER_RULES);

    let clauses_named = |key: &'static str| {
        root.entries().iter().filter(move |clause| clause.key == key).map(|clause| &clause.value)
    };
    clauses_named("server").for_each(SourceValue::recognize_table);
    let patterns: Vec<&SourceValue> = clauses_named("pattern").collect();
    let server = |key: &str| clauses_named("server").filter_map(|server| server.get_str(key)).next_back();
    let directory = resolve_relative_to(config, server("zonesdir").unwrap_or_default());
    let list = server("zonelistfile").map_or_else(|| DEFAULT_ZONE_LIST.into(), |list| directory.join(list));
    let added = load_zone_list(&list, loader, diagnostics);

    for zone_config in clauses_named("zone").chain(&added) {
        let name = zone_config.get_str("name").unwrap_or_default();
        let zone_settings = expand_patterns(zone_config, &patterns);
        // Consumes all values of the setting, and returns the last.
        let lookup = |key: &str| {
            let entries = zone_settings.iter().filter(|entry| entry.key == key);
            let mut values: Vec<&SourceValue> = entries.map(|entry| &entry.value).collect();
            values.iter().copied().for_each(SourceValue::consume);
            values.pop()
        };

        let loaded =
            Name::parse(name, Some(&Name::root())).map_err(|reason| reason.to_string()).and_then(|origin| {
                let file = lookup("zonefile").and_then(SourceValue::as_str).ok_or("`zonefile` is not set")?;
                Ok((origin, loader.read_text(&directory.join(expand_zonefile_pattern(file, name)))?))
            });
        let (origin, source) = match loaded {
            Ok(loaded) => loaded,
            Err(reason) => {
                let message = format!("zone `{}` is not imported: {reason}", format_value(name));
                diagnostics.push(zone_config.reject(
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
    Ok(model)
}

/// Returns a zone's settings in order, with each `include-pattern` expanded. An unknown pattern is left
/// unread, so that the import warns about it.
fn expand_patterns<'v>(zone_config: &'v SourceValue, patterns: &[&'v SourceValue]) -> Vec<&'v SourceEntry> {
    let mut pending: Vec<&SourceEntry> = zone_config.entries().iter().rev().collect();
    let mut settings = Vec::new();
    let mut pattern_count = 0;
    while let Some(entry) = pending.pop() {
        let pattern = (entry.key == "include-pattern" && pattern_count < MAX_PATTERNS_PER_ZONE).then(|| {
            patterns.iter().copied().find(|pattern| pattern.peek_str("name") == entry.value.peek_text())
        });
        let Some(pattern) = pattern.flatten() else {
            settings.push(entry);
            continue;
        };
        pattern_count += 1;
        pattern.get("name").into_iter().chain([&entry.value]).for_each(SourceValue::consume);
        pending.extend(pattern.entries().iter().rev());
    }
    settings
}

/// Expands a `zonefile` pattern for the zone `name`: `%s` is the name, `%1` to `%3` its first characters, and
/// `%z`, `%y` and `%x` its last labels. A character or label that the name lacks becomes a period.
fn expand_zonefile_pattern(file: &str, name: &str) -> String {
    let letters = name.chars().chain(std::iter::repeat('.')).map(String::from);
    let labels = name.trim_end_matches('.').rsplit('.').chain(std::iter::repeat(".")).map(String::from);
    let replacements =
        ["%1", "%2", "%3"].into_iter().zip(letters).chain(["%z", "%y", "%x"].into_iter().zip(labels));
    replacements.fold(file.replace("%s", name), |file, (placeholder, replacement)| {
        file.replace(placeholder, &replacement)
    })
}

/// Converts each `add NAME PATTERN` line of the `zonelistfile` into the equivalent `zone:` clause.
fn load_zone_list(
    list: &Path,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<SourceValue> {
    let source = loader.exists(list).then(|| {
        loader
            .read_text(list)
            .map_err(|reason| diagnostics.push(super::global_warning(reason).omitting(1)))
            .ok()
    });
    let Some(source) = source.flatten() else { return Vec::new() };
    let mut zones = Vec::new();
    for (line, span) in zonefile::lines_with_spans(&source) {
        match tokenize_line(line)[..] {
            ["add", name, pattern] => {
                let clause = serde_json::json!({ "name": name, "include-pattern": pattern });
                let zone = SourceValue::from_json(&clause, &span);
                loader.ledger.track(&zone, &LEDGER_RULES);
                zones.push(zone);
            }
            [] | ["del", ..] => {}
            _ => diagnostics.push(skipped_line_warning(span, "expected `add ZONE PATTERN`")),
        }
    }
    zones
}

fn skipped_line_warning(span: SourceSpan, message: &str) -> Diagnostic {
    Diagnostic::warning(span, message).with_hint("the line is not imported").omitting(1)
}

/// Appends each clause (`zone:`) with its settings to `clauses`. `depth` counts the enclosing includes.
fn load_with_includes(
    path: &Path,
    loader: &ImportFileLoader<'_>,
    clauses: &mut Vec<SourceEntry>,
    depth: usize,
    diagnostics: &mut Vec<Diagnostic>,
) -> Result<(), Diagnostic> {
    let source = loader.read_text(path).map_err(Diagnostic::global_error)?;
    for (line, span) in zonefile::lines_with_spans(&source) {
        let tokens = tokenize_line(line);
        if tokens.first().is_some_and(|first| !first.ends_with(':')) {
            diagnostics.push(skipped_line_warning(span, "expected `key: value`"));
            continue;
        }
        warn_extra_values(&tokens, &span, diagnostics);

        let mut tokens = tokens.into_iter();
        while let Some(token) = tokens.next() {
            // Only settings that are not imported, such as `notify`, have more than one value.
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
                let setting = entry(SourceContent::Scalar(value.into()));
                match clauses.last_mut().map(|clause| &mut clause.value.content) {
                    Some(SourceContent::Table(entries)) => entries.push(setting),
                    _ => clauses.push(setting),
                }
                continue;
            }
            if depth == MAX_NESTING_DEPTH {
                return Err(Diagnostic::error(span, "includes are circular or nested too deeply"));
            }
            let include_warning = |reason| {
                Diagnostic::warning(span.clone(), reason).omitting(1).with_hint(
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

/// Warns about each imported setting whose value is followed by a word that does not start another setting.
fn warn_extra_values(tokens: &[&str], span: &SourceSpan, diagnostics: &mut Vec<Diagnostic>) {
    for words in tokens.windows(3) {
        let key = words[0];
        let extra = words[2];
        if SINGLE_VALUE_KEYS.contains(&key) && !extra.ends_with(':') {
            let key = key.trim_end_matches(':');
            let message = format!("unexpected `{}` after the value of `{key}`", format_value(extra));
            let hint = "only the first word is imported; put a value that contains spaces in double quotes";
            diagnostics.push(Diagnostic::warning(span.clone(), message).with_hint(hint).omitting(1));
        }
    }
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
