//! Checks that the policy of each service has clusters, addresses for all its clients, and a check for each cluster.

use std::collections::HashSet;
use std::sync::Arc;

use super::names::Names;
use super::policies::Policies;
use super::services::{Resolved, called};
use super::world::World;
use crate::files::clusters::policies::{WrittenOrder, WrittenPolicy};
use crate::files::document::Written;
use crate::files::issue::{At, Issue, Severity, defer, is_grave};
use crate::files::text::words::listed;
use crate::places::cluster::{ClusterId, Inventory, IpFamily};
use crate::steering::rules::{Policy, RuleOrder};
use crate::steering::service::Ipv6Mode;

/// The most clusters that a message names.
const NAMED_MAX: usize = 4;

/// Checks every service against the clusters of its policy.
pub(super) fn check(
    world: &World,
    names: &Names<'_>,
    inventory: &Inventory,
    policies: &Policies<'_>,
    services: &[Resolved<'_>],
    issues: &mut Vec<Issue>,
) {
    // The rules of a policy are looked at once, not for every service that uses it.
    let mut checked_rules: HashSet<(usize, IpFamily)> = HashSet::new();
    for service in services {
        let Some(at) = service.policy else { continue };
        if world.is_torn(service.zone) {
            continue;
        }
        let policy = &policies.all[at].policy;
        if policy.clusters.is_empty() {
            no_clusters(service, world, issues);
            continue;
        }
        checked(service, policy, inventory, world, issues);
        // Which addresses clusters write is not known here.
        if world.zones[service.zone].steering.dynamic.is_some() {
            continue;
        }
        let told = issues.len();
        if policy.clusters.iter().any(|id| !world.clusters.clusters[usize::from(id.0)].is_whole) {
            continue;
        }
        let families = families(service, policy, inventory, issues);
        fallback(service, &families, inventory, issues);
        for family in families.into_iter().filter(|family| checked_rules.insert((at, *family))) {
            for (rule, order) in policy.rules.iter().map(|rule| &rule.order).enumerate() {
                let RuleOrder::Only(only) = order else { continue };
                let WrittenOrder::Only(list) = &policies.all[at].written.rules[rule].order else { continue };
                let allowed: Vec<ClusterId> =
                    only.iter().copied().filter(|id| policy.clusters.contains(id)).collect();
                let has = |id: &ClusterId| {
                    let cluster = inventory.cluster(*id);
                    cluster.target.is_some() || cluster.has_family(family)
                };
                if allowed.iter().any(has) {
                    continue;
                }
                let issue = match allowed.is_empty() {
                    true => without_clusters(&list.at, policy),
                    false => without_family(&list.at, family, service, policy, inventory),
                };
                if !allowed.is_empty() && only.len() >= list.value.len() {
                    issues.push(issue);
                } else if !is_reported(list, policies.all[at].written, names) {
                    // Servers run with such files, so this is no error.
                    issues.push(Issue { severity: Severity::Warning, ..issue });
                }
            }
        }
        if policy.clusters.iter().any(|id| world.clusters.clusters[usize::from(id.0)].is_warned) {
            defer(&mut issues[told..]);
        }
    }
}

/// Whether a name in an `only` has an error of its own: nothing has that name, or the policy does not list that cluster.
fn is_reported(list: &Written<Vec<Written<Arc<str>>>>, policy: &WrittenPolicy, names: &Names<'_>) -> bool {
    let lists = |key: &str| {
        policy.clusters.as_ref().is_none_or(|listed| listed.value.iter().any(|own| *own.value == *key))
    };
    list.value.iter().any(|key| match names.is_cluster(&key.value) {
        true => !lists(&key.value),
        false => names.clusters_of(key, &mut Vec::new()).is_empty(),
    })
}

fn no_clusters(service: &Resolved<'_>, world: &World, issues: &mut Vec<Issue>) {
    if world.clusters.clusters.is_empty() {
        let what = format!("there is no cluster to answer {} with", called(service.written));
        let remedy = "define clusters in clusters.toml, beside the zones";
        issues.push(Issue::error(service.written.owner.at.clone(), what).remedy(remedy));
    } else if !is_grave(issues) && world.clusters.clusters.iter().any(|cluster| cluster.no_nodes.is_some()) {
        let what = format!("no cluster of {} has nodes", called(service.written));
        let remedy = "a cluster without `node` serves only the names that it writes into a dynamic zone";
        issues.push(Issue::error(service.written.owner.at.clone(), what).remedy(remedy));
    }
}

/// The address families that a service answers. Reports a service without `ipv6` if only some of its clusters have IPv6.
fn families(
    service: &Resolved<'_>,
    policy: &Policy,
    inventory: &Inventory,
    issues: &mut Vec<Issue>,
) -> Vec<IpFamily> {
    let has = |family| move |id: &&ClusterId| inventory.cluster(**id).has_family(family);
    let is_own = |id: &&ClusterId| inventory.cluster(**id).target.is_none();
    let mut families = Vec::new();
    if policy.clusters.iter().any(|id| has(IpFamily::V4)(&id)) {
        families.push(IpFamily::V4);
    }
    // A cluster that is reached by name has whatever addresses its name has.
    let (with, without): (Vec<_>, Vec<_>) =
        policy.clusters.iter().filter(is_own).partition(has(IpFamily::V6));
    match service.written.ipv6 {
        Some(Ipv6Mode::Off) => {}
        None if !with.is_empty() && !without.is_empty() => {
            let verb = if without.len() == 1 { "has" } else { "have" };
            let what = format!(
                "{} {verb} no IPv6 address, and {} of policy `{}` {}",
                named(&without, inventory),
                named(&with, inventory),
                policy.key,
                if with.len() == 1 { "has" } else { "have" },
            );
            let remedy = "add `ipv6 = \"far\"` to answer AAAA with those that have it, or `ipv6 = \"off\"`";
            issues.push(Issue::error(service.written.owner.at.clone(), what).remedy(remedy));
        }
        _ if !with.is_empty() => families.push(IpFamily::V6),
        _ => {}
    }
    families
}

fn fallback(service: &Resolved<'_>, families: &[IpFamily], inventory: &Inventory, issues: &mut Vec<Issue>) {
    use crate::files::steering::WrittenAllDown::Fallback;
    let Fallback(key) = &service.written.all_down else { return };
    let Some(id) = service.fallback() else { return };
    let is_named = inventory.cluster(id).target.is_some();
    for family in families.iter().filter(|family| !is_named && !inventory.cluster(id).has_family(**family)) {
        let what = format!(
            "fallback `{}` has no {} address, and {} answers them",
            key.value,
            family.name(),
            called(service.written)
        );
        issues.push(Issue::error(key.at.clone(), what).remedy("take a cluster with both families"));
    }
}

/// Reports clusters without a check, if the service names none either.
fn checked(
    service: &Resolved<'_>,
    policy: &Policy,
    inventory: &Inventory,
    world: &World,
    issues: &mut Vec<Issue>,
) {
    if service.written.check.is_some() {
        return;
    }
    let clusters = policy.clusters.iter().copied().chain(service.fallback());
    let bare: Vec<ClusterId> =
        clusters.filter(|id| world.clusters.clusters[usize::from(id.0)].check.is_none()).collect();
    let Some(first) = bare.first() else { return };
    let bare: Vec<&ClusterId> = bare.iter().collect();
    let what =
        format!("neither {} nor cluster {} names a check", called(service.written), named(&bare, inventory));
    let at = world.clusters.clusters[usize::from(first.0)].key.at.clone();
    let issue = Issue::error(service.written.owner.at.clone(), what).also(at, "a cluster without `check`");
    issues.push(issue.remedy("add `check = \"…\"` to the service or to the cluster"));
}

fn without_clusters(list: &At, policy: &Policy) -> Issue {
    let what = format!(
        "policy `{}` has none of these clusters: clients whom this rule matches get no answer",
        policy.key
    );
    Issue::warning(list.clone(), what).remedy("add one of them to its `clusters`, or name one that it has")
}

fn without_family(
    list: &At,
    family: IpFamily,
    service: &Resolved<'_>,
    policy: &Policy,
    inventory: &Inventory,
) -> Issue {
    let what = format!(
        "none of these clusters has an {} address, and {} answers them",
        family.name(),
        called(service.written)
    );
    let others: Vec<&ClusterId> =
        policy.clusters.iter().filter(|id| inventory.cluster(**id).has_family(family)).collect();
    let off = if family == IpFamily::V6 { ", or `ipv6 = \"off\"` to the service" } else { "" };
    let issue = Issue::error(list.clone(), what).also(service.written.owner.at.clone(), "the service");
    issue.remedy(format!("add one that has: {}{off}", named(&others, inventory)))
}

/// The keys of some clusters, in backticks; of many only the first.
fn named(ids: &[&ClusterId], inventory: &Inventory) -> String {
    let keys: Vec<&str> = ids.iter().take(NAMED_MAX).map(|id| &*inventory.cluster(**id).key).collect();
    match ids.len() - keys.len() {
        0 => listed(&keys, "and"),
        more => format!("{} (and {more} more)", listed(&keys, "and")),
    }
}
