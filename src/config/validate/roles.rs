//! Selects the clusters of a service by its role.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::ids::KeyIndex;
use super::policies::ResolvedPolicy;
use super::services::format_service_name;
use crate::clusters::ClustersConfig;
use crate::diagnostic::Diagnostic;
use crate::document::SpannedValue;
use crate::text::wording::format_value;
use crate::zone_config::{RawService, ServicePolicy};
use steerdns_core::steering::rules::RuleOrder;
use steerdns_core::topology::cluster::ClusterId;

/// Returns the clusters of `policy` that serve the role of `service`, or `None` if all do. Reports a service or an `only`
/// rule that is left without clusters.
pub(super) fn select_clusters(
    service: &RawService,
    policy: &ResolvedPolicy<'_>,
    file: &ClustersConfig,
    key_index: &KeyIndex<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<Vec<ClusterId>> {
    if let Some(role) = &service.role
        && !check_role(role, file, key_index, diagnostics)
    {
        return Some(Vec::new());
    }

    let serves = |id: &ClusterId| file.clusters[usize::from(id.0)].serves(service.role.as_ref());
    let clusters: Vec<ClusterId> = policy.policy.clusters.iter().copied().filter(serves).collect();
    if clusters.len() == policy.policy.clusters.len() {
        return None;
    }

    let name = format_service_name(service);
    let span = service.role.as_ref().map_or(&service.owner.span, |role| &role.span);
    let (wanted, hint) = match &service.role {
        Some(role) => (format!("with role `{}`", role.value), "add the role to a cluster's `roles`"),
        None => ("without `roles`".to_owned(), "set the service's `role`"),
    };
    if clusters.is_empty() {
        let message = format!("service {name} has no cluster {wanted}");
        diagnostics.push(Diagnostic::error(span.clone(), message).with_hint(hint));
        return Some(clusters);
    }

    for (rule, raw) in policy.policy.rules.iter().zip(&policy.raw.rules) {
        if matches!(&rule.order, RuleOrder::Only(only) if !only.is_empty() && !only.iter().any(serves)) {
            let message = format!("a rule of service {name} allows no cluster {wanted}");
            let diagnostic =
                Diagnostic::error(span.clone(), message).with_related(raw.span.clone(), "rule defined here");
            diagnostics.push(diagnostic.with_hint("add such a cluster to the rule's `only` list"));
        }
    }

    // A shared policy lists the clusters of all roles, but a service's own list is meant for its role.
    let own_list = match &service.policy {
        ServicePolicy::Inline(inline) => inline.clusters.as_ref(),
        ServicePolicy::Named(_) | ServicePolicy::Invalid => service.clusters.as_ref(),
    };
    for key in own_list.iter().flat_map(|list| &list.value) {
        let ids = key_index.resolve_cluster(key, &mut Vec::new());
        if !ids.is_empty() && !ids.iter().any(serves) {
            let message = format!(
                "service {name} ignores cluster `{}`, because it uses only clusters {wanted}",
                key.value
            );
            diagnostics.push(Diagnostic::warning(key.span.clone(), message).with_hint(hint));
        }
    }
    Some(clusters)
}

/// Returns the part of the fallback `key` that serves `service`. A fallback without a role serves every service.
pub(super) fn resolve_fallback(
    key: &SpannedValue<Arc<str>>,
    service: &RawService,
    file: &ClustersConfig,
    key_index: &KeyIndex<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<ClusterId> {
    let ids = key_index.resolve_cluster(key, diagnostics);
    let fallback = ids.iter().copied().find(|id| {
        let cluster = &file.clusters[usize::from(id.0)];
        cluster.role.is_none() || cluster.serves(service.role.as_ref())
    });

    if fallback.is_none() && !ids.is_empty() {
        let message = format!(
            "fallback cluster `{}` does not have the role of service {}",
            format_value(&key.value),
            format_service_name(service)
        );
        let hint = "use a cluster with the service's `role`, or one without `roles`";
        diagnostics.push(Diagnostic::error(key.span.clone(), message).with_hint(hint));
    }
    fallback
}

/// Returns whether any cluster has `role`, and reports it otherwise.
pub(super) fn check_role(
    role: &SpannedValue<Arc<str>>,
    file: &ClustersConfig,
    key_index: &KeyIndex<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> bool {
    let roles = || file.clusters.iter().filter_map(|cluster| cluster.role.as_deref());
    let is_known = roles().any(|known| *known == *role.value);
    if !is_known {
        key_index.report_unknown(role, "role", BTreeSet::from_iter(roles()).into_iter(), diagnostics);
    }
    is_known
}
