//! Finds the single failures that a new version of the configuration survives worse than the old one.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::impact_args::{FailureDomain, ROUNDING_TOLERANCE};
use super::simulation::{FailureSimulator, SimulatedFailure, cluster_of_node};
use steerdns_core::authority::impact::report::{ClusterLoadImpact, ImpactReport};
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::topology::cluster::{Cluster, Inventory, OverrideKind};
use steerdns_core::topology::succession::ClusterSuccession;

/// An overload that the old version had too is reported if it grows by more than this factor. Otherwise a platform
/// without spare capacity would either pass every review, or fail each one that moves a few clients.
const OVERLOAD_GROWTH_MAX: f64 = 1.25;

/// Returns a message for each failure that leaves more clients without a healthy node, and for each new overload.
pub(super) fn find_worse_failures(
    (old_inventory, old_simulator): (&Inventory, &FailureSimulator<'_>),
    (new_inventory, new_simulator): (&Inventory, &FailureSimulator<'_>),
) -> Vec<String> {
    let old = OldFailures::new(old_inventory, old_simulator, OldKeys::new(old_inventory, new_inventory));
    let new_failures = new_simulator.simulate_each(list_failures(new_inventory));
    let mut messages = describe_unanswered(&new_failures, &old);

    let healthy = new_simulator.compute_impact(&[]);
    if healthy.clusters.iter().any(ClusterLoadImpact::exceeds_capacity) {
        let before = old_simulator.compute_impact(&[]);
        let overloads = healthy.clusters.iter().filter(|load| load.exceeds_capacity());
        messages.extend(describe_overloads("all nodes up", overloads, Some(&before), &old.keys));
    }

    // Node failures have a budget of their own, so that they do not displace the failures of clusters and regions.
    let node_failures = select_node_failures(
        &new_failures,
        &old_inventory.merge_parts(),
        &new_inventory.merge_parts(),
        &old.keys,
    );
    let mut site_failures = new_failures;
    site_failures.retain(|failure| cluster_of_node(&failure.target).is_none());
    for failures in [site_failures, node_failures] {
        messages.extend(describe_failure_overloads(failures, new_simulator, &old));
    }
    messages
}

/// The failures of the old version, looked up by a target of the new one. Few are needed, so they are simulated on demand.
struct OldFailures<'s> {
    simulator: &'s FailureSimulator<'s>,
    keys: OldKeys,
    /// By [`group_key`].
    groups: HashMap<String, FailureGroup>,
}

/// The failures of each node of a site, or the failure of one larger target.
#[derive(Default)]
struct FailureGroup {
    targets: Vec<NodeSelector>,
    failures: OnceCell<Vec<SimulatedFailure>>,
}

impl<'s> OldFailures<'s> {
    fn new(inventory: &Inventory, simulator: &'s FailureSimulator<'s>, keys: OldKeys) -> OldFailures<'s> {
        let mut groups: HashMap<String, FailureGroup> = HashMap::new();
        for target in list_failures(inventory) {
            groups.entry(group_key(&target.to_string()).to_owned()).or_default().targets.push(target);
        }
        OldFailures { simulator, keys, groups }
    }

    fn find_same(&self, target: &NodeSelector) -> Option<&SimulatedFailure> {
        let old_target = self.keys.target(target);
        self.simulate_group(&old_target)?.iter().find(|failure| failure.target.to_string() == old_target)
    }

    /// Returns the worst node failure in the same cluster, or `None` unless `target` is a single node.
    fn find_worst_node(&self, target: &NodeSelector) -> Option<&SimulatedFailure> {
        find_worst_nodes(self.simulate_group(&self.keys.target(target))?).into_values().next()
    }

    fn simulate_group(&self, old_target: &str) -> Option<&[SimulatedFailure]> {
        let group = self.groups.get(group_key(old_target))?;
        Some(group.failures.get_or_init(|| self.simulator.simulate_each(group.targets.clone())))
    }
}

/// Returns `sin/` for the node `sin/sin-1`, and other targets unchanged.
fn group_key(target: &str) -> &str {
    target.split_inclusive('/').next().unwrap_or(target)
}

