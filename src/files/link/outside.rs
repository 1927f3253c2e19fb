//! Services that may lead to a name outside, such as a CDN's. They answer CNAME, beside which nothing else can stand.

use std::collections::{HashMap, HashSet};

use super::policies::Policies;
use super::services::{Resolved, called};
use super::world::World;
use crate::dns::wire::name::Name;
use crate::dns::zone::record::rtype;
use crate::dns::zone::tree::non_alias_target;
use crate::files::issue::{At, Issue};
use crate::files::zone::rdata::mnemonic;
use crate::places::cluster::{ClusterId, Inventory, IpFamily};
use crate::steering::rules::Policy;
use crate::steering::service::{AllDownAction, GENERATED_LABEL, generate_cluster_name, has_external_target};
use crate::steering::svcb_srv::BindingRecords;

/// Checks services that may lead outside, and the records that lead to them.
pub(super) fn check(
    world: &World,
    inventory: &Inventory,
    policies: &Policies<'_>,
    services: &[Resolved<'_>],
    issues: &mut Vec<Issue>,
) {
    let mut aliases: HashMap<&Name, &At> = HashMap::new();
    let mut made: HashSet<Name> = HashSet::new();
    for service in services {
        let Some(policy) = service.policy.map(|at| &policies.all[at].policy) else { continue };
        let all_down = service.all_down.unwrap_or(AllDownAction::ServeAll);
        if !has_external_target(&policy.clusters, all_down, inventory) {
            continue;
        }
        let owner = &service.written.owner;
        let outside = policy.clusters.iter().copied().chain(service.fallback());
        let outside = outside.into_iter().find(|id| inventory.cluster(*id).target.is_some());
        let cdn = outside.map_or("", |id| &inventory.cluster(id).key);
        let origin = &world.zones[service.zone].origin;
        if owner.value == *origin {
            let what = format!(
                "{} is the apex of its zone, where no CNAME can stand (RFC 1034 §3.6.2), and `{cdn}` is reached by name",
                called(service.written)
            );
            let remedy = format!(
                "give players a name below it, such as `play.{origin}`, or leave `{cdn}` out of the `clusters` of this service"
            );
            issues.push(Issue::error(owner.at.clone(), what).remedy(remedy));
            continue;
        }
        aliases.insert(&owner.value, &owner.at);
        bindings(service, cdn, issues);
        own_clusters(service, policy, inventory, cdn, issues);
        for id in policy.clusters.iter().filter(|id| inventory.cluster(**id).target.is_none()) {
            let key = &inventory.cluster(*id).key;
            let Some(name) = generate_cluster_name(&owner.value, origin, key) else {
                let what =
                    format!("the name of {} at cluster `{key}` would be too long", called(service.written));
                issues.push(Issue::error(owner.at.clone(), what).remedy("a shorter name for one of them"));
                break;
            };
            if !made.insert(name) {
                let what = format!(
                    "another service has the names that steerdns would make for {}",
                    called(service.written)
                );
                issues.push(
                    Issue::error(owner.at.clone(), what).remedy("rename the service that is called `any`"),
                );
                break;
            }
        }
    }
    if !aliases.is_empty() {
        records(world, &aliases, issues);
    }
}

/// Reports a service's SRV records, and its HTTPS and SVCB records at names below it: for clients that are sent to
/// `cdn`, only the CDN's operator can make these. At the service's own name, the CNAME leads to the CDN's records.
fn bindings(service: &Resolved<'_>, cdn: &str, issues: &mut Vec<Issue>) {
    for binding in &service.written.bindings {
        let is_own = binding.owner.value == service.written.owner.value;
        if is_own && matches!(binding.form, BindingRecords::Svcb { .. }) {
            continue;
        }
        let what = format!(
            "{} may lead to `{cdn}`, whose {} records only its operator can make",
            called(service.written),
            binding.word()
        );
        let remedy = "leave them out, or give them a service without that cluster";
        issues.push(Issue::error(binding.owner.at.clone(), what).remedy(remedy));
    }
}

/// Reports a cluster without IPv4 addresses. The CNAME holds for all types, and the choice behind it goes by the IPv4
/// addresses.
fn own_clusters(
    service: &Resolved<'_>,
    policy: &Policy,
    inventory: &Inventory,
    cdn: &str,
    issues: &mut Vec<Issue>,
) {
    let lacks = |id: &&ClusterId| !inventory.cluster(**id).has_family(IpFamily::V4);
    if let Some(id) = policy.clusters.iter().find(lacks) {
        let key = &inventory.cluster(*id).key;
        let what = format!(
            "cluster `{key}` has no IPv4 address, so {}, which may lead to `{cdn}`, would never choose it",
            called(service.written)
        );
        let remedy = "add an IPv4 address, or leave the cluster out";
        issues.push(Issue::error(service.written.owner.at.clone(), what).remedy(remedy));
    }
}

/// Reports records beside a CNAME (RFC 2181 §10.1), records that must not lead to one (RFC 2181 §10.3, RFC 2782), and
/// records at or below `steerdns.<zone>`, where steerdns makes names for clusters.
fn records(world: &World, aliases: &HashMap<&Name, &At>, issues: &mut Vec<Issue>) {
    for zone in &world.zones {
        let made = zone.origin.prepend_label(GENERATED_LABEL.as_bytes());
        let makes = aliases.keys().any(|owner| owner.is_within(&zone.origin));
        for (record, at) in zone.records.iter().zip(&zone.records_at) {
            let word = mnemonic(record.rtype);
            if let Some(service) = aliases.get(&record.owner) {
                // Addresses and CNAMEs are reported for any service.
                if ![rtype::A, rtype::AAAA, rtype::CNAME].contains(&record.rtype) {
                    let what = format!(
                        "`{}` answers CNAME, beside which no {word} can stand (RFC 2181 §10.1)",
                        record.owner
                    );
                    let issue = Issue::error(at.clone(), what).also((*service).clone(), "the service");
                    issues.push(issue.remedy("move the record to another name"));
                }
            } else if makes && made.as_ref().is_some_and(|made| record.owner.is_within(made)) {
                let what = format!("`{}` is among the names that steerdns makes for clusters", record.owner);
                issues.push(Issue::error(at.clone(), what).remedy("move the record to another name"));
            }
            if let Some((to, service)) = non_alias_target(record).and_then(|to| aliases.get_key_value(&to)) {
                let what = format!("this {word} leads to `{to}`, which answers CNAME (RFC 2181 §10.3)");
                let issue = Issue::error(at.clone(), what).also((*service).clone(), "the service");
                issues.push(issue.remedy("name a host with addresses"));
            }
        }
    }
}
