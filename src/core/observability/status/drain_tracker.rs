//! Determines when the nodes of each `drain` and `down` override can be stopped.
//!
//! The cache time counts from the last moment at which any nameserver may have returned the nodes. That can
//! be later than the override's start, and a snapshot does not show it, so the tracker remembers it.

use std::cell::{LazyCell, OnceCell};
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::DrainProgress;
use super::drain_clients::{CheckReadings, NodeIndex, RemainingClients};
use crate::authority::impact::last_resort::find_last_resort_clusters;
use crate::authority::impact::shared_addresses::{AffectedNodes, NodesByAddress};
use crate::authority::snapshot::earlier_answers::CacheTimes;
use crate::authority::snapshot::{ClusterPools, Snapshot};
use crate::base::time::format_rfc3339;
use crate::health::overrides::{NodeSelector, RuntimeOverride};
use crate::health::quality::ReportedLoad;
use crate::steering::choose::PoolStatus;
use crate::topology::cluster::{Cluster, ClusterId, OverrideKind};

/// Unbound counts in whole seconds, so it can return an answer for almost a second more than its TTL.
const RESOLVER_ROUNDING: Duration = Duration::from_secs(1);
/// The tolerance for rounding a Unix time up, because the two clocks are not read at the same instant.
const CLOCK_READ_SKEW: Duration = Duration::from_millis(10);

/// The `[https]` settings that determine how long players with Content Steering stay on drained nodes.
#[derive(Clone, Copy, Debug)]
pub struct SteeringDrainTiming {
    /// The time over which players are moved.
    pub drain_time: Duration,
    /// The maximum TTL of a steering manifest.
    pub manifest_ttl: Duration,
    /// Whether players are moved off single nodes, and not only off entire clusters.
    pub has_node_pathways: bool,
}

#[derive(Clone, Copy)]
pub struct DrainInputs<'i> {
    pub snapshot: &'i Snapshot,
    /// `None` if the server does not serve Content Steering.
    pub steering: Option<SteeringDrainTiming>,
    /// Returns the other nameservers of the fleet that have not confirmed an override.
    pub pending_servers: &'i dyn Fn(&RuntimeOverride) -> Vec<Arc<str>>,
    /// The nameservers that are presumed dead. They are not waited for if readings would show any clients that they send.
    pub lost_servers: &'i [Arc<str>],
    pub loads: &'i [ReportedLoad],
    /// The addresses of the nodes for which an eviction hook is still to run.
    pub pending_evictions: &'i BTreeSet<IpAddr>,
    pub now: Instant,
    /// The Unix time at `now`.
    pub unix_now: Duration,
}

/// Follows the progress of `drain` and `down` overrides. It keeps one entry for each current override.
#[derive(Debug)]
pub struct DrainTracker {
    /// When the server started. Older overrides were restored from disk.
    started: Instant,
    histories: HashMap<DrainKey, DrainHistory>,
}

/// Identifies an override. One that replaces it has another key.
#[derive(Debug, PartialEq, Eq, Hash)]
struct DrainKey {
    target: String,
    since: Instant,
    is_fleet_wide: bool,
}

/// What earlier updates found out about an override.
#[derive(Debug)]
struct DrainHistory {
    /// Whether any nameserver may have returned the nodes at the previous update.
    was_served: bool,
    /// The time after which no nameserver has returned the nodes.
    served_until: Instant,
    /// Whether the machines served other roles at the previous update.
    had_other_roles: bool,
    /// The longest times since the override started. A reload does not shorten the TTL of cached answers.
    cache_times: CacheTimes,
    /// Whether the override last selected only nodes that may leave while they drain: those of dynamic zones,
    /// or one machine of an inventory.
    has_only_dynamic_nodes: bool,
}

