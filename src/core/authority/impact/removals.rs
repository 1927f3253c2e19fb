//! Finds what a new configuration removes from service. The comparison needs no geolocation, so it is cheap
//! enough for every reload and startup.
//!
//! ```text
//! plan          -> RemovalBaseline: the services, and the address counts of their clusters
//! two baselines -> RemovalReport: the removed services, and which removals are destructive
//! ```
//!
//! The names and nodes of a dynamic zone change constantly. A baseline therefore stores only the settings
//! that decide which of them are served, and both baselines are applied to the current records.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::drained_nodes::{BaselineNodes, RotationState, count_addresses, summarize_nodes};
use crate::authority::dynamic::DynamicZones;
use crate::authority::dynamic::zone::DynamicZone;
use crate::authority::plan::Plan;
use crate::authority::plan::zones::ServedZone;
use crate::dns::dynamic::rrset_write::RrsetWrite;
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::zone::lookup::LookupResult;
use crate::dns::zone::record::rtype;
use crate::topology::cluster::{ClusterId, IpFamily, NodeOrigin};
use crate::topology::geo::location::Prefix;

/// A change is destructive if it removes at least 1/N of a zone's services. A truncated file is missing its
/// last services.
const DESTRUCTIVE_DIVISOR: usize = 4;
/// Maximum number of names listed in a message. The rest are only counted.
const LISTED_NAMES_MAX: usize = 3;

/// A summary of what a configuration serves, used to detect destructive changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovalBaseline {
    /// The services of each zone, including their backup names.
    pub services: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    backup_names: BTreeSet<Arc<str>>,
    /// The clusters that services use, with their IPv4 and IPv6 address counts. Hostnames count as addresses.
    pub clusters: BTreeMap<Arc<str>, [usize; 2]>,
    /// The site of each of those clusters that is a [part](crate::topology::cluster::Cluster::part_of).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    sites: BTreeMap<Arc<str>, Arc<str>>,
    /// The configured nodes of those clusters.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    nodes: BTreeMap<Arc<str>, BaselineNodes>,
    /// Which records each dynamic zone serves.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub dynamic: BTreeMap<Arc<str>, DynamicFilter>,
    /// The `networks` of each cluster's inventory. Listed nodes change constantly, so `clusters` omits them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub inventories: BTreeMap<Arc<str>, BTreeSet<String>>,
    /// The zones that have a nameserver with an address.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    reachable_zones: BTreeSet<String>,
    /// Those that need no wildcard or alias for that, which usually leads to something other than a nameserver.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    directly_reachable_zones: BTreeSet<String>,
    /// The names of the services with `critical = false`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    noncritical_services: BTreeSet<Arc<str>>,
    /// The clusters that only those services use.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    noncritical_clusters: BTreeSet<Arc<str>>,
}

/// The settings of a dynamic zone that decide which of its records are served.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DynamicFilter {
    /// The keys of the clusters in `[dynamic.from]`.
    clusters: BTreeSet<Arc<str>>,
    /// The zone's `networks` setting.
    networks: BTreeSet<String>,
}

/// The records of a dynamic zone that are served.
#[derive(Default)]
struct ServedRecords<'z> {
    /// The names that have cluster addresses, and the names that have other records. They are counted
    /// separately because a TXT record does not replace an address.
    names: [BTreeSet<&'z Name>; 2],
    /// The addresses of each cluster.
    addresses: BTreeMap<&'z Arc<str>, BTreeSet<IpAddr>>,
}

impl DynamicFilter {
    fn select_served_records<'z>(&self, zone: &'z DynamicZone) -> ServedRecords<'z> {
        let networks: Vec<Prefix> =
            self.networks.iter().filter_map(|network| Prefix::parse(network)).collect();
        let is_allowed = |ip: &IpAddr| networks.iter().any(|network| network.contains(*ip));
        let mut served = ServedRecords::default();
        for write in zone.entries().flat_map(|(_, entry)| &entry.writes) {
            let RrsetWrite { key: subject, .. } = &**write;
            match subject.writer.cluster() {
                Some(key) if !self.clusters.contains(key) => {}
                Some(key) if write.is_steered() => {
                    for ip in write.addresses().filter(is_allowed) {
                        served.addresses.entry(key).or_default().insert(ip);
                        served.names[0].insert(&subject.owner);
                    }
                }
                _ => _ = served.names[1].insert(&subject.owner),
            }
        }
        served
    }
}

