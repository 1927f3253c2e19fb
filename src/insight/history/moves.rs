//! Follows from Snapshot to Snapshot which clients are away from the cluster that they prefer, and tells each change of a move.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::entry::{IdleCluster, MoveKey, MoveState};
use super::outages::AnsweredDead;
use super::period::BothClocks;
use crate::places::cluster::ClusterId;
use crate::serving::impact::displaced::{
    ClientGroup, DisplacedClients, DisplacementReason, find_displacements,
};
use crate::serving::plan::{Plan, RoutingMap};
use crate::serving::snapshot::{ClusterPools, Snapshot, TargetState};
use crate::steering::choose::{PoolAvailability, PoolStatus};
use crate::steering::pool::PoolHealth;

/// How often moves for load and quality are looked at. They may change each second, and would crowd outages out of the log.
const BENDS_EVERY: Duration = Duration::from_secs(60);
/// How often changes of dynamic records are looked at, since there may be hundreds a second.
const RECORDS_EVERY: Duration = Duration::from_secs(5);
/// The pause after each entry before moves are looked at again. While hundreds of clusters fall one after another, each fall moves the
/// clients of all earlier ones.
const PAUSE_EACH: Duration = Duration::from_millis(5);
/// A move's share is written again once it has changed by this part of itself.
const STEP: f64 = 0.1;
/// Moves for load and quality of a smaller share of a service's clients are left out.
const BENT_LEAST: f64 = 0.001;

/// The moves of all clients.
#[derive(Debug, Default)]
pub struct OpenMoves {
    /// The last Snapshot, and when it came in force.
    last: Option<(Arc<Snapshot>, BothClocks)>,
    /// The audiences of services from the files, followed by those of dynamic names.
    audiences: Vec<ClientGroup>,
    /// How many audiences are from the files.
    file_audiences: usize,
    /// The pools of the last Snapshot.
    pools: Vec<PoolSummary>,
    answered_dead: AnsweredDead,
    /// When choices last changed, if moves were not looked at since.
    changed_ms: Option<u64>,
    /// Whether the order of ranked lists has changed since moves were looked at.
    is_bent: bool,
    /// Whether dynamic records have changed since the audiences were made.
    are_names_stale: bool,
    /// When moves were last looked at, and the pause after that.
    looked: Option<(Instant, Duration)>,
    /// The moves that go on, as they were last told.
    open: BTreeMap<MoveKey, MoveState>,
}

/// Everything about a pool that moves depend on.
#[derive(Debug, PartialEq)]
struct PoolSummary {
    pool: PoolAvailability,
    is_held_back: bool,
    /// Whether an override keeps healthy nodes out of the answers.
    is_idle: bool,
    health: Option<Arc<PoolHealth>>,
}

impl PoolSummary {
    fn all<'p>(plan: &'p Plan, cluster: &'p ClusterPools) -> impl Iterator<Item = PoolSummary> {
        let is_overridden = cluster.overrides.iter().any(Option::is_some);
        plan.pool_kinds.iter().zip(&cluster.pools).map(move |(kind, live)| PoolSummary {
            pool: live.pool,
            is_held_back: live.failback_pending.is_some(),
            is_idle: is_overridden
                && matches!(live.pool.status, PoolStatus::Drained | PoolStatus::Withdrawn)
                && cluster.member_mask_where(kind.family, TargetState::is_up) != 0,
            health: live.health.clone(),
        })
    }
}

/// A move that began, changed or ended.
#[derive(Debug)]
pub struct MoveChange {
    /// The new state of the move.
    pub state: MoveState,
    /// The clients of a move that began.
    pub clients: Option<MovedLists>,
}

/// The clients of a move.
#[derive(Debug)]
pub struct MovedLists {
    /// The map of their services.
    pub map: Arc<RoutingMap>,
    /// The clients' ranked lists: see [`DisplacedClients::lists`].
    pub lists: Vec<(u32, f64)>,
}

impl OpenMoves {
    /// Takes a Snapshot; [`OpenMoves::changes`] tells what follows from it.
    pub fn see(&mut self, snapshot: &Arc<Snapshot>, at: BothClocks) {
        let last = self.last.replace((Arc::clone(snapshot), at)).map(|(last, _)| last);
        let last = last.filter(|last| Arc::ptr_eq(&last.plan, &snapshot.plan));
        if last.is_none() {
            self.audiences = ClientGroup::collect_static(&snapshot.plan);
            self.file_audiences = self.audiences.len();
        }
        let clusters = snapshot.pools.iter().chain(snapshot.regional_pools.iter().flatten());
        let pools: Vec<_> = clusters.flat_map(|pools| PoolSummary::all(&snapshot.plan, pools)).collect();
        self.is_bent |= last
            .as_ref()
            .is_some_and(|last| !Arc::ptr_eq(&last.rank_adjustments, &snapshot.rank_adjustments));
        self.are_names_stale |=
            last.as_ref().is_some_and(|last| !Arc::ptr_eq(&last.dynamic, &snapshot.dynamic));
        let is_alike = |last: Arc<Snapshot>| {
            last.recovering == snapshot.recovering && last.is_warming_up == snapshot.is_warming_up
        };
        if last.is_some_and(is_alike) && pools == self.pools {
            return;
        }
        (self.pools, self.changed_ms) = (pools, Some(at.ms));
        self.regroup(snapshot);
    }

