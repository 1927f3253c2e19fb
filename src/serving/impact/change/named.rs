//! Finds records, services, clusters and signing settings that were added, removed or changed.

use std::collections::{BTreeMap, HashSet};

use super::moves::routes;
use super::{Changed, How, Side};
use crate::dns::dnssec::key::DnssecAlgorithm;
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::zone::denial::DenialMethod;
use crate::dns::zone::lookup::LookupResult;
use crate::dns::zone::record::{Record, rtype};
use crate::dns::zone::version::is_newer_serial;
use crate::places::cluster::{Cluster, FailbackMode, Inventory, IpFamily, Node};
use crate::serving::plan::Plan;
use crate::serving::plan::served::ServedZone;
use crate::steering::service::{AllDownAction, Ipv6Mode};

/// The octets of the five numbers at the end of a SOA: serial, refresh, retry, expire, minimum.
const SOA_NUMBERS: usize = 20;

/// Changed records by name and type, ignoring serials; and a sentence for each zone whose serial did not rise although its
/// secondaries need the change.
pub(super) fn records(before: &Side<'_>, after: &Side<'_>) -> (Vec<Changed>, Vec<String>) {
    let sets = |side: &Side<'_>| {
        let mut sets: BTreeMap<(Name, u16), Vec<String>> = BTreeMap::new();
        for record in side.zones.iter().flat_map(|zone| &zone.1) {
            let (_, rdata) = match record.rtype {
                rtype::SOA => (side.write)(&without_serial(record)),
                _ => (side.write)(record),
            };
            let set = sets.entry((record.owner.clone(), record.rtype)).or_default();
            set.push(format!("{} {rdata}", record.ttl_secs));
        }
        sets.values_mut().for_each(|set| set.sort());
        sets
    };
    let of_type = |number: u16| {
        let of = Record { owner: Name::root(), rtype: number, ttl_secs: 0, rdata: Box::default() };
        (after.write)(&of).0
    };
    let all = changed(&sets(before), &sets(after), |(name, number)| format!("{name} {}", of_type(*number)));
    (all, unraised(before, after))
}

/// Sets the serial of a SOA record to 0.
fn without_serial(record: &Record) -> Record {
    let mut record = record.clone();
    if let Some(at) = record.rdata.len().checked_sub(SOA_NUMBERS) {
        record.rdata[at..at + 4].fill(0);
    }
    record
}

/// A zone as its Plan serves it.
fn served<'s>(side: &Side<'s>, origin: &Name) -> Option<&'s ServedZone> {
    let plan = &side.snapshot.plan;
    plan.apexes.get(origin).map(|zone| &plan.served[*zone as usize])
}

fn unraised(before: &Side<'_>, after: &Side<'_>) -> Vec<String> {
    let olds: BTreeMap<&Name, &Vec<Record>> = before.zones.iter().map(|(origin, of)| (origin, of)).collect();
    let sentences = after.zones.iter().filter_map(|(origin, records)| {
        let (olds, was, is) = (*olds.get(origin)?, served(before, origin)?, served(after, origin)?);
        // steerdns itself raises the serials of zones that follow health or are signed.
        let is_seen = !is.secondaries.grants.is_empty() && !is.has_own_serials();
        let sorted = |records: &[Record]| {
            let mut all: Vec<_> = records
                .iter()
                .map(|record| (record.owner.clone(), record.rtype, record.ttl_secs, record.rdata.clone()))
                .collect();
            all.sort();
            all
        };
        let is_stuck = is_seen && !is_newer_serial(is.serial, was.serial) && sorted(olds) != sorted(records);
        is_stuck.then(|| {
            let (was, is) = (was.serial, is.serial);
            format!("the serial of {origin} is {is}, and was {was}: its secondaries do not see the change")
        })
    });
    sentences.collect()
}

/// Changed services by name, with their settings; without HTTPS, SVCB and SRV.
pub(super) fn services(before: &Side<'_>, after: &Side<'_>) -> Vec<Changed> {
    let [old, new] = [before, after].map(|side| said_of_services(&side.snapshot.plan));
    changed(&old, &new, String::clone)
}

