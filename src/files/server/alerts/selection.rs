//! `severity`, `alerts` and `regions`: which alerts a receiver gets.

use std::sync::Arc;

use crate::files::document::{Table, Value, Written};
use crate::files::issue::Issue;
use crate::files::text::words::nearest;
use crate::insight::alert::condition::{AlertKind, AlertSeverity};
use crate::insight::alert::filter::AlertFilter;

/// The selection, and its regions with their places: only clusters.toml tells whether they exist.
pub(super) fn selection(
    table: &mut Table<'_>,
    issues: &mut Vec<Issue>,
) -> (AlertFilter, Vec<Written<Arc<str>>>) {
    let least = table.word("severity", &AlertSeverity::ALL, issues);
    let kinds = table.take("alerts").map(|value| value.list(issues)).unwrap_or_default();
    let kinds = kinds.iter().filter_map(|value| kind(value, least, issues)).collect();
    let written = table.take("regions").map(|value| value.list(issues)).unwrap_or_default();
    let written: Vec<_> = written.iter().filter_map(|value| value.reference(issues)).collect();
    let regions = written.iter().map(|region| Arc::clone(&region.value)).collect();
    (AlertFilter { min_severity: least, kinds, regions }, written)
}

fn kind(value: &Value<'_>, least: AlertSeverity, issues: &mut Vec<Issue>) -> Option<AlertKind> {
    let name = value.filled(issues)?;
    let Some(kind) = AlertKind::ALL.into_iter().find(|kind| kind.name() == name) else {
        let remedy = match nearest(name, AlertKind::ALL.map(AlertKind::name)) {
            Some(near) => format!("there is `{near}`"),
            None => "docs/alerts.md lists them".into(),
        };
        issues.push(
            Issue::error(value.at.clone(), format!("no alert is called `{}`", value.shown())).remedy(remedy),
        );
        return None;
    };
    if kind.severity() < least {
        let what = format!("`{name}` is never sent here: its severity is `{}`", kind.severity().name());
        issues.push(Issue::warning(value.at.clone(), what).remedy("leave `severity` out"));
    }
    Some(kind)
}
