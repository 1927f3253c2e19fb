//! Verifies that each service's policy has clusters, addresses for all clients, and a health check for each
//! cluster.

use std::collections::HashSet;
use std::sync::Arc;

use super::ids::KeyIndex;
use super::parsed_config::ParsedConfig;
use super::policies::PolicyTable;
use super::services::{ResolvedService, format_service_name};
use crate::clusters::policies::{RawClusterOrder, RawPolicy};
use crate::diagnostic::{Diagnostic, Severity, SourceSpan, downgrade_errors, has_errors};
use crate::document::SpannedValue;
use steerdns_core::base::text::{format_and_more, format_list};
use steerdns_core::steering::rules::{Policy, RuleOrder};
use steerdns_core::steering::service::Ipv6Mode;
use steerdns_core::topology::cluster::{ClusterId, Inventory, IpFamily};

/// The maximum number of clusters listed in a message.
const LISTED_CLUSTERS_MAX: usize = 4;

/// Reports a policy without clusters, a cluster without a health check, and a fallback cluster or `only` list
/// that lacks a family that the service answers.
pub(super) fn check_coverage(
    config: &ParsedConfig,
    key_index: &KeyIndex<'_>,
    inventory: &Inventory,
    policies: &PolicyTable<'_>,
    services: &[ResolvedService<'_>],
    diagnostics: &mut Vec<Diagnostic>,
) {
    // Check a policy's rules once, not for every service that uses it.
    let mut checked_rules: HashSet<(usize, IpFamily)> = HashSet::new();
    for service in services {
        let Some(policy_index) = service.policy_index else { continue };
        if config.has_syntax_errors(service.zone_index) {
            continue;
        }
        let policy = &policies.all[policy_index].policy;
        if policy.clusters.is_empty() {
            report_no_clusters(service, config, diagnostics);
            continue;
        }

        require_health_checks(service, policy, inventory, config, diagnostics);
        // The addresses that clusters add by dynamic update are not known yet.
        if config.zones[service.zone_index].steering.dynamic.is_some() {
            continue;
        }

        let first_new = diagnostics.len();
        if policy.clusters.iter().any(|id| !config.clusters.clusters[usize::from(id.0)].has_valid_nodes) {
            continue;
        }
        let families = resolve_address_families(service, policy, inventory, diagnostics);
        check_fallback_families(service, &families, inventory, diagnostics);
        for family in families.into_iter().filter(|family| checked_rules.insert((policy_index, *family))) {
            for (rule_index, order) in policy.rules.iter().map(|rule| &rule.order).enumerate() {
                let RuleOrder::Only(only) = order else { continue };
                let RawClusterOrder::Only(list) = &policies.all[policy_index].raw.rules[rule_index].order
                else {
                    continue;
                };
                let allowed: Vec<ClusterId> =
                    only.iter().copied().filter(|id| policy.clusters.contains(id)).collect();
                let can_answer = |id: &ClusterId| {
                    let cluster = inventory.cluster(*id);
                    cluster.is_external() || cluster.has_family(family)
                };
                if allowed.iter().any(can_answer) {
                    continue;
                }
                let diagnostic = match allowed.is_empty() {
                    true => no_allowed_cluster_warning(&list.span, policy),
                    false => missing_family_error(&list.span, family, service, policy, inventory),
                };
                if !allowed.is_empty() && only.len() >= list.value.len() {
                    diagnostics.push(diagnostic);
                } else if !is_already_reported(list, policies.all[policy_index].raw, key_index) {
                    // Deployed configurations contain this, so it is only a warning.
                    diagnostics.push(Diagnostic { severity: Severity::Warning, ..diagnostic });
                }
            }
        }

        if policy.clusters.iter().any(|id| config.clusters.clusters[usize::from(id.0)].has_node_diagnostics) {
            downgrade_errors(&mut diagnostics[first_new..]);
        }
    }
}

/// Returns whether a name in the `only` list is unknown or not in `policy`, which has already been reported.
fn is_already_reported(
    list: &SpannedValue<Vec<SpannedValue<Arc<str>>>>,
    policy: &RawPolicy,
    key_index: &KeyIndex<'_>,
) -> bool {
    let is_listed = |key: &str| {
        policy
            .clusters
            .as_ref()
            .is_none_or(|listed| listed.value.iter().any(|cluster| *cluster.value == *key))
    };
    list.value.iter().any(|key| match key_index.is_cluster(&key.value) {
        true => !is_listed(&key.value),
        false => key_index.resolve_cluster_or_region(key, &mut Vec::new()).is_empty(),
    })
}

/// Reports why the service's policy has no clusters: clusters.toml defines none, or none has nodes.
fn report_no_clusters(
    service: &ResolvedService<'_>,
    config: &ParsedConfig,
    diagnostics: &mut Vec<Diagnostic>,
) {
    if config.clusters.clusters.is_empty() {
        let message =
            format!("service {} has no clusters because none are defined", format_service_name(service.raw));
        let hint = "define clusters in clusters.toml in the zone directory";
        diagnostics.push(Diagnostic::error(service.raw.owner.span.clone(), message).with_hint(hint));
    } else if !has_errors(diagnostics)
        && config.clusters.clusters.iter().any(|cluster| cluster.missing_node_errors.is_some())
    {
        let message = format!("service {} has no cluster with nodes", format_service_name(service.raw));
        let hint = "add nodes to a cluster; a cluster without nodes can serve only names that are registered in \
                    a dynamic zone";
        diagnostics.push(Diagnostic::error(service.raw.owner.span.clone(), message).with_hint(hint));
    }
}

/// Returns the families that `service` answers. Reports a service that does not set `ipv6` if only some of
/// its clusters have IPv6.
fn resolve_address_families(
    service: &ResolvedService<'_>,
    policy: &Policy,
    inventory: &Inventory,
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<IpFamily> {
    let has_family = |family| move |id: &&ClusterId| inventory.cluster(**id).has_family(family);
    let is_internal = |id: &&ClusterId| !inventory.cluster(**id).is_external();
    let mut families = Vec::new();
    if policy.clusters.iter().any(|id| has_family(IpFamily::V4)(&id)) {
        families.push(IpFamily::V4);
    }
    // An external target has whatever addresses its host name resolves to.
    let (with_ipv6, without_ipv6): (Vec<_>, Vec<_>) =
        policy.clusters.iter().filter(is_internal).partition(has_family(IpFamily::V6));
    match service.raw.common.ipv6 {
        Some(Ipv6Mode::Off) => {}
        None if !with_ipv6.is_empty() && !without_ipv6.is_empty() => {
            let verb = if without_ipv6.len() == 1 { "has" } else { "have" };
            let message = format!(
                "in policy `{}`, {} {verb} no IPv6 address, but {} {}",
                policy.key,
                format_cluster_list(&without_ipv6, inventory),
                format_cluster_list(&with_ipv6, inventory),
                if with_ipv6.len() == 1 { "does" } else { "do" },
            );
            let hint = "set `ipv6 = \"far\"` to answer AAAA queries from the clusters that have IPv6, or set \
                        `ipv6 = \"off\"`";
            diagnostics.push(Diagnostic::error(service.raw.owner.span.clone(), message).with_hint(hint));
        }
        _ if !with_ipv6.is_empty() => families.push(IpFamily::V6),
        _ => {}
    }
    families
}

/// Reports a fallback cluster without an address in one of `families`. An external target is exempt.
fn check_fallback_families(
    service: &ResolvedService<'_>,
    families: &[IpFamily],
    inventory: &Inventory,
    diagnostics: &mut Vec<Diagnostic>,
) {
    use crate::zone_config::RawAllDown::Fallback;
    let Fallback(key) = &service.raw.all_down else { return };
    let Some(id) = service.fallback() else { return };
    let is_external = inventory.cluster(id).is_external();
    for family in families.iter().filter(|family| !is_external && !inventory.cluster(id).has_family(**family))
    {
        let message = format!(
            "fallback cluster `{}` has no {} address, but service {} serves that address family",
            key.value,
            family.name(),
            format_service_name(service.raw)
        );
        diagnostics.push(
            Diagnostic::error(key.span.clone(), message)
                .with_hint("use a fallback cluster that has both IPv4 and IPv6 addresses"),
        );
    }
}

/// Reports a cluster, including the fallback, that has no check if `service` sets none either. Its failures
/// would go unnoticed.
fn require_health_checks(
    service: &ResolvedService<'_>,
    policy: &Policy,
    inventory: &Inventory,
    config: &ParsedConfig,
    diagnostics: &mut Vec<Diagnostic>,
) {
    if service.raw.common.check.is_some() {
        return;
    }
    let clusters = policy.clusters.iter().copied().chain(service.fallback());
    let unchecked: Vec<ClusterId> =
        clusters.filter(|id| config.clusters.clusters[usize::from(id.0)].check.is_none()).collect();
    let Some(first) = unchecked.first() else { return };
    let unchecked: Vec<&ClusterId> = unchecked.iter().collect();
    let noun = if unchecked.len() == 1 { "cluster" } else { "clusters" };
    let message = format!(
        "no health check is set for service {} or for {noun} {}",
        format_service_name(service.raw),
        format_cluster_list(&unchecked, inventory)
    );
    let span = config.clusters.clusters[usize::from(first.0)].key.span.clone();
    let diagnostic = Diagnostic::error(service.raw.owner.span.clone(), message)
        .with_related(span, "this cluster has no `check`");
    diagnostics.push(diagnostic.with_hint("add `check = \"…\"` to the service or to the cluster"));
}

fn no_allowed_cluster_warning(list_span: &SourceSpan, policy: &Policy) -> Diagnostic {
    let message = format!(
        "none of these clusters is in policy `{}`, so clients that match this rule get no answer",
        policy.key
    );
    Diagnostic::warning(list_span.clone(), message).with_hint(
        "add one of these clusters to the policy's `clusters`, or list a cluster that is in the policy",
    )
}

fn missing_family_error(
    list_span: &SourceSpan,
    family: IpFamily,
    service: &ResolvedService<'_>,
    policy: &Policy,
    inventory: &Inventory,
) -> Diagnostic {
    let message = format!(
        "none of these clusters has an {} address, but service {} serves that address family",
        family.name(),
        format_service_name(service.raw)
    );
    let others: Vec<&ClusterId> =
        policy.clusters.iter().filter(|id| inventory.cluster(**id).has_family(family)).collect();
    let off = if family == IpFamily::V6 { ", or set `ipv6 = \"off\"` on the service" } else { "" };
    let diagnostic = Diagnostic::error(list_span.clone(), message)
        .with_related(service.raw.owner.span.clone(), "service defined here");
    diagnostic.with_hint(format!(
        "add an {}-capable cluster, such as {}{off}",
        family.name(),
        format_cluster_list(&others, inventory)
    ))
}

fn format_cluster_list(ids: &[&ClusterId], inventory: &Inventory) -> String {
    let keys: Vec<&str> =
        ids.iter().take(LISTED_CLUSTERS_MAX).map(|id| &*inventory.cluster(**id).key).collect();
    format_list(&keys, "and") + &format_and_more(ids.len() - keys.len())
}
