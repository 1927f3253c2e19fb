//! A cluster's traffic in the unit of its link speeds.

use std::collections::HashMap;
use std::fmt;
use std::time::Instant;

use serde::{Deserialize, Serialize};

use super::drain_clients::CheckReadings;
use crate::authority::capacity::capacity_in_rotation;
use crate::authority::snapshot::Snapshot;
use crate::health::quality::ReportedLoad;
use crate::topology::cluster::ClusterId;
use crate::topology::machines::MachineId;
use crate::topology::traffic::Traffic;

/// Displayed like `31 of 50 Gbit/s`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClusterTraffic {
    /// What the nodes send, including those that are draining.
    pub sent_mbit_s: f64,
    /// The speed of the links of the nodes in rotation.
    pub capacity_mbit_s: f64,
}

impl ClusterTraffic {
    /// Returns an entry for each cluster. It is `None` unless the cluster has link speeds, and a check has read the byte counter of
    /// each node in rotation.
    pub fn measure_all(
        snapshot: &Snapshot,
        loads: &[ReportedLoad],
        now: Instant,
    ) -> Vec<Option<ClusterTraffic>> {
        let readings = CheckReadings::new(loads);
        snapshot
            .plan
            .inventory
            .ids()
            .map(|id| ClusterTraffic::measure(snapshot, id, &readings, now))
            .collect()
    }

    fn measure(
        snapshot: &Snapshot,
        id: ClusterId,
        readings: &CheckReadings<'_>,
        now: Instant,
    ) -> Option<ClusterTraffic> {
        let cluster = Some(snapshot.plan.inventory.cluster(id)).filter(|cluster| cluster.has_link_speed)?;
        let pools = &snapshot.pools[id];

        let mut loads = HashMap::new();
        for state in &pools.targets {
            // With `max`, a load is not relative to the link.
            if state.target.spec.check.kind.load_source().is_some_and(|source| source.max.is_none())
                && let Some(reading) = readings.find_current(state, now)
            {
                let node = &cluster.nodes[usize::from(state.target.node)];
                loads.insert(MachineId::new(cluster, node), reading.used * cluster.node_capacity(node)?);
            }
        }

        let mut serving =
            cluster.nodes.iter().enumerate().filter(|(index, _)| pools.is_node_in_rotation(*index));
        if loads.is_empty() || serving.any(|(_, node)| !loads.contains_key(&MachineId::new(cluster, node))) {
            return None;
        }
        Some(ClusterTraffic {
            sent_mbit_s: Traffic::from_load(loads.values().sum(), true).amount.round(),
            capacity_mbit_s: capacity_in_rotation(snapshot, id)?.round(),
        })
    }
}

impl fmt::Display for ClusterTraffic {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sent = Traffic { amount: self.sent_mbit_s, is_speed: true };
        match self.capacity_mbit_s > 0.0 {
            true => formatter.write_str(&sent.format_out_of(self.capacity_mbit_s)),
            false => sent.fmt(formatter),
        }
    }
}
