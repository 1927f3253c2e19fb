//! Where nodes are probed: the checks that their `probe` names, and ports that several checks probe.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use super::names::Names;
use super::policies::Policies;
use super::services::Resolved;
use super::world::World;
use crate::files::issue::Issue;
use crate::files::text::words::shown;
use crate::health::check::{CheckKind, HealthCheck, leaf_checks};
use crate::places::cluster::{CheckId, Cluster, ClusterId, Inventory, NodeAddress};

/// Reports unknown checks, and notes ports that vouch for several services of a node.
pub(super) fn check(
    world: &World,
    names: &Names<'_>,
    (inventory, checks): (&Inventory, &[Arc<HealthCheck>]),
    policies: &Policies<'_>,
    services: &[Resolved<'_>],
    issues: &mut Vec<Issue>,
) {
    let nodes = world.clusters.clusters.iter().flat_map(|cluster| &cluster.nodes);
    for key in nodes.flat_map(|node| &node.probed_by) {
        let check = names.check(key, issues).map(|id| &checks[usize::from(id.0)]);
        if check.is_some_and(|check| matches!(check.kind, CheckKind::Composite(_))) {
            let what = format!("check `{}` sends no probes of its own", shown(&key.value));
            issues.push(Issue::error(key.at.clone(), what).remedy("name the checks that it is made of"));
        }
    }
    let mut addresses =
        inventory.clusters.iter().flat_map(|cluster| &cluster.nodes).flat_map(|node| &node.addresses);
    if addresses.all(|address| address.probe_port.is_none()) {
        return;
    }
    // Thousands of services share few policies and checks.
    let choices = services.iter().map(|service| (service.policy, service.check, service.fallback()));
    let mut probed: BTreeMap<ClusterId, BTreeSet<CheckId>> = BTreeMap::new();
    for (policy, check, fallback) in choices.collect::<HashSet<_>>() {
        let Some(policy) = policy.map(|at| &policies.all[at].policy) else { continue };
        for id in policy.clusters.iter().copied().chain(fallback) {
            let check = check.or(inventory.cluster(id).check);
            probed.entry(id).or_default().extend(check.into_iter().flat_map(|id| leaf_checks(checks, id)));
        }
    }
    for (id, ids) in probed {
        let checks: Vec<&HealthCheck> = ids.iter().map(|id| &*checks[usize::from(id.0)]).collect();
        issues.extend(vouching(world, id, inventory.cluster(id), &checks));
    }
}

/// Notes the first node of a cluster that checks of different ports probe at one port.
fn vouching(world: &World, id: ClusterId, cluster: &Cluster, checks: &[&HealthCheck]) -> Option<Issue> {
    // A check without a port, such as `icmp`, is not concerned.
    let at_port = |address: &NodeAddress| {
        let common = |check: &&&HealthCheck| {
            check.port != 0 && address.check_endpoints.iter().all(|(key, ..)| *key != check.key)
        };
        let common: Vec<&HealthCheck> = checks.iter().filter(common).copied().collect();
        let ports: BTreeSet<u16> = common.iter().map(|check| check.port).collect();
        (ports.len() > 1).then_some((address.probe_port?, common))
    };
    let (node, (port, common)) = cluster
        .nodes
        .iter()
        .enumerate()
        .find_map(|(number, node)| Some((number, node.addresses.iter().find_map(at_port)?)))?;
    let written = &world.clusters.clusters[usize::from(id.0)].nodes[node];
    let key = shown(&written.node.key);
    let named = common.iter().map(|check| format!("`{}` (port {})", check.key, check.port));
    let what = format!(
        "port {port} of `{key}` answers for {}: where one of these is dead, no warning comes",
        named.collect::<Vec<_>>().join(" and ")
    );
    let places =
        common.iter().map(|check| format!("{} = \"{}:…\"", check.key, written.node.addresses[0].probe_ip));
    let remedy = format!("a port for each: `probe = {{ {} }}`", places.collect::<Vec<_>>().join(", "));
    Some(Issue::note(written.probe_at.clone()?, what).remedy(remedy))
}
