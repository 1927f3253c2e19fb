//! The records of dynamic zones, as answers need them.
//!
//! ```text
//! holding   one name: what each writer wrote there, and what everybody else gets
//! nodes     the nodes that clusters wrote for a name
//! index     the steered names of a zone by their nodes
//! zone      the names of one zone, and its NSEC or NSEC3 chain
//! parents   the names between the apex and each writer's records; masked: those that a wildcard would otherwise cover
//! screening stored records that are not served: malformed ones, and addresses outside `networks`
//! ```
//!
//! The maps here are persistent: a copy shares all but the changed paths with its original. So each Snapshot has records that never
//! change, and a write costs the logarithm of the zone's size.

pub mod holding;
pub mod index;
pub mod masked;
pub mod nodes;
pub mod parents;
mod screening;
pub mod zone;

use std::collections::BTreeMap;
use std::sync::Arc;

use self::holding::Unserved;
use self::zone::DynamicZone;
use crate::dns::dynamic::journal::RecordJournal;
use crate::dns::dynamic::rrset_write::{RrsetWrite, RrsetWriter};
use crate::dns::wire::name::Name;
use crate::places::cluster::{FAMILY_ADDRESSES_MAX, IpFamily};
use crate::serving::plan::Plan;
use crate::serving::plan::dynamic::Dynamic;
use crate::serving::plan::runtime_nodes::RuntimeNodes;

/// The written records of all zones, by apex. Records stay where the files no longer serve them, so that a revert brings them back.
#[derive(Clone, Debug, Default)]
pub struct DynamicZones {
    zones: BTreeMap<Name, DynamicZone>,
    /// Whether the server has just started, and may lack records that others of its fleet have. Then it denies no name, and takes no change.
    pub is_catching_up: bool,
}

impl DynamicZones {
    /// The records of a journal, as a Plan serves them.
    pub fn of(journal: &RecordJournal, plan: &Plan) -> DynamicZones {
        let mut zones = DynamicZones::default();
        zones.follow(plan);
        journal.rrsets().for_each(|write| _ = zones.take(write, journal.head()));
        zones.zones.values_mut().for_each(|zone| zone.begin_at(journal.head()));
        zones
    }

    /// The records of the zone with this apex.
    #[inline]
    pub fn zone(&self, origin: &Name) -> Option<&DynamicZone> {
        self.zones.get(origin)
    }

    /// [`DynamicZones::zone`], for changes.
    pub fn zone_mut(&mut self, origin: &Name) -> Option<&mut DynamicZone> {
        self.zones.get_mut(origin)
    }

    /// The records of all zones.
    pub fn all(&self) -> impl Iterator<Item = &DynamicZone> {
        self.zones.values()
    }

    /// Serves the records as a Plan says. Reads all records of a zone only if they are served differently now.
    pub fn follow(&mut self, plan: &Plan) {
        for served in plan.served.iter().filter(|served| served.dynamic.is_some()) {
            self.zones
                .entry(served.origin.clone())
                .or_insert_with(|| DynamicZone::new(served.origin.clone()));
        }
        for (origin, zone) in &mut self.zones {
            zone.follow(plan.apexes.get(origin).map(|number| &plan.served[*number as usize]));
        }
    }

    /// Takes a write that counts, which is among the first `head` of the journal. Returns whether a cluster has other addresses now.
    pub fn take(&mut self, write: &Arc<RrsetWrite>, head: u64) -> bool {
        let origin = &write.key.zone;
        if let RrsetWriter::AcmeChallenge(_) = write.key.writer {
            return false;
        }
        self.zones.entry(origin.clone()).or_insert_with(|| DynamicZone::new(origin.clone())).take(write, head)
    }

    /// The records that clients get by the files of `before` and not by those of `after`: a sentence for each zone, writer and cause.
    pub fn lost(&self, before: &Plan, after: &Plan) -> Vec<String> {
        let mut counts: BTreeMap<(&Name, &RrsetWriter, Unserved), usize> = BTreeMap::new();
        for (origin, zone) in &self.zones {
            let [was, is] = [before, after].map(|plan| plan.dynamic(*plan.apexes.get(origin)?));
            if was.map(Dynamic::terms) == is.map(Dynamic::terms) {
                continue;
            }
            for write in zone.names().flat_map(|(_, holding)| &holding.written) {
                if let (None, Some(why)) = (Unserved::by_files(write, was), Unserved::by_files(write, is)) {
                    *counts.entry((origin, &write.key.writer, why)).or_default() += 1;
                }
            }
        }
        let sentence = |((origin, writer, why), count): ((&Name, &RrsetWriter, Unserved), usize)| {
            let (sets, are) = if count == 1 { ("RRset", "is") } else { ("RRsets", "are") };
            let by = writer.cluster().map_or("its `keys`".into(), |key| format!("`{key}`"));
            format!("{count} {sets} that {by} wrote into {origin} {are} answered no more: {}", why.words())
        };
        counts.into_iter().map(sentence).collect()
    }

    /// The Plan whose writing clusters have the written addresses as their nodes.
    pub fn seated(&self, plan: &Arc<Plan>) -> Arc<Plan> {
        let mut changes = Vec::new();
        for served in &plan.served {
            let Some(dynamic) = served.dynamic.as_deref() else { continue };
            let index = self.zone(&served.origin).map(DynamicZone::index);
            for cluster in dynamic.inventory_clusters().into_keys() {
                let all = index.map(|index| index.endpoints_in(dynamic, cluster)).unwrap_or_default();
                // Nameservers that were apart may have accepted more than a pool holds.
                let of =
                    |family| all.iter().filter(move |own| own.family() == family).take(FAMILY_ADDRESSES_MAX);
                let nodes =
                    IpFamily::ALL.into_iter().flat_map(of).map(|own| own.to_node(&served.origin)).collect();
                changes.push(RuntimeNodes { cluster, nodes, networks: dynamic.networks.as_slice().into() });
            }
        }
        plan.with_nodes(changes).map_or_else(|| Arc::clone(plan), Arc::new)
    }

    /// A sentence for each cluster whose records need more nodes under a Plan than a pool holds, if that Plan changes how they are served.
    pub fn overflows(&self, plan: &Plan) -> Vec<String> {
        let mut found = Vec::new();
        for served in &plan.served {
            let (Some(dynamic), Some(zone)) = (served.dynamic.as_deref(), self.zone(&served.origin)) else {
                continue;
            };
            if !dynamic.may_multiply_nodes() {
                continue;
            }
            let mut after = zone.clone();
            after.follow(Some(served));
            for cluster in dynamic.clusters.iter().filter(|_| after.version() != zone.version()) {
                let sizes =
                    IpFamily::ALL.map(|family| after.index().largest_pool(dynamic, &cluster.key, family));
                let count = sizes.into_iter().max().unwrap_or(0);
                if count > FAMILY_ADDRESSES_MAX {
                    found.push(format!(
                        "the records that `{}` wrote into {} would need {count} probed nodes under one check; the limit is \
                         {FAMILY_ADDRESSES_MAX}",
                        cluster.key, served.origin
                    ));
                }
            }
        }
        found
    }
}
