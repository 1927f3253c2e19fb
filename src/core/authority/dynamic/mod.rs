//! The records of dynamic zones, organized for answering queries.
//!
//! ```text
//! name_entry  one name: what each writer wrote there, and what clients get
//! nodes       the nodes that clusters wrote for a name
//! index       the steered names of a zone, indexed by their nodes
//! change_log  the sets of nodes that have recently gained or lost names
//! zone        the names of one zone, and its NSEC or NSEC3 chain
//! parents     the names between the apex and each writer's records; masked: those that a wildcard would otherwise cover
//! screening   stored records that are not served: malformed ones, and addresses outside `networks`
//! ```
//!
//! The maps are persistent data structures: a copy shares all but the changed paths with its original. Each
//! Snapshot therefore has immutable records, and a write takes time logarithmic in the zone's size.

pub(crate) mod change_log;
pub(crate) mod index;
pub(crate) mod masked;
pub(crate) mod name_entry;
pub(crate) mod nodes;
pub(crate) mod parents;
mod screening;
pub(crate) mod zone;

use std::collections::BTreeMap;
use std::sync::Arc;

use self::name_entry::UnservedReason;
use self::zone::DynamicZone;
use crate::authority::plan::Plan;
use crate::authority::plan::dynamic::DynamicZoneConfig;
use crate::authority::plan::runtime_nodes::RuntimeNodes;
use crate::dns::dynamic::journal::RecordJournal;
use crate::dns::dynamic::rrset_write::{RrsetWrite, RrsetWriter};
use crate::dns::wire::name::Name;
use crate::topology::cluster::{FAMILY_ADDRESSES_MAX, IpFamily};

/// The dynamic records of all zones, by apex. Records are retained even if the configuration no longer serves
/// them, so that a revert restores them.
#[derive(Clone, Debug, Default)]
pub struct DynamicZones {
    zones: BTreeMap<Name, DynamicZone>,
    /// Whether the server has just started and may lack records that other fleet members have. Meanwhile it
    /// sends no negative responses and accepts no updates.
    pub is_catching_up: bool,
}

impl DynamicZones {
    pub fn from_journal(journal: &RecordJournal, plan: &Plan) -> DynamicZones {
        let mut zones = DynamicZones::default();
        zones.apply_plan(plan);
        journal.rrsets().for_each(|write| _ = zones.apply_write(write, journal.head()));
        zones.zones.values_mut().for_each(|zone| zone.set_journal_head(journal.head()));
        zones
    }

    #[inline]
    pub fn zone(&self, origin: &Name) -> Option<&DynamicZone> {
        self.zones.get(origin)
    }

    pub(crate) fn zone_mut(&mut self, origin: &Name) -> Option<&mut DynamicZone> {
        self.zones.get_mut(origin)
    }

    pub fn iter(&self) -> impl Iterator<Item = &DynamicZone> {
        self.zones.values()
    }

    /// Creates zones that are new. Rebuilds a zone only if the new settings hide or reveal stored records,
    /// change their nodes, or change the NSEC/NSEC3 method.
    pub(crate) fn apply_plan(&mut self, plan: &Plan) {
        for served in plan.served_zones.iter().filter(|served| served.dynamic.is_some()) {
            self.zones
                .entry(served.origin.clone())
                .or_insert_with(|| DynamicZone::new(served.origin.clone()));
        }
        for (origin, zone) in &mut self.zones {
            zone.apply_config(plan.apexes.get(origin).map(|index| &plan.served_zones[*index as usize]));
        }
    }

    /// Ignores ACME challenges. `journal_head` is a journal position that includes `write`. Returns whether
    /// any cluster's addresses changed.
    pub fn apply_write(&mut self, write: &Arc<RrsetWrite>, journal_head: u64) -> bool {
        let origin = &write.key.zone;
        if let RrsetWriter::AcmeChallenge(_) = write.key.writer {
            return false;
        }
        self.zones
            .entry(origin.clone())
            .or_insert_with(|| DynamicZone::new(origin.clone()))
            .apply_write(write, journal_head)
    }

