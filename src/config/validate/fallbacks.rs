//! Reports a cluster that seems to be meant for outages or for staging, but also gets production's clients by default. That
//! is right for an ordinary site, so the operator must say which it is. The errors fail `check` and a reload, but not a start.

use std::collections::{BTreeMap, HashSet};

use super::policies::{PolicyTable, ResolvedPolicy};
use super::services::{ResolvedService, format_service_name};
use crate::clusters::shares::OWN_GROUP;
use crate::diagnostic::Diagnostic;
use steerdns_core::base::text::format_and_more;
use steerdns_core::steering::rules::{ClientMatch, Policy, RuleKind, RuleOrder};
use steerdns_core::topology::cluster::{ClusterId, Inventory};

pub(super) fn check_fallbacks(
    inventory: &Inventory,
    policies: &PolicyTable<'_>,
    services: &[ResolvedService<'_>],
) -> Vec<Diagnostic> {
    let fallbacks: HashSet<ClusterId> = services.iter().filter_map(ResolvedService::fallback).collect();
    if fallbacks.is_empty() {
        return Vec::new();
    }

    let mut ordinary_sites = HashSet::new();
    let mut implicit_users: BTreeMap<ClusterId, Vec<&ResolvedService<'_>>> = BTreeMap::new();
    for service in services.iter().filter(|service| !service.raw.is_exposed) {
        let Some(index) = service.policy_index else { continue };
        let ResolvedPolicy { raw, policy, .. } = &policies.all[index];
        for &id in policy.clusters.iter().filter(|id| fallbacks.contains(id)) {
            if raw.clusters.is_some() || service.raw.clusters.is_some() || is_named(policy, id) {
                ordinary_sites.insert(id);
            } else if policy.clusters.len() > 1 && has_unrestricted_clients(policy) {
                implicit_users.entry(id).or_default().push(service);
            }
        }
    }

    let mut errors = Vec::new();
    for (id, mut users) in implicit_users {
        users.retain(|service| service.fallback() == Some(id) || !ordinary_sites.contains(&id));
        let Some(first) = users.first() else { continue };
        let key = &inventory.cluster(id).key;
        let message = format!(
            "fallback cluster `{key}` also gets the nearby clients of service {}{} while the other clusters are healthy",
            format_service_name(first.raw),
            format_and_more(users.len() - 1)
        );
        let hint = format!("set `clusters` for each service, and omit `{key}` if it is only for outages");
        errors.push(Diagnostic::error(first.raw.owner.span.clone(), message).with_hint(hint));
    }
    errors
}

/// Reports the clusters without a role that a noncritical service lists, and a critical one takes only by default.
pub(super) fn check_staging_clusters(
    inventory: &Inventory,
    policies: &PolicyTable<'_>,
    services: &[ResolvedService<'_>],
) -> Vec<Diagnostic> {
    let mut staged: BTreeMap<ClusterId, (&ResolvedService<'_>, &Policy)> = BTreeMap::new();
    let mut ordinary_sites: HashSet<ClusterId> = HashSet::new();
    let mut implicit_users = Vec::new();
    let mut seen = HashSet::new();
    for service in services.iter().filter(|service| !service.raw.is_exposed) {
        let Some(index) = service.policy_index else { continue };
        let ResolvedPolicy { raw, policy, .. } = &policies.all[index];
        let has_list = raw.clusters.is_some() || service.raw.clusters.is_some();
        if !seen.insert((index, has_list, service.raw.is_critical)) {
            continue;
        }

        let named = policy.clusters.iter().copied().filter(|id| has_list || is_named(policy, *id));
        if service.raw.is_critical {
            ordinary_sites.extend(named);
            implicit_users
                .extend((!has_list && has_unrestricted_clients(policy)).then_some((service, policy)));
        } else if has_list {
            staged.extend(named.map(|id| (id, (service, policy))));
        }
    }

    let mut errors = Vec::new();
    for (id, (staging, staging_policy)) in staged {
        let cluster = inventory.cluster(id);
        let user = implicit_users.iter().find(|(_, policy)| {
            policy.clusters.contains(&id)
                && policy.clusters.iter().any(|other| !staging_policy.clusters.contains(other))
        });
        let is_ordinary = cluster.role.is_some() || cluster.is_external() || ordinary_sites.contains(&id);
        let Some((user, _)) = user.filter(|_| !is_ordinary) else { continue };

        let name = format_service_name(user.raw);
        let message = format!(
            "cluster `{}` of the noncritical service {} also gets the clients of service {name}",
            cluster.key,
            format_service_name(staging.raw),
        );
        let hint = format!(
            "set `clusters` for {name} or use roles, and omit `{}` if it is only for staging",
            cluster.key
        );
        errors.push(Diagnostic::error(user.raw.owner.span.clone(), message).with_hint(hint));
    }
    errors
}

fn is_named(policy: &Policy, id: ClusterId) -> bool {
    let is_in_rule = policy.rules.iter().any(|rule| {
        let (RuleOrder::Prefer(named) | RuleOrder::Only(named)) = &rule.order;
        named.contains(&id)
    });
    let mut groups = policy.shares.iter().flat_map(|share| &share.groups);
    is_in_rule || groups.any(|group| &*group.name != OWN_GROUP && group.clusters.contains(&id))
}

/// Returns whether some clients match no `only` rule.
fn has_unrestricted_clients(policy: &Policy) -> bool {
    for rule in policy.rules.iter().filter(|rule| rule.kind == RuleKind::Order) {
        match rule.order {
            RuleOrder::Prefer(_) => return true,
            RuleOrder::Only(_) if rule.clients == ClientMatch::default() => return false,
            RuleOrder::Only(_) => {}
        }
    }
    true
}
