//! Tracks traffic shifts across snapshots, and reports each change. A traffic shift is a set of clients that
//! do not get their preferred cluster.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::entry::{IdleCluster, TrafficShiftKey, TrafficShiftState};
use super::outages::FailOpenPools;
use super::period::ClockReading;
use super::query_shares::QueryShareEstimator;
use super::sampled_clients::SampledClients;
use crate::authority::impact::displaced::{
    ClientGroup, DisplacedClients, DisplacementReason, find_displacements,
};
use crate::authority::plan::{Plan, RouteRole, RoutingMap};
use crate::authority::snapshot::{ClusterPools, Snapshot, TargetState};
use crate::steering::balance::output::ShedShare;
use crate::steering::choose::{ChoiceReason, PoolAvailability, PoolStatus};
use crate::steering::pool::PoolHealth;
use crate::topology::cluster::{AnswerCounterId, ClusterId, IpFamily};
use crate::topology::member_set::MemberSet;

/// How often shifts caused by load and path quality are scanned. They may change every second, and would
/// crowd outages out of the log.
const RERANK_SCAN_INTERVAL: Duration = Duration::from_secs(60);
/// They are scanned sooner if a cluster starts or stops shedding, or if the fraction that it sheds changes by this much.
const SHEDDING_THRESHOLD: f64 = 0.1;
/// Such a scan waits this many times as long for each entry as one after a failure.
const SHEDDING_PAUSE_FACTOR: u32 = 20;
/// How often changes to dynamic records are scanned. There may be hundreds per second.
const DYNAMIC_SCAN_INTERVAL: Duration = Duration::from_secs(5);
/// The delay before the next scan, per entry written. When hundreds of clusters fail in sequence, each
/// failure moves the clients of all earlier ones.
const PAUSE_PER_ENTRY: Duration = Duration::from_millis(5);
/// A share that follows load, path quality or query counts is logged again once it has changed by this
/// fraction.
const SHARE_CHANGE_THRESHOLD: f64 = 0.1;
/// The same for a share that follows health and overrides, which is logged whenever it really changes.
const ROUNDING_THRESHOLD: f64 = 1e-9;
/// Shifts caused by load or path quality are ignored if they affect a smaller share than this, both of a
/// service's address space and of the queries. A large market can have very few addresses.
const MIN_RERANKED_SHARE: f64 = 0.001;
/// A slow start is logged again once its cluster has regained this many slots. Every step would fill half of the history.
const SLOW_START_STEP_SLOTS: u32 = 8;

#[derive(Debug, Default)]
pub struct TrafficShiftTracker {
    /// The last snapshot, and when it became active.
    last: Option<(Arc<Snapshot>, ClockReading)>,
    /// The audiences of configured services, followed by those of dynamic names.
    audiences: Vec<ClientGroup>,
    /// How many audiences belong to configured services.
    configured_audience_count: usize,
    /// The clusters whose inventory has listed IPv6 addresses since startup.
    ipv6_inventories: BTreeSet<Arc<str>>,
    /// The pools of the last snapshot.
    pools: Vec<PoolSummary>,
    fail_open_pools: FailOpenPools,
    /// When cluster choices last changed, if there has been no scan since.
    changed_ms: Option<u64>,
    /// Whether the order of ranked lists has changed since the last scan.
    is_reranked: bool,
    /// The shedding clusters at the last scan.
    shed_shares: BTreeMap<Arc<str>, ShedShare>,
    /// Whether, at the last scan, the load balancer had yet to return clients to a cluster that sheds none.
    has_returning_clients: bool,
    /// Whether dynamic records have changed since the audiences were built.
    are_names_stale: bool,
    /// When the last scan ran, and the delay after it.
    last_scan: Option<(Instant, Duration)>,
    ongoing: BTreeMap<TrafficShiftKey, OngoingShift>,
    query_shares: QueryShareEstimator,
    /// The client network of each recently sampled query.
    pub recent_networks: Vec<IpAddr>,
}

/// A shift as it was last reported.
#[derive(Debug)]
struct OngoingShift {
    state: TrafficShiftState,
    /// The indexes of the clients' ranked lists.
    lists: Vec<u32>,
    /// For a slow start without a client limit, the number of slots that the cluster had regained.
    regained_slots: Option<u32>,
}

/// Everything about a pool that traffic shifts depend on.
#[derive(Debug, PartialEq)]
struct PoolSummary {
    pool: PoolAvailability,
    is_held_back: bool,
    /// Whether an override keeps healthy nodes out of rotation.
    is_idle: bool,
    /// The addresses that are down, but only while a service recovers from an outage of all its clusters. Its
    /// answers may then contain both healthy and down nodes.
    down_during_recovery: MemberSet,
    health: Option<Arc<PoolHealth>>,
}

