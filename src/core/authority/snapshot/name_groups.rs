//! Groups the names of dynamic zones by the state of their clusters, so that each group can be evaluated like
//! one service.
//!
//! Alerts, status, history and traffic shares all need the groups of the current Snapshot. They share them
//! through a [`NameGroupCache`], which examines only the node sets whose names or health have changed.
//!
//! The names in a group have the same settings, the same clusters, and the same state in each of those
//! clusters. An ongoing outage adds no work per name or node set.
//!
//! The remaining work of an evaluation grows with the number of nodes, and with the number of distinct
//! combinations of clusters that names use. The prediction for a drain or a drill examines each address set
//! with an affected or unhealthy node.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use super::Snapshot;
use super::name_classifier::{NameClassifier, ZoneHealthView};
use super::view::ServiceView;
use crate::authority::dynamic::nodes::{NodeEndpoint, NodeSet};
use crate::authority::plan::{Plan, ServiceRoute};
use crate::base::lock::lock_ignore_poison;
use crate::base::metrics::Counter;
use crate::dns::wire::name::Name;
use crate::topology::cluster::ClusterId;

/// Number of names that a group lists; the rest are only counted.
pub(crate) const LISTED_NAMES_MAX: usize = 3;

/// Dynamic names that send their clients to the same clusters in one address family.
#[derive(Clone, Debug)]
pub struct NameGroup {
    pub route: ServiceRoute,
    /// The nodes of one representative name.
    pub nodes: Arc<NodeSet>,
    /// Up to [`LISTED_NAMES_MAX`] of the names, sorted; at least one.
    pub names: Vec<Name>,
    /// The total number of names.
    pub count: usize,
    /// Whether any node of the names is impaired: see
    /// [`PoolHealth::impaired_members`](crate::steering::pool::PoolHealth::impaired_members).
    pub is_impaired: bool,
}

impl NameGroup {
    pub(crate) fn service_view<'s>(&'s self, snapshot: &'s Snapshot) -> ServiceView<'s> {
        ServiceView { snapshot, route: &self.route, nodes: Some(&self.nodes) }
    }
}

/// Returns the lowest name in `groups` and the number of all others.
pub(crate) fn first_name_and_remainder<'g>(
    groups: impl IntoIterator<Item = &'g NameGroup>,
) -> Option<(&'g Name, usize)> {
    let firsts = groups.into_iter().filter_map(|group| Some((group.names.first()?, group.count)));
    let (first, count) =
        firsts.reduce(|(first, count), (name, group_count)| (first.min(name), count + group_count))?;
    Some((first, count - 1))
}

/// The names in a group behave the same in each of `snapshots`, which must share one `Plan` and the same
/// records.
pub fn collect_name_groups(snapshots: &[&Snapshot]) -> Vec<NameGroup> {
    match snapshots {
        [] => Vec::new(),
        [snapshot] => snapshot.name_groups().all.clone(),
        _ => {
            let mut state = NameGroupingState::default();
            state.update(snapshots);
            Arc::unwrap_or_clone(state.groups).all
        }
    }
}

/// The steered names of all dynamic zones, in groups.
#[derive(Clone, Debug, Default)]
pub(crate) struct NameGroups {
    pub(crate) all: Vec<NameGroup>,
    /// For each node, the names that point to it and cannot rely on its cluster, if there are any.
    pub(crate) by_failed_node: BTreeMap<(ClusterId, NodeEndpoint), NamesLosingCluster>,
}

/// The dynamic names that point to one node and can no longer rely on its cluster, because their nodes there
/// are not up or fail most of their probes.
#[derive(Clone, Debug)]
pub(crate) struct NamesLosingCluster {
    /// The lowest of the names.
    pub(crate) first_name: Name,
    /// The number of names; at least one.
    pub(crate) count: usize,
    /// The groups that the names belong to in the node's address family, as indexes into
    /// [`NameGroups::all`].
    pub(crate) group_indexes: Vec<usize>,
}

/// The name groups that were last computed, shared by all Snapshots that a server publishes.
///
/// It is valid for any Snapshot, older or newer, because it first compares that with the last one. Its lock
/// can be held for a while, so neither the query path nor the publishing task may use it. Simulated Snapshots
/// have their own.
#[derive(Debug, Default)]
pub struct NameGroupCache {
    state: Mutex<NameGroupingState>,
    examined_sets: Counter,
}

impl NameGroupCache {
    /// Returns how many node sets have been examined, as a measure of the work done.
    pub fn examined_set_count(&self) -> u64 {
        self.examined_sets.count()
    }
}

impl Snapshot {
    /// Examines only what has changed since the last call for any Snapshot of this server.
    pub(crate) fn name_groups(&self) -> Arc<NameGroups> {
        let cache = &self.name_group_cache;
        let mut guard = lock_ignore_poison(&cache.state);
        // A panic must not leave a partly updated state behind.
        let mut state = std::mem::take(&mut *guard);
        cache.examined_sets.add(state.update(&[self]) as u64);
        *guard = state;
        Arc::clone(&guard.groups)
    }
}

/// The name groups, and the data from which they are updated.
#[derive(Debug, Default)]
struct NameGroupingState {
    /// The classifier of each dynamic zone, by apex.
    zones: BTreeMap<Name, NameClassifier>,
    /// The Plan whose routes `groups` contains. A weak reference does not keep an old Plan in memory.
    plan: Weak<Plan>,
    groups: Arc<NameGroups>,
}

impl NameGroupingState {
    /// `snapshots` must not be empty, and must share one `Plan` and the same records. Returns the number of
    /// node sets examined.
    fn update(&mut self, snapshots: &[&Snapshot]) -> usize {
        let plan = &snapshots[0].plan;
        let zone_indexes = 0..plan.served_zones.len() as u32;
        let views: Vec<_> = zone_indexes.filter_map(|zone| ZoneHealthView::new(snapshots, zone)).collect();
        let mut previous = std::mem::take(&mut self.zones);
        let mut examined_count = 0;
        let mut has_changed = self.plan.as_ptr() != Arc::as_ptr(plan);
        for view in &views {
            let reusable = previous.remove(view.origin).and_then(|last| last.prepare_update(view));
            has_changed |= reusable.is_none();
            let (mut classifier, changed_sets) =
                reusable.unwrap_or_else(|| (NameClassifier::new(view), Vec::new()));
            examined_count += classifier.update(view, &changed_sets);
            self.zones.insert(view.origin.clone(), classifier);
        }
        if has_changed || examined_count > 0 || !previous.is_empty() {
            let mut groups = NameGroups::default();
            views.iter().for_each(|view| self.zones[view.origin].append_groups(view, &mut groups));
            self.plan = Arc::downgrade(plan);
            self.groups = Arc::new(groups);
        }
        examined_count
    }
}