fn said_of_services(plan: &Plan) -> BTreeMap<String, Vec<String>> {
    let services = plan.services.iter().filter(|service| !service.is_exposed);
    let said = services.map(|service| {
        let policy = &plan.policies[usize::from(service.policy.0)];
        let check = service.check.map(|check| &*plan.checks[usize::from(check.0)].key);
        let mut said = vec![
            format!("policy {}", policy.key),
            format!("check {}", check.unwrap_or("of each cluster")),
            format!("ttl {} s", service.ttl_secs),
            format!("{} answers", service.max_addresses),
            match service.all_down {
                AllDownAction::ServeAll => "all_down serve-all".into(),
                AllDownAction::ServFail => "all_down servfail".into(),
                AllDownAction::Fallback(cluster) => {
                    format!("all_down fallback to {}", plan.inventory.cluster(cluster).key)
                }
            },
        ];
        said.extend((service.ipv6 == Ipv6Mode::Off).then(|| "ipv6 off".into()));
        said.extend(
            (service.spread_answers > 1).then(|| format!("spread_answers {}", service.spread_answers)),
        );
        said.extend(service.sticky.then(|| "sticky".into()));
        said.extend((service.failback == FailbackMode::Manual).then(|| "failback manual".into()));
        said.extend(service.detect_within.map(|within| format!("detect_within {within:?}")));
        said.extend((service.demand != 1.0).then(|| format!("demand {}", service.demand)));
        (service.owner.to_string(), said)
    });
    said.collect()
}