impl RemovalBaseline {
    pub fn from_plan(plan: &Plan) -> RemovalBaseline {
        let mut baseline = RemovalBaseline::default();
        let mut used = BTreeSet::<ClusterId>::new();
        let mut zones = BTreeMap::<u32, BTreeSet<Arc<str>>>::new();
        let mut last = None;

        let routes = plan.routes.iter().filter(|route| route.is_steering());
        // The routes of a service are adjacent.
        for route in routes.filter(|route| last.replace(route.service) != Some(route.service)) {
            let service = plan.service(route.service);
            // If a name pattern is removed, its names fall back to the zone's default service.
            if plan
                .dynamic_config(route.zone)
                .is_some_and(|dynamic| dynamic.services[0].pattern != service.owner)
            {
                continue;
            }
            zones.entry(route.zone).or_default().extend(service.names().map(|name| name.to_string().into()));
            baseline.backup_names.extend(service.backup.iter().map(|name| name.to_string().into()));
            if !service.is_critical {
                baseline.noncritical_services.extend(service.names().map(|name| name.to_string().into()));
            }
            used.extend(&plan.policy(service.policy).clusters);
            used.extend(service.all_down.fallback_cluster());
        }

        let with_origin =
            |(zone, services)| (plan.served_zones[zone as usize].origin.to_string().into(), services);
        baseline.services = zones.into_iter().map(with_origin).collect();
        for id in plan.find_noncritical_clusters() {
            baseline.noncritical_clusters.insert(Arc::clone(&plan.inventory.cluster(id).key));
        }

        for cluster in used.into_iter().map(|id| plan.inventory.cluster(id)) {
            let count = |family| match cluster.target {
                Some(_) => 1,
                None => {
                    cluster.members(family).filter(|(node, _)| node.origin == NodeOrigin::Configured).count()
                }
            };
            baseline.clusters.insert(Arc::clone(&cluster.key), IpFamily::ALL.map(count));
            baseline.sites.extend(cluster.part_of.clone().map(|site| (Arc::clone(&cluster.key), site)));
            baseline.nodes.insert(Arc::clone(&cluster.key), summarize_nodes(cluster));
            if let Some(discovery) = &cluster.discovery {
                let networks = discovery.networks.iter().map(ToString::to_string).collect();
                baseline.inventories.insert(Arc::clone(&cluster.key), networks);
            }
        }

        for served in &plan.served_zones {
            let has_address = has_nameserver_address(served);
            if has_address {
                baseline.directly_reachable_zones.insert(served.origin.to_string());
            }
            if has_address || served.nameservers.keys().any(|host| is_answered(plan, &host.to_string())) {
                baseline.reachable_zones.insert(served.origin.to_string());
            }
            let Some(dynamic) = &served.dynamic else { continue };
            let clusters = dynamic.clusters.iter().map(|cluster| Arc::clone(&cluster.key)).collect();
            let networks = dynamic.networks.iter().map(ToString::to_string).collect();
            baseline.dynamic.insert(served.origin.to_string().into(), DynamicFilter { clusters, networks });
        }
        baseline
    }

    /// Leaves out the addresses that are drained or forced down in `rotation`, for each cluster that keeps at
    /// least half of its other addresses in the new `plan`.
    pub fn without_drained_nodes(&self, plan: &Plan, rotation: &RotationState) -> RemovalBaseline {
        let mut baseline = self.clone();
        for cluster in &plan.inventory.clusters {
            let (Some(nodes), Some(counts)) =
                (self.nodes.get(&cluster.key), baseline.clusters.get_mut(&cluster.key))
            else {
                continue;
            };
            for (family, count) in IpFamily::ALL.into_iter().zip(counts) {
                // The counts differ if the cluster had addresses other than those of configured nodes.
                if *count == count_addresses(nodes, family)
                    && rotation.keeps_most_in_service(cluster, nodes, family)
                {
                    *count = 0;
                }
            }
        }
        baseline
    }

