//! Finds the single failures that a new version of the configuration survives worse than the old one.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::impact_args::{FailureDomain, ROUNDING_TOLERANCE};
use super::simulation::{FailureSimulator, SimulatedFailure, cluster_of_node};
use steerdns_core::authority::impact::report::{ClusterLoadImpact, ImpactReport};
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::topology::cluster::{Cluster, Inventory, OverrideKind};
use steerdns_core::topology::succession::ClusterSuccession;

/// An overload that the old version had too is reported if the load above capacity grows by more than this factor. Otherwise a
/// platform without spare capacity would either pass every review, or fail each one that moves a few clients.
const OVERLOAD_GROWTH_MAX: f64 = 1.25;
/// The fraction of the overloaded clusters' load by which a small excess may grow in addition.
const OVERLOAD_TOLERANCE: f64 = 0.02;

/// The site and the roles of a machine.
type MachineKind<'i> = (&'i str, Vec<Option<&'i str>>);

/// Returns a message for each failure that leaves more clients without a healthy node, and for each new overload.
pub(super) fn find_worse_failures(
    (old_inventory, old_simulator): (&Inventory, &FailureSimulator<'_>),
    (new_inventory, new_simulator): (&Inventory, &FailureSimulator<'_>),
) -> Vec<String> {
    let old = OldFailures::new(old_inventory, old_simulator, new_inventory);
    let new_failures = new_simulator.simulate_each(list_failures(new_inventory));
    let mut messages = describe_unanswered(&new_failures, &old);

    let healthy = new_simulator.compute_impact(&[]);
    if healthy.clusters.iter().any(ClusterLoadImpact::exceeds_capacity) {
        let before = old_simulator.compute_impact(&[]);
        let overloads = healthy.clusters.iter().filter(|load| load.exceeds_capacity());
        messages.extend(describe_overloads("all nodes up", &healthy, overloads, &[before], &old));
    }

    // Node failures have a budget of their own, so that they do not displace the failures of clusters and regions.
    let node_failures = select_node_failures(&new_failures, &old);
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
    inventory: &'s Inventory,
    new_inventory: &'s Inventory,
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
    fn new(
        inventory: &'s Inventory,
        simulator: &'s FailureSimulator<'s>,
        new_inventory: &'s Inventory,
    ) -> OldFailures<'s> {
        let mut groups: HashMap<String, FailureGroup> = HashMap::new();
        for target in list_failures(inventory) {
            groups.entry(group_key(&target.to_string()).to_owned()).or_default().targets.push(target);
        }
        OldFailures {
            simulator,
            inventory,
            new_inventory,
            keys: OldKeys::new(inventory, new_inventory),
            groups,
        }
    }

    fn find_same(&self, target: &NodeSelector) -> Option<&SimulatedFailure> {
        let old_target = self.keys.target(target);
        self.simulate_group(&old_target)?.iter().find(|failure| failure.target.to_string() == old_target)
    }

    /// Returns the worst node failure of each kind in the same site, or none unless `target` is a single node.
    fn find_worst_nodes(&self, target: &NodeSelector) -> Vec<&SimulatedFailure> {
        let failures = self.simulate_group(&self.keys.target(target)).unwrap_or_default();
        find_worst_nodes(failures, self.inventory).into_values().collect()
    }

    /// Returns the old clusters that are now the region `target`, if none of them had a region.
    fn find_newly_labeled(&self, target: &NodeSelector) -> Option<Vec<NodeSelector>> {
        let NodeSelector::Region(_) = target else { return None };
        let members = self.new_inventory.clusters.iter().filter(|cluster| target.matches_cluster(cluster));
        let sites: BTreeSet<&str> = members.map(|cluster| self.keys.site(cluster.site_key())).collect();

        let clusters = sites.into_iter().flat_map(|site| self.inventory.find_named(site));
        clusters
            .map(|cluster| NodeSelector::parse(&cluster.key).ok().filter(|_| cluster.region.is_none()))
            .collect()
    }

    /// Simulates what `target` is compared with. A node is here as the worst of its kind, which may have been another before.
    fn compute_counterparts(&self, target: &NodeSelector) -> Vec<ImpactReport> {
        let failures = self.find_same(target).into_iter().chain(self.find_worst_nodes(target));
        let mut kills: Vec<Vec<NodeSelector>> = Vec::new();
        for kill in
            failures.map(|failure| vec![failure.target.clone()]).chain(self.find_newly_labeled(target))
        {
            if !kills.contains(&kill) {
                kills.push(kill);
            }
        }
        kills.iter().map(|kill| self.simulator.compute_impact(kill)).collect()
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
        let previous = match (old.find_same(target), old.find_newly_labeled(target)) {
            (Some(same), _) => same.sums.unanswered,
            (None, Some(kill)) => old.simulator.compute_impact(&kill).unanswered,
            (None, None) => {
                old.find_worst_nodes(target).iter().map(|old| old.sums.unanswered).fold(0.0, f64::max)
            }
        };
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

/// Returns the worst node failures of each site that is neither new nor has [gained nodes](has_gained_nodes).
fn select_node_failures(failures: &[SimulatedFailure], old: &OldFailures<'_>) -> Vec<SimulatedFailure> {
    let [old_sites, new_sites] = [old.inventory, old.new_inventory].map(Inventory::merge_parts);

    let mut selected = Vec::new();
    for ((key, _), failure) in find_worst_nodes(failures, old.new_inventory) {
        if let Some(old) = find_cluster(&old_sites, old.keys.site(key))
            && let Some(new) = find_cluster(&new_sites, key)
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
        let impact = new_simulator.screen_failure(std::slice::from_ref(&killed));
        if !impact.has_overload() {
            continue;
        }

        let before = old.compute_counterparts(&killed);
        messages.extend(describe_overloads(
            &format!("{killed} down"),
            &impact,
            impact.overloaded_clusters(),
            &before,
            old,
        ));
    }
    messages
}

/// Returns the node failure of each kind that causes the highest overload.
fn find_worst_nodes<'f>(
    failures: &'f [SimulatedFailure],
    inventory: &'f Inventory,
) -> BTreeMap<MachineKind<'f>, &'f SimulatedFailure> {
    let sites: HashMap<&str, Vec<&Cluster>> =
        inventory.sites().into_iter().map(|parts| (&**parts[0].site_key(), parts)).collect();

    let mut worst_nodes: BTreeMap<MachineKind<'f>, &SimulatedFailure> = BTreeMap::new();
    for failure in failures {
        let Some(key) = cluster_of_node(&failure.target) else { continue };
        let parts = sites.get(key).into_iter().flatten().filter(|part| failure.target.matches_cluster(part));
        let worst =
            worst_nodes.entry((key, parts.map(|part| part.role.as_deref()).collect())).or_insert(failure);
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

/// Describes the `overloads` of `impact` in the roles that are worse off than in each situation `before`.
fn describe_overloads<'i>(
    situation: &str,
    impact: &ImpactReport,
    overloads: impl Iterator<Item = &'i ClusterLoadImpact>,
    before: &[ImpactReport],
    old: &OldFailures<'_>,
) -> Vec<String> {
    let mut messages = Vec::new();
    let mut worse_roles = HashMap::new();
    for load in overloads {
        let role = find_cluster(old.new_inventory, &load.cluster).and_then(|cluster| cluster.role.as_deref());
        if !*worse_roles.entry(role).or_insert_with(|| is_worse(role, impact, before, old)) {
            continue;
        }

        let old_key = old.keys.cluster(&load.cluster);
        let old_load =
            before.first().and_then(|before| before.clusters.iter().find(|old| old.cluster == old_key));
        messages.push(format!(
            "with {situation}, cluster {} is at {} of its capacity (previously {})",
            load.cluster,
            format_load(load.full_after),
            format_load(old_load.and_then(|old| old.full_after)),
        ));
    }
    messages
}

fn list_failures(inventory: &Inventory) -> Vec<NodeSelector> {
    FailureDomain::ALL.into_iter().flat_map(|kind| kind.selectors(inventory)).collect()
}

/// Returns whether the clusters with `role` have much more load above their capacity. If no old cluster had that role,
/// they are compared with all. The excess of a removed site excuses no other overload.
fn is_worse(
    role: Option<&str>,
    impact: &ImpactReport,
    before: &[ImpactReport],
    old: &OldFailures<'_>,
) -> bool {
    let has_role = |cluster: &Cluster| cluster.role.as_deref() == role;
    let is_new_role = !old.inventory.clusters.iter().any(has_role);
    let is_kept = |cluster: &Cluster| {
        old.new_inventory.clusters.iter().any(|new| old.keys.site(new.site_key()) == &**cluster.site_key())
    };
    let is_counterpart = |cluster: &Cluster| (is_new_role || has_role(cluster)) && is_kept(cluster);
    let old_excesses = before.iter().map(|before| sum_excess(before, old.inventory, is_counterpart));
    let previous = old_excesses.map(|(excess, _)| excess).fold(0.0, f64::max);

    let (excess, load) = sum_excess(impact, old.new_inventory, has_role);
    previous == 0.0 || excess > previous * OVERLOAD_GROWTH_MAX + load * OVERLOAD_TOLERANCE
}

/// Returns the load above capacity in the selected clusters, and the whole load of those that have any, as shares of all demand.
fn sum_excess(
    impact: &ImpactReport,
    inventory: &Inventory,
    is_selected: impl Fn(&Cluster) -> bool,
) -> (f64, f64) {
    let clusters = inventory.clusters.iter().zip(&impact.clusters);
    let overloads = clusters.filter(|(cluster, load)| load.exceeds_capacity() && is_selected(cluster));
    overloads.fold((0.0, 0.0), |(excess, total), (_, load)| {
        let utilization = load.full_after.unwrap_or(1.0);
        (excess + load.share_after * (1.0 - 1.0 / utilization), total + load.share_after)
    })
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
