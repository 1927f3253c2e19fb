//! Resolves the cluster names in traffic shares to IDs.

use std::sync::Arc;

use super::ids::KeyIndex;
use crate::clusters::shares::{OWN_GROUP, RawShare};
use crate::diagnostic::Diagnostic;
use crate::document::SpannedValue;
use crate::text::wording::format_value;
use steerdns_core::steering::rules::{ShareGroup, TrafficShare};
use steerdns_core::topology::cluster::ClusterId;

/// Reports unknown names, and clusters that are not among the policy's `clusters` or are in two groups.
pub(super) fn resolve_share(
    raw: &RawShare,
    clusters: &[ClusterId],
    key_index: &KeyIndex<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> TrafficShare {
    let mut assigned: Vec<ClusterId> = Vec::new();
    let mut groups = Vec::new();
    for (name, parts) in &raw.groups {
        let count_before = diagnostics.len();
        let is_own = is_own_group(name, key_index);
        let mut members = if is_own {
            find_unnamed_clusters(raw, clusters, key_index)
        } else {
            key_index.resolve_cluster_or_region(name, diagnostics)
        };
        members.retain(|id| clusters.contains(id));

        let key = format_value(&name.value);
        let error = match () {
            () if diagnostics.len() > count_before => None,
            () if members.is_empty() && is_own && clusters.iter().any(|id| !key_index.is_external(*id)) => {
                Some((
                    format!("`{key}` matches no cluster, because each cluster with nodes has its own share"),
                    "remove this entry, or the entry of the cluster that should get the remaining clients",
                ))
            }
            () if members.is_empty() => Some((
                format!("`{key}` matches none of this policy's clusters"),
                "add the cluster to the policy's `clusters`",
            )),
            () if members.iter().any(|id| assigned.contains(id)) => Some((
                format!("`{key}` includes a cluster that already has a share"),
                "assign each cluster to only one share",
            )),
            () => None,
        };
        diagnostics.extend(
            error.map(|(message, hint)| Diagnostic::error(name.span.clone(), message).with_hint(hint)),
        );

        assigned.extend(&members);
        if !parts.is_empty() {
            groups.push(ShareGroup { name: name.value.clone(), clusters: members, buckets: parts.clone() });
        }
    }
    TrafficShare { groups }
}

/// A cluster or region named `own` takes precedence.
fn is_own_group(name: &SpannedValue<Arc<str>>, key_index: &KeyIndex<'_>) -> bool {
    &*name.value == OWN_GROUP && key_index.resolve_cluster_or_region(name, &mut Vec::new()).is_empty()
}

/// Returns those of `clusters` that have their own nodes, and that no entry of `share` names.
fn find_unnamed_clusters(
    share: &RawShare,
    clusters: &[ClusterId],
    key_index: &KeyIndex<'_>,
) -> Vec<ClusterId> {
    let mut named = Vec::new();
    for (name, _) in &share.groups {
        named.extend(key_index.resolve_cluster_or_region(name, &mut Vec::new()));
    }
    clusters.iter().copied().filter(|id| !key_index.is_external(*id) && !named.contains(id)).collect()
}

/// Keeps only `clusters` in each group. Clients of a group that becomes empty are steered as if there were no
/// split.
pub(super) fn restrict_share(share: &TrafficShare, clusters: &[ClusterId]) -> TrafficShare {
    let group = |group: &ShareGroup| ShareGroup {
        clusters: group.clusters.iter().copied().filter(|id| clusters.contains(id)).collect(),
        ..group.clone()
    };
    TrafficShare { groups: share.groups.iter().map(group).collect() }
}
