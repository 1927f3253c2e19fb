//! Once a second, bends ranked lists by the latency and the load that probes measured.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use super::fleet::Joined;
use super::keeping::Keeper;
use super::requests::Request;
use super::shared::Shared;
use crate::base::lock::lock_ignore_poison;
use crate::health::quality::{QualityMonitor, compute_path_quality};
use crate::health::target::TargetKey;
use crate::health::verdict::Verdict;
use crate::io::state::{demand, path_baselines};
use crate::serving::plan::Plan;
use crate::serving::rerank::{RerankMeasurements, Reranker, collect_learned_demand};
use crate::serving::snapshot::Snapshot;
use crate::steering::balance::balancer::LearnedDemand;

/// The time between two steps of the balance.
const STEP: Duration = Duration::from_secs(1);
/// How often usual latencies are written.
const KEEP: Duration = Duration::from_secs(300);
/// How often learnt loads are written, which hold only for minutes.
const KEEP_LOAD: Duration = Duration::from_secs(60);

/// The latencies and loads that probes measured or nodes reported. Balancing reads them once a second.
pub(super) type Senses = Arc<Mutex<QualityMonitor>>;

/// Locks the measurements. They stay usable after a panic.
pub(super) fn senses(senses: &Senses) -> std::sync::MutexGuard<'_, QualityMonitor> {
    lock_ignore_poison(senses)
}

/// Measurements that begin with the usual latencies of the state directory.
pub(super) fn remembered(state: &Path, plan: &Plan, now: Instant) -> Senses {
    let mut quality = QualityMonitor::new(now);
    match path_baselines::read_path_baselines(state, SystemTime::now()) {
        Ok(kept) => quality.restore_baselines(&kept, plan.targets.iter().map(|target| &target.spec), now),
        Err(error) => tracing::warn!("{error}"),
    }
    Arc::new(Mutex::new(quality))
}

/// Bends the ranked lists once a second, until the server ends.
pub(super) async fn run(shared: Shared, fleet: Joined) {
    let Shared { live, senses: quality, stats, requests, state, keeper, mut ended, .. } = shared;
    let mut tick = tokio::time::interval(STEP);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let recalled = demand::read_demand(&state, SystemTime::now()).unwrap_or_else(|error| {
        tracing::warn!("{error}");
        Vec::new()
    });
    let mut bending = Reranker::from_learned_demand(recalled.into_iter().collect());
    let (mut kept, mut kept_load) = (Instant::now(), Instant::now());
    let mut known = Vec::new();
    loop {
        tokio::select! {
            _ = tick.tick() => {}
            _ = ended.wait_for(|ended| *ended) => break,
        }
        if kept.elapsed() >= KEEP {
            kept = Instant::now();
            keep(&keeper, &state, &quality);
        }
        if kept_load.elapsed() >= KEEP_LOAD {
            kept_load = Instant::now();
            keep_load(&keeper, &state, known.clone());
        }
        let snapshot = arc_swap::Guard::into_inner(live.load());
        let plan = Arc::clone(&snapshot.plan);
        let (shared, fleet) = (Arc::clone(&quality), fleet.get().cloned());
        // On a thread of its own, since a step takes a while with many ranked lists.
        let stepped = tokio::task::spawn_blocking(move || {
            let now = Instant::now();
            let mut measured = measured(&snapshot, &shared, now);
            if let Some(fleet) = fleet {
                measured.regional_paths = fleet.ways(&snapshot, &measured.paths);
                fleet.tell_read(&senses(&shared).probed_loads(now), now);
            }
            let bends = bending.rerank_lists(&snapshot, &measured, now);
            (bending, snapshot, measured, bends)
        });
        let Ok((back, snapshot, measured, bends)) = stepped.await else {
            tracing::error!("balancing failed, and begins anew: this is a bug");
            bending = Reranker::default();
            // The bends in force must go, since nothing else would undo them.
            if !requests.send(Request::Bend(plan, Arc::default())).await {
                break;
            }
            continue;
        };
        bending = back;
        let last = &snapshot.rank_adjustments;
        let is_other = bends.groups != last.groups
            || bends.penalties != last.penalties
            || bends.vantage_penalties != last.vantage_penalties
            || is_other_shortage(bends.shortage, last.shortage);
        known = collect_learned_demand(&plan, &bends);
        let bends = Arc::new(bends);
        stats.bent(&plan, &bends, measured.paths);
        if is_other && !requests.send(Request::Bend(plan, bends)).await {
            break;
        }
    }
    keep(&keeper, &state, &quality);
    keep_load(&keeper, &state, known);
}