    /// If so, a zone may serve fewer records under `next`, so [`RemovalBaseline::add_dynamic_removals`] needs
    /// to read them.
    pub fn has_changed_dynamic_filters(&self, next: &RemovalBaseline) -> bool {
        self.dynamic.iter().any(|(zone, filter)| next.dynamic.get(zone) != Some(filter))
    }

    /// Adds a message if `next` stops serving a large share of a zone's dynamic names or of a cluster's
    /// dynamic addresses. Uses the same thresholds as for configured ones.
    pub fn add_dynamic_removals(
        &self,
        next: &RemovalBaseline,
        plan: &Plan,
        records: &DynamicZones,
        removals: &mut RemovalReport,
    ) {
        for zone in records.iter() {
            let origin = zone.origin().to_string();
            let [Some(old), new] = [self, next].map(|baseline| baseline.dynamic.get(&*origin)) else {
                continue;
            };
            if new == Some(old) {
                continue;
            }

            let old = old.select_served_records(zone);
            let new = new.map(|filter| filter.select_served_records(zone)).unwrap_or_default();
            let mut removed = BTreeSet::new();
            for (old, new) in old.names.iter().zip(&new.names) {
                let names = old.difference(new).map(|name| Arc::<str>::from(name.to_string()));
                let names: Vec<_> = names.filter(|name| !is_answered(plan, name)).collect();
                if is_destructive_share(names.len(), old.len()) {
                    removed.extend(names);
                }
            }
            if !removed.is_empty() {
                removals
                    .destructive
                    .push(format!("{} no longer served", format_names_with_verb(&Vec::from_iter(removed))));
            }

            for (key, old) in &old.addresses {
                let counts = |addresses: Option<&BTreeSet<IpAddr>>| {
                    IpFamily::ALL.map(|family| {
                        addresses
                            .into_iter()
                            .flatten()
                            .filter(|ip| IpFamily::from_address(**ip) == family)
                            .count()
                    })
                };
                removals.destructive.extend(describe_address_removal(
                    key,
                    counts(Some(old)),
                    counts(new.addresses.get(key)),
                ));
            }
        }
    }

    /// `self` summarizes the old configuration, and `next` the new one, `plan`.
    pub fn find_removals(&self, next: &RemovalBaseline, plan: &Plan) -> RemovalReport {
        let mut services = Vec::new();
        let mut is_destructive = false;
        for (zone, names) in &self.services {
            let remaining = next.services.get(zone);
            let removed =
                names.iter().filter(|name| remaining.is_none_or(|remaining| !remaining.contains(*name)));
            let removed: Vec<&Arc<str>> = removed.filter(|name| !is_answered(plan, name)).collect();
            let is_primary = |name: &&Arc<str>| !self.backup_names.contains(*name);
            let removed_primaries = removed.iter().copied().filter(is_primary).count();
            is_destructive |= is_destructive_share(removed.len(), names.len())
                || is_destructive_share(removed_primaries, names.iter().filter(is_primary).count());
            services.extend(removed.into_iter().cloned());
        }

        let mut destructive = Vec::new();
        let mut noncritical_count = 0;
        if is_destructive {
            destructive.push(format!("{} no longer served", format_names_with_verb(&services)));
            noncritical_count +=
                usize::from(services.iter().all(|name| self.noncritical_services.contains(name)));
        }

        // Roles may share all of their machines or none, so these bounds report only certain removals.
        let old_clusters = self.merge_sites_of(next, usize::max);
        let new_clusters = next.merge_sites_of(self, usize::saturating_add);

        let old = old_clusters.len();
        let removed = old.saturating_sub(new_clusters.len());
        // Compare counts rather than names, because a cluster may have been renamed.
        if removed > 0 && removed * 2 >= old {
            let keys: Vec<_> = old_clusters.keys().filter(|key| !new_clusters.contains_key(*key)).collect();
            let verb = if removed == 1 { "is" } else { "are" };
            destructive.push(format!(
                "{removed} of {old} clusters {verb} no longer used ({})",
                format_name_list(&keys)
            ));
            noncritical_count += usize::from(keys.iter().all(|key| self.noncritical_clusters.contains(*key)));
        }

        for (key, old) in &old_clusters {
            if let Some(message) =
                new_clusters.get(key).and_then(|new| describe_address_removal(key, *old, *new))
            {
                destructive.push(message);
                noncritical_count += usize::from(
                    next.noncritical_clusters.contains(key) && self.noncritical_clusters.contains(key),
                );
            }
        }
        destructive.extend(self.describe_inventory_removals(next));

        let mut unreachable = &self.reachable_zones - &next.reachable_zones;
        unreachable.extend(&self.directly_reachable_zones - &next.directly_reachable_zones);
        for zone in &unreachable {
            if Name::parse(zone, None).is_ok_and(|origin| plan.apexes.contains_key(&origin)) {
                destructive.push(format!("no nameserver of {zone} has an address record"));
            }
        }
        RemovalReport { services, destructive, noncritical_count }
    }