/// The current state of an override's nodes.
#[derive(Default)]
struct DrainedNodes {
    /// The longest times of the nodes' services.
    cache_times: CacheTimes,
    addresses: Vec<IpAddr>,
    /// When Content Steering starts to move players off the nodes, and how long that takes.
    steering: Option<(Instant, Duration)>,
    in_rotation: Vec<String>,
    unpaired: Vec<String>,
    /// The machines' nodes in roles that are not drained.
    other_roles: Vec<String>,
    clients: RemainingClients,
    pending_evictions: Vec<String>,
}

impl DrainTracker {
    pub fn new(started: Instant) -> DrainTracker {
        DrainTracker { started, histories: HashMap::new() }
    }

    /// Returns the progress of the active overrides, then the scheduled ones. An entry is `None` for an `up`
    /// override, and for one whose nodes are no longer configured. Call this regularly, because it notices
    /// only what is true at the time of a call.
    pub fn update(&mut self, inputs: DrainInputs<'_>) -> Vec<Option<DrainProgress>> {
        let DrainInputs { snapshot, now, .. } = inputs;
        let mut previous = std::mem::take(&mut self.histories);
        let last_resorts = OnceCell::new();
        let by_address = LazyCell::new(|| NodesByAddress::new(&snapshot.plan.inventory));
        let readings = LazyCell::new(|| CheckReadings::new(inputs.loads));
        let active = snapshot.overrides.iter().map(|runtime| (runtime, true));
        let scheduled = snapshot.scheduled.iter().map(|runtime| (runtime, false));

        let mut all_progress = Vec::new();
        for (runtime, is_active) in active.chain(scheduled) {
            if runtime.kind == OverrideKind::Up {
                all_progress.push(None);
                continue;
            }
            let key = DrainKey {
                target: runtime.target.to_string(),
                since: runtime.since,
                is_fleet_wide: runtime.stamp.is_some(),
            };
            let mut history = previous.remove(&key).unwrap_or(DrainHistory {
                // A new override took effect at some point between its creation and now. In a fleet, even an
                // old one may have just arrived.
                was_served: runtime.since >= self.started || key.is_fleet_wide,
                // The previous run may have returned the nodes until it stopped.
                served_until: runtime.since.max(self.started),
                had_other_roles: false,
                cache_times: CacheTimes::default(),
                has_only_dynamic_nodes: !runtime.addresses.is_empty(),
            });

            if let NodeSelector::Market { clusters, .. } = &runtime.target {
                let whole = RuntimeOverride { target: (**clusters).clone(), ..(**runtime).clone() };
                let nodes = DrainedNodes::new(
                    inputs,
                    &whole,
                    by_address.find_nodes(&whole),
                    &readings,
                    &last_resorts,
                );
                all_progress.push(Some(track_market(inputs, runtime, nodes.cache_times, &mut history)));
                self.histories.insert(key, history);
                continue;
            }

            let inventory = &snapshot.plan.inventory;
            let ids: Vec<ClusterId> =
                inventory.ids().filter(|id| runtime.matches_cluster(inventory.cluster(*id))).collect();
            if !ids.is_empty() {
                history.has_only_dynamic_nodes = !runtime.addresses.is_empty()
                    || ids.iter().all(|id| inventory.cluster(*id).writer.is_some());
            } else if !history.has_only_dynamic_nodes {
                // The nodes may be back in rotation under other names.
                all_progress.push(None);
                continue;
            }

            let affected = by_address.find_nodes(runtime);
            let mut drained = DrainedNodes::new(inputs, runtime, affected, &readings, &last_resorts);
            if is_active {
                history.cache_times = history.cache_times.max(drained.cache_times);
            } else {
                history.cache_times = drained.cache_times;
                drained.in_rotation.clear();
            }

            let mut pending_servers = (inputs.pending_servers)(runtime);
            if drained.clients.unmeasured.is_empty() {
                pending_servers.retain(|name| !inputs.lost_servers.contains(name));
            }
            let is_served = !drained.in_rotation.is_empty() || !pending_servers.is_empty();
            let has_other_roles = !drained.other_roles.is_empty();
            let has_lost_last_role =
                std::mem::replace(&mut history.had_other_roles, has_other_roles) && !has_other_roles;
            if std::mem::replace(&mut history.was_served, is_served) || is_served || has_lost_last_role {
                history.served_until = now;
            }
            all_progress.push(Some(build_progress(inputs, runtime, &history, drained, pending_servers)));
            self.histories.insert(key, history);
        }
        all_progress
    }
}

