//! Finds services for which checks decide nothing, since overrides select every node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::condition::{Condition, Identity, Kind, Label, one_line};
use super::viewers::{Served, Viewers};
use crate::health::overrides::EffectiveOverride;
use crate::places::cluster::OverrideKind;
use crate::serving::plan::ServiceGroup;
use crate::serving::snapshot::Snapshot;
use crate::steering::service::ServiceId;

/// The overrides of all nodes of a group's clusters; `None`: checks decide about one of them.
fn overrides<'s>(snapshot: &'s Snapshot, group: &ServiceGroup) -> Option<Vec<&'s EffectiveOverride>> {
    let pools = group.candidates.iter().map(|id| &snapshot.pools[usize::from(id.0)]);
    pools.flat_map(|pools| pools.overrides.iter().map(Option::as_ref)).collect()
}

/// What viewers get of the services whose nodes all have an override, at least one of them with this verdict.
pub(super) fn viewers(served: &Served<'_>, snapshot: &Snapshot, verdict: &str) -> Viewers {
    let groups = snapshot.plan.groups.iter().enumerate();
    let of = |(number, group): (usize, &ServiceGroup)| {
        let is_meant = overrides(snapshot, group)?.iter().any(|own| own.kind.keyword() == verdict);
        is_meant.then(|| served.group(number))
    };
    groups.filter_map(of).max().unwrap_or_default()
}

/// A condition for each set of overrides that selects every node of a service. A set that comes from the files alone is
/// no news.
pub(super) fn all_overridden(snapshot: &Snapshot, ago: impl Fn(Instant) -> Duration) -> Vec<Condition> {
    let mut found: BTreeMap<Identity, (Instant, BTreeSet<ServiceId>)> = BTreeMap::new();
    for group in &snapshot.plan.groups {
        let Some(all) = overrides(snapshot, group) else { continue };
        let live = || all.iter().filter_map(|own| own.runtime.as_ref());
        let Some(since) = live().map(|live| live.start_time()).max() else { continue };
        let targets: BTreeSet<String> = live().map(|live| live.target.to_string()).collect();
        // The gravest of several: out of all answers, no new clients, in all answers.
        let gravest = [OverrideKind::Down, OverrideKind::Drain, OverrideKind::Up];
        let verdict = gravest.into_iter().find(|kind| all.iter().any(|own| own.kind == *kind));
        let labels = vec![
            (Label::Target, targets.into_iter().collect::<Vec<_>>().join(", ").into()),
            (Label::Verdict, verdict.map_or("", OverrideKind::keyword).into()),
        ];
        let identity = Identity { kind: Kind::AllOverridden, labels };
        found.entry(identity).or_insert((since, BTreeSet::new())).1.extend(&group.services);
    }
    let condition = |(identity, (since, services)): (Identity, (Instant, BTreeSet<ServiceId>))| Condition {
        summary: summary(snapshot, &identity, &services),
        identity,
        since: ago(since),
        place: None,
        is_inhibited: false,
    };
    found.into_iter().map(condition).collect()
}

fn summary(snapshot: &Snapshot, identity: &Identity, services: &BTreeSet<ServiceId>) -> String {
    let label = |label| identity.label(label).map_or("", |value| value);
    let (target, verdict) = (label(Label::Target), label(Label::Verdict));
    let first = services.first().map(|id| snapshot.plan.services[id.0 as usize].owner.to_string());
    let first = first.unwrap_or_default();
    let more =
        if services.len() > 1 { format!(" and of {} more", services.len() - 1) } else { String::new() };
    let then = match verdict {
        "down" => "checks decide nothing",
        "drain" => "they only answer because no others are left",
        _ => "those that die stay in the answers",
    };
    let whose = first.trim_end_matches('.');
    one_line(&format!("the override `{verdict}` of {target} holds for every node of {whose}{more}: {then}"))
}
