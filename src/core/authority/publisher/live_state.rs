//! The state of a running server that its answers depend on, in addition to its configuration.
//!
//! Commands such as `drill --live` need the GeoIP tables, which a server does not keep in memory. They
//! therefore fetch this state and simulate in their own process. It refers to everything by name, so that
//! `diff --live` can apply it to another version of the configuration.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::admission::AdmissionKey;
use super::{Publisher, PublisherEvent};
use crate::authority::plan::Plan;
use crate::base::time::duration_to_millis;
use crate::health::failback::{PoolName, StoredFailback};
use crate::health::overrides::{Coverage, NodeSelector, OverrideChange, RuntimeOverride};
use crate::health::scheduler::IsolationLevel;
use crate::health::state_table::transfer::{LiveTargetHealth, millis_between};
use crate::steering::admission::{PoolAdmission, SlotBounds};
use crate::steering::rerank::OmittedNodes;
use crate::steering::reserve::OpenReserves;
use crate::topology::cluster::{IpFamily, OverrideKind};
use crate::topology::membership::Memberships;

/// The JSON response of `/live-state`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LiveState {
    /// The [digest](Plan::settings_digest) of the running configuration, if the server reports it.
    pub settings: Option<String>,
    /// The health of each node address under each health check.
    pub targets: Vec<LiveTargetHealth>,
    /// The runtime overrides that are in effect. Later ones take precedence.
    pub overrides: Vec<LiveOverride>,
    /// The clusters with manual failback that have failed or were released.
    pub failbacks: Vec<LiveFailback>,
    /// How many clients the clusters with admission control accept.
    pub admissions: Vec<LiveAdmission>,
    /// The full nodes that get no new clients, by cluster.
    pub full_nodes: OmittedNodes,
    pub open_reserves: OpenReserves,
    /// The nodes of every cluster that has an inventory.
    pub inventories: Memberships,
    /// For IPv4 and IPv6, whether the server may have lost its own connectivity.
    pub isolated: [bool; 2],
    /// What else affects the server's answers, but is not part of this state.
    pub omitted: OmittedState,
}

/// An override that an operator set at runtime.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LiveOverride {
    /// The node selector.
    pub target: String,
    /// See [`RuntimeOverride::addresses`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
    /// See [`Coverage::addresses`].
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub covered_addresses: BTreeSet<IpAddr>,
    /// See [`Coverage::names`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current_targets: Option<Vec<String>>,
    /// `drain`, `down` or `up`.
    pub kind: String,
    /// The operator's name.
    pub who: Arc<str>,
    /// The operator's reason.
    pub why: Arc<str>,
    /// The time until the override expires, or `None` if it lasts until it is cleared.
    pub ends_in_ms: Option<u64>,
}

/// The manual failback state of a cluster under one health check and address family.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LiveFailback {
    pub cluster: Arc<str>,
    /// The health check's key.
    pub check: Arc<str>,
    /// `ipv4` or `ipv6`.
    pub family: String,
    /// How long ago the cluster failed, unless an operator has released it since.
    pub failed_ms_ago: Option<u64>,
    /// How long ago an operator last released the cluster, which is when its slow start began.
    pub released_ms_ago: Option<u64>,
}

/// The admission state of a cluster under one health check and address family.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LiveAdmission {
    pub cluster: Arc<str>,
    /// The health check's key.
    pub check: Arc<str>,
    /// `ipv4` or `ipv6`.
    pub family: String,
    /// Whether this is the state for the services that require manual failback.
    pub manual_failback: bool,
    /// The number of slots that the cluster accepts.
    pub slots: u8,
    /// The client limit, in slots.
    pub max_slots: u8,
}

/// The influences on a server's answers that [`LiveState`] does not capture. Predictions must mention them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OmittedState {
    /// Whether nodes report their load to the load balancer.
    pub load_reports: bool,
    /// Whether load or network path quality currently changes the cluster ranking of any client.
    pub reranking: bool,
    /// Whether overrides are scheduled to start later.
    pub scheduled_overrides: bool,
    /// Whether the server is waiting for its first probe results.
    pub warming_up: bool,
    /// Whether the first clusters to recover from a total outage are waiting for the others.
    pub recovering: bool,
    /// Whether the server ignores failed probes because it may be isolated from the network.
    pub frozen_health: bool,
}