/// A drain for some clients waits only for caches, and its nodes are never safe to stop.
fn track_market(
    inputs: DrainInputs<'_>,
    runtime: &RuntimeOverride,
    cache_times: CacheTimes,
    history: &mut DrainHistory,
) -> DrainProgress {
    let mut pending_servers = (inputs.pending_servers)(runtime);
    if runtime.start_time() <= inputs.now && !inputs.snapshot.plan.market_drains.contains(&runtime.target) {
        pending_servers.push("this nameserver".into());
    }

    let is_served = !pending_servers.is_empty();
    if std::mem::replace(&mut history.was_served, is_served) || is_served {
        history.served_until = inputs.now;
    }
    history.cache_times = history.cache_times.max(cache_times);

    let progress = build_progress(inputs, runtime, history, DrainedNodes::default(), pending_servers);
    DrainProgress { safe_to_stop: false, safe_except_for_browsers: false, ..progress }
}

/// `history` must be up to date.
fn build_progress(
    DrainInputs { snapshot, now, unix_now, .. }: DrainInputs<'_>,
    runtime: &RuntimeOverride,
    history: &DrainHistory,
    drained: DrainedNodes,
    pending_servers: Vec<Arc<str>>,
) -> DrainProgress {
    let removed_at = history.served_until.max(runtime.start_time());
    let earlier =
        drained.addresses.iter().map(|address| snapshot.earlier_answers.cache_times(*address, removed_at));
    let CacheTimes { resolvers: max_ttl, browsers: browser_cache_time } =
        earlier.fold(history.cache_times, CacheTimes::max);
    let resolver_time = if max_ttl.is_zero() { max_ttl } else { max_ttl + RESOLVER_ROUNDING };

    let steering_time = drained.steering.map_or(Duration::ZERO, |(_, length)| length);
    let steering_end = drained.steering.map_or(removed_at, |(start, length)| start + length);
    let expiry = steering_end.max(removed_at + resolver_time);
    let remaining = expiry.saturating_duration_since(now);
    let unix_expiry =
        (unix_now + remaining).saturating_sub(now.saturating_duration_since(expiry) + CLOCK_READ_SKEW);

    let is_idle_after = |expiry: Instant| {
        !history.was_served
            && now >= expiry
            && drained.clients.have_left_after(expiry)
            && drained.pending_evictions.is_empty()
    };
    let browser_expiry = (!browser_cache_time.is_zero()).then(|| removed_at + browser_cache_time);
    let complete_except_for_browsers = is_idle_after(expiry);
    let complete = complete_except_for_browsers && browser_expiry.is_none_or(is_idle_after);
    DrainProgress {
        cache_time_s: ceil_secs(max_ttl.max(steering_time)),
        content_steering: steering_time > max_ttl,
        caches_expire: format_rfc3339(Duration::from_secs(ceil_secs(unix_expiry))),
        caches_expire_in_s: ceil_secs(remaining),
        in_rotation: drained.in_rotation,
        unpaired: drained.unpaired,
        pending_servers,
        clients: drained.clients.count(),
        traffic_percent: drained.clients.traffic_percent,
        uncounted: drained.clients.uncounted,
        unmeasured: drained.clients.unmeasured,
        pending_evictions: drained.pending_evictions,
        browser_caches_expire_in_s: browser_expiry
            .map_or(0, |end| ceil_secs(end.saturating_duration_since(now))),
        complete_except_for_browsers,
        complete,
        safe_except_for_browsers: complete_except_for_browsers && drained.other_roles.is_empty(),
        safe_to_stop: complete && drained.other_roles.is_empty(),
        other_roles: drained.other_roles,
    }
}

