//! Parses a receiver's alert filter: `severity`, `alerts` and `regions`.

use std::sync::Arc;

use crate::diagnostic::Diagnostic;
use crate::document::{ConfigValue, SpannedValue, TableReader};
use crate::text::wording::closest_match;
use steerdns_core::observability::alert::condition::{AlertKind, AlertSeverity};
use steerdns_core::observability::alert::delivery::filter::AlertFilter;

/// Also returns the region names with their spans, to be validated against clusters.toml later.
pub(super) fn parse_alert_filter(table: &mut TableReader<'_>) -> (AlertFilter, Vec<SpannedValue<Arc<str>>>) {
    let min_severity = table.take_enum("severity", &AlertSeverity::ALL);
    let kinds = table.take_list("alerts", |value| parse_alert_kind(value, min_severity));
    let raw_regions = table.take_list("regions", |value| value.parse_reference());
    let regions = raw_regions.iter().map(|region| Arc::clone(&region.value)).collect();
    (AlertFilter { min_severity, kinds, regions }, raw_regions)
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