    /// Returns [`RemovalBaseline::clusters`] with one entry for each site that `other` does not split into roles.
    fn merge_sites_of(
        &self,
        other: &RemovalBaseline,
        merge_counts: fn(usize, usize) -> usize,
    ) -> BTreeMap<Arc<str>, [usize; 2]> {
        let mut clusters: BTreeMap<Arc<str>, [usize; 2]> = BTreeMap::new();
        for (key, counts) in &self.clusters {
            let site = self.sites.get(key).filter(|site| other.clusters.contains_key(*site));
            let merged = clusters.entry(Arc::clone(site.unwrap_or(key))).or_default();
            *merged = [0, 1].map(|family| merge_counts(merged[family], counts[family]));
        }
        clusters
    }

    /// Returns a message for each cluster that stays in use but would lose discovered nodes, because `next`
    /// removes its `inventory` or narrows its `networks`.
    fn describe_inventory_removals(&self, next: &RemovalBaseline) -> Vec<String> {
        let parse = |networks: &BTreeSet<String>| -> Vec<Prefix> {
            networks.iter().filter_map(|network| Prefix::parse(network)).collect()
        };
        let remaining = self.inventories.iter().filter(|(key, _)| next.clusters.contains_key(*key));
        remaining
            .filter_map(|(key, old)| {
                let Some(new) = next.inventories.get(key).map(parse) else {
                    return Some(format!("cluster {key} no longer has an inventory"));
                };
                let is_covered = |old: &Prefix| {
                    new.iter().any(|new| new.prefix_len() <= old.prefix_len() && new.contains(old.address()))
                };
                let lost = parse(old).into_iter().find(|old| !is_covered(old))?;
                Some(format!("cluster {key} no longer accepts inventory nodes from all of {lost}"))
            })
            .collect()
    }
}

/// Returns whether removing `removed` of a zone's `total` names is destructive: at least a quarter of them.
fn is_destructive_share(removed: usize, total: usize) -> bool {
    removed > 0 && removed * DESTRUCTIVE_DIVISOR >= total
}

/// Returns a message if a cluster loses more than half of its addresses in one family. `old` and `new` are
/// address counts per family.
fn describe_address_removal(cluster: &str, old: [usize; 2], new: [usize; 2]) -> Option<String> {
    let family =
        IpFamily::ALL.into_iter().find(|family| new[*family as usize] * 2 < old[*family as usize])?;
    let new = new[family as usize];
    let old = old[family as usize];
    Some(format!("cluster {cluster} has {new} of {old} {} addresses left", family.name()))
}

/// A nameserver outside the zone is assumed to have an address.
fn has_nameserver_address(zone: &ServedZone) -> bool {
    zone.nameservers.iter().any(|(host, addresses)| {
        !addresses.is_empty()
            || !host.is_within(&zone.origin)
            || zone.steered.iter().any(|(owner, _, types)| {
                owner == host && (types.contains(&rtype::A) || types.contains(&rtype::AAAA))
            })
    })
}

/// Returns whether `name` still gets addresses or a CNAME, directly or through a wildcard.
fn is_answered(plan: &Plan, name: &str) -> bool {
    let Ok(name) = Name::parse(name, None) else { return false };
    let found =
        |rtype| plan.zones.lookup(&QueryName::from_wire(name.as_wire()), &mut QueryName::default(), rtype);
    [rtype::A, rtype::AAAA].into_iter().map(found).any(|found| match found {
        LookupResult::Steered(_) | LookupResult::Alias(_) | LookupResult::Dname(_) => true,
        LookupResult::Template(template) => plan.zones.template(template).header().answer_count() > 0,
        LookupResult::Binding(_) => plan.route_for_lookup(found).is_some(),
        LookupResult::OutOfZone => false,
    })
}

