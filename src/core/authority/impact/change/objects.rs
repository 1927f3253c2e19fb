//! Finds records, services, clusters, checks and signing settings that were added, removed or changed.

use std::collections::{BTreeMap, HashSet};

use super::moves::steered_routes;
use super::{DiffSide, ObjectChange, ObjectChangeKind};
use crate::authority::plan::Plan;
use crate::authority::plan::zones::ServedZone;
use crate::dns::dnssec::key::DnssecAlgorithm;
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::zone::denial::DenialMethod;
use crate::dns::zone::lookup::LookupResult;
use crate::dns::zone::record::{Record, rtype};
use crate::dns::zone::version::is_newer_serial;
use crate::health::check::{CheckKind, HealthCheck};
use crate::steering::distance::DistanceModel;
use crate::steering::service::{AllDownAction, Ipv6Mode};
use crate::topology::cluster::{Cluster, ClusterId, FailbackMode, Inventory, IpFamily, Node, NodeOrigin};
use crate::topology::discovery::DiscoverySource;

/// Size of the five integers at the end of SOA RDATA: serial, refresh, retry, expire and minimum.
const SOA_TAIL_BYTES: usize = 20;

/// Returns the changed RRsets, ignoring serials. Also returns a message for each zone whose serial did not
/// increase although its secondaries need the change.
pub(super) fn diff_records(before: &DiffSide<'_>, after: &DiffSide<'_>) -> (Vec<ObjectChange>, Vec<String>) {
    let sets = |side: &DiffSide<'_>| {
        let mut sets: BTreeMap<(Name, u16), Vec<String>> = BTreeMap::new();
        for record in side.zones.iter().flat_map(|zone| &zone.1) {
            let (_, rdata) = match record.rtype {
                rtype::SOA => (side.format_record)(&clear_serial(record)),
                _ => (side.format_record)(record),
            };
            let set = sets.entry((record.owner.clone(), record.rtype)).or_default();
            set.push(format!("{} {rdata}", record.ttl_secs));
        }
        sets.values_mut().for_each(|set| set.sort());
        sets
    };
    let type_name = |number: u16| {
        let record = Record { owner: Name::root(), rtype: number, ttl_secs: 0, rdata: Box::default() };
        (after.format_record)(&record).0
    };
    let changes =
        diff_details(&sets(before), &sets(after), |(name, number)| format!("{name} {}", type_name(*number)));
    (changes, find_stale_serials(before, after))
}

/// Returns a copy of a SOA record with the serial set to 0.
fn clear_serial(record: &Record) -> Record {
    let mut record = record.clone();
    if let Some(offset) = record.rdata.len().checked_sub(SOA_TAIL_BYTES) {
        record.rdata[offset..offset + 4].fill(0);
    }
    record
}

fn find_served_zone<'s>(side: &DiffSide<'s>, origin: &Name) -> Option<&'s ServedZone> {
    let plan = &side.snapshot.plan;
    plan.apexes.get(origin).map(|zone| &plan.served_zones[*zone as usize])
}

/// Returns a message for each zone with secondaries whose records changed without a serial increase.
fn find_stale_serials(before: &DiffSide<'_>, after: &DiffSide<'_>) -> Vec<String> {
    let old_records: BTreeMap<&Name, &Vec<Record>> =
        before.zones.iter().map(|(origin, records)| (origin, records)).collect();
    let messages = after.zones.iter().filter_map(|(origin, records)| {
        let old_records = *old_records.get(origin)?;
        let old = find_served_zone(before, origin)?;
        let new = find_served_zone(after, origin)?;
        // steerdns increments the serial itself for zones that follow health or are signed.
        let needs_manual_serial = !new.secondaries.grants.is_empty() && !new.has_generated_serials();
        let sorted = |records: &[Record]| {
            let mut all: Vec<_> = records
                .iter()
                .map(|record| (record.owner.clone(), record.rtype, record.ttl_secs, record.rdata.clone()))
                .collect();
            all.sort();
            all
        };
        let is_stale = needs_manual_serial
            && !is_newer_serial(new.serial, old.serial)
            && sorted(old_records) != sorted(records);
        is_stale.then(|| {
            let old = old.serial;
            let new = new.serial;
            format!(
                "the serial of {origin} did not increase ({old} -> {new}), so secondaries will not \
                 transfer the change"
            )
        })
    });
    messages.collect()
}

