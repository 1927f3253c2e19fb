//! Adds nodes to a Plan at run time, instead of from the configuration.
//!
//! A source of nodes, a dynamic zone or an inventory, passes the current nodes of its clusters to
//! [`Plan::with_nodes`]. From then on they are ordinary nodes, with probes, votes, overrides and alerts.
//! Ranked lists and ECS scopes stay as compiled, so a change does not move the clients of other clusters.

use std::sync::Arc;

use super::{AddressAssignment, NO_GROUP, Plan, RouteRole, build_serve_all_sets, build_service_groups};
use crate::health::target::{NamedHost, ProbeTarget, build_targets};
use crate::steering::node_assignment::AssignmentCache;
use crate::topology::cluster::{ClusterId, IpFamily, Node};
use crate::topology::geo::location::Prefix;

/// The current nodes of a cluster.
#[derive(Clone, Debug)]
pub(crate) struct RuntimeNodes {
    pub cluster: ClusterId,
    /// All of its nodes.
    pub nodes: Vec<Node>,
    /// The private networks that probes may reach through a node's host name.
    pub networks: Arc<[Prefix]>,
}

impl Plan {
    /// Returns `None` if nothing would change.
    pub(crate) fn with_nodes(&self, mut changes: Vec<RuntimeNodes>) -> Option<Plan> {
        changes.retain(|change| change.nodes != self.inventory.cluster(change.cluster).nodes);
        if changes.is_empty() {
            return None;
        }
        let mut plan = self.clone();
        for change in changes {
            plan.replace_nodes(change);
        }
        plan.targets.sort_by_key(|target| target.cluster);
        for route in plan.routes.iter_mut().filter(|route| self.dynamic_config(route.zone).is_some()) {
            // A family without any node has no clients, and so no outage.
            let candidates = &self.map(route.map).candidates;
            let has_nodes = candidates.iter().any(|id| plan.inventory.cluster(*id).has_family(route.family));
            route.role = if has_nodes { RouteRole::Steering } else { RouteRole::Passive };
            route.group = NO_GROUP;
        }
        plan.groups = build_service_groups(
            &plan.services,
            &mut plan.routes,
            &plan.maps,
            &plan.inventory,
            plan.balance.is_some(),
        );
        Some(plan)
    }

    /// Also rebuilds the cluster's slot assignment and probe targets.
    fn replace_nodes(&mut self, RuntimeNodes { cluster: id, nodes, networks }: RuntimeNodes) {
        let index = usize::from(id.0);
        self.inventory.clusters[index].nodes = nodes;
        let cluster = self.inventory.cluster(id);
        self.assignments[index] =
            IpFamily::ALL.map(|family| AddressAssignment::new(cluster, family, &AssignmentCache::new()));
        self.serve_all[index] =
            build_serve_all_sets(&self.assignments[index..=index], &self.pool_kinds).concat();
        let checks = self
            .distinct_routes()
            .filter(self.route_filter_for_cluster(id))
            .filter_map(|route| self.pool_kind(route).effective_check(cluster));
        let loads = self.load_checks.iter().copied().filter(|(cluster, _)| *cluster == id);
        let mut cluster_targets =
            build_targets(&self.inventory, &self.checks, checks.map(|check| (id, check)).chain(loads));
        cluster_targets.iter_mut().for_each(|target| self.set_probe_hostnames(target, &networks));
        self.targets.retain(|target| target.cluster != id);
        self.targets.extend(cluster_targets);
    }

    /// Sets the load balancer name to resolve and the host to request, if `target` has any. `networks` are
    /// the private networks that the name may resolve to.
    fn set_probe_hostnames(&self, target: &mut ProbeTarget, networks: &Arc<[Prefix]>) {
        let node = &self.inventory.cluster(target.cluster).nodes[usize::from(target.node)];
        let Some(address) = node.addresses.iter().find(|address| address.ip == target.spec.key.address)
        else {
            return;
        };
        let spec = Arc::make_mut(&mut target.spec);
        if let Some(host) = &address.host {
            Arc::make_mut(&mut spec.check)
                .kind
                .set_default_host(host.to_string().replace('*', "any").trim_end_matches('.'));
        }
        spec.named_host = address.target.clone().map(|name| {
            let resolvers = Arc::clone(&self.settings.resolvers);
            Arc::new(NamedHost { name, resolvers, private_networks: Some(Arc::clone(networks)) })
        });
    }
}
