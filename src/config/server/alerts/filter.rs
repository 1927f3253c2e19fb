//! Parses a receiver's alert filter: `severity`, `alerts` and `regions`.

use std::sync::Arc;

use crate::diagnostic::Diagnostic;
use crate::document::{ConfigValue, SpannedValue, TableReader};
use crate::text::wording::closest_match;
use steerdns_core::base::text::format_list;
use steerdns_core::observability::alert::condition::{AlertKind, AlertSeverity};
use steerdns_core::observability::alert::delivery::filter::AlertFilter;

/// Also returns the region names with their spans, to be validated against clusters.toml later.
pub(super) fn parse_alert_filter(table: &mut TableReader<'_>) -> (AlertFilter, Vec<SpannedValue<Arc<str>>>) {
    let min_severity = table.take_enum("severity", &AlertSeverity::ALL);
    let kinds = table.take("alerts").map(|list| parse_alert_kinds(&list, min_severity)).unwrap_or_default();
    let raw_regions = table.take("regions").map(|value| value.parse_list()).unwrap_or_default();
    let raw_regions: Vec<_> = raw_regions.iter().filter_map(|value| value.parse_reference()).collect();
    let regions = raw_regions.iter().map(|region| Arc::clone(&region.value)).collect();
    (AlertFilter { min_severity, kinds, regions }, raw_regions)
}

/// Adds a note if an alert that is not in `list` can suppress one that is.
fn parse_alert_kinds(list: &ConfigValue<'_>, min_severity: AlertSeverity) -> Vec<AlertKind> {
    let values = list.parse_list();
    let kinds: Vec<AlertKind> =
        values.iter().filter_map(|value| parse_alert_kind(value, min_severity)).collect();

    let mut suppressed = Vec::new();
    let mut missing = Vec::new();
    for kind in kinds.iter().filter(|kind| kind.severity() >= min_severity) {
        for inhibitor in kind.inhibitors().iter().filter(|inhibitor| !kinds.contains(*inhibitor)) {
            suppressed.push(kind.name());
            missing.push(inhibitor.name());
        }
    }
    suppressed.dedup();
    missing.sort_unstable();
    missing.dedup();

    // An invalid name may be a misspelling of the missing one.
    if !missing.is_empty() && kinds.len() == values.len() {
        let message = format!(
            "this receiver is not notified when {} suppresses {}",
            format_list(&missing, "or"),
            format_list(&suppressed, "or")
        );
        let hint = format!("add {} to `alerts`", format_list(&missing, "and"));
        list.report(Diagnostic::note(list.span.clone(), message).with_hint(hint));
    }
    kinds
}

/// Warns if the alert would never be sent because its severity is below `min_severity`.
fn parse_alert_kind(value: &ConfigValue<'_>, min_severity: AlertSeverity) -> Option<AlertKind> {
    let name = value.parse_non_empty_string()?;
    let Some(kind) = AlertKind::ALL.into_iter().find(|kind| kind.name() == name) else {
        let hint = match closest_match(name, AlertKind::ALL.map(AlertKind::name)) {
            Some(suggestion) => format!("did you mean `{suggestion}`?"),
            None => "see docs/runbook.md for the list of alerts".into(),
        };
        value.report(
            Diagnostic::error(value.span.clone(), format!("unknown alert `{}`", value.format_redacted()))
                .with_hint(hint),
        );
        return None;
    };
    if kind.severity() < min_severity {
        let message = format!(
            "alert `{name}` is never sent to this receiver because its severity (`{}`) is below the \
             receiver's minimum",
            kind.severity().name()
        );
        value.report(
            Diagnostic::warning(value.span.clone(), message)
                .with_hint("lower or remove the receiver's `severity`"),
        );
    }
    Some(kind)
}