/// Describes the `failures` that leave more clients without a healthy node than they did before.
fn describe_unanswered(failures: &[SimulatedFailure], old: &OldFailures<'_>) -> Vec<String> {
    let mut messages = Vec::new();
    for SimulatedFailure { target, sums } in failures.iter().filter(|failure| failure.sums.unanswered > 0.0) {
        // A node that the old version lacks is compared with the worst node of its cluster.
        let old_failure = old.find_same(target).or_else(|| old.find_worst_node(target));
        let previous = old_failure.map_or(0.0, |old| old.sums.unanswered);
        if sums.unanswered > previous + ROUNDING_TOLERANCE {
            messages.push(format!(
                "with {target} down, {:.1}% of clients of the worst-affected service get no healthy node \
                 (previously {:.1}%)",
                sums.unanswered * 100.0,
                previous * 100.0
            ));
        }
    }
    messages
}

/// Returns the worst node failure of each site that is neither new nor has [gained nodes](has_gained_nodes).
fn select_node_failures(
    failures: &[SimulatedFailure],
    old_sites: &Inventory,
    new_sites: &Inventory,
    old_keys: &OldKeys,
) -> Vec<SimulatedFailure> {
    let mut selected = Vec::new();
    for (key, failure) in find_worst_nodes(failures) {
        if let Some(old) = find_cluster(old_sites, old_keys.site(key))
            && let Some(new) = find_cluster(new_sites, key)
            && !has_gained_nodes(old, new)
        {
            selected.push(failure.clone());
        }
    }
    selected
}

/// Describes the new or much worse overloads that the most severe `failures` leave after load balancing.
fn describe_failure_overloads(
    mut failures: Vec<SimulatedFailure>,
    new_simulator: &FailureSimulator<'_>,
    old: &OldFailures<'_>,
) -> Vec<String> {
    failures.retain(|failure| failure.sums.overload > 0.0);

    let mut messages = Vec::new();
    for killed in new_simulator.most_severe(failures) {
        let impact = new_simulator.screen_failure(&killed);
        if !impact.has_overload() {
            continue;
        }

        // A node is here as the worst of its cluster, which may have been another node before.
        let old_failure = old.find_worst_node(&killed).or_else(|| old.find_same(&killed));
        let before =
            old_failure.map(|failure| old.simulator.compute_impact(std::slice::from_ref(&failure.target)));
        let situation = format!("{killed} down");
        messages.extend(describe_overloads(
            &situation,
            impact.overloaded_clusters(),
            before.as_ref(),
            &old.keys,
        ));
    }
    messages
}

/// Returns the node failure that causes the highest overload, by cluster key.
fn find_worst_nodes(failures: &[SimulatedFailure]) -> BTreeMap<&str, &SimulatedFailure> {
    let mut worst_nodes: BTreeMap<&str, &SimulatedFailure> = BTreeMap::new();
    for failure in failures {
        let Some(key) = cluster_of_node(&failure.target) else { continue };
        let worst = worst_nodes.entry(key).or_insert(failure);
        let order = failure.sums.overload.total_cmp(&worst.sums.overload);
        if order.then(failure.sums.cmp_severity(&worst.sums)).is_gt() {
            *worst = failure;
        }
    }
    worst_nodes
}

fn find_cluster<'i>(inventory: &'i Inventory, key: &str) -> Option<&'i Cluster> {
    inventory.find_id(key).map(|id| inventory.cluster(id))
}

/// Such a cluster survives a node failure no worse than before, although the figures can suggest otherwise: the failure of
/// one of two nodes overloads the other, whereas that of the only node left nothing to overload.
fn has_gained_nodes(old: &Cluster, new: &Cluster) -> bool {
    count_nodes_in_rotation(new) > count_nodes_in_rotation(old)
        && new.total_capacity() >= old.total_capacity()
}

fn count_nodes_in_rotation(cluster: &Cluster) -> usize {
    let overrides =
        cluster.nodes.iter().map(|node| node.static_override.as_ref().or(cluster.static_override.as_ref()));
    overrides.filter(|forced| forced.is_none_or(|forced| forced.kind == OverrideKind::Up)).count()
}

