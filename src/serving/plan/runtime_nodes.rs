//! Nodes that arrive at run time instead of with the files.
//!
//! A source of nodes, such as dynamic updates, passes the current nodes of its clusters to [`Plan::with_nodes`]. From there on they are
//! ordinary nodes, with probes, votes, overrides and alerts. Ranked lists and ECS scopes stay as they were compiled, so a change moves no
//! client of another cluster.

use std::sync::Arc;

use super::{Deal, NO_GROUP, Plan, Role, Route, groups, serve_all};
use crate::health::target::{NamedHost, ProbeTarget, build_targets};
use crate::places::cluster::{ClusterId, IpFamily, Node};
use crate::places::geo::location::Prefix;
use crate::steering::node_assignment::AssignmentCache;

/// The current nodes of a cluster.
#[derive(Clone, Debug)]
pub struct RuntimeNodes {
    /// The cluster.
    pub cluster: ClusterId,
    /// All of its nodes.
    pub nodes: Vec<Node>,
    /// The private networks into which the host name of a node may lead probes.
    pub networks: Arc<[Prefix]>,
}

impl Plan {
    /// This Plan with other nodes in some clusters. `None`: it has these nodes already.
    pub fn with_nodes(&self, mut changes: Vec<RuntimeNodes>) -> Option<Plan> {
        changes.retain(|change| change.nodes != self.inventory.cluster(change.cluster).nodes);
        if changes.is_empty() {
            return None;
        }
        let mut plan = self.clone();
        for change in changes {
            plan.replace_nodes(change);
        }
        plan.targets.sort_by_key(|target| target.cluster);
        for route in plan.routes.iter_mut().filter(|route| self.dynamic(route.zone).is_some()) {
            // A family without any node has no clients, and so no outage.
            let candidates = &self.maps[usize::from(route.map)].candidates;
            let has_nodes = candidates.iter().any(|id| plan.inventory.cluster(*id).has_family(route.family));
            route.role = if has_nodes { Role::Addresses } else { Role::Nothing };
            route.group = NO_GROUP;
        }
        plan.groups =
            groups(&plan.services, &mut plan.routes, &plan.maps, &plan.inventory, plan.balance.is_some());
        Some(plan)
    }

    /// Replaces the nodes of a cluster, with their slots and targets.
    fn replace_nodes(&mut self, RuntimeNodes { cluster: id, nodes, networks }: RuntimeNodes) {
        let at = usize::from(id.0);
        self.inventory.clusters[at].nodes = nodes;
        let cluster = self.inventory.cluster(id);
        self.deals[at] = IpFamily::ALL.map(|family| Deal::new(cluster, family, &AssignmentCache::new()));
        self.serve_all[at] = serve_all(&self.deals[at..=at], &self.kinds).concat();
        let may_choose: Vec<bool> = self.maps.iter().map(|map| map.candidates.contains(&id)).collect();
        let uses = |route: &&Route| {
            may_choose[usize::from(route.map)] || route.all_down.fallback_cluster() == Some(id)
        };
        let checks = self.routes.iter().filter(uses).filter_map(|route| self.kind(route).check_in(cluster));
        let mut own = build_targets(&self.inventory, &self.checks, checks.map(|check| (id, check)));
        own.iter_mut().for_each(|target| self.apply_names(target, &networks));
        self.targets.retain(|target| target.cluster != id);
        self.targets.extend(own);
    }

    /// Adds to a target the names of its address: the one that probes resolve, and the one that they request.
    fn apply_names(&self, target: &mut ProbeTarget, networks: &Arc<[Prefix]>) {
        let node = &self.inventory.cluster(target.cluster).nodes[usize::from(target.node)];
        let Some(address) = node.addresses.iter().find(|address| address.ip == target.spec.key.address)
        else {
            return;
        };
        let aim = Arc::make_mut(&mut target.spec);
        if let Some(host) = &address.host {
            Arc::make_mut(&mut aim.check)
                .kind
                .set_default_host(host.to_string().replace('*', "any").trim_end_matches('.'));
        }
        aim.named_host = address.target.clone().map(|name| {
            let resolvers = Arc::clone(&self.settings.resolvers);
            Arc::new(NamedHost { name, resolvers, private_networks: Some(Arc::clone(networks)) })
        });
    }
}
