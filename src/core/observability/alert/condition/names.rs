//! Alerts about the names of a zone. A zone may have a very large number of names, so one condition covers
//! all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::viewer_impact::ViewerImpactAnalyzer;
use super::{AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};
use crate::authority::plan::ServiceGroup;
use crate::authority::snapshot::Snapshot;
use crate::authority::snapshot::name_groups::{NameGroup, first_name_and_remainder};
use crate::base::text::format_and_others;
use crate::dns::wire::name::Name;
use crate::topology::cluster::IpFamily;

/// Returns an alert condition for each zone and address family with names that leave some clients without a
/// healthy address. Configured services count only if no `ClusterDown` alert reports the outage of their group,
/// according to `has_cluster_alert`.
pub(super) fn names_down_conditions(
    snapshot: &Snapshot,
    analyzer: &ViewerImpactAnalyzer<'_>,
    has_cluster_alert: impl Fn(&ServiceGroup) -> bool,
    unix_time: Duration,
) -> Vec<AlertCondition> {
    let mut by_zone: BTreeMap<(u32, IpFamily), DownNames<'_>> = BTreeMap::new();
    for (group, impact) in analyzer.names_down() {
        let down = by_zone.entry((group.route.zone, group.route.family)).or_default();
        down.dynamic.push(group);
        down.is_by_rule |= impact.is_caused_by_rule();
        down.needs_alert |= !analyzer.is_covered_by_broader_alert(group, impact);
    }
    for (route, _) in analyzer.services_down_by_rule() {
        if !has_cluster_alert(&snapshot.plan.groups[usize::from(route.group)]) {
            let down = by_zone.entry((route.zone, route.family)).or_default();
            down.services.insert(&snapshot.plan.service(route.service).owner);
            down.is_by_rule = true;
            down.needs_alert = true;
        }
    }

    let condition = |((zone, family), down): ((u32, IpFamily), DownNames<'_>)| {
        let origin = snapshot.plan.served_zones[zone as usize].origin.to_string();
        let labels = vec![(AlertLabel::Zone, origin.into()), (AlertLabel::Family, family.label().into())];
        let (names, verb) = down.format_subject();
        let allowed = if down.is_by_rule { " that the affected clients are allowed to use" } else { "" };
        AlertCondition {
            is_inhibited: !down.needs_alert,
            ..AlertCondition::new(
                AlertKey { kind: AlertKind::NamesDown, labels },
                sanitize_line(&format!(
                    "{names} {verb} no healthy {} address in any cluster{allowed}",
                    family.name()
                )),
                unix_time,
            )
        }
    };
    by_zone.into_iter().map(condition).collect()
}

/// The names of one zone that leave some clients without a healthy address of one family.
#[derive(Default)]
struct DownNames<'s> {
    dynamic: Vec<&'s NameGroup>,
    services: BTreeSet<&'s Name>,
    is_by_rule: bool,
    /// Whether any of the names is not covered by a broader alert.
    needs_alert: bool,
}

impl DownNames<'_> {
    fn format_subject(&self) -> (String, &'static str) {
        let dynamic = self.dynamic.iter().copied();
        let Some(first) = self.services.first() else { return format_names_subject(dynamic) };
        let dynamic_count = first_name_and_remainder(dynamic).map_or(0, |(_, others)| others + 1);
        format_name_and_others(first, self.services.len() - 1 + dynamic_count)
    }
}

/// Returns an alert condition for each dynamic (RFC 2136) zone with names that have IPv6 addresses in only
/// some of their clusters, which may send dual-stack clients to a distant cluster. Skips names whose `ipv6`
/// setting says how to handle that.
pub(super) fn incomplete_ipv6_conditions(
    snapshot: &Snapshot,
    analyzer: &ViewerImpactAnalyzer<'_>,
    unix_time: Duration,
) -> Vec<AlertCondition> {
    let mut by_zone: BTreeMap<u32, Vec<&NameGroup>> = BTreeMap::new();
    for group in analyzer.dynamic_names().iter().filter(|group| group.route.family == IpFamily::V6) {
        let Some(dynamic) = snapshot.plan.dynamic_config(group.route.zone) else { continue };
        let service = &dynamic.services[group.nodes.service];
        let has_family = |id, family| {
            group.nodes.pool_endpoints(snapshot.plan.inventory.cluster(id), family).next().is_some()
        };
        let mut ids = service.clusters.iter().map(|(_, id)| *id);
        if service.ipv6.is_none()
            && ids.any(|id| has_family(id, IpFamily::V4) && !has_family(id, IpFamily::V6))
        {
            by_zone.entry(group.route.zone).or_default().push(group);
        }
    }
    let condition = |(zone, groups): (u32, Vec<&NameGroup>)| {
        let origin = snapshot.plan.served_zones[zone as usize].origin.to_string();
        let (names, verb) = format_names_subject(groups);
        AlertCondition::new(
            AlertKey { kind: AlertKind::Ipv6Incomplete, labels: vec![(AlertLabel::Zone, origin.into())] },
            sanitize_line(&format!(
                "{names} {verb} IPv6 addresses in only some clusters, so dual-stack clients may be routed to \
                 a distant cluster; set `ipv6` to \"off\" or \"far\" in `[dynamic.service]`"
            )),
            unix_time,
        )
    };
    by_zone.into_iter().map(condition).collect()
}

/// Returns a subject such as "app.example.com and 2 other names", and the matching verb, "has" or "have".
pub(crate) fn format_names_subject<'g>(
    groups: impl IntoIterator<Item = &'g NameGroup>,
) -> (String, &'static str) {
    let Some((first, others)) = first_name_and_remainder(groups) else { return ("no name".into(), "has") };
    format_name_and_others(first, others)
}

/// Returns a subject such as "app.example.com and 2 other names", and the matching verb, "has" or "have".
pub(super) fn format_name_and_others(first: &Name, others: usize) -> (String, &'static str) {
    let first = first.to_string();
    (format_and_others(first.trim_end_matches('.'), others, "name"), if others == 0 { "has" } else { "have" })
}
