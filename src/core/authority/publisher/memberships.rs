//! Applies the lists of inventories to the active plan without a reload, and removes the nodes that have left
//! them. The rules are in [`crate::topology::membership`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use super::Publisher;
use super::changes::MembershipEvent;
use crate::authority::plan::Plan;
use crate::health::target::TargetId;
use crate::health::verdict::Verdict;
use crate::steering::choose::PoolStatus;
use crate::topology::cluster::{ClusterId, OverrideKind};
use crate::topology::membership::{AddressHealth, ClusterMembership, Memberships, NodeHealth};
use crate::topology::node_list::{ListedNode, NodeList};

/// The publisher's state of all inventories.
#[derive(Debug, Default)]
pub(super) struct PublisherMemberships {
    /// The nodes that each cluster has from its inventory.
    pub(super) clusters: Memberships,
    /// When the drain of each node that left its list ends, by cluster key and node key. A restart starts these
    /// drains again.
    pub(super) drain_deadlines: BTreeMap<(Arc<str>, String), Instant>,
}

impl Publisher {
    /// Returns the nodes that were discovered from external inventories, by cluster name. A server stores
    /// them for its next start.
    pub fn memberships(&self) -> &Memberships {
        &self.memberships.clusters
    }

    /// Returns whether cluster `id` gets its nodes from an external inventory, but this server has neither
    /// fetched a node list yet nor stored one in an earlier run.
    pub(super) fn is_awaiting_first_list(&self, id: ClusterId) -> bool {
        let cluster = self.plan.inventory.cluster(id);
        cluster.discovery.is_some() && !self.memberships.clusters.contains_key(&*cluster.key)
    }

    /// Updates the nodes of the cluster named `key` to a `list` that was just fetched from its external
    /// inventory. Does nothing if that cluster has no `inventory` setting, because a reload may have removed
    /// it since the list was fetched.
    pub(super) fn apply_node_list(&mut self, key: &Arc<str>, list: &NodeList, now: Instant) {
        let pending_plan = self.pending_reload.as_ref().map(|pending| &pending.plan);
        if !has_inventory(&self.plan, key) && !pending_plan.is_some_and(|plan| has_inventory(plan, key)) {
            return;
        }
        let before = self.memberships.clusters.get(&**key).cloned();
        let (mut after, id) = (before.clone().unwrap_or_default(), self.plan.inventory.find_id(key));
        let health = id.map(|id| self.address_health(id)).unwrap_or_default();
        after.apply_list(list, &health);
        if let Some(id) = id {
            self.apply_health(id, &mut after, &health);
        }
        if before.as_ref() == Some(&after) {
            return;
        }
        self.changes.memberships.push(describe_change(key, &before.unwrap_or_default(), &after));
        self.memberships.clusters.insert(key.to_string(), after);
        self.sync_inventory_nodes(now);
    }

    /// Advances the lifecycle of the nodes that their cluster's inventory no longer lists. Call this after
    /// counting the health votes of the other nameservers.
    pub(super) fn advance_departed_nodes(&mut self, now: Instant) {
        let plan = Arc::clone(&self.plan);
        let previous_deadlines = std::mem::take(&mut self.memberships.drain_deadlines);
        let mut is_changed = false;
        for id in plan.inventory.ids() {
            let cluster = plan.inventory.cluster(id);
            let Some(discovery) = &cluster.discovery else { continue };
            let before = self.memberships.clusters.get(&*cluster.key);
            let Some(before) = before.filter(|membership| membership.departing_count() > 0) else {
                continue;
            };
            let (mut after, health) = (before.clone(), self.address_health(id));
            self.apply_health(id, &mut after, &health);
            let is_failing_open = self.is_failing_open(id);
            let is_outage = is_failing_open || !after.has_enough_nodes(cluster, &health);
            after
                .retained
                .retain(|node| !self.is_gone(id, node) || is_failing_open && self.is_wanted(id, node));
            after.failed.retain(|node| is_outage && self.is_wanted(id, node));
            after.draining.retain(|node| !self.is_gone(id, node));
            after.draining.retain(|node| {
                let key = (Arc::clone(&cluster.key), node.key.clone());
                let deadline = previous_deadlines.get(&key).copied().unwrap_or(now + discovery.drain_time);
                if deadline > now {
                    self.memberships.drain_deadlines.insert(key, deadline);
                }
                deadline > now
            });
            if after != *before {
                let removed = before.departing_count() - after.departing_count();
                let event = MembershipEvent { removed, ..describe_change(&cluster.key, before, &after) };
                self.changes.memberships.push(event);
                self.memberships.clusters.insert(cluster.key.to_string(), after);
                is_changed = true;
            }
        }
        if is_changed {
            self.sync_inventory_nodes(now);
        }
    }

    fn apply_health(&self, id: ClusterId, membership: &mut ClusterMembership, health: &AddressHealth) {
        let cluster = self.plan.inventory.cluster(id);
        let is_listed_elsewhere = |node: &ListedNode| {
            let others = self.memberships.clusters.iter().filter(|(key, _)| ***key != *cluster.key);
            others.flat_map(|(_, other)| &other.listed).any(|other| other.shares_address_with(node))
        };
        membership.apply_health(cluster, health, is_listed_elsewhere);
    }

    /// Failures in a drill do not count, so a drill changes no node's lifecycle.
    fn address_health(&self, id: ClusterId) -> AddressHealth {
        let mut health = AddressHealth::default();
        for target in self.target_ranges[usize::from(id.0)].clone().map(TargetId) {
            let member = self.health.target_verdict(target);
            let result = match member.verdict {
                Verdict::Up | Verdict::Suspect { .. } => NodeHealth::Working,
                Verdict::Down if !member.is_drilled => NodeHealth::Failing,
                Verdict::Down | Verdict::Unknown => NodeHealth::Unknown,
            };
            health.record(self.health.target(target).spec.key.address, result);
        }
        health
    }

