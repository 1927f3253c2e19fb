//! The records of dynamic zones. The addresses that clusters wrote are nodes of the Plan in force.
//!
//! If an update replaces all of a cluster's healthy addresses of a name, the old ones stay in rotation until the new ones have been probed.
//! Otherwise the cluster's viewers would be sent to another cluster in the meantime, and would stay there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Publisher;
use crate::dns::dynamic::rrset_write::RrsetWrite;
use crate::dns::wire::name::Name;
use crate::places::cluster::{Cluster, FAMILY_ADDRESSES_MAX, IpFamily};
use crate::serving::dynamic::DynamicZones;
use crate::serving::dynamic::nodes::{Endpoint, NodeSet};
use crate::serving::plan::dynamic::Dynamic;
use crate::steering::choose::PoolStatus;
use crate::steering::pool::PoolHealth;

/// The longest time that replaced addresses stay in rotation: twice the default timeout of a probe.
const REPLACEMENT_MAX: Duration = Duration::from_secs(5);

/// Names that still have replaced addresses, by their zone and their new nodes.
pub(super) type Replacements = BTreeMap<(Name, Arc<NodeSet>), Replacement>;

/// Names whose new nodes wait for their first probes.
#[derive(Debug)]
pub(super) struct Replacement {
    names: BTreeSet<Name>,
    /// When the old addresses are removed at the latest.
    pub(super) until: Instant,
}

impl Publisher {
    pub(super) fn catch_up(&mut self, is_so: bool) {
        self.changed |= self.dynamic.is_catching_up != is_so;
        for zones in self.coming.iter_mut().map(|coming| &mut coming.dynamic).chain([&mut self.dynamic]) {
            Arc::make_mut(zones).is_catching_up = is_so;
        }
    }

    /// Takes writes that count; `head` is the journal's with them. Only a write that gives a cluster an address, or takes its last name
    /// from one, makes another Plan.
    pub(super) fn write(&mut self, writes: &[Arc<RrsetWrite>], head: u64, now: Instant) {
        let names = writes.iter().map(|write| (&write.key.zone, &write.key.owner));
        let before: BTreeMap<_, _> =
            names.filter_map(|(zone, name)| Some(((zone, name), self.nodes_of(zone, name)?))).collect();
        let mut are_nodes_changed = self.change_records(
            |zones| writes.iter().fold(false, |is_changed, write| zones.take(write, head) | is_changed),
            now,
        );
        for ((zone, name), old) in before {
            are_nodes_changed |= self.keep_replaced(zone, name, &old, now);
        }
        if are_nodes_changed {
            self.update_nodes(now);
        }
    }

    /// Removes replaced addresses whose successors have been probed. The pools must be up to date.
    pub(super) fn finish_replacements(&mut self, now: Instant) {
        let (done, waiting): (Replacements, Replacements) =
            std::mem::take(&mut self.replacements).into_iter().partition(|((zone, nodes), replacement)| {
                replacement.until <= now || self.is_probed(zone, nodes)
            });
        self.replacements = waiting;
        let remove = |zones: &mut DynamicZones| {
            let mut is_changed = false;
            for ((zone, nodes), Replacement { names, .. }) in &done {
                let Some(zone) = zones.zone_mut(zone) else { continue };
                names.iter().for_each(|name| is_changed |= zone.remove_replaced(name, nodes));
            }
            is_changed
        };
        if !done.is_empty() && self.change_records(remove, now) {
            self.update_nodes(now);
        }
    }

    /// Applies a change to the records in effect, and to those of a reload that waits. Returns whether it changes the nodes in effect.
    fn change_records(&mut self, change: impl Fn(&mut DynamicZones) -> bool, now: Instant) -> bool {
        self.changed = true;
        if let Some(coming) = &mut self.coming
            && change(Arc::make_mut(&mut coming.dynamic))
        {
            coming.plan = coming.dynamic.seated(&coming.plan);
            coming.board = coming.board.rebuild_for_targets(coming.plan.targets.clone(), now);
            self.news.shared = true;
        }
        change(Arc::make_mut(&mut self.dynamic))
    }

    /// Gives the Plan the nodes that the records have now.
    fn update_nodes(&mut self, now: Instant) {
        let plan = self.dynamic.seated(&self.plan);
        if !Arc::ptr_eq(&plan, &self.plan) {
            let board = self.board.rebuild_for_targets(plan.targets.clone(), now);
            self.seat(plan, board, now);
            self.news.shared = true;
        }
    }

    /// Keeps the `old` nodes of a name in each pool where they are up and its new ones are not probed yet. Returns whether it kept any.
    fn keep_replaced(&mut self, zone: &Name, name: &Name, old: &NodeSet, now: Instant) -> bool {
        let Some(new) =
            self.nodes_of(zone, name).filter(|new| **new != *old && new.is_alias() == old.is_alias())
        else {
            return false;
        };
        let mut kept: Vec<(Arc<str>, Endpoint)> = Vec::new();
        for (cluster, family, health) in self.pools_of_name(zone, &new) {
            let Some(key) = &cluster.writer else { continue };
            let is_unprobed = new.members(cluster, family) & !health.check_results.unknown == 0;
            // Without another cluster, the new addresses are answered at once.
            let has_rival = new.endpoints.iter().any(|(other, own)| other != key && own.family() == family);
            let was_up =
                health.state_for_members(old.members(cluster, family)).availability.status == PoolStatus::Up;
            let count = cluster.members(family).count() + new.in_pool(cluster, family).count();
            if is_unprobed && has_rival && was_up && count <= FAMILY_ADDRESSES_MAX {
                kept.extend(old.in_pool(cluster, family).map(|endpoint| (Arc::clone(key), endpoint.clone())));
            }
        }
        let records = Arc::make_mut(&mut self.dynamic).zone_mut(zone);
        let Some(records) = records.filter(|_| !kept.is_empty()) else { return false };
        records.keep_replaced(name, &kept);
        let fresh = Replacement { names: BTreeSet::new(), until: now + REPLACEMENT_MAX };
        self.replacements.entry((zone.clone(), new)).or_insert(fresh).names.insert(name.clone());
        true
    }

    /// Whether each pool of a name has a node with a known health status.
    fn is_probed(&self, zone: &Name, nodes: &NodeSet) -> bool {
        let mut pools = self.pools_of_name(zone, nodes).into_iter();
        pools.all(|(cluster, family, health)| {
            nodes.members(cluster, family) & !health.check_results.unknown != 0
        })
    }

    fn nodes_of(&self, zone: &Name, name: &Name) -> Option<Arc<NodeSet>> {
        self.dynamic.zone(zone)?.holding(name.as_wire())?.nodes.clone()
    }

    /// The pools in which a name has endpoints.
    fn pools_of_name(&self, zone: &Name, nodes: &NodeSet) -> Vec<(&Cluster, IpFamily, &PoolHealth)> {
        let dynamic: Option<&Dynamic> = self.plan.apexes.get(zone).and_then(|zone| self.plan.dynamic(*zone));
        let pool = |(key, family): (Arc<str>, IpFamily)| {
            let service = dynamic?.services.get(nodes.service)?;
            let (id, route) = (service.cluster(&key)?, self.plan.route(service.routes[family as usize]?));
            let live = self.pools[usize::from(id.0)].pools.get(usize::from(route.kind))?;
            Some((self.plan.inventory.cluster(id), family, live.health.as_deref()?))
        };
        nodes.footprint().pools.into_iter().filter_map(pool).collect()
    }
}
