//! Shares: names of clusters become ids.

use std::sync::Arc;

use super::names::Names;
use crate::files::clusters::shares::{OWN, WrittenShare};
use crate::files::document::Written;
use crate::files::issue::Issue;
use crate::files::text::words::shown;
use crate::places::cluster::ClusterId;
use crate::steering::shares::{ShareGroup, TrafficShare};

/// The share of a policy with these `clusters`, or of one of its rules. Reports unknown names, and clusters that are missing in the policy or
/// in two groups.
pub(super) fn share(
    written: &WrittenShare,
    clusters: &[ClusterId],
    names: &Names<'_>,
    issues: &mut Vec<Issue>,
) -> TrafficShare {
    let mut taken: Vec<ClusterId> = Vec::new();
    let mut groups = Vec::new();
    for (name, parts) in &written.groups {
        let told = issues.len();
        let own: Vec<ClusterId> = clusters_of(name, clusters, names, issues)
            .into_iter()
            .filter(|id| clusters.contains(id))
            .collect();
        let key = shown(&name.value);
        let fault = match () {
            () if issues.len() > told => None,
            () if own.is_empty() => {
                Some((format!("no cluster of this policy is in `{key}`"), "add it to `clusters`"))
            }
            () if own.iter().any(|id| taken.contains(id)) => {
                Some((format!("a cluster of `{key}` has a share already"), "name each cluster once"))
            }
            () => None,
        };
        issues.extend(fault.map(|(what, remedy)| Issue::error(name.at.clone(), what).remedy(remedy)));
        taken.extend(&own);
        if !parts.is_empty() {
            groups.push(ShareGroup { name: name.value.clone(), clusters: own, buckets: parts.clone() });
        }
    }
    TrafficShare { groups }
}

/// The clusters of a name: one by its key, all of a region, or those with nodes for `own`.
fn clusters_of(
    name: &Written<Arc<str>>,
    clusters: &[ClusterId],
    names: &Names<'_>,
    issues: &mut Vec<Issue>,
) -> Vec<ClusterId> {
    if &*name.value == OWN && names.clusters_of(name, &mut Vec::new()).is_empty() {
        return clusters.iter().copied().filter(|id| !names.has_target(*id)).collect();
    }
    names.clusters_of(name, issues)
}

/// A share reduced to these clusters. Clients of a group that is then empty get the remaining clusters in their usual
/// order.
pub(super) fn part(share: &TrafficShare, clusters: &[ClusterId]) -> TrafficShare {
    let group = |group: &ShareGroup| ShareGroup {
        clusters: group.clusters.iter().copied().filter(|id| clusters.contains(id)).collect(),
        ..group.clone()
    };
    TrafficShare { groups: share.groups.iter().map(group).collect() }
}