/// Has learnt loads written for the next start, if any node reports its load.
fn keep_load(keeper: &Keeper, state: &Path, learnt: Vec<(Arc<str>, LearnedDemand)>) {
    if !learnt.is_empty() {
        let (state, now) = (state.to_owned(), SystemTime::now());
        keeper.keep(demand::FILE, move || {
            demand::write_demand(&state, &learnt, now).map_err(|error| error.to_string())
        });
    }
}

/// The current measurements, without those that count no more. The lock is held briefly, since the publishing task waits
/// for it.
fn measured(snapshot: &Snapshot, quality: &Senses, now: Instant) -> RerankMeasurements {
    if snapshot.isolated_since.is_some() {
        let mut quality = senses(quality);
        quality.clear_recent();
        return RerankMeasurements { loads: quality.current_loads(now), ..RerankMeasurements::default() };
    }
    let clusters: Vec<_> =
        snapshot.plan.inventory.clusters.iter().map(|cluster| Arc::clone(&cluster.key)).collect();
    let held = snapshot.pools.iter().flat_map(|pools| &pools.targets);
    let ill: HashMap<&TargetKey, Verdict> = held
        .map(|held| (&held.target.spec.key, held.local_verdict.verdict_for_path_stats()))
        .filter(|(_, verdict)| *verdict != Verdict::Up)
        .collect();
    let verdict = |key: &TargetKey| ill.get(key).copied().unwrap_or(Verdict::Up);
    let (recent, loads) = {
        let mut quality = senses(quality);
        (quality.collect_recent_stats(verdict, now), quality.current_loads(now))
    };
    RerankMeasurements { paths: compute_path_quality(&recent, &clusters), regional_paths: Vec::new(), loads }
}

/// Has usual latencies written for the next start.
fn keep(keeper: &Keeper, state: &Path, quality: &Senses) {
    let (state, quality) = (state.to_owned(), Arc::clone(quality));
    keeper.keep(path_baselines::FILE, move || {
        let kept = senses(&quality).stored_baselines(Instant::now());
        path_baselines::write_path_baselines(&state, &kept, SystemTime::now())
            .map_err(|error| error.to_string())
    });
}

/// Whether a shortage began, ended, or changed by more than a twentieth.
fn is_other_shortage(now: f64, last: f64) -> bool {
    (now > 0.0) != (last > 0.0) || (now - last).abs() > 0.05 * last
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;

    use super::*;
    use crate::server::clerk::Clerk;
    use crate::server::requests::Requests;
    use crate::server::stats::Stats;
    use crate::server::threads::named;
    use crate::server::writing::scribe::Scribe;
    use crate::serving::plan::ServiceGroup;
    use crate::serving::snapshot::SnapshotCell;
    use crate::steering::rerank::RankAdjustments;

    #[tokio::test]
    async fn a_step_that_fails_leaves_lists_as_they_always_stand() {
        // A group without services: no such Plan is ever made.
        let group = ServiceGroup {
            map: 0,
            kind: 0,
            candidates: Vec::new(),
            services: Vec::new(),
            demand: 1.0,
            list_shares: Arc::default(),
        };
        let plan = Arc::new(Plan { groups: vec![group], ..Plan::default() });
        let live = Arc::new(SnapshotCell::new(Snapshot { plan: Arc::clone(&plan), ..Snapshot::default() }));
        let now = Instant::now();
        let (senses, stats) = (Arc::new(Mutex::new(QualityMonitor::new(now))), Arc::new(Stats::new(now)));
        let (requests, mut received) = Requests::channel();
        let (ending, ended) = watch::channel(false);
        let directory = tempfile::tempdir().unwrap();
        let state = directory.path().to_owned();
        let keeper = Arc::new(Keeper::start(&stats, |body| Some(named("test", body))));
        let clerk = Arc::new(Clerk::new(state.clone(), Arc::clone(&keeper), Arc::default()));
        let historian = Arc::default();
        let shared = Shared {
            scribe: Scribe::ended(&clerk),
            live,
            stats,
            senses,
            requests,
            clerk,
            historian,
            follower: None,
            state,
            keeper,
            ended,
        };
        let running = tokio::spawn(run(shared, Joined::default()));
        let Some(Request::Bend(of, bends)) = received.recv().await else { panic!("another request") };
        assert!(Arc::ptr_eq(&of, &plan));
        assert_eq!(*bends, RankAdjustments::default());
        ending.send(true).unwrap();
        running.await.unwrap();
    }

    #[test]
    fn a_shortage_is_told_anew_where_it_is_another() {
        for (now, last, other) in
            [(0.0, 0.0, false), (0.1, 0.0, true), (0.0, 0.1, true), (100.0, 98.0, false), (100.0, 50.0, true)]
        {
            assert_eq!(is_other_shortage(now, last), other, "{now} {last}");
        }
    }
}