impl DrainedNodes {
    /// `last_resorts` caches the result of [`find_last_resort_clusters`].
    fn new(
        inputs: DrainInputs<'_>,
        runtime: &RuntimeOverride,
        AffectedNodes { mut nodes, other_roles }: AffectedNodes,
        readings: &CheckReadings<'_>,
        last_resorts: &OnceCell<BTreeSet<ClusterId>>,
    ) -> DrainedNodes {
        let snapshot = inputs.snapshot;
        let inventory = &snapshot.plan.inventory;
        let mut drained = DrainedNodes::default();

        // A role that another override has drained must be waited for too.
        let mut serving_by_address: HashMap<IpAddr, Vec<NodeIndex>> = HashMap::new();
        let mut is_cluster_used = HashMap::new();
        for (id, index) in other_roles {
            let cluster = inventory.cluster(id);
            let is_used = *is_cluster_used
                .entry(id)
                .or_insert_with(|| !snapshot.plan.max_ttl_for_cluster(id).is_zero());
            if is_used
                && (is_in_rotation(snapshot, (id, index), last_resorts)
                    || may_be_served_by_peers(inputs, (id, index)))
            {
                drained.other_roles.push(format!("{}/{}", cluster.key, cluster.nodes[index].key));
                for address in &cluster.nodes[index].addresses {
                    serving_by_address.entry(address.ip).or_default().push((id, index));
                }
            } else {
                nodes.entry(id).or_default().insert(index);
            }
        }

        for (&id, indexes) in &nodes {
            drained.add_cluster(inputs, runtime, id, indexes, last_resorts);
        }

        for (id, index) in nodes.iter().flat_map(|(id, indexes)| indexes.iter().map(|index| (*id, *index))) {
            let cluster = inventory.cluster(id);
            let node = &cluster.nodes[index];
            let serving = node.addresses.iter().find_map(|address| serving_by_address.get(&address.ip));
            let is_empty = drained.clients.add_node(
                snapshot,
                readings,
                (id, index),
                serving.map_or(&[], Vec::as_slice),
                inputs.now,
            );
            if !is_empty
                && node.addresses.iter().any(|address| inputs.pending_evictions.contains(&address.ip))
            {
                drained.pending_evictions.push(format!("{}/{}", cluster.key, node.key));
            }
        }
        drained
    }

    /// Adds the nodes of cluster `id` with these indexes.
    fn add_cluster(
        &mut self,
        DrainInputs { snapshot, steering, .. }: DrainInputs<'_>,
        runtime: &RuntimeOverride,
        id: ClusterId,
        nodes: &BTreeSet<usize>,
        last_resorts: &OnceCell<BTreeSet<ClusterId>>,
    ) {
        let plan = &*snapshot.plan;
        let pools = &*snapshot.pools[id];
        let cluster = plan.inventory.cluster(id);
        let addresses = nodes.iter().flat_map(|index| &cluster.nodes[*index].addresses);
        self.addresses.extend(addresses.map(|address| address.ip));

        let cache_times = plan.cache_times_for_cluster(id);
        if cache_times.resolvers.is_zero() {
            // No service uses the cluster.
            return;
        }
        self.cache_times = self.cache_times.max(cache_times);

        for &index in nodes.iter().filter(|index| is_in_rotation(snapshot, (id, **index), last_resorts)) {
            self.in_rotation.push(format!("{}/{}", cluster.key, cluster.nodes[index].key));
        }
        self.add_unpaired_nodes(runtime, cluster, pools);

        let is_cluster_drained = nodes.len() == cluster.nodes.len()
            || pools.pools.iter().any(|pool| pool.pool.status == PoolStatus::Drained);
        // Players leave nodes that are forced down with their next manifest, which is within the DNS TTL.
        if let Some(timing) = steering
            && runtime.kind == OverrideKind::Drain
            && (is_cluster_drained || timing.has_node_pathways)
            && plan.has_pathway_to_cluster(id)
        {
            // Players start to leave a cluster when its last node is drained.
            let last_start = if is_cluster_drained { latest_drain_start(pools) } else { None };
            let start = last_start.into_iter().fold(runtime.start_time(), Instant::max);
            let length = timing.drain_time + timing.manifest_ttl.min(cache_times.resolvers);
            let (other_start, other_length) = self.steering.unwrap_or((start, length));
            self.steering = Some((start.max(other_start), length.max(other_length)));
        }
    }

