//! Alerts about the names of a zone. A zone may have a very large number of names, so one condition covers
//! all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::viewer_impact::ViewerImpactAnalyzer;
use super::{AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};
use crate::authority::plan::{Plan, ServiceGroup};
use crate::authority::snapshot::Snapshot;
use crate::authority::snapshot::name_groups::{NameGroup, first_name_and_remainder};
use crate::base::text::format_and_others;
use crate::dns::wire::name::Name;
use crate::topology::cluster::{ClusterId, IpFamily};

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
        if !analyzer.is_covered_by_broader_alert(group, impact) {
            down.needs_alert = true;
            down.is_critical = true;
        }
    }
    for (route, _) in analyzer.services_down_by_rule() {
        if !has_cluster_alert(&snapshot.plan.groups[usize::from(route.group)]) {
            let down = by_zone.entry((route.zone, route.family)).or_default();
            let service = snapshot.plan.service(route.service);
            down.services.insert((!service.is_critical, &service.owner));
            down.is_critical |= service.is_critical;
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
            is_noncritical: down.needs_alert && !down.is_critical,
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
    /// Each with whether it is noncritical, so that a critical one is named.
    services: BTreeSet<(bool, &'s Name)>,
    is_by_rule: bool,
    /// Whether any of the names is not covered by a broader alert.
    needs_alert: bool,
    /// Whether any of those is critical, as all dynamic names are.
    is_critical: bool,
}

impl DownNames<'_> {
    fn format_subject(&self) -> (String, &'static str) {
        let dynamic = self.dynamic.iter().copied();
        let Some(&(_, first)) = self.services.first() else { return format_names_subject(dynamic) };
        let dynamic_count = first_name_and_remainder(dynamic).map_or(0, |(_, others)| others + 1);
        format_name_and_others(first, self.services.len() - 1 + dynamic_count)
    }
}

/// Returns an alert condition for each zone with names that have IPv6 addresses in only some of their clusters, which
/// may send dual-stack clients to a distant cluster. Skips names whose `ipv6` setting says how to handle that.
/// `steerdns check` rejects this for configured nodes, so the cause is a dynamic update or an inventory.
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

    let mut summaries = describe_inventories_without_ipv6(&snapshot.plan);
    for (zone, groups) in by_zone {
        let (names, verb) = format_names_subject(groups);
        let summary = format!(
            "{names} {verb} IPv6 addresses in only some clusters, so dual-stack clients may be routed to a distant \
             cluster; set `ipv6` to \"off\" or \"far\" in `[dynamic.service]`"
        );
        summaries.insert(zone, summary);
    }

    let condition = |(zone, summary): (u32, String)| {
        let origin = snapshot.plan.served_zones[zone as usize].origin.to_string();
        let identity = AlertKey::with_label(AlertKind::Ipv6Incomplete, AlertLabel::Zone, origin.into());
        AlertCondition::new(identity, sanitize_line(&summary), unix_time)
    };
    summaries.into_iter().map(condition).collect()
}

/// Returns a summary of the first affected service of each zone.
fn describe_inventories_without_ipv6(plan: &Plan) -> BTreeMap<u32, String> {
    let lists_family = |id: ClusterId, family| {
        plan.inventory.cluster(id).members(family).any(|(node, _)| !node.origin.is_delisted())
    };
    let inventories = plan.inventory.ids().filter(|id| plan.inventory.cluster(*id).discovery.is_some());
    let ipv4_only: Vec<ClusterId> = inventories
        .filter(|id| lists_family(*id, IpFamily::V4) && !lists_family(*id, IpFamily::V6))
        .collect();

    let mut summaries = BTreeMap::new();
    if ipv4_only.is_empty() {
        return summaries;
    }

    for route in plan.routes.iter().filter(|route| route.family == IpFamily::V6 && route.is_serving()) {
        let service = plan.service(route.service);
        if service.ipv6.is_some()
            || plan.dynamic_config(route.zone).is_some()
            || summaries.contains_key(&route.zone)
        {
            continue;
        }

        let candidates = &plan.map(route.map).candidates;
        let lacking: Vec<&ClusterId> = candidates.iter().filter(|id| ipv4_only.contains(id)).collect();
        if let Some(first) = lacking.first()
            && candidates.iter().any(|id| lists_family(*id, IpFamily::V6))
        {
            let summary = format!(
                "the inventory lists no IPv6 address for cluster {}, so dual-stack clients of {} may be routed to a \
                 distant cluster; add the addresses, or set `ipv6` to \"off\" or \"far\"",
                format_and_others(&plan.inventory.cluster(**first).key, lacking.len() - 1, "cluster"),
                service.owner.to_string().trim_end_matches('.')
            );
            summaries.insert(route.zone, summary);
        }
    }
    summaries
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