    /// Groups the dynamic names again, and finds the pools whose dead nodes are answered.
    fn regroup(&mut self, snapshot: &Snapshot) {
        self.audiences.truncate(self.file_audiences);
        self.audiences.extend(ClientGroup::collect_dynamic(&[snapshot]));
        self.are_names_stale = false;
        let dead = self.audiences.iter().flat_map(|audience| {
            audience.fail_open_clusters(snapshot).into_iter().map(|cluster| (cluster, audience.route.kind))
        });
        self.answered_dead = dead.collect();
    }

    /// The pools of the last Snapshot whose dead nodes are answered.
    pub fn answered_dead(&self) -> &AnsweredDead {
        &self.answered_dead
    }

    /// When [`OpenMoves::changes`] has something to look at; `None`: not before the next Snapshot.
    pub fn due(&self) -> Option<Instant> {
        // Steered questions wait for the first probes, so nobody is moved before.
        let (_, at) = self.last.as_ref().filter(|(snapshot, _)| !snapshot.is_warming_up)?;
        match (self.looked, self.changed_ms) {
            (None, _) => Some(at.instant),
            (Some((looked, pause)), Some(_)) => Some(looked + pause),
            (Some((looked, pause)), None) if self.are_names_stale => Some(looked + pause.max(RECORDS_EVERY)),
            (Some((looked, _)), None) => self.is_bent.then(|| looked + BENDS_EVERY),
        }
    }

    /// The moves that began, changed or ended since the last call, once that is [due](OpenMoves::due).
    pub fn changes(&mut self, now: BothClocks) -> Vec<MoveChange> {
        let last = self.last.as_ref().filter(|_| self.due().is_some_and(|due| due <= now.instant));
        let Some(snapshot) = last.map(|(snapshot, _)| Arc::clone(snapshot)) else { return Vec::new() };
        if self.are_names_stale {
            self.regroup(&snapshot);
        }
        let at_ms = self.changed_ms.take().unwrap_or(now.ms);
        let (mut ended, mut changes) = (std::mem::take(&mut self.open), Vec::new());
        for away in find_displacements(&snapshot, &self.audiences) {
            if matches!(away.reason, DisplacementReason::Load | DisplacementReason::Quality)
                && away.share < BENT_LEAST
            {
                continue;
            }
            let audience = &self.audiences[away.client_group];
            let (key, share) = (key(&snapshot, audience, &away), away.share);
            let known = ended.remove(&key);
            if let Some(known) = known.as_ref().filter(|known| (share / known.share - 1.0).abs() < STEP) {
                self.open.insert(key, known.clone());
                continue;
            }
            let since_ms = known.as_ref().map_or(at_ms, |known| known.since_ms);
            let state = MoveState { key: key.clone(), since_ms, at_ms, share, added_ms: away.added_ms };
            self.open.insert(key, state.clone());
            let map = Arc::clone(&snapshot.plan.maps[usize::from(audience.route.map)]);
            let clients = known.is_none().then_some(MovedLists { map, lists: away.lists });
            changes.push(MoveChange { state, clients });
        }
        let ended = ended.into_values().map(|state| MoveState { at_ms, share: 0.0, ..state });
        changes.extend(ended.map(|state| MoveChange { state, clients: None }));
        let pause = PAUSE_EACH.saturating_mul(u32::try_from(changes.len()).unwrap_or(u32::MAX));
        (self.looked, self.is_bent) = (Some((now.instant, pause.min(BENDS_EVERY))), false);
        changes
    }

    /// The moves that go on.
    pub fn open(&self) -> impl Iterator<Item = &MoveState> {
        self.open.values()
    }
}

fn key(snapshot: &Snapshot, audience: &ClientGroup, away: &DisplacedClients) -> MoveKey {
    let name = |id: ClusterId| snapshot.plan.inventory.cluster(id).key.to_string();
    MoveKey {
        services: audience.services.clone(),
        other_services: audience.unlisted_count,
        rtype: audience.view(snapshot).rtype_name().into(),
        from: name(away.from),
        why: away.reason,
        to: away.to.map(name),
        gets: away.outcome.into(),
        idle: away.idle_cluster.map(|(id, why)| IdleCluster { cluster: name(id), why }),
    }
}