impl PoolSummary {
    fn for_cluster<'p>(
        snapshot: &'p Snapshot,
        cluster: &'p ClusterPools,
    ) -> impl Iterator<Item = PoolSummary> {
        let is_overridden = cluster.overrides.iter().any(Option::is_some);
        snapshot.plan.pool_kinds.iter().zip(&cluster.pools).map(move |(kind, live)| PoolSummary {
            pool: live.pool,
            is_held_back: live.failback_pending.is_some(),
            is_idle: is_overridden
                && matches!(live.pool.status, PoolStatus::Drained | PoolStatus::Withdrawn)
                && !cluster.members_where(kind.family, TargetState::is_up).is_empty(),
            down_during_recovery: if snapshot.recovering.is_empty() { MemberSet::EMPTY } else { live.down },
            health: live.health.clone(),
        })
    }
}

/// A traffic shift that started, changed or ended.
#[derive(Debug)]
pub struct TrafficShiftChange {
    pub state: TrafficShiftState,
    /// The affected clients, if the shift has just started or now affects other clients.
    pub clients: Option<ShiftedClients>,
}

#[derive(Debug)]
pub struct ShiftedClients {
    /// The policy map of their services.
    pub map: Arc<RoutingMap>,
    /// The clients' ranked lists: see [`DisplacedClients::lists`].
    pub lists: Vec<(u32, f64)>,
    /// The networks of their sampled queries, each with a weight. `None` if the server has sampled too few.
    pub networks: Option<Vec<(IpAddr, f64)>>,
}

impl TrafficShiftTracker {
    /// `snapshot` became active at `time`. [`TrafficShiftTracker::poll_changes`] then reports the resulting
    /// changes.
    pub fn observe_snapshot(&mut self, snapshot: &Arc<Snapshot>, time: ClockReading) {
        let last = self.last.replace((Arc::clone(snapshot), time)).map(|(last, _)| last);
        let last = last.filter(|last| Arc::ptr_eq(&last.plan, &snapshot.plan));
        if last.is_none() {
            self.rebuild_configured_audiences(&snapshot.plan);
        }
        let clusters = snapshot.pools.iter().chain(snapshot.regional_pools.iter().flatten());
        let pools: Vec<_> = clusters.flat_map(|pools| PoolSummary::for_cluster(snapshot, pools)).collect();
        self.is_reranked |= last
            .as_ref()
            .is_some_and(|last| !Arc::ptr_eq(&last.rank_adjustments, &snapshot.rank_adjustments));
        self.are_names_stale |=
            last.as_ref().is_some_and(|last| !Arc::ptr_eq(&last.dynamic, &snapshot.dynamic));
        let is_unchanged = |last: Arc<Snapshot>| {
            last.recovering == snapshot.recovering && last.is_warming_up == snapshot.is_warming_up
        };
        if last.is_some_and(is_unchanged) && pools == self.pools {
            return;
        }
        self.pools = pools;
        self.changed_ms = Some(time.unix_ms);
        self.rebuild_audiences(snapshot);
    }

    /// `counts` has the totals since startup. Returns the steered queries per second if that rate is due to
    /// be logged.
    ///
    /// The new answers must have been given with the routing that [`TrafficShiftTracker::poll_changes`] last
    /// saw, so call this before that method.
    pub fn record_answer_counts(
        &mut self,
        counts: HashMap<(AnswerCounterId, ChoiceReason), u64>,
        now: Instant,
    ) -> Option<f64> {
        self.query_shares.record_counts(counts, now)
    }

    fn rebuild_configured_audiences(&mut self, plan: &Plan) {
        let previous = std::mem::take(&mut self.ipv6_inventories);
        let mut lost_ipv6 = BTreeSet::new();
        for (cluster, index) in plan.inventory.clusters.iter().zip(0..) {
            let has_ipv6 = cluster.has_family(IpFamily::V6);
            if cluster.discovery.is_some() && (has_ipv6 || previous.contains(&cluster.key)) {
                self.ipv6_inventories.insert(Arc::clone(&cluster.key));
                if !has_ipv6 {
                    lost_ipv6.insert(ClusterId(index));
                }
            }
        }

        self.audiences = ClientGroup::collect_static(plan, RouteRole::Steering);
        self.audiences.extend(ClientGroup::collect_static(plan, RouteRole::AfterCname));
        for audience in &mut self.audiences {
            audience.lost_ipv6.clone_from(&lost_ipv6);
        }
        self.configured_audience_count = self.audiences.len();
    }

