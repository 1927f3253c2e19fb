//! Finds the records that were added, removed or changed, and the names that are no longer answered.

use std::collections::{BTreeMap, HashSet};

use super::{DiffSide, ObjectChange, ObjectChangeKind};
use crate::authority::impact::route_succession::steered_routes;
use crate::authority::plan::zones::ServedZone;
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::zone::cname_chain::CNAME_CHAIN_MAX;
use crate::dns::zone::lookup::LookupResult;
use crate::dns::zone::record::{Record, rtype};
use crate::dns::zone::version::is_newer_serial;
use crate::topology::cluster::IpFamily;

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

/// Describes the zones, services, their aliases and record types that are no longer answered. A service that a static record
/// replaces does not count.
pub(super) fn find_unanswered(before: &DiffSide<'_>, after: &DiffSide<'_>) -> Vec<String> {
    let is_served = |name: &Name| after.zones.iter().any(|(origin, _)| name.is_within(origin));
    let zones = before.zones.iter().map(|(origin, _)| origin).filter(|origin| !is_served(origin));
    let mut unanswered: Vec<String> = zones.map(|origin| format!("zone {origin}")).collect();
    let records = after.zones.iter().flat_map(|zone| &zone.1);
    let records: HashSet<(&Name, u16)> = records.map(|record| (&record.owner, record.rtype)).collect();
    let old_routes = steered_routes(&before.snapshot.plan);
    let new_plan = &after.snapshot.plan;
    let dynamic_routes = new_plan.routes.iter().filter(|route| new_plan.dynamic_config(route.zone).is_some());
    let steered_dynamic_zones: HashSet<(&Name, IpFamily)> = dynamic_routes
        .map(|route| (&new_plan.served_zones[route.zone as usize].origin, route.family))
        .collect();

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
            LookupResult::Binding(_) => std::iter::successors(Some(name.clone()), Name::parent)
                .any(|zone| steered_dynamic_zones.contains(&(&zone, family))),
            LookupResult::OutOfZone => false,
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

    for alias in find_service_aliases(before) {
        let is_delegated = records.contains(&(alias, rtype::NS));
        if is_served(alias)
            && !is_delegated
            && !IpFamily::ALL.iter().any(|family| is_answered(alias, *family))
        {
            unanswered.push(alias.to_string());
        }
    }
    unanswered.sort();
    unanswered
}

/// Returns the owners of the CNAME records that lead to a service.
fn find_service_aliases<'s>(side: &DiffSide<'s>) -> Vec<&'s Name> {
    let records = side.zones.iter().flat_map(|zone| &zone.1).filter(|record| record.rtype == rtype::CNAME);
    let targets: BTreeMap<&Name, Name> =
        records.filter_map(|record| Some((&record.owner, Name::from_wire(&record.rdata)?))).collect();

    let plan = &side.snapshot.plan;
    let mut aliases = Vec::new();
    for (owner, target) in &targets {
        let chain = std::iter::successors(Some(target), |name| targets.get(*name));
        let end = chain.take(CNAME_CHAIN_MAX).last().unwrap_or(target);
        let found =
            plan.zones.lookup(&QueryName::from_wire(end.as_wire()), &mut QueryName::default(), rtype::A);
        if matches!(found, LookupResult::Steered(_)) || plan.route_for_lookup(found).is_some() {
            aliases.push(*owner);
        }
    }
    aliases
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