/// Excludes the services' HTTPS, SVCB and SRV records.
pub(super) fn diff_services(before: &DiffSide<'_>, after: &DiffSide<'_>) -> Vec<ObjectChange> {
    let [old, new] = [before, after].map(|side| describe_services(&side.snapshot.plan));
    diff_details(&old, &new, String::clone)
}

/// Lists the settings of each service as strings, by service name.
fn describe_services(plan: &Plan) -> BTreeMap<String, Vec<String>> {
    let services = plan.services.iter().filter(|service| !service.is_exposed);
    let details = services.map(|service| {
        let policy = &plan.policies[usize::from(service.policy.0)];
        let check = service.check.map(|check| &*plan.checks[usize::from(check.0)].key);
        let mut details = vec![
            format!("policy {}", policy.key),
            format!("check {}", check.unwrap_or("(cluster default)")),
            format!("ttl {}s", service.ttl_secs),
            format!("answers {}", service.answers.max_addresses),
            match service.all_down {
                AllDownAction::ServeAll => "all_down serve-all".into(),
                AllDownAction::ServFail => "all_down servfail".into(),
                AllDownAction::Fallback(cluster) => {
                    format!("all_down fallback to {}", plan.inventory.cluster(cluster).key)
                }
            },
        ];
        details.extend((service.ipv6 == Ipv6Mode::Off).then(|| "ipv6 off".into()));
        details.extend(
            (service.spread_answers > 1).then(|| format!("spread_answers {}", service.spread_answers)),
        );
        let has_weights = |id: &ClusterId| plan.inventory.cluster(*id).has_unequal_weights();
        let is_weighted = service.answers.follows_weights && policy.clusters.iter().any(has_weights);
        details.extend(is_weighted.then(|| "answers 1 for unequal weights".into()));
        details.extend((policy.distance == DistanceModel::Backbone).then(|| "distance backbone".into()));
        details.extend(service.backup.as_ref().map(|backup| format!("backup {backup}")));
        details.extend(service.sticky.then(|| "sticky".into()));
        details.extend((service.failback == FailbackMode::Manual).then(|| "failback manual".into()));
        details.extend(service.detect_within.map(|within| format!("detect_within {within:?}")));
        details.extend((service.demand != 1.0).then(|| format!("demand {}", service.demand)));
        (service.owner.to_string(), details)
    });
    details.collect()
}

/// Describes the zones, services and record types that are no longer answered. A service that a static record
/// replaces does not count.
pub(super) fn find_unanswered(before: &DiffSide<'_>, after: &DiffSide<'_>) -> Vec<String> {
    let is_served = |name: &Name| after.zones.iter().any(|(origin, _)| name.is_within(origin));
    let zones = before.zones.iter().map(|(origin, _)| origin).filter(|origin| !is_served(origin));
    let mut unanswered: Vec<String> = zones.map(|origin| format!("zone {origin}")).collect();
    let records = after.zones.iter().flat_map(|zone| &zone.1);
    let records: HashSet<(&Name, u16)> = records.map(|record| (&record.owner, record.rtype)).collect();
    let old_routes = steered_routes(&before.snapshot.plan);
    let is_answered = |name: &Name, family: IpFamily| {
        let address = if family == IpFamily::V4 { rtype::A } else { rtype::AAAA };
        let has_data =
            |name: &Name| [address, rtype::CNAME].iter().any(|rtype| records.contains(&(name, *rtype)));
        match after.snapshot.plan.zones.lookup(
            &QueryName::from_wire(name.as_wire()),
            &mut QueryName::default(),
            address,
        ) {
            found if after.snapshot.plan.route_for_lookup(found).is_some() => true,
            LookupResult::Steered(_) | LookupResult::Alias(_) | LookupResult::Dname(_) => true,
            // Either the name or a wildcard has data, or the template is a negative answer.
            LookupResult::Template(_) => {
                let mut above = std::iter::successors(name.parent(), Name::parent);
                has_data(name)
                    || above
                        .any(|above| above.prepend_label(b"*").is_some_and(|wildcard| has_data(&wildcard)))
            }
            LookupResult::Binding(_) | LookupResult::OutOfZone => false,
        }
    };
    let mut lost: BTreeMap<&Name, Vec<IpFamily>> = BTreeMap::new();
    for ((name, _), route) in &old_routes {
        if is_served(name) && !is_answered(name, route.family) {
            lost.entry(name).or_default().push(route.family);
        }
    }
    let lost = lost.into_iter().map(|(name, families)| match families[..] {
        [family] if IpFamily::ALL.iter().any(|other| is_answered(name, *other)) => {
            format!("{name} {}", family.rtype())
        }
        _ => name.to_string(),
    });
    unanswered.extend(lost);
    unanswered.sort();
    unanswered
}