    /// Rebuilds the audiences of dynamic names, and finds the pools that are failing open.
    fn rebuild_audiences(&mut self, snapshot: &Snapshot) {
        self.audiences.truncate(self.configured_audience_count);
        self.audiences.extend(ClientGroup::collect_dynamic(&[snapshot]));
        self.are_names_stale = false;
        let fail_open = self.audiences.iter().flat_map(|audience| {
            audience.fail_open_clusters(snapshot).into_iter().map(|cluster| (cluster, audience.route.kind))
        });
        self.fail_open_pools = fail_open.collect();
    }

    pub fn fail_open_pools(&self) -> &FailOpenPools {
        &self.fail_open_pools
    }

    /// Returns when to call [`TrafficShiftTracker::poll_changes`], or `None` if no scan is needed before the
    /// next snapshot.
    pub fn next_scan_at(&self) -> Option<Instant> {
        // Steered queries wait for the first probes, so no client is moved before then.
        let (snapshot, time) = self.last.as_ref().filter(|(snapshot, _)| !snapshot.is_warming_up)?;
        match (self.last_scan, self.changed_ms) {
            (None, _) => Some(time.instant),
            (Some((scanned_at, pause)), Some(_)) => Some(scanned_at + pause),
            (Some((scanned_at, pause)), None) if self.are_names_stale => {
                Some(scanned_at + pause.max(DYNAMIC_SCAN_INTERVAL))
            }
            (Some((scanned_at, pause)), None) if self.has_shedding_changed(snapshot) => {
                Some(scanned_at + RERANK_SCAN_INTERVAL.min(pause * SHEDDING_PAUSE_FACTOR))
            }
            (Some((scanned_at, _)), None) => self.is_reranked.then(|| scanned_at + RERANK_SCAN_INTERVAL),
        }
    }

    fn has_shedding_changed(&self, snapshot: &Snapshot) -> bool {
        let current = &snapshot.rank_adjustments.shed_shares;
        let mut pairs = current.values().zip(self.shed_shares.values());
        self.has_returning_clients && self.is_reranked
            || current.keys().ne(self.shed_shares.keys())
            || pairs.any(|(new, old)| (new.fraction - old.fraction).abs() >= SHEDDING_THRESHOLD)
    }

