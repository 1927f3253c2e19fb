//! `severity`, `alerts` and `regions`: which alerts a receiver gets.

use std::sync::Arc;

use crate::files::document::{Table, Value, Written};
use crate::files::issue::Issue;
use crate::files::text::words::nearest;
use crate::insight::alert::condition::{Kind, Severity};
use crate::insight::alert::selection::Selection;

/// The selection, and its regions with their places: only clusters.toml tells whether they exist.
pub(super) fn selection(
    table: &mut Table<'_>,
    issues: &mut Vec<Issue>,
) -> (Selection, Vec<Written<Arc<str>>>) {
    let least = table.word("severity", &Severity::ALL, issues);
    let kinds = table.take("alerts").map(|value| value.list(issues)).unwrap_or_default();
    let kinds = kinds.iter().filter_map(|value| kind(value, least, issues)).collect();
    let written = table.take("regions").map(|value| value.list(issues)).unwrap_or_default();
    let written: Vec<_> = written.iter().filter_map(|value| value.reference(issues)).collect();
    let regions = written.iter().map(|region| Arc::clone(&region.value)).collect();
    (Selection { least, kinds, regions }, written)
}

fn kind(value: &Value<'_>, least: Severity, issues: &mut Vec<Issue>) -> Option<Kind> {
    let name = value.filled(issues)?;
    let Some(kind) = Kind::ALL.into_iter().find(|kind| kind.name() == name) else {
        let remedy = match nearest(name, Kind::ALL.map(Kind::name)) {
            Some(near) => format!("there is `{near}`"),
            None => "docs/alerts.md lists them".into(),
        };
        issues.push(
            Issue::error(value.at.clone(), format!("no alert is called `{}`", value.shown())).remedy(remedy),
        );
        return None;
    };
    if kind.severity() < least {
        let what = format!("`{name}` is never sent here: its severity is `{}`", kind.severity().word());
        issues.push(Issue::warning(value.at.clone(), what).remedy("leave `severity` out"));
    }
    Some(kind)
}
