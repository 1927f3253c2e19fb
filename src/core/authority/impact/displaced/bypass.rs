//! Finds the clusters whose clients are elsewhere. `status`, the dashboard and the impact of alerts all use the result.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{ClientGroup, ClusterNodeFlags, DisplacementReason, ListClients};
use crate::authority::impact::assignment::SlotAssigner;
use crate::authority::snapshot::Snapshot;
use crate::steering::slots::SLOTS;
use crate::topology::cluster::ClusterId;

/// Why some of a cluster's clients get another cluster, in any service and address family. Its clients are those who
/// rank it first, and those who fail over to it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterBypass {
    /// [`DisplacementReason::SlowStart`] also stands for a client limit.
    pub reasons: BTreeSet<DisplacementReason>,
    /// The share of its clients that the cluster accepts, 0 to 1, during a slow start or under a client limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accepted_share: Option<f64>,
}

/// Has no entry for a cluster that gets all of its clients, even if only as a last resort.
pub type BypassedClusters = BTreeMap<ClusterId, ClusterBypass>;

pub(crate) fn find_bypassed_clusters(snapshot: &Snapshot) -> BypassedClusters {
    let plan = &*snapshot.plan;
    let clusters = plan.inventory.clusters.iter().zip(&snapshot.pools);
    let flags: Vec<ClusterNodeFlags> =
        clusters.map(|(cluster, pools)| ClusterNodeFlags::from_pools(cluster, pools)).collect();

    let mut groups = ClientGroup::collect_dynamic(&[snapshot]);
    groups.extend(plan.distinct_service_routes().map(ClientGroup::from_route));

    let mut bypassed = BypassedClusters::new();
    for group in &groups {
        let service = group.view(snapshot);
        let chooser = SlotAssigner::from_service(service);
        for clients in service.clients() {
            ListClients::new(clients, &flags).record_bypasses(&chooser, &mut bypassed);
        }
    }

    for key in snapshot.rank_adjustments.shed_shares.keys() {
        if let Some(id) = plan.inventory.find_id(key) {
            bypassed.entry(id).or_default().reasons.insert(DisplacementReason::Load);
        }
    }
    bypassed
}

impl ListClients<'_> {
    fn record_bypasses(&self, chooser: &SlotAssigner<'_>, bypassed: &mut BypassedClusters) {
        let (list, _) = self.clients.list;
        let preferred = self.clients.cname_cluster.into_iter().chain(list.clusters.iter().copied());
        let candidates = preferred.filter(|id| self.is_candidate(*id));
        let Some(home) = candidates.clone().next() else { return };

        for (assignment, slots) in self.displaced_slots(chooser, home) {
            let Some(chosen) = assignment.cluster() else { continue };
            for id in candidates.clone().take_while(|id| *id != chosen) {
                let open_slots = self.service.cluster_state(self.pools, id).pool.open_slots;
                // Open and closed slots leave for different reasons.
                for part in [slots & open_slots, slots & !open_slots] {
                    if part == 0 {
                        continue;
                    }
                    let reason = self.displacement_reason(id, part.trailing_zeros() as u8, assignment);
                    if self.is_attributable(id, home, reason) {
                        bypassed.entry(id).or_default().add_reason(reason, open_slots);
                    }
                }
            }
        }
    }

    /// A cluster with an inventory is in the ranked lists even while it lists no address of the family.
    fn is_candidate(&self, id: ClusterId) -> bool {
        let cluster = self.service.snapshot.plan.inventory.cluster(id);
        let lacks_family = cluster.discovery.is_some() && !cluster.has_family(self.service.route.family);
        self.service.has_nodes(id) && !lacks_family
    }

    /// Returns whether it is because of cluster `id` as a whole that the clients of `home` skip it.
    fn is_attributable(&self, id: ClusterId, home: ClusterId, reason: DisplacementReason) -> bool {
        match reason {
            // Only shedding counts. Load balancing also divides a failover among several neighbors, and follows a slow
            // start one step late.
            DisplacementReason::Load => false,
            DisplacementReason::Quality => id == home,
            DisplacementReason::Waiting => true,
            // The nodes of one dynamic name can fail while the cluster serves all other names.
            _ if self.service.nodes.is_some() => {
                self.pools[id].pool(self.service.route.kind).pool.open_slots != u64::MAX
            }
            _ => true,
        }
    }
}

impl ClusterBypass {
    fn add_reason(&mut self, reason: DisplacementReason, open_slots: u64) {
        self.reasons.insert(reason);
        if reason == DisplacementReason::SlowStart {
            let share = f64::from(open_slots.count_ones()) / f64::from(SLOTS);
            self.accepted_share = Some(self.accepted_share.map_or(share, |other| other.min(share)));
        }
    }
}