    /// Describes the records that are served under `before` but not `after`, with one message per zone, cause
    /// and writer.
    pub fn describe_lost_records(&self, before: &Plan, after: &Plan) -> Vec<String> {
        let mut counts: BTreeMap<(&Name, &RrsetWriter, UnservedReason), usize> = BTreeMap::new();
        for (origin, zone) in &self.zones {
            let [old_config, new_config] =
                [before, after].map(|plan| plan.dynamic_config(*plan.apexes.get(origin)?));
            if old_config.map(DynamicZoneConfig::describe_permissions)
                == new_config.map(DynamicZoneConfig::describe_permissions)
            {
                continue;
            }
            for write in zone.entries().flat_map(|(_, entry)| &entry.writes) {
                if let (None, Some(reason)) = (
                    UnservedReason::from_config(write, old_config),
                    UnservedReason::from_config(write, new_config),
                ) {
                    *counts.entry((origin, &write.key.writer, reason)).or_default() += 1;
                }
            }
        }

        let format_warning =
            |((origin, writer, reason), count): ((&Name, &RrsetWriter, UnservedReason), usize)| {
                let (sets, are) = if count == 1 { ("RRset", "is") } else { ("RRsets", "are") };
                let writer_name = writer
                    .cluster()
                    .map_or("the zone's update keys".into(), |key| format!("cluster `{key}`"));
                format!(
                    "{count} {sets} written to {origin} by {writer_name} {are} no longer served: {}",
                    reason.description()
                )
            };
        counts.into_iter().map(format_warning).collect()
    }

    /// Returns `plan` with the addresses that each cluster wrote as its nodes.
    pub fn plan_with_dynamic_nodes(&self, plan: &Arc<Plan>) -> Arc<Plan> {
        let mut changes = Vec::new();
        for served in &plan.served_zones {
            let Some(config) = served.dynamic.as_deref() else { continue };
            let index = self.zone(&served.origin).map(DynamicZone::index);
            for cluster in config.inventory_clusters().into_keys() {
                let endpoints =
                    index.map(|index| index.cluster_endpoints(config, cluster)).unwrap_or_default();
                // Partitioned nameservers may have accepted more addresses than a pool can hold.
                let in_family = |family| {
                    endpoints
                        .iter()
                        .filter(move |endpoint| endpoint.family() == family)
                        .take(FAMILY_ADDRESSES_MAX)
                };
                let nodes = IpFamily::ALL
                    .into_iter()
                    .flat_map(in_family)
                    .map(|endpoint| endpoint.to_node(&served.origin))
                    .collect();
                changes.push(RuntimeNodes { cluster, nodes, networks: config.networks.as_slice().into() });
            }
        }
        plan.with_nodes(changes).map_or_else(|| Arc::clone(plan), Arc::new)
    }

    /// Warns about each cluster that would exceed the limit on nodes per family under `plan`. Checks only
    /// zones in which `plan` changes which records are served or how they are probed.
    pub fn describe_pool_overflows(&self, plan: &Plan) -> Vec<String> {
        let mut warnings = Vec::new();
        for served in &plan.served_zones {
            let (Some(config), Some(zone)) = (served.dynamic.as_deref(), self.zone(&served.origin)) else {
                continue;
            };
            if !config.may_multiply_nodes() {
                continue;
            }
            let mut after = zone.clone();
            after.apply_config(Some(served));
            for cluster in config.clusters.iter().filter(|_| after.version() != zone.version()) {
                let sizes =
                    IpFamily::ALL.map(|family| after.index().largest_pool_size(config, &cluster.key, family));
                let count = sizes.into_iter().max().unwrap_or(0);
                if count > FAMILY_ADDRESSES_MAX {
                    warnings.push(format!(
                        "cluster `{}` has too many dynamic addresses in {}: a single health check would probe \
    {count} nodes, but the limit is {FAMILY_ADDRESSES_MAX} per address family",
                        cluster.key, served.origin
                    ));
                }
            }
        }
        warnings
    }
}
