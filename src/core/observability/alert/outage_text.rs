//! States an outage once, although it has an alert for each health check and address family.

use std::collections::{BTreeMap, BTreeSet};

use super::condition::{AlertKey, AlertKind, AlertLabel};
use crate::base::text::format_and_more;
use crate::topology::cluster::IpFamily;

/// Their summaries must use `format_families` and `format_checks`, whose output `merge_summaries` replaces.
pub(super) const OUTAGE_KINDS: [AlertKind; 3] =
    [AlertKind::AllDown, AlertKind::ClusterDown, AlertKind::ClusterShort];

pub(super) fn format_families(families: impl IntoIterator<Item = IpFamily>) -> String {
    format!("for {}", families.into_iter().map(IpFamily::name).collect::<Vec<_>>().join(" and "))
}

pub(super) fn format_checks(checks: &[&str]) -> String {
    format!("health check{} \"{}\"", if checks.len() > 1 { "s" } else { "" }, checks.join("\", \""))
}

/// Takes keys and summaries, and returns one summary for each outage, with the index of its first alert. Checks
/// that fail in different families remain separate.
pub(super) fn merge_summaries<'a>(
    alerts: impl Iterator<Item = (&'a AlertKey, &'a str)>,
) -> Vec<(usize, String)> {
    let (mut merged, mut by_check, mut outages) = (Vec::new(), BTreeMap::new(), BTreeMap::new());
    for (index, (key, summary)) in alerts.enumerate() {
        let family = key.label(AlertLabel::Family).and_then(|label| IpFamily::from_label(label));
        let Some(family) = family.filter(|_| OUTAGE_KINDS.contains(&key.kind)) else {
            merged.push((index, summary.to_owned()));
            continue;
        };
        let (subject, check) =
            ((key.kind, key.labels.first()), key.label(AlertLabel::Check).map_or("", |check| check));
        let (_, families) =
            by_check.entry((subject, check)).or_insert(((index, summary, family), BTreeSet::new()));
        families.insert(family);
    }
    for ((subject, check), (first, families)) in by_check {
        outages.entry((subject, families)).or_insert((first, Vec::new())).1.push(check);
    }
    for ((_, families), ((index, summary, family), checks)) in outages {
        let summary = summary.replacen(&format_families([family]), &format_families(families), 1);
        merged.push((index, summary.replacen(&format_checks(&checks[..1]), &format_checks(&checks), 1)));
    }
    merged.sort_unstable();
    merged
}

/// Returns the first of the merged summaries, and counts the others.
pub(super) fn format_headline<'a>(alerts: impl Iterator<Item = (&'a AlertKey, &'a str)>) -> Option<String> {
    let merged = merge_summaries(alerts);
    Some(format!("{}{}", merged.first()?.1, format_and_more(merged.len() - 1)))
}