impl Publisher {
    pub fn export_live_state(&self, now: Instant) -> LiveState {
        let overrides = self.overrides.active_overrides().map(|entry| LiveOverride {
            target: entry.target.to_string(),
            addresses: entry.addresses.clone(),
            covered_addresses: entry.coverage.addresses.clone(),
            current_targets: entry.coverage.format_names(),
            kind: entry.kind.keyword().into(),
            who: Arc::clone(&entry.operator),
            why: Arc::clone(&entry.reason),
            ends_in_ms: entry.until.map(|until| millis_between(now, until)),
        });

        let failbacks = self.failbacks.to_stored(now).into_iter().map(|stored| LiveFailback {
            cluster: stored.pool.cluster,
            check: stored.pool.check,
            family: stored.pool.family.label().into(),
            failed_ms_ago: stored.failed_ago.map(duration_to_millis),
            released_ms_ago: stored.cleared_ago.map(duration_to_millis),
        });

        let admissions = self.admissions.iter().flat_map(|(cluster, pools)| {
            pools.iter().map(|(key, admission)| {
                let SlotBounds { min, max, .. } = admission.bounds();
                LiveAdmission {
                    cluster: Arc::clone(cluster),
                    check: Arc::clone(&key.check),
                    family: key.family.label().into(),
                    manual_failback: key.is_manual,
                    slots: min,
                    max_slots: max,
                }
            })
        });

        // A cluster whose inventory has not responded yet needs an empty entry, or it would get placeholders.
        let mut inventories = self.memberships().clone();
        for cluster in self.plan.inventory.clusters.iter().filter(|cluster| cluster.discovery.is_some()) {
            inventories.entry(cluster.key.to_string()).or_default();
        }

        LiveState {
            settings: Some(self.plan.settings_digest()),
            targets: self.health.export_health(&self.plan.settings.vantages, now),
            overrides: overrides.collect(),
            failbacks: failbacks.collect(),
            admissions: admissions.collect(),
            full_nodes: self.reranking.omitted_nodes.clone(),
            open_reserves: self.reranking.open_reserves.clone(),
            inventories,
            isolated: self.isolated_families(),
            omitted: OmittedState {
                load_reports: self.reranking.cluster_balances.iter().any(|cluster| cluster.is_load_known),
                reranking: self.reranking.groups.iter().any(|group| group.lists.iter().any(Option::is_some)),
                scheduled_overrides: self.overrides.scheduled_overrides().next().is_some(),
                warming_up: self.warmup_deadline.is_some(),
                recovering: !self.recovery_deadlines.is_empty(),
                frozen_health: self.isolation.since.is_some(),
            },
        }
    }

    /// Creates a publisher for simulations. `plan` must already have the server's inventory nodes.
    ///
    /// Addresses that the server does not probe are assumed to be up. Also returns the names of their
    /// clusters.
    pub fn from_live_state(
        plan: Arc<Plan>,
        state: &LiveState,
        now: Instant,
    ) -> (Publisher, BTreeSet<Arc<str>>) {
        let mut publisher = Publisher::new_simulated(plan, |_| false, now);
        let unmatched =
            publisher.health.import_health(&state.targets, &publisher.plan.settings.vantages, now);
        publisher.has_imported_health = true;
        let reranking = Arc::make_mut(&mut publisher.reranking);
        reranking.omitted_nodes = state.full_nodes.clone();
        reranking.open_reserves = state.open_reserves.clone();
        publisher.warmup_deadline = None;
        publisher.isolation.levels = state
            .isolated
            .map(|is_isolated| if is_isolated { IsolationLevel::Confirmed } else { IsolationLevel::None });
        for entry in state.overrides.iter().filter_map(|entry| entry.to_runtime(now)) {
            // What earlier reloads made of an override cannot be derived from its addresses.
            if entry.matches_its_machines(&publisher.plan.inventory) {
                publisher
                    .overrides
                    .apply_change(OverrideChange::Set(entry), &mut publisher.changes.overrides);
            } else {
                publisher.handle_event(PublisherEvent::Override(OverrideChange::Set(entry)), now);
            }
        }
        publisher
            .restore_failbacks(state.failbacks.iter().filter_map(LiveFailback::to_stored).collect(), now);
        for live in &state.admissions {
            let Some(family) = IpFamily::from_label(&live.family) else { continue };
            let key =
                AdmissionKey { check: Arc::clone(&live.check), family, is_manual: live.manual_failback };
            let pools = publisher.admissions.entry(Arc::clone(&live.cluster)).or_default();
            pools.insert(key, PoolAdmission::from_slots(live.slots, live.max_slots, now));
        }
        (publisher, unmatched)
    }

    /// Reloads a publisher that [`Publisher::from_live_state`] has made from `state`. `plan` and the result are
    /// as they are there.
    pub fn simulate_reload(
        &mut self,
        plan: Arc<Plan>,
        state: &LiveState,
        now: Instant,
    ) -> BTreeSet<Arc<str>> {
        let all_up = Publisher::new_simulated(Arc::clone(&plan), |_| false, now).health;
        self.activate_plan(plan, all_up, now);
        self.health.import_health(&state.targets, &self.plan.settings.vantages, now)
    }
}

impl LiveState {
    pub fn market_drains(&self) -> Vec<NodeSelector> {
        let targets = self.overrides.iter().filter_map(|entry| NodeSelector::parse(&entry.target).ok());
        targets.filter(NodeSelector::is_market).collect()
    }
}

impl LiveOverride {
    /// The override takes effect at `now`. Returns `None` if its selector or kind is invalid.
    fn to_runtime(&self, now: Instant) -> Option<RuntimeOverride> {
        Some(RuntimeOverride {
            target: NodeSelector::parse(&self.target).ok()?,
            addresses: self.addresses.clone(),
            coverage: Coverage::parse(self.covered_addresses.clone(), self.current_targets.as_deref()),
            kind: OverrideKind::parse(&self.kind)?,
            reason: Arc::clone(&self.why),
            operator: Arc::clone(&self.who),
            since: now,
            scheduled_start: None,
            until: self.ends_in_ms.map(|ms| now + Duration::from_millis(ms)),
            stamp: None,
        })
    }
}

impl LiveFailback {
    /// Returns `None` if the address family is invalid.
    fn to_stored(&self) -> Option<StoredFailback> {
        Some(StoredFailback {
            pool: PoolName::from_stored(&self.cluster, &self.check, IpFamily::from_label(&self.family)?),
            round: 0,
            failed_ago: self.failed_ms_ago.map(Duration::from_millis),
            cleared_ago: self.released_ms_ago.map(Duration::from_millis),
        })
    }
}