    /// Returns the shifts that started, changed or ended since the last scan, or nothing if no scan is
    /// [due](TrafficShiftTracker::next_scan_at).
    pub fn poll_changes(&mut self, now: ClockReading) -> Vec<TrafficShiftChange> {
        let last =
            if self.next_scan_at().is_some_and(|due| due <= now.instant) { self.last.as_ref() } else { None };
        let Some(snapshot) = last.map(|(snapshot, _)| Arc::clone(snapshot)) else { return Vec::new() };
        if self.are_names_stale {
            self.rebuild_audiences(&snapshot);
        }

        let has_health_changed = self.changed_ms.is_some();
        let at_ms = self.changed_ms.take().unwrap_or(now.unix_ms);
        let mut ended = std::mem::take(&mut self.ongoing);
        let mut changes = Vec::new();
        let displacements = find_displacements(&snapshot, &self.audiences);
        self.query_shares.set_routing(&snapshot, &self.audiences, &displacements);

        self.has_returning_clients = false;
        let mut samples = HashMap::new();
        for mut displaced in displacements {
            let audience = &self.audiences[displaced.client_group];
            let sample = samples
                .entry(displaced.client_group)
                .or_insert_with(|| SampledClients::new(&snapshot, audience, &self.recent_networks))
                .as_ref();
            let share = displaced.share;
            let weighted_share = sample.and_then(|sample| sample.weighted_share(&displaced)).unwrap_or(share);
            let query_share = match audience.split_by_cname_home(&snapshot, &displaced) {
                Some(homes) => self.query_shares.query_share_after_cname(&snapshot.plan, audience, &homes),
                None => {
                    self.query_shares.query_share(&snapshot.plan, audience, displaced.from, weighted_share)
                }
            };
            let is_balanced =
                matches!(displaced.reason, DisplacementReason::Load | DisplacementReason::Quality);
            if is_balanced && share.max(query_share.unwrap_or(0.0)) < MIN_RERANKED_SHARE {
                continue;
            }

            let home = snapshot.pool(displaced.from, &audience.route);
            let open_slots =
                audience.view(&snapshot).cluster_state(&snapshot.pools, displaced.from).pool.open_slots;
            let home_key = &snapshot.plan.inventory.cluster(displaced.from).key;
            if displaced.reason == DisplacementReason::Load
                && !snapshot.rank_adjustments.shed_shares.contains_key(home_key)
            {
                // The load balancer lags one step behind the slots that a cluster regains.
                if open_slots != u64::MAX {
                    continue;
                }
                displaced.reason = DisplacementReason::SlowStart;
                self.has_returning_clients = true;
            }
            let is_ramping =
                displaced.reason == DisplacementReason::SlowStart && home.limited_since.is_none();
            let regained_slots = is_ramping.then_some(open_slots.count_ones());

            let key = traffic_shift_key(&snapshot, audience, &displaced);
            let lists: Vec<u32> = displaced.lists.iter().map(|(list, _)| *list).collect();

            let previous = ended.remove(&key);
            let has_same_lists = previous.as_ref().is_some_and(|old| old.lists == lists);
            let since_ms = previous.as_ref().map_or(at_ms, |old| old.state.since_ms);
            let is_unchanged = |previous: &OngoingShift| {
                if let (Some(before), Some(after)) = (previous.regained_slots, regained_slots)
                    && has_same_lists
                    && (before + 1..before + SLOW_START_STEP_SLOTS).contains(&after)
                {
                    return true;
                }

                let old = &previous.state;
                let has_same_clients = match has_health_changed && !is_balanced {
                    true => has_same_lists && is_within(old.share, share, ROUNDING_THRESHOLD),
                    false => is_within(old.share, share, SHARE_CHANGE_THRESHOLD),
                };
                has_same_clients
                    && match (old.query_share, query_share) {
                        (Some(old), Some(new)) => is_within(old, new, SHARE_CHANGE_THRESHOLD),
                        (old, new) => old.is_some() == new.is_some(),
                    }
            };
            if let Some(previous) = previous.filter(is_unchanged) {
                self.ongoing.insert(key, previous);
                continue;
            }

            let added_ms = displaced.added_ms;
            let state = TrafficShiftState { key: key.clone(), since_ms, at_ms, share, query_share, added_ms };
            self.ongoing.insert(key, OngoingShift { state: state.clone(), lists, regained_slots });
            let map = Arc::clone(audience.client_map(&snapshot));
            let networks = sample.map(|sample| sample.find_networks(&displaced));
            let clients =
                (!has_same_lists).then_some(ShiftedClients { map, lists: displaced.lists, networks });
            changes.push(TrafficShiftChange { state, clients });
        }

        let ended = ended.into_values();
        let ended =
            ended.map(|shift| TrafficShiftState { at_ms, share: 0.0, query_share: None, ..shift.state });
        changes.extend(ended.map(|state| TrafficShiftChange { state, clients: None }));

        let pause = PAUSE_PER_ENTRY.saturating_mul(u32::try_from(changes.len()).unwrap_or(u32::MAX));
        self.last_scan = Some((now.instant, pause.min(RERANK_SCAN_INTERVAL)));
        self.is_reranked = false;
        self.shed_shares.clone_from(&snapshot.rank_adjustments.shed_shares);
        changes
    }

    pub fn ongoing_shifts(&self) -> impl Iterator<Item = &TrafficShiftState> {
        self.ongoing.values().map(|shift| &shift.state)
    }
}

/// Returns whether the share `new` differs from `old` by at most the fraction `threshold` of `old`.
fn is_within(old: f64, new: f64, threshold: f64) -> bool {
    (new - old).abs() <= old * threshold
}

fn traffic_shift_key(
    snapshot: &Snapshot,
    audience: &ClientGroup,
    displaced: &DisplacedClients,
) -> TrafficShiftKey {
    let name = |id: ClusterId| snapshot.plan.inventory.cluster(id).key.to_string();
    let idle = displaced.idle_cluster.map(|(id, why)| IdleCluster { cluster: name(id), why });
    let (idle, unused) = if displaced.to == Some(displaced.from) { (None, idle) } else { (idle, None) };
    TrafficShiftKey {
        services: audience.services.clone(),
        other_services: audience.unlisted_count,
        rtype: audience.view(snapshot).rtype_name().into(),
        from: name(displaced.from),
        why: displaced.reason,
        scaled_to_zero: displaced.is_scaled_to_zero,
        noncritical: !snapshot.plan.is_critical_route(&audience.route),
        to: displaced.to.map(name),
        gets: displaced.outcome.into(),
        idle,
        unused,
    }
}
