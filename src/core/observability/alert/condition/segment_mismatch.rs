//! Detects nodes that list different HLS segments although a client can be sent to both. A player that gets
//! the playlist from one of them then requests segments that the other does not have.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use super::{AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};
use crate::authority::plan::ServiceRoute;
use crate::authority::snapshot::Snapshot;
use crate::base::text::format_and_others;
use crate::health::check::leaf_checks;
use crate::health::segments::SegmentWindow;
use crate::health::target::{ProbeTarget, TargetKey};
use crate::steering::service::Service;
use crate::topology::cluster::ClusterId;

/// The maximum number of conditions. Further services usually share the nodes, and need the same fix.
const MAX_MISMATCH_CONDITIONS: usize = 20;

/// The nodes whose HLS segments differ from those of nodes that the same client can get.
#[derive(Debug, Default)]
pub struct SegmentMismatches {
    summaries: BTreeMap<AlertKey, String>,
    /// The warning for each target that differs.
    warnings: HashMap<TargetKey, String>,
}

/// A target, and the segments that it lists.
type ListedSegments<'s> = (&'s ProbeTarget, &'s SegmentWindow);

impl SegmentMismatches {
    /// `windows` holds the segments of each target whose playlist is steady enough to compare.
    pub fn new(snapshot: &Snapshot, windows: &HashMap<TargetKey, SegmentWindow>) -> SegmentMismatches {
        let mut mismatches = SegmentMismatches::default();
        if windows.is_empty() {
            return mismatches;
        }
        let plan = &*snapshot.plan;
        let mut by_cluster: BTreeMap<ClusterId, Vec<ListedSegments<'_>>> = BTreeMap::new();
        for state in snapshot.pools.iter().flat_map(|pools| &pools.targets) {
            if let Some(window) = windows.get(&state.target.spec.key) {
                by_cluster.entry(state.target.cluster).or_default().push((&state.target, window));
            }
        }
        // Routes with the same key return the same nodes together, so each group is compared once.
        let mut groups: BTreeMap<_, (&ServiceRoute, usize)> = BTreeMap::new();
        for route in plan.routes.iter().filter(|route| route.is_serving()) {
            let spread = plan.service(route.service).spread_answers;
            let key = (route.map, route.kind, spread, is_dynamic(snapshot, route));
            groups.entry(key).or_insert((route, 0)).1 += 1;
        }
        for (route, service_count) in groups.into_values() {
            let service = plan.service(route.service);
            for (target, peer) in find_differing_targets(snapshot, route, &by_cluster) {
                mismatches.add_mismatch(service, service_count - 1, &target.spec.key, &peer.spec.key);
            }
        }
        mismatches
    }

    pub fn conditions(&self, unix_time: Duration) -> Vec<AlertCondition> {
        let condition = |(identity, summary): (&AlertKey, &String)| {
            AlertCondition::new(identity.clone(), sanitize_line(summary), unix_time)
        };
        self.summaries.iter().take(MAX_MISMATCH_CONDITIONS).map(condition).collect()
    }

    pub fn warning_for(&self, target: &TargetKey) -> Option<&str> {
        self.warnings.get(target).map(String::as_str)
    }

    fn add_mismatch(
        &mut self,
        service: &Service,
        other_services: usize,
        target: &TargetKey,
        peer: &TargetKey,
    ) {
        let owner = service.owner.to_string();
        let name = owner.trim_end_matches('.');
        let services = match other_services {
            0 => format!("service {name}"),
            others => format_and_others(name, others, "service"),
        };
        let mut fix =
            String::from("make the nodes caches of one packager (\"HLS caches\" in docs/media-servers.md)");
        if target.cluster != peer.cluster {
            fix += ", or remove `spread_answers`";
        }
        let [node, peer] = [target, peer].map(|key| format!("{}/{}", key.cluster, key.node));
        let labels =
            vec![(AlertLabel::Service, owner.into()), (AlertLabel::Check, Arc::clone(&target.check))];
        self.summaries.entry(AlertKey { kind: AlertKind::SegmentsDiffer, labels }).or_insert_with(|| {
            format!(
                "nodes {node} and {peer} list different HLS segments, but {services} can send a client to \
                 both; {fix}"
            )
        });
        self.warnings.entry(target.clone()).or_insert_with(|| {
            format!("this node and {peer} list different HLS segments; to fix this for {services}, {fix}")
        });
    }
}

