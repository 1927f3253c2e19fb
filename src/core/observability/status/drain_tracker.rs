//! Determines when the nodes of each `drain` and `down` override can be stopped.
//!
//! The cache time counts from the last moment at which any nameserver may have returned the nodes. That can
//! be later than the override's start, and a snapshot does not show it, so the tracker remembers it.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::DrainProgress;
use crate::authority::impact::last_resort::find_last_resort_clusters;
use crate::authority::impact::shared_addresses::NodesByAddress;
use crate::authority::snapshot::earlier_answers::CacheTimes;
use crate::authority::snapshot::{ClusterPools, Snapshot, TargetState};
use crate::base::time::format_rfc3339;
use crate::health::overrides::RuntimeOverride;
use crate::health::verdict::Verdict;
use crate::steering::choose::PoolStatus;
use crate::topology::cluster::{Cluster, ClusterId, OverrideKind};
use crate::topology::machines::MachineId;

/// The longest time that a client count takes from its probe into a snapshot.
const COUNT_PUBLISH_DELAY: Duration = Duration::from_secs(1);
/// How long a node without a client count must be down before its clients are assumed to be gone. A busy node
/// can fail its health check for a few seconds and keep all of them.
const DOWN_GRACE_PERIOD: Duration = Duration::from_secs(30);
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
    /// Has only the machines for which a check has read a count.
    clients: HashMap<MachineId, u32>,
    uncounted: Vec<String>,
    /// The maximum age of the counts in `clients`.
    max_count_age: Duration,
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
        let by_address = OnceCell::new();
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
                cache_times: CacheTimes::default(),
                has_only_dynamic_nodes: !runtime.addresses.is_empty(),
            });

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

            let mut drained = DrainedNodes::default();
            for (id, nodes) in by_address.get_or_init(|| NodesByAddress::new(inventory)).find_nodes(runtime) {
                drained.add_cluster(inputs, runtime, id, &nodes, &last_resorts);
            }
            if is_active {
                history.cache_times = history.cache_times.max(drained.cache_times);
            } else {
                history.cache_times = drained.cache_times;
                drained.in_rotation.clear();
            }

            let pending_servers = (inputs.pending_servers)(runtime);
            let is_served = !drained.in_rotation.is_empty() || !pending_servers.is_empty();
            if std::mem::replace(&mut history.was_served, is_served) || is_served {
                history.served_until = now;
            }
            all_progress.push(Some(build_progress(inputs, runtime, &history, drained, pending_servers)));
            self.histories.insert(key, history);
        }
        all_progress
    }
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

    // Clients can connect until caches expire, so only a count that was read after that proves anything.
    let clients = drained.clients.values().map(|count| u64::from(*count)).reduce(|sum, count| sum + count);
    let is_idle = clients.unwrap_or(0) == 0 && drained.uncounted.is_empty() && !history.was_served;
    let is_idle_after = |expiry: Instant| is_idle && now >= expiry + drained.max_count_age;
    let browser_expiry = (!browser_cache_time.is_zero()).then(|| removed_at + browser_cache_time);
    let safe_except_for_browsers = is_idle_after(expiry);
    let safe_to_stop = safe_except_for_browsers && browser_expiry.is_none_or(is_idle_after);
    DrainProgress {
        cache_time_s: ceil_secs(max_ttl.max(steering_time)),
        content_steering: steering_time > max_ttl,
        caches_expire: format_rfc3339(Duration::from_secs(ceil_secs(unix_expiry))),
        caches_expire_in_s: ceil_secs(remaining),
        in_rotation: drained.in_rotation,
        unpaired: drained.unpaired,
        pending_servers,
        clients,
        uncounted: drained.uncounted,
        browser_caches_expire_in_s: browser_expiry
            .map_or(0, |end| ceil_secs(end.saturating_duration_since(now))),
        safe_except_for_browsers,
        safe_to_stop,
    }
}

impl DrainedNodes {
    /// Adds the nodes of cluster `id` with these indexes. `last_resorts` caches the result of
    /// [`find_last_resort_clusters`].
    fn add_cluster(
        &mut self,
        DrainInputs { snapshot, steering, now, .. }: DrainInputs<'_>,
        runtime: &RuntimeOverride,
        id: ClusterId,
        nodes: &BTreeSet<usize>,
        last_resorts: &OnceCell<BTreeSet<ClusterId>>,
    ) {
        let plan = &*snapshot.plan;
        let pools = &*snapshot.pools[id];
        let cluster = plan.inventory.cluster(id);
        for &index in nodes {
            let node = &cluster.nodes[index];
            self.addresses.extend(node.addresses.iter().map(|address| address.ip));
            self.add_clients(cluster, pools, index, now);
        }

        let cache_times = plan.cache_times_for_cluster(id);
        if cache_times.resolvers.is_zero() {
            // No service uses the cluster.
            return;
        }
        self.cache_times = self.cache_times.max(cache_times);

        for &index in nodes {
            let effective = pools.overrides.get(index).and_then(Option::as_ref);
            let is_in_rotation = match effective.map(|effective| effective.kind) {
                Some(OverrideKind::Down) => false,
                Some(OverrideKind::Drain) => {
                    last_resorts.get_or_init(|| find_last_resort_clusters(snapshot)).contains(&id)
                }
                Some(OverrideKind::Up) | None => true,
            };
            if is_in_rotation {
                self.in_rotation.push(format!("{}/{}", cluster.key, cluster.nodes[index].key));
            }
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

    /// All addresses, checks and roles of a machine may count the same clients, so the highest count applies.
    fn add_clients(&mut self, cluster: &Cluster, pools: &ClusterPools, index: usize, now: Instant) {
        let node = &cluster.nodes[index];
        let mut by_check: BTreeMap<&str, Vec<&TargetState>> = BTreeMap::new();
        for state in &pools.targets {
            let check = &state.target.spec.check;
            if usize::from(state.target.node) == index && check.kind.counts_clients() {
                by_check.entry(&*check.key).or_default().push(state);
            }
        }
        let mut node_clients: Option<u32> = None;
        let mut is_uncounted = false;
        for states in by_check.values() {
            let clients = states.iter().filter_map(|state| state.health.self_report.clients).max();
            node_clients = node_clients.max(clients);
            if clients.is_some() {
                let check = &states[0].target.spec.check;
                self.max_count_age =
                    self.max_count_age.max(check.interval + check.timeout + COUNT_PUBLISH_DELAY);
            } else {
                // A node that is down may never report a count again.
                is_uncounted |= states.iter().any(|state| {
                    state.effective_verdict != Verdict::Down
                        || now < state.health.status.since + DOWN_GRACE_PERIOD
                });
            }
        }
        if let Some(node_clients) = node_clients {
            let highest = self.clients.entry(MachineId::new(cluster, node)).or_default();
            *highest = node_clients.max(*highest);
        }
        if is_uncounted {
            self.uncounted.push(format!("{}/{}", cluster.key, node.key));
        }
    }
}

/// Returns when the most recent runtime drain of a cluster's nodes started.
fn latest_drain_start(pools: &ClusterPools) -> Option<Instant> {
    let drains = pools.overrides.iter().flatten().filter(|effective| effective.kind == OverrideKind::Drain);
    drains.filter_map(|effective| effective.runtime.as_ref()).map(|runtime| runtime.start_time()).max()
}

fn ceil_secs(duration: Duration) -> u64 {
    duration.as_secs() + u64::from(duration.subsec_nanos() > 0)
}