/// Describes the `overloads` that are new or much worse. `before` is the same situation in the old version.
fn describe_overloads<'i>(
    situation: &str,
    overloads: impl Iterator<Item = &'i ClusterLoadImpact>,
    before: Option<&ImpactReport>,
    old_keys: &OldKeys,
) -> Vec<String> {
    let mut messages = Vec::new();
    for load in overloads {
        let old_key = old_keys.cluster(&load.cluster);
        let old_load = before.and_then(|before| before.clusters.iter().find(|old| old.cluster == old_key));
        if is_worse(load, old_load, before) {
            messages.push(format!(
                "with {situation}, cluster {} is at {} of its capacity (previously {})",
                load.cluster,
                format_load(load.full_after),
                format_load(old_load.and_then(|old| old.full_after)),
            ));
        }
    }
    messages
}

fn list_failures(inventory: &Inventory) -> Vec<NodeSelector> {
    FailureDomain::ALL.into_iter().flat_map(|kind| kind.selectors(inventory)).collect()
}

/// `overload` is compared with the same cluster and failure in the old version, as far as it has them.
fn is_worse(
    overload: &ClusterLoadImpact,
    old: Option<&ClusterLoadImpact>,
    before: Option<&ImpactReport>,
) -> bool {
    match old {
        Some(old) => {
            !old.exceeds_capacity()
                || overload.full_after > old.full_after.map(|load| load * OVERLOAD_GROWTH_MAX)
        }
        None => before.is_none_or(|before| !before.has_overload()),
    }
}

fn format_load(utilization: Option<f64>) -> String {
    utilization.map_or("n/a".into(), |utilization| format!("{:.0}%", utilization * 100.0))
}

/// The key that each cluster and each site of the new version had in the old one. The two can differ for the same
/// name if an edit adds or removes a role.
pub(super) struct OldKeys {
    clusters: HashMap<String, String>,
    sites: HashMap<String, String>,
}

impl OldKeys {
    pub(super) fn new(old: &Inventory, new: &Inventory) -> OldKeys {
        OldKeys {
            clusters: find_old_keys(old, new),
            sites: find_old_keys(&old.merge_parts(), &new.merge_parts()),
        }
    }

    fn cluster<'k>(&'k self, key: &'k str) -> &'k str {
        self.clusters.get(key).map_or(key, String::as_str)
    }

    /// Also accepts the key of a part.
    fn site<'k>(&'k self, key: &'k str) -> &'k str {
        self.sites.get(key).map_or(self.cluster(key), String::as_str)
    }

    pub(super) fn target(&self, target: &NodeSelector) -> String {
        let text = target.to_string();
        match text.split_once('/') {
            Some((cluster, node)) => format!("{}/{node}", self.site(cluster)),
            None => self.site(&text).to_owned(),
        }
    }
}

/// Maps the key of each cluster in `new` to its key in `old`, and likewise each region as `region:NAME`.
fn find_old_keys(old: &Inventory, new: &Inventory) -> HashMap<String, String> {
    let succession = ClusterSuccession::new(old, new);
    let mut keys = HashMap::new();
    let mut old_regions: HashMap<&str, BTreeSet<Option<&str>>> = HashMap::new();
    for id in new.ids() {
        let Some(old_id) = succession.predecessor(id) else { continue };
        let cluster = new.cluster(id);
        let old_cluster = old.cluster(old_id);
        keys.insert(cluster.key.to_string(), old_cluster.key.to_string());
        if let Some(region) = cluster.region.as_deref() {
            old_regions.entry(region).or_default().insert(old_cluster.region.as_deref());
        }
    }

    // A region succeeds the one that all of its old clusters were in.
    for (region, candidates) in old_regions {
        if candidates.len() == 1
            && let Some(Some(old_region)) = candidates.first()
        {
            keys.insert(format!("region:{region}"), format!("region:{old_region}"));
        }
    }
    keys
}