fn is_dynamic(snapshot: &Snapshot, route: &ServiceRoute) -> bool {
    snapshot.plan.served_zones[route.zone as usize].dynamic.is_some()
}

/// Returns the targets whose segments differ from those of at least half of the nodes that the same client
/// can get, each paired with one such node.
fn find_differing_targets<'s>(
    snapshot: &Snapshot,
    route: &ServiceRoute,
    by_cluster: &BTreeMap<ClusterId, Vec<ListedSegments<'s>>>,
) -> Vec<(&'s ProbeTarget, &'s ProbeTarget)> {
    let members = playlists_in_rotation(snapshot, route, by_cluster);
    if members.is_empty() {
        return Vec::new();
    }
    let mut differing = Vec::new();
    for (cluster, peer_clusters) in clusters_returned_together(snapshot, route) {
        for &(target, window) in members.get(&cluster).into_iter().flatten() {
            // A target agrees with itself.
            let mut agreeing = 1;
            let mut disagreeing = 0;
            let mut first_peer = None;
            for &(peer, peer_window) in peer_clusters.iter().filter_map(|id| members.get(id)).flatten() {
                if peer.check != target.check || (peer.cluster, peer.node) == (target.cluster, target.node) {
                    continue;
                }
                match window.agrees_with(peer_window) {
                    Some(true) => agreeing += 1,
                    Some(false) => {
                        disagreeing += 1;
                        first_peer = first_peer.or(Some(peer));
                    }
                    None => {}
                }
            }
            differing.extend(first_peer.filter(|_| disagreeing >= agreeing).map(|peer| (target, peer)));
        }
    }
    differing
}

/// Filters `by_cluster` to the nodes that are in rotation for `route`. Omits clusters that have none.
fn playlists_in_rotation<'s>(
    snapshot: &Snapshot,
    route: &ServiceRoute,
    by_cluster: &BTreeMap<ClusterId, Vec<ListedSegments<'s>>>,
) -> BTreeMap<ClusterId, Vec<ListedSegments<'s>>> {
    let plan = &*snapshot.plan;
    let mut members = BTreeMap::new();
    for &id in &plan.map(route.map).candidates {
        let cluster = plan.inventory.cluster(id);
        let check = plan.pool_kinds[usize::from(route.kind)].effective_check(cluster);
        let (Some(playlists), Some(check)) = (by_cluster.get(&id), check) else { continue };
        // Each dynamic name uses only some of the nodes that its cluster registered.
        if cluster.writer.is_some() && is_dynamic(snapshot, route) {
            continue;
        }
        let checks = leaf_checks(&plan.checks, check);
        let slots = &snapshot.pool(id, route).slots;
        let mut playlists = playlists.clone();
        playlists.retain(|(target, _)| {
            target.family() == route.family
                && checks.contains(&target.check)
                && slots.get(usize::from(target.node)).is_some_and(|count| *count > 0)
        });
        if !playlists.is_empty() {
            members.insert(id, playlists);
        }
    }
    members
}

/// Maps each cluster of `route` to the clusters whose nodes a client can get together with one of its nodes.
/// That includes the cluster itself even with `sticky`, because a resolver may query from several networks.
fn clusters_returned_together(
    snapshot: &Snapshot,
    route: &ServiceRoute,
) -> BTreeMap<ClusterId, BTreeSet<ClusterId>> {
    let plan = &*snapshot.plan;
    let map = plan.map(route.map);
    let mut together: BTreeMap<ClusterId, BTreeSet<ClusterId>> =
        map.candidates.iter().map(|id| (*id, BTreeSet::from([*id]))).collect();
    if plan.service(route.service).spread_answers > 1 {
        for list in map.policy_map.lists.iter().zip(0..) {
            let clusters = snapshot.clusters_in_answer(route, list);
            for &id in &clusters {
                together.entry(id).or_default().extend(clusters.iter().copied().filter(|other| *other != id));
            }
        }
    }
    together
}
