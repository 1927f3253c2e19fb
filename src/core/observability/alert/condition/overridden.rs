//! Detects services whose health checks have no effect because overrides cover every node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::viewer_impact::{ViewerImpact, ViewerImpactAnalyzer};
use super::{AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};
use crate::authority::snapshot::Snapshot;
use crate::base::text::format_and_others;
use crate::health::overrides::EffectiveOverride;
use crate::steering::service::ServiceId;
use crate::topology::cluster::OverrideKind;

/// Returns the override of every node that can answer for the group, or `None` if any node has none, or a CDN has all of
/// the clients.
fn overrides_covering_group(snapshot: &Snapshot, group: usize) -> Option<Vec<&EffectiveOverride>> {
    let pools = snapshot.plan.groups[group].candidates.iter().map(|id| &snapshot.pools[*id]);
    let overrides =
        pools.flat_map(|pools| pools.overrides.iter().map(Option::as_ref)).collect::<Option<_>>()?;
    snapshot.group_has_clients(group).then_some(overrides)
}

/// Returns the worst impact among the services whose nodes all have an override, at least one of which is
/// `verdict`.
pub(super) fn override_impact(
    analyzer: &ViewerImpactAnalyzer<'_>,
    snapshot: &Snapshot,
    verdict: &str,
) -> ViewerImpact {
    let groups = 0..snapshot.plan.groups.len();
    let group_impact = |index: usize| {
        let has_verdict = overrides_covering_group(snapshot, index)?
            .iter()
            .any(|effective| effective.kind.keyword() == verdict);
        has_verdict.then(|| analyzer.group_impact(index))
    };
    groups.filter_map(group_impact).max().unwrap_or_default()
}

/// Returns a condition for each set of overrides that covers every node of a service, unless the set is only
/// from the configuration.
pub(super) fn all_overridden_conditions(
    snapshot: &Snapshot,
    to_unix_time: impl Fn(Instant) -> Duration,
) -> Vec<AlertCondition> {
    let mut by_key: BTreeMap<AlertKey, (Instant, BTreeSet<ServiceId>)> = BTreeMap::new();
    for (index, group) in snapshot.plan.groups.iter().enumerate() {
        let Some(overrides) = overrides_covering_group(snapshot, index) else { continue };
        let live = || overrides.iter().filter_map(|effective| effective.runtime.as_ref());
        let Some(since) = live().map(|live| live.start_time()).max() else { continue };
        let targets: BTreeSet<String> = live().map(|live| live.target.to_string()).collect();
        // The most severe kind wins: out of rotation, then no new clients, then forced into rotation.
        let by_severity = [OverrideKind::Down, OverrideKind::Drain, OverrideKind::Up];
        let verdict =
            by_severity.into_iter().find(|kind| overrides.iter().any(|effective| effective.kind == *kind));
        let labels = vec![
            (AlertLabel::Target, targets.into_iter().collect::<Vec<_>>().join(", ").into()),
            (AlertLabel::Verdict, verdict.map_or("", OverrideKind::keyword).into()),
        ];
        let key = AlertKey { kind: AlertKind::AllOverridden, labels };
        by_key.entry(key).or_insert((since, BTreeSet::new())).1.extend(&group.services);
    }
    let condition = |(key, (since, services)): (AlertKey, (Instant, BTreeSet<ServiceId>))| {
        let summary = format_summary(snapshot, &key, &services);
        let is_noncritical = services.iter().all(|id| !snapshot.plan.service(*id).is_critical);
        AlertCondition { is_noncritical, ..AlertCondition::new(key, summary, to_unix_time(since)) }
    };
    by_key.into_iter().map(condition).collect()
}

fn format_summary(snapshot: &Snapshot, key: &AlertKey, services: &BTreeSet<ServiceId>) -> String {
    let label = |label| key.label(label).map_or("", |value| value);
    let target = label(AlertLabel::Target);
    let verdict = label(AlertLabel::Verdict);
    let first = services.first().map(|id| snapshot.plan.service(*id).owner.to_string());
    let first = first.unwrap_or_default();
    let effect = match verdict {
        "down" => "health checks are ignored",
        "drain" => "the drained nodes stay in rotation because no other nodes are available",
        _ => "failed nodes stay in rotation",
    };
    let services =
        format_and_others(first.trim_end_matches('.'), services.len().saturating_sub(1), "service");
    sanitize_line(&format!("the `{verdict}` override for {target} covers all nodes of {services}; {effect}"))
}
