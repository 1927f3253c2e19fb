//! Conditions of dynamic names. A zone may have very many names, so one condition covers all of a zone.

use std::collections::BTreeMap;
use std::time::Duration;

use super::condition::{Condition, Identity, Kind, Label, one_line};
use super::viewers::{Served, Viewers};
use crate::places::cluster::IpFamily;
use crate::serving::snapshot::Snapshot;
use crate::serving::snapshot::name_groups::{NameGroup, first_name_and_remainder};

/// A condition for each zone and family with names that leave some viewers without a healthy address.
pub(super) fn names_down(snapshot: &Snapshot, served: &Served<'_>, unix: Duration) -> Vec<Condition> {
    let mut by_zone: BTreeMap<(u32, IpFamily), Vec<&(NameGroup, Viewers)>> = BTreeMap::new();
    for down in served.names_down() {
        by_zone.entry((down.0.route.zone, down.0.route.family)).or_default().push(down);
    }
    let condition = |((zone, family), down): ((u32, IpFamily), Vec<&(NameGroup, Viewers)>)| {
        let origin = snapshot.plan.served_zones[zone as usize].origin.to_string();
        let labels = vec![(Label::Zone, origin.into()), (Label::Family, family.label().into())];
        let (names, have) = subject(down.iter().map(|(group, _)| group));
        let is_by_rule = down.iter().any(|(_, viewers)| viewers.is_by_rule());
        let allowed = if is_by_rule { " that a rule allows for some viewers" } else { "" };
        Condition {
            identity: Identity { kind: Kind::NamesDown, labels },
            summary: one_line(&format!(
                "{names} {have} no {} address up in any cluster{allowed}",
                family.name()
            )),
            since: unix,
            place: None,
            is_inhibited: down
                .iter()
                .all(|(group, viewers)| served.is_reported_for_all_names(group, *viewers)),
        }
    };
    by_zone.into_iter().map(condition).collect()
}

/// A condition for each zone with names that have IPv6 in only some of their clusters, unless `ipv6` says what to do.
pub(super) fn ipv6_incomplete(snapshot: &Snapshot, served: &Served<'_>, unix: Duration) -> Vec<Condition> {
    let mut by_zone: BTreeMap<u32, Vec<&NameGroup>> = BTreeMap::new();
    for group in served.names().iter().filter(|group| group.route.family == IpFamily::V6) {
        let Some(dynamic) = snapshot.plan.dynamic_config(group.route.zone) else { continue };
        let service = &dynamic.services[group.nodes.service];
        let has = |id, family| {
            group.nodes.pool_endpoints(snapshot.plan.inventory.cluster(id), family).next().is_some()
        };
        let mut ids = service.clusters.iter().map(|(_, id)| *id);
        if service.ipv6.is_none() && ids.any(|id| has(id, IpFamily::V4) && !has(id, IpFamily::V6)) {
            by_zone.entry(group.route.zone).or_default().push(group);
        }
    }
    let condition = |(zone, groups): (u32, Vec<&NameGroup>)| {
        let origin = snapshot.plan.served_zones[zone as usize].origin.to_string();
        let (names, have) = subject(groups);
        Condition {
            identity: Identity { kind: Kind::Ipv6Incomplete, labels: vec![(Label::Zone, origin.into())] },
            summary: one_line(&format!(
                "{names} {have} IPv6 in only some clusters, which attract the dual-stack viewers of the others; \
                 set `ipv6` to \"off\" or \"far\" in `[dynamic.service]`"
            )),
            since: unix,
            place: None,
            is_inhibited: false,
        }
    };
    by_zone.into_iter().map(condition).collect()
}

/// The names of some groups as the subject of a sentence, and the matching form of `to have`.
pub(super) fn subject<'g>(groups: impl IntoIterator<Item = &'g NameGroup>) -> (String, &'static str) {
    let Some((first, others)) = first_name_and_remainder(groups) else { return ("no name".into(), "has") };
    let first = first.to_string();
    let first = first.trim_end_matches('.');
    match others {
        0 => (first.into(), "has"),
        1 => (format!("{first} and 1 more name"), "have"),
        others => (format!("{first} and {others} more names"), "have"),
    }
}