/// What no longer has an answer: zones; services, or one of their types, unless a plain record replaces it.
pub(super) fn gone(before: &Side<'_>, after: &Side<'_>) -> Vec<String> {
    let is_served = |name: &Name| after.zones.iter().any(|(origin, _)| name.is_within(origin));
    let zones = before.zones.iter().map(|(origin, _)| origin).filter(|origin| !is_served(origin));
    let mut gone: Vec<String> = zones.map(|origin| format!("zone {origin}")).collect();
    let records = after.zones.iter().flat_map(|zone| &zone.1);
    let records: HashSet<(&Name, u16)> = records.map(|record| (&record.owner, record.rtype)).collect();
    let olds = routes(&before.snapshot.plan);
    let is_answered = |name: &Name, family: IpFamily| {
        let address = if family == IpFamily::V4 { rtype::A } else { rtype::AAAA };
        let stands =
            |name: &Name| [address, rtype::CNAME].iter().any(|rtype| records.contains(&(name, *rtype)));
        match after.snapshot.plan.zones.lookup(
            &QueryName::from_wire(name.as_wire()),
            &mut QueryName::default(),
            address,
        ) {
            found if after.snapshot.plan.route_of(found).is_some() => true,
            LookupResult::Steered(_) | LookupResult::Alias(_) | LookupResult::Dname(_) => true,
            // Either the name or a wildcard has data, or the template is a negative answer.
            LookupResult::Template(_) => {
                let mut above = std::iter::successors(name.parent(), Name::parent);
                stands(name)
                    || above.any(|above| above.prepend_label(b"*").is_some_and(|wildcard| stands(&wildcard)))
            }
            LookupResult::Binding(_) | LookupResult::OutOfZone => false,
        }
    };
    let mut lost: BTreeMap<&Name, Vec<IpFamily>> = BTreeMap::new();
    for ((name, _), route) in &olds {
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
    gone.extend(lost);
    gone.sort();
    gone
}

/// Changed clusters and nodes, by key.
pub(super) fn clusters(before: &Side<'_>, after: &Side<'_>) -> Vec<Changed> {
    let [old, new] = [before, after].map(|side| said_of_clusters(&side.snapshot.plan.inventory));
    changed(&old, &new, String::clone)
}

fn said_of_clusters(inventory: &Inventory) -> BTreeMap<String, Vec<String>> {
    let of_cluster = |cluster: &Cluster| {
        let mut said = Vec::new();
        said.extend(cluster.location.map(|place| format!("at {:.2}, {:.2}", place.lat(), place.lon())));
        said.extend(cluster.target.as_ref().map(|target| format!("reached by {target}")));
        said.extend(cluster.region.as_ref().map(|region| format!("region {region}")));
        said.extend(cluster.capacity.map(|capacity| format!("capacity {capacity}")));
        said.extend((cluster.min_nodes > 1).then(|| format!("min_nodes {}", cluster.min_nodes)));
        said.extend((cluster.failback == FailbackMode::Manual).then(|| "failback manual".into()));
        said.extend(
            cluster.static_override.as_ref().map(|pinned| format!("override {}", pinned.kind.keyword())),
        );
        said
    };
    let of_node = |node: &Node| {
        let mut said: Vec<String> = node.addresses.iter().map(|address| address.ip.to_string()).collect();
        said.extend((node.weight != 1).then(|| format!("weight {}", node.weight)));
        said.extend(
            node.static_override.as_ref().map(|pinned| format!("override {}", pinned.kind.keyword())),
        );
        said
    };
    let all = inventory.clusters.iter().flat_map(|cluster| {
        // The only node of a cluster that is reached by name stands for that name.
        let nodes = cluster.nodes.iter().filter(|_| cluster.target.is_none());
        let nodes = nodes.map(|node| (format!("{}/{}", cluster.key, node.key), of_node(node)));
        std::iter::once((cluster.key.to_string(), of_cluster(cluster))).chain(nodes).collect::<Vec<_>>()
    });
    all.collect()
}

/// Zones with other settings in `[dynamic]`.
pub(super) fn dynamic(before: &Side<'_>, after: &Side<'_>) -> Vec<Changed> {
    let said = |zone: &ServedZone| Some((zone.origin.to_string(), zone.dynamic.as_ref()?.terms()));
    let [old, new] = [before, after].map(|side| side.snapshot.plan.served.iter().filter_map(said).collect());
    changed(&old, &new, |zone: &String| format!("[dynamic] of {zone}"))
}

/// Zones with other settings in `[dnssec]`, by name.
pub(super) fn signing(before: &Side<'_>, after: &Side<'_>) -> Vec<Changed> {
    let [old, new] = [before, after].map(|side| said_of_signing(&side.snapshot.plan));
    changed(&old, &new, String::clone)
}

fn said_of_signing(plan: &Plan) -> BTreeMap<String, Vec<String>> {
    let said = plan.served.iter().map(|zone| {
        let said = zone.dnssec.as_ref().map_or_else(Vec::new, |policy| {
            let mut said = vec![
                "signed".to_owned(),
                format!("algorithm {}", word(&DnssecAlgorithm::ALL, policy.algorithm)),
                format!("keys {}", if policy.has_separate_zsk { "two" } else { "one" }),
                format!("proof {}", word(&DenialMethod::ALL, policy.denial_method)),
            ];
            said.extend(policy.withdraw_ds.then(|| "withdraw".into()));
            said
        });
        (zone.origin.to_string(), said)
    });
    said.collect()
}

/// How files write a value.
fn word<T: Copy + PartialEq>(all: &[(&'static str, T)], value: T) -> &'static str {
    all.iter().find(|(_, of)| *of == value).map_or("", |(word, _)| word)
}

/// Compares the details of items by key.
fn changed<K: Ord>(
    old: &BTreeMap<K, Vec<String>>,
    new: &BTreeMap<K, Vec<String>>,
    what: impl Fn(&K) -> String,
) -> Vec<Changed> {
    let none = Vec::new();
    let gone = old.keys().filter(|key| !new.contains_key(key));
    let mut keys: Vec<&K> = new.keys().chain(gone).collect();
    keys.sort();
    let others = keys.into_iter().filter_map(|key| {
        let how = match (old.contains_key(key), new.contains_key(key)) {
            (false, _) => How::New,
            (_, false) => How::Gone,
            _ => How::Other,
        };
        let [was, is] = [old, new].map(|of| of.get(key).unwrap_or(&none));
        let only = |of: &[String], other: &[String]| {
            of.iter().filter(|said| !other.contains(said)).cloned().collect::<Vec<_>>()
        };
        (was != is).then(|| Changed { what: what(key), how, was: only(was, is), is: only(is, was) })
    });
    others.filter(|of| !of.was.is_empty() || !of.is.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_what_both_have_only_the_difference_is_told() {
        let of = |rows: &[(&str, &[&str])]| -> BTreeMap<String, Vec<String>> {
            let words = |said: &[&str]| said.iter().map(ToString::to_string).collect();
            rows.iter().map(|(key, said)| (key.to_string(), words(said))).collect()
        };
        let old = of(&[("a", &["1", "2"]), ("b", &["3"]), ("c", &["4"])]);
        let new = of(&[("a", &["1", "5"]), ("c", &["4"]), ("d", &["6"])]);
        let rows: Vec<_> = changed(&old, &new, String::clone)
            .iter()
            .map(|of| (of.what.clone(), of.was.concat(), of.is.concat()))
            .collect();
        let row = |what: &str, was: &str, is: &str| (what.to_owned(), was.to_owned(), is.to_owned());
        assert_eq!(rows, [row("a", "2", "5"), row("b", "3", ""), row("d", "", "6")]);
    }
}