pub(super) fn diff_clusters(before: &DiffSide<'_>, after: &DiffSide<'_>) -> Vec<ObjectChange> {
    let [old, new] = [before, after].map(|side| describe_clusters(&side.snapshot.plan.inventory));
    diff_details(&old, &new, String::clone)
}

/// Lists the settings of each cluster and node as strings, keyed by `cluster` or `cluster/node`.
fn describe_clusters(inventory: &Inventory) -> BTreeMap<String, Vec<String>> {
    let cluster_details = |cluster: &Cluster| {
        let mut details = Vec::new();
        details.extend(
            cluster
                .location
                .map(|location| format!("location ({:.2}, {:.2})", location.lat(), location.lon())),
        );
        details.extend(cluster.target.as_ref().map(|target| format!("target {target}")));
        details.extend(cluster.region.as_ref().map(|region| format!("region {region}")));
        details.extend(cluster.capacity.map(|capacity| format!("capacity {capacity}")));
        details.extend(cluster.capacity_per_node.map(|capacity| format!("capacity_per_node {capacity}")));
        if let Some(discovery) = &cluster.discovery {
            // A path differs between two checkouts of the same configuration.
            details.push(match &discovery.source {
                DiscoverySource::File(path) => {
                    format!("inventory file {}", path.file_name().unwrap_or_default().to_string_lossy())
                }
                source => format!("inventory {source}"),
            });
            details.extend(discovery.resolvers.iter().map(|address| format!("inventory resolver {address}")));
            details.extend(discovery.networks.iter().map(|network| format!("inventory network {network}")));
            details.push(format!("inventory max {}", discovery.nodes_max));
        }
        details.extend((cluster.min_nodes > 1).then(|| format!("min_nodes {}", cluster.min_nodes)));
        details.extend((!cluster.slow_start.is_zero()).then(|| format!("ramp {:?}", cluster.slow_start)));
        details.extend((cluster.failback == FailbackMode::Manual).then(|| "failback manual".into()));
        details.extend(
            cluster
                .static_override
                .as_ref()
                .map(|static_override| format!("override {}", static_override.kind.keyword())),
        );
        details
    };
    let node_details = |node: &Node| {
        let mut details: Vec<String> = node.addresses.iter().map(|address| address.ip.to_string()).collect();
        details.extend((node.weight != 1).then(|| format!("weight {}", node.weight)));
        details.extend(
            node.static_override
                .as_ref()
                .map(|static_override| format!("override {}", static_override.kind.keyword())),
        );
        details
    };
    let all = inventory.clusters.iter().flat_map(|cluster| {
        // Skip the single node of an external target: it only represents the hostname.
        let nodes = cluster.nodes.iter().filter(|_| cluster.target.is_none());
        let nodes = nodes.filter(|node| node.origin != NodeOrigin::Placeholder);
        let nodes = nodes.map(|node| (format!("{}/{}", cluster.key, node.key), node_details(node)));
        std::iter::once((cluster.key.to_string(), cluster_details(cluster))).chain(nodes).collect::<Vec<_>>()
    });
    all.collect()
}

/// Returns the health checks whose kind, port or timing changed, by name.
pub(super) fn diff_checks(before: &DiffSide<'_>, after: &DiffSide<'_>) -> Vec<ObjectChange> {
    let [old, new] = [before, after].map(|side| {
        side.snapshot.plan.checks.iter().map(|check| (check.key.to_string(), describe_check(check))).collect()
    });
    diff_details(&old, &new, String::clone)
}

fn describe_check(check: &HealthCheck) -> Vec<String> {
    if let CheckKind::Composite(composite) = &check.kind {
        return vec![format!("at least {} of {} checks", composite.min_up, composite.components.len())];
    }
    let mut details = vec![format!("kind {}", check.kind.as_str())];
    details.extend((check.port != 0).then(|| format!("port {}", check.port)));
    details.extend([
        format!("interval {:?}", check.interval),
        format!("timeout {:?}", check.timeout),
        format!("fall {}", check.fall),
        format!("rise {}", check.rise),
    ]);
    details
}

