//! Shares what the fleet-wide overrides cover on this member, whose configuration may differ from their authors'.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::de::DeserializeOwned;

use super::outbound::override_command;
use super::{LocalMember, to_json};
use crate::authority::impact::shared_addresses::NodesByAddress;
use crate::authority::snapshot::Snapshot;
use crate::base::time::CurrentTime;
use crate::fleet::commands::CommandEnvelope;
use crate::fleet::gossip_entry::GossipPriority;
use crate::fleet::members::FleetMember;
use crate::health::overrides::RuntimeOverride;
use crate::topology::cluster::{Inventory, OverrideKind};

/// The gossip key of [`ChangedAddresses`].
const CHANGED_KEY: &str = "coverage";
/// The gossip key of the clocks of the `drain` and `down` overrides that match no node, or whose addresses are in
/// rotation anyway.
const INEFFECTIVE_KEY: &str = "ineffective";

/// The covered addresses that differ from those in the command, by its clock. A member that joins later would otherwise
/// drain whichever node has the old addresses by then.
type ChangedAddresses = BTreeMap<u64, BTreeSet<IpAddr>>;

impl LocalMember {
    pub(super) fn publish_coverage(&mut self, snapshot: &Snapshot, time: CurrentTime) {
        let by_address = LazyCell::new(|| NodesByAddress::new(&snapshot.plan.inventory));
        let clocks = snapshot.overrides.iter().filter_map(|runtime| {
            let clock = runtime.stamp.as_ref()?.clock;
            (runtime.kind.is_withdrawal() && is_ineffective(runtime, snapshot, &by_address)).then_some(clock)
        });
        self.publish_if_changed(
            INEFFECTIVE_KEY,
            &to_json(&Vec::from_iter(clocks)),
            GossipPriority::Expedited,
            time,
        );

        let mut changed = ChangedAddresses::new();
        let mut commands = Vec::new();
        for runtime in snapshot.overrides.iter().chain(&snapshot.scheduled) {
            if let Some(stamp) = &runtime.stamp
                && let Some(signed) = self.commands.command_for(&override_command(runtime, time).subject())
                && signed.envelope.clock == stamp.clock
                && signed.envelope.covered_addresses != runtime.coverage.addresses
                && !self.is_void(signed)
            {
                changed.insert(stamp.clock, runtime.coverage.addresses.clone());
                commands.push(signed.clone());
            }
        }

        // Gossip delivers values in write order, and the addresses must arrive before their commands.
        let value = to_json(&changed);
        if !self.published.is_current(CHANGED_KEY, &value) {
            self.publish_if_changed(CHANGED_KEY, &value, GossipPriority::Normal, time);
            commands.iter().for_each(|signed| self.publish_command(signed, time));
        }
    }

    /// Returns what the override covers now on its author, or else on any peer.
    pub(super) fn latest_addresses(&self, envelope: &CommandEnvelope) -> BTreeSet<IpAddr> {
        let read = |peer| parse_value::<ChangedAddresses>(peer, CHANGED_KEY);
        let changed = match self.peers.get(&envelope.author).and_then(read) {
            Some(mut changed) => changed.remove(&envelope.clock),
            None => self.peers.iter().find_map(|(_, peer)| read(peer)?.remove(&envelope.clock)),
        };
        changed.unwrap_or_else(|| envelope.covered_addresses.clone())
    }

    /// Covers only configured nodes, because the others may leave while they drain.
    pub(super) fn is_ineffective_on(&self, peer: &FleetMember, runtime: &RuntimeOverride) -> bool {
        if runtime.target.is_market() {
            return peer.ignores_market_drains();
        }

        let clocks: Vec<u64> = parse_value(peer, INEFFECTIVE_KEY).unwrap_or_default();
        runtime.stamp.as_ref().is_some_and(|stamp| clocks.contains(&stamp.clock))
            && self.commands.plan.as_ref().is_some_and(|plan| has_configured_node(runtime, &plan.inventory))
    }
}

fn is_ineffective(runtime: &RuntimeOverride, snapshot: &Snapshot, by_address: &NodesByAddress<'_>) -> bool {
    let nodes = by_address.find_nodes(runtime).nodes;
    for (id, indexes) in &nodes {
        let overrides = &snapshot.pools[*id].overrides;
        let is_in_service = |index: &usize| {
            overrides
                .get(*index)
                .and_then(Option::as_ref)
                .is_none_or(|effective| effective.kind == OverrideKind::Up)
        };
        if indexes.iter().any(is_in_service) && !snapshot.plan.max_ttl_for_cluster(*id).is_zero() {
            return true;
        }
    }
    nodes.is_empty()
}

fn has_configured_node(runtime: &RuntimeOverride, inventory: &Inventory) -> bool {
    let mut clusters = inventory.clusters.iter().filter(|cluster| cluster.writer.is_none());
    clusters.any(|cluster| cluster.configured_nodes().any(|node| runtime.matches_node(cluster, node)))
}

fn parse_value<T: DeserializeOwned>(peer: &FleetMember, key: &str) -> Option<T> {
    serde_json::from_str(peer.raw_value(key)?).ok()
}