    /// Accounts for the other addresses of the [unpaired](Cluster::unpaired_family) nodes that `runtime` selects.
    /// Any served node of the other family may be such an address, until operators have taken as many nodes of
    /// that family out of rotation.
    fn add_unpaired_nodes(&mut self, runtime: &RuntimeOverride, cluster: &Cluster, pools: &ClusterPools) {
        let (mut selected, mut served): ([Vec<String>; 2], [Vec<String>; 2]) = Default::default();
        let mut withdrawn_counts = [0; 2];
        for (index, (node, effective)) in cluster.nodes.iter().zip(&pools.overrides).enumerate() {
            let Some(family) = cluster.unpaired_family(node).map(|family| family as usize) else { continue };
            let name = format!("{}/{}", cluster.key, node.key);
            let is_withdrawn = effective
                .as_ref()
                .is_some_and(|effective| effective.runtime.is_some() && effective.kind.is_withdrawal());
            withdrawn_counts[family] += usize::from(is_withdrawn);
            if runtime.matches_node(cluster, node) {
                selected[family].push(name);
            } else if pools.pools.iter().any(|pool| pool.slots.get(index).is_some_and(|slots| *slots > 0)) {
                served[family].push(name);
            }
        }
        for (family, other) in [(0, 1), (1, 0)] {
            if !selected[family].is_empty() && !served[other].is_empty() {
                self.unpaired.append(&mut selected[family]);
                if withdrawn_counts[other] < withdrawn_counts[family] {
                    self.in_rotation.append(&mut served[other]);
                }
            }
        }
    }
}

/// A node without an override counts even if it is down, because it can return at any time.
fn is_in_rotation(
    snapshot: &Snapshot,
    (id, index): NodeIndex,
    last_resorts: &OnceCell<BTreeSet<ClusterId>>,
) -> bool {
    let effective = snapshot.pools[id].overrides.get(index).and_then(Option::as_ref);
    match effective.map(|effective| effective.kind) {
        Some(OverrideKind::Down) => false,
        Some(OverrideKind::Drain) => {
            last_resorts.get_or_init(|| find_last_resort_clusters(snapshot)).contains(&id)
        }
        Some(OverrideKind::Up) | None => true,
    }
}

/// Returns whether other nameservers of the fleet may lack the node's override.
fn may_be_served_by_peers(
    DrainInputs { snapshot, pending_servers, .. }: DrainInputs<'_>,
    (id, index): NodeIndex,
) -> bool {
    let effective = snapshot.pools[id].overrides.get(index).and_then(Option::as_ref);
    let is_in_fleet = !snapshot.quorum.name.is_empty();
    effective
        .and_then(|effective| effective.runtime.as_ref())
        .is_some_and(|runtime| is_in_fleet && runtime.stamp.is_none() || !pending_servers(runtime).is_empty())
}

/// Returns when the most recent runtime drain of a cluster's nodes started.
fn latest_drain_start(pools: &ClusterPools) -> Option<Instant> {
    let drains = pools.overrides.iter().flatten().filter(|effective| effective.kind == OverrideKind::Drain);
    drains.filter_map(|effective| effective.runtime.as_ref()).map(|runtime| runtime.start_time()).max()
}

fn ceil_secs(duration: Duration) -> u64 {
    duration.as_secs() + u64::from(duration.subsec_nanos() > 0)
}