pub(super) fn diff_dynamic_settings(before: &DiffSide<'_>, after: &DiffSide<'_>) -> Vec<ObjectChange> {
    let details =
        |zone: &ServedZone| Some((zone.origin.to_string(), zone.dynamic.as_ref()?.describe_permissions()));
    let [old, new] =
        [before, after].map(|side| side.snapshot.plan.served_zones.iter().filter_map(details).collect());
    diff_details(&old, &new, |zone: &String| format!("{zone} [dynamic]"))
}

/// Returns the zones whose `[dnssec]` settings changed, by name.
pub(super) fn diff_dnssec_settings(before: &DiffSide<'_>, after: &DiffSide<'_>) -> Vec<ObjectChange> {
    let [old, new] = [before, after].map(|side| describe_dnssec_settings(&side.snapshot.plan));
    diff_details(&old, &new, String::clone)
}

/// Lists the DNSSEC settings of each zone as strings, by origin. The list is empty for an unsigned zone.
fn describe_dnssec_settings(plan: &Plan) -> BTreeMap<String, Vec<String>> {
    let details = plan.served_zones.iter().map(|zone| {
        let details = zone.dnssec.as_ref().map_or_else(Vec::new, |policy| {
            let mut details = vec![
                "signed".to_owned(),
                format!("algorithm {}", find_keyword(&DnssecAlgorithm::ALL, policy.algorithm)),
                format!("keys {}", if policy.has_separate_zsk { "two" } else { "one" }),
                format!("proof {}", find_keyword(&DenialMethod::ALL, policy.denial_method)),
            ];
            details.extend(policy.withdraw_ds.then(|| "withdraw".into()));
            details
        });
        (zone.origin.to_string(), details)
    });
    details.collect()
}

/// Returns an empty string if `value` has no keyword.
fn find_keyword<T: Copy + PartialEq>(keywords: &[(&'static str, T)], value: T) -> &'static str {
    keywords.iter().find(|(_, candidate)| *candidate == value).map_or("", |(keyword, _)| keyword)
}

/// Returns the added, removed and modified objects with only the details that differ. `label` formats a key
/// for display.
pub(super) fn diff_details<K: Ord>(
    old: &BTreeMap<K, Vec<String>>,
    new: &BTreeMap<K, Vec<String>>,
    label: impl Fn(&K) -> String,
) -> Vec<ObjectChange> {
    let none = Vec::new();
    let removed_keys = old.keys().filter(|key| !new.contains_key(key));
    let mut keys: Vec<&K> = new.keys().chain(removed_keys).collect();
    keys.sort();
    let changes = keys.into_iter().filter_map(|key| {
        let kind = match (old.contains_key(key), new.contains_key(key)) {
            (false, _) => ObjectChangeKind::Added,
            (_, false) => ObjectChangeKind::Removed,
            _ => ObjectChangeKind::Modified,
        };
        let [old_details, new_details] = [old, new].map(|objects| objects.get(key).unwrap_or(&none));
        let difference = |details: &[String], other: &[String]| {
            details.iter().filter(|detail| !other.contains(detail)).cloned().collect::<Vec<_>>()
        };
        (old_details != new_details).then(|| ObjectChange {
            object: label(key),
            kind,
            removed: difference(old_details, new_details),
            added: difference(new_details, old_details),
        })
    });
    changes.filter(|change| !change.removed.is_empty() || !change.added.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_only_the_details_that_differ() {
        let to_map = |rows: &[(&str, &[&str])]| -> BTreeMap<String, Vec<String>> {
            let to_strings = |details: &[&str]| details.iter().map(ToString::to_string).collect();
            rows.iter().map(|(key, details)| (key.to_string(), to_strings(details))).collect()
        };
        let old = to_map(&[("a", &["1", "2"]), ("b", &["3"]), ("c", &["4"])]);
        let new = to_map(&[("a", &["1", "5"]), ("c", &["4"]), ("d", &["6"])]);
        let rows: Vec<_> = diff_details(&old, &new, String::clone)
            .iter()
            .map(|change| (change.object.clone(), change.removed.concat(), change.added.concat()))
            .collect();
        let row = |label: &str, removed: &str, added: &str| {
            (label.to_owned(), removed.to_owned(), added.to_owned())
        };
        assert_eq!(rows, [row("a", "2", "5"), row("b", "3", ""), row("d", "", "6")]);
    }
}