/// What a new configuration removes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemovalReport {
    /// The services that are no longer answered.
    pub services: Vec<Arc<str>>,
    /// One message per destructive removal, such as a quarter of a zone's services or half of the clusters.
    destructive: Vec<String>,
    /// How many of those messages are only about services with `critical = false`.
    noncritical_count: usize,
}

impl RemovalReport {
    /// Returns whether the change is destructive, but not for any critical service.
    pub fn is_noncritical(&self) -> bool {
        self.noncritical_count > 0 && self.noncritical_count == self.destructive.len()
    }

    /// Returns one message about the destructive removals, if there are any.
    pub fn destructive_summary(&self) -> Option<String> {
        let more = self.destructive.len().saturating_sub(LISTED_NAMES_MAX);
        let mut message =
            self.destructive.iter().take(LISTED_NAMES_MAX).cloned().collect::<Vec<_>>().join("; ");
        if more > 0 {
            message += &format!("; and {more} more");
        }
        (!message.is_empty()).then_some(message)
    }
}

/// Formats names as the subject of a sentence: `a is`, `a and b are`, `a, b, c and 4 more are`.
pub fn format_names_with_verb(names: &[Arc<str>]) -> String {
    let names: Vec<&Arc<str>> = names.iter().collect();
    format!("{} {}", format_name_list(&names), if names.len() == 1 { "is" } else { "are" })
}

/// Formats a list of names: `a`, `a and b`, `a, b, c and 4 more`.
fn format_name_list(names: &[&Arc<str>]) -> String {
    let mut items: Vec<String> = names.iter().take(LISTED_NAMES_MAX).map(ToString::to_string).collect();
    let more = names.len().saturating_sub(LISTED_NAMES_MAX);
    let last = if more > 0 { format!("{more} more") } else { items.pop().unwrap_or_default() };
    if items.is_empty() { last } else { format!("{} and {last}", items.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build_baseline(services: &[&str], clusters: &[(&str, usize)]) -> RemovalBaseline {
        let services = services.iter().map(|name| Arc::from(*name)).collect::<BTreeSet<_>>();
        RemovalBaseline {
            services: BTreeMap::from([("x.test.".into(), services)]),
            clusters: clusters.iter().map(|(key, nodes)| (Arc::from(*key), [*nodes, 0])).collect(),
            ..RemovalBaseline::default()
        }
    }

    fn summarize_removals(before: &RemovalBaseline, next: &RemovalBaseline) -> Option<String> {
        before.find_removals(next, &Plan::default()).destructive_summary()
    }

    #[test]
    fn truncated_services_and_clusters_are_destructive() {
        let before = build_baseline(&["a.x.test.", "b.x.test."], &[("fra", 4), ("iad", 2), ("sin", 2)]);
        let truncated = build_baseline(&["a.x.test."], &[("fra", 1)]);
        assert_eq!(
            summarize_removals(&before, &truncated).unwrap(),
            "b.x.test. is no longer served; 2 of 3 clusters are no longer used (iad and sin); \
             cluster fra has 1 of 4 IPv4 addresses left"
        );
        assert_eq!(
            summarize_removals(&before, &RemovalBaseline::default()).unwrap(),
            "a.x.test. and b.x.test. are no longer served; 3 of 3 clusters are no longer used \
             (fra, iad and sin)"
        );
    }

    #[test]
    fn routine_changes_are_not_destructive() {
        let names = ["a.x.test.", "b.x.test.", "c.x.test.", "d.x.test.", "e.x.test."];
        let before = build_baseline(&names, &[("fra", 4), ("iad", 2), ("sin", 2)]);
        assert_eq!(summarize_removals(&before, &before), None);
        let fewer = build_baseline(&names[1..], &[("fra", 2), ("iad", 1)]);
        let removals = before.find_removals(&fewer, &Plan::default());
        assert_eq!((removals.destructive_summary(), removals.services), (None, vec!["a.x.test.".into()]));
        let renamed = build_baseline(&names, &[("frankfurt", 4), ("ashburn", 2), ("singapore", 2)]);
        assert_eq!(summarize_removals(&before, &renamed), None);
    }
}