    /// Returns whether a service that uses cluster `id` has no healthy node in any cluster.
    fn is_failing_open(&self, id: ClusterId) -> bool {
        let cluster = self.plan.inventory.cluster(id);
        self.plan.groups.iter().any(|group| {
            let kind = usize::from(group.kind);
            let is_down = |id: &ClusterId| {
                let status = self.pools[usize::from(id.0)].pools[kind].pool.status;
                matches!(status, PoolStatus::Down | PoolStatus::Withdrawn)
            };
            group.candidates.iter().all(is_down)
                && group.candidates.contains(&id)
                && cluster.has_family(self.plan.pool_kinds[kind].family)
        })
    }

    /// Returns whether `departed` is still a node of cluster `id`, and no operator has taken it out of rotation.
    fn is_wanted(&self, id: ClusterId, departed: &ListedNode) -> bool {
        let cluster = self.plan.inventory.cluster(id);
        let node = cluster.nodes.iter().find(|node| node.origin.is_departing() && *node.key == *departed.key);
        node.is_some_and(|node| {
            let effective = self.overrides.effective_override(cluster, node);
            effective.is_none_or(|effective| effective.kind == OverrideKind::Up)
        })
    }

    /// Discards the discovered nodes of the clusters that no longer get their nodes from an external
    /// inventory in the active configuration, and queues an event for each such cluster.
    pub(super) fn prune_memberships(&mut self) {
        let (plan, events) = (&self.plan, &mut self.changes.memberships);
        self.memberships.clusters.retain(|key, membership: &mut ClusterMembership| {
            let is_used = has_inventory(plan, key);
            if !is_used {
                let removed = membership.listed.len() + membership.departing_count();
                events.push(MembershipEvent::for_removal(key, removed));
            }
            is_used
        });
    }

    /// Applies the latest node lists from external inventories to the active configuration, and to that of a
    /// pending reload. If the nodes changed, also updates the set of addresses to probe.
    fn sync_inventory_nodes(&mut self, now: Instant) {
        if let Some(pending) = &mut self.pending_reload {
            pending.plan = pending.plan.with_served_memberships(&self.memberships.clusters);
            pending.health = pending.health.rebuild_for_targets(pending.plan.targets.clone(), now);
            pending.probe_shares = self.fleet.preview_probe_shares(&pending.plan);
            self.changes.probe_list_changed = true;
        }
        let plan = self.plan.with_served_memberships(&self.memberships.clusters);
        if !Arc::ptr_eq(&plan, &self.plan) {
            let health = self.health.rebuild_for_targets(plan.targets.clone(), now);
            self.install_topology(plan, health, now);
            self.changes.probe_list_changed = true;
        }
        self.needs_publish = true;
    }

    /// Returns whether `departed`, a node that the external inventory of cluster `id` no longer lists, can be
    /// removed without waiting for its drain period: all of its health checks have failed, or nothing probes
    /// it. Failures do not count during a failover drill, while an operator forces the node up, or while this
    /// server suspects a fault in its own network.
    fn is_gone(&self, id: ClusterId, departed: &ListedNode) -> bool {
        let cluster = self.plan.inventory.cluster(id);
        let position =
            cluster.nodes.iter().position(|node| node.origin.is_departing() && *node.key == *departed.key);
        let Some(index) = position else { return true };
        let targets = self.target_ranges[usize::from(id.0)].clone().map(TargetId);
        let targets: Vec<TargetId> =
            targets.filter(|target| usize::from(self.health.target(*target).node) == index).collect();
        let has_failed = |target: &TargetId| {
            let member = self.health.target_verdict(*target);
            member.without_hold_down == Verdict::Down && !member.is_drilled
        };
        // Such as an IPv6 address on a server without IPv6.
        let is_unprobeable = |target: &TargetId| {
            self.health.target_verdict(*target).verdict == Verdict::Unknown
                && !self.health.status(*target).is_awaiting_first_result()
        };
        let effective = self.overrides.effective_override(cluster, &cluster.nodes[index]);
        let is_down = targets.iter().any(has_failed)
            && targets.iter().all(|target| has_failed(target) || is_unprobeable(target))
            && effective.is_none_or(|effective| effective.kind != OverrideKind::Up)
            && self.isolated_since.is_none();
        targets.is_empty() || is_down
    }
}

/// Returns whether the compiled configuration `plan` has a cluster named `key` that gets its nodes from an
/// external source (the `inventory` setting).
fn has_inventory(plan: &Plan, key: &str) -> bool {
    plan.inventory.clusters.iter().any(|cluster| *cluster.key == *key && cluster.discovery.is_some())
}

/// Counts the nodes that entered each state. A failed node gets no new clients, so it counts as draining.
fn describe_change(
    cluster: &Arc<str>,
    before: &ClusterMembership,
    after: &ClusterMembership,
) -> MembershipEvent {
    MembershipEvent {
        cluster: Arc::clone(cluster),
        added: count_new_nodes(&before.listed, &after.listed),
        draining: count_new_nodes(&before.draining, &after.draining)
            + count_new_nodes(&before.failed, &after.failed),
        retained: count_new_nodes(&before.retained, &after.retained),
        removed: 0,
    }
}

/// Counts the nodes in `after` that share no address with a node in `before`.
fn count_new_nodes(before: &[ListedNode], after: &[ListedNode]) -> usize {
    after.iter().filter(|node| !before.iter().any(|old| old.shares_address_with(node))).count()
}
