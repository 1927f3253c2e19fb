//! Finds the single failures that a new version of the configuration survives worse than the old one.

use std::collections::HashMap;

use super::impact_args::{FailureDomain, ROUNDING_TOLERANCE};
use super::simulation::{FailureSimulator, SimulatedFailure};
use steerdns_core::authority::impact::report::{ClusterLoadImpact, ImpactReport};
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::topology::cluster::Inventory;
use steerdns_core::topology::succession::ClusterSuccession;

/// An overload that the old version had too is reported if it grows by more than this factor. Otherwise a platform
/// without spare capacity would either pass every review, or fail each one that moves a few clients.
const OVERLOAD_GROWTH_MAX: f64 = 1.25;

/// Returns a message for each failure that leaves more clients without a healthy node, and for each new overload.
pub(super) fn find_worse_failures(
    (old_inventory, old_simulator): (&Inventory, &FailureSimulator<'_>),
    (new_inventory, new_simulator): (&Inventory, &FailureSimulator<'_>),
) -> Vec<String> {
    let old_keys = OldKeys::new(old_inventory, new_inventory);
    let mut old_failures = HashMap::new();
    for failure in simulate_all(old_inventory, old_simulator) {
        old_failures.insert(failure.target.to_string(), failure);
    }
    let mut new_failures = simulate_all(new_inventory, new_simulator);

    let mut messages = Vec::new();
    for SimulatedFailure { target, sums } in &new_failures {
        let previous = old_failures.get(&old_keys.target(target)).map_or(0.0, |old| old.sums.unanswered);
        if sums.unanswered > previous + ROUNDING_TOLERANCE {
            messages.push(format!(
                "with {target} down, {:.1}% of clients of the worst-affected service get no healthy node \
                 (previously {:.1}%)",
                sums.unanswered * 100.0,
                previous * 100.0
            ));
        }
    }

    let healthy = new_simulator.compute_impact(&[]);
    if healthy.clusters.iter().any(ClusterLoadImpact::exceeds_capacity) {
        let before = old_simulator.compute_impact(&[]);
        let overloads = healthy.clusters.iter().filter(|load| load.exceeds_capacity());
        messages.extend(describe_overloads("all nodes up", overloads, Some(&before), &old_keys));
    }

    new_failures.retain(|failure| failure.sums.overload > 0.0);
    for killed in new_simulator.most_severe(new_failures) {
        let old_target = old_keys.target(&killed);
        // A new or renamed node is compared with its whole cluster.
        let old_failure =
            old_failures.get(&old_target).or_else(|| old_failures.get(old_target.split_once('/')?.0));
        let before = old_failure.map(|old| old_simulator.compute_impact(std::slice::from_ref(&old.target)));

        let impact = new_simulator.compute_impact(std::slice::from_ref(&killed));
        let situation = format!("{killed} down");
        messages.extend(describe_overloads(
            &situation,
            impact.overloaded_clusters(),
            before.as_ref(),
            &old_keys,
        ));
    }
    messages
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

fn simulate_all(inventory: &Inventory, simulator: &FailureSimulator<'_>) -> Vec<SimulatedFailure> {
    simulator
        .simulate_each(FailureDomain::ALL.into_iter().flat_map(|kind| kind.selectors(inventory)).collect())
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
        None => before.is_none_or(|before| before.overloaded_clusters().next().is_none()),
    }
}

fn format_load(utilization: Option<f64>) -> String {
    utilization.map_or("n/a".into(), |utilization| format!("{:.0}%", utilization * 100.0))
}

/// The key that each cluster of the new version had in the old one.
struct OldKeys(HashMap<String, String>);

impl OldKeys {
    fn new(old: &Inventory, new: &Inventory) -> OldKeys {
        let succession = ClusterSuccession::new(old, new);
        let mut keys = HashMap::new();
        for id in new.ids() {
            if let Some(old_id) = succession.predecessor(id) {
                keys.insert(new.cluster(id).key.to_string(), old.cluster(old_id).key.to_string());
            }
        }
        OldKeys(keys)
    }

    fn cluster<'k>(&'k self, key: &'k str) -> &'k str {
        self.0.get(key).map_or(key, String::as_str)
    }

    fn target(&self, target: &NodeSelector) -> String {
        let text = target.to_string();
        match text.split_once('/') {
            Some((cluster, node)) => format!("{}/{node}", self.cluster(cluster)),
            None => self.cluster(&text).to_owned(),
        }
    }
}
