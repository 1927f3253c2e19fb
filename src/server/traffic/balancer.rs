//! The balancer task: once per second and after a failover, reranks the ranked lists by measured latency and load.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use tokio::sync::Notify;

use crate::context::{ServerContext, SharedQuality, lock_quality};
use crate::fleet::FleetHandle;
use crate::process::threads::delaying_interval;
use crate::state_writer::StateWriter;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::rerank::quality_moves::QualityMoveTracker;
use steerdns_core::authority::rerank::shedding::SheddingTracker;
use steerdns_core::authority::rerank::{
    LoadSourceKind, RerankMeasurements, Reranker, collect_learned_demand,
};
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::health::quality::{QualityMonitor, compute_path_quality};
use steerdns_core::health::target::TargetKey;
use steerdns_core::health::verdict::Verdict;
use steerdns_core::observability::event::EventPayload;
use steerdns_core::steering::balance::demand::LearnedDemand;
use steerdns_core::steering::balance::output::ClusterBalance;
use steerdns_io::clock::unix_now;
use steerdns_io::state::{demand, path_baselines, read_alerts};

const STEP_INTERVAL: Duration = Duration::from_secs(1);
/// When baseline latencies are first persisted. The interval then doubles, because a baseline changes less the
/// longer it has been measured.
const FIRST_LATENCY_SAVE_INTERVAL: Duration = Duration::from_mins(5);
const MAX_LATENCY_SAVE_INTERVAL: Duration = Duration::from_hours(1);
/// How often learned loads are persisted. They are only valid for a few minutes.
const LOAD_SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// How far a cluster's load in the snapshot may be from the current one, as a fraction of its capacity.
const LOAD_TOLERANCE: f64 = 0.02;

/// Creates the quality monitor, seeded with the baseline latencies from the state directory.
pub(crate) fn restore_quality(state_dir: &Path, plan: &Plan, now: Instant) -> SharedQuality {
    let mut quality = QualityMonitor::new(now);
    match path_baselines::read_path_baselines(state_dir, SystemTime::now()) {
        Ok(stored) => quality.restore_baselines(&stored, plan.targets.iter().map(|target| &target.spec), now),
        Err(error) => tracing::warn!("{error}"),
    }
    Arc::new(Mutex::new(quality))
}

/// Runs until shutdown. Periodically persists the baseline latencies and the learned demand. `published`
/// signals each new snapshot.
pub(crate) async fn run_balancer(context: ServerContext, fleet: FleetHandle, published: Arc<Notify>) {
    let ServerContext {
        snapshot_cell, quality, stats, requests, state_dir, state_writer, mut shutdown, ..
    } = context;
    let mut tick = delaying_interval(STEP_INTERVAL);

    let stored_loads = demand::read_demand(&state_dir, SystemTime::now())
        .inspect_err(|error| tracing::warn!("{error}"))
        .unwrap_or_default();
    let mut reranker = Reranker::from_learned_demand(stored_loads.into_iter().collect());
    for alert in read_alerts(&state_dir).unwrap_or_default().reported {
        if let Some(cluster) = alert.condition.identity.cluster_without_load() {
            let source =
                if alert.condition.is_check_load { LoadSourceKind::Check } else { LoadSourceKind::Push };
            reranker.restore_missing_load(Arc::clone(cluster), source);
        }
    }
    *stats.state.lock_reranker() = reranker;
    let mut shedding = SheddingTracker::default();
    let mut quality_moves = QualityMoveTracker::default();

    let mut latencies_saved_at = Instant::now();
    let mut loads_saved_at = Instant::now();
    let mut latency_save_interval = FIRST_LATENCY_SAVE_INTERVAL;
    let mut learned_loads = Vec::new();
    loop {
        tokio::select! {
            _ = tick.tick() => {}
            () = published.notified() => {
                if !stats.state.lock_reranker().has_unbalanced_failover(&snapshot_cell.load()) {
                    continue;
                }
            }
            _ = shutdown.wait_for(|shutdown| *shutdown) => break,
        }

        if latencies_saved_at.elapsed() >= latency_save_interval {
            latency_save_interval = (2 * latency_save_interval).min(MAX_LATENCY_SAVE_INTERVAL);
            latencies_saved_at = Instant::now();
            persist_latencies(&state_writer, &quality);
        }
        if loads_saved_at.elapsed() >= LOAD_SAVE_INTERVAL {
            loads_saved_at = Instant::now();
            persist_loads(&state_writer, learned_loads.clone());
        }

        if stats.state.has_operator_reloaded.swap(false, Ordering::Relaxed) {
            stats.state.lock_reranker().forget_past_reports();
        }

        let snapshot = arc_swap::Guard::into_inner(snapshot_cell.load());
        let plan = Arc::clone(&snapshot.plan);
        let step_quality = Arc::clone(&quality);
        let step_stats = Arc::clone(&stats);
        let fleet = fleet.get().cloned();
        // Run on a blocking thread, because a step is slow with many ranked lists.
        let step = tokio::task::spawn_blocking(move || {
            let now = Instant::now();
            let mut measurements = collect_measurements(&snapshot, &step_quality, now);
            if let Some(fleet) = fleet {
                measurements.regional_paths = fleet
                    .update(|member, time| member.exchange_path_stats(&snapshot, &measurements.paths, time));
                let loads = lock_quality(&step_quality).probed_loads(now);
                let config = snapshot.plan.balance.unwrap_or_default();
                fleet.update(|member, time| member.publish_probed_loads(&loads, &config, time));
            }
            let rerankings = step_stats.state.lock_reranker().rerank_lists(&snapshot, &measurements, now);
            (snapshot, measurements, rerankings)
        });

        let Ok((snapshot, measurements, rerankings)) = step.await else {
            tracing::error!("the load balancer failed unexpectedly and was reset; this is a bug");
            *stats.state.lock_reranker() = Reranker::default();
            // Clear the active rerankings, because nothing else would undo them.
            if !requests.send_event(PublisherEvent::Reranked(plan, Arc::default())).await {
                break;
            }
            continue;
        };

        for event in shedding.update(&snapshot, &rerankings.shed_shares, &measurements.loads, Instant::now())
        {
            stats.events().publish(unix_now(), &EventPayload::Shedding(event));
        }
        for event in quality_moves.update(&plan, &rerankings) {
            stats.events().publish(unix_now(), &EventPayload::Quality(event));
        }

        let last = &snapshot.rank_adjustments;
        let has_changed = rerankings.groups != last.groups
            || rerankings.penalties != last.penalties
            || rerankings.vantage_penalties != last.vantage_penalties
            || have_overloads_changed(&rerankings.overloads, &last.overloads)
            || have_overloads_changed(&rerankings.full_nodes, &last.full_nodes)
            || rerankings.omitted_nodes != last.omitted_nodes
            || rerankings.cut_slow_starts != last.cut_slow_starts
            || rerankings.open_reserves != last.open_reserves
            || rerankings.second_choices != last.second_choices
            || rerankings.spread_limits != last.spread_limits
            || rerankings.shed_shares != last.shed_shares
            || rerankings.implausible_loads != last.implausible_loads
            || rerankings.missing_loads != last.missing_loads
            || has_shortage_changed(rerankings.shortage, last.shortage)
            || have_loads_changed(&rerankings.cluster_balances, &last.cluster_balances);

        learned_loads = collect_learned_demand(&plan, &rerankings);
        let rerankings = Arc::new(rerankings);
        stats.state.set_balance(&plan, &rerankings, measurements);
        if has_changed && !requests.send_event(PublisherEvent::Reranked(plan, rerankings)).await {
            break;
        }
    }

    persist_latencies(&state_writer, &quality);
    persist_loads(&state_writer, learned_loads);
}

/// Queues a write of the learned demand. Does nothing if no node reports its load.
fn persist_loads(state_writer: &StateWriter, loads: Vec<(Arc<str>, LearnedDemand)>) {
    if !loads.is_empty() {
        let now = SystemTime::now();
        state_writer.enqueue(demand::FILE, move |state_dir| demand::write_demand(state_dir, &loads, now));
    }
}

/// Excludes measurements that are no longer valid. Locks `quality` only briefly, because the publishing task
/// waits for it.
fn collect_measurements(snapshot: &Snapshot, quality: &SharedQuality, now: Instant) -> RerankMeasurements {
    if snapshot.isolated_since.is_some() {
        let mut quality = lock_quality(quality);
        quality.clear_recent();
        return RerankMeasurements { loads: quality.current_loads(now), ..RerankMeasurements::default() };
    }
    let clusters: Vec<_> =
        snapshot.plan.inventory.clusters.iter().map(|cluster| Arc::clone(&cluster.key)).collect();
    let targets = snapshot.pools.iter().flat_map(|pools| &pools.targets);
    let unhealthy: HashMap<&TargetKey, Verdict> = targets
        .map(|status| (&status.target.spec.key, status.local.verdict_for_path_stats()))
        .filter(|(_, verdict)| *verdict != Verdict::Up)
        .collect();
    let verdict = |key: &TargetKey| unhealthy.get(key).copied().unwrap_or(Verdict::Up);
    let (recent, loads) = {
        let mut quality = lock_quality(quality);
        (quality.collect_recent_stats(verdict, now), quality.current_loads(now))
    };
    RerankMeasurements { paths: compute_path_quality(&recent, &clusters), regional_paths: Vec::new(), loads }
}

/// Queues a write of the baseline latencies, so that the next run can recognize latency increases right away.
fn persist_latencies(state_writer: &StateWriter, quality: &SharedQuality) {
    let quality = Arc::clone(quality);
    state_writer.enqueue(path_baselines::FILE, move |state_dir| {
        let stored = lock_quality(&quality).stored_baselines(Instant::now());
        path_baselines::write_path_baselines(state_dir, &stored, SystemTime::now())
    });
}

/// Returns whether a capacity shortage (the demand that no cluster can carry) started, ended, or changed by
/// more than 5%.
fn has_shortage_changed(current: f64, previous: f64) -> bool {
    (current > 0.0) != (previous > 0.0) || (current - previous).abs() > 0.05 * previous
}

fn have_overloads_changed<K: PartialEq>(current: &BTreeMap<K, f64>, published: &BTreeMap<K, f64>) -> bool {
    current.keys().ne(published.keys())
        || current.values().zip(published.values()).any(|(a, b)| (a - b).abs() > LOAD_TOLERANCE)
}

/// Returns whether the loads in the snapshot are outdated. Drains, alerts and failover decisions read
/// them there, even while no client is moved.
fn have_loads_changed(current: &[ClusterBalance], published: &[ClusterBalance]) -> bool {
    let is_close = |(current, published): (&ClusterBalance, &ClusterBalance)| {
        let difference = (current.assigned - published.assigned)
            .abs()
            .max((current.peak_load() - published.peak_load()).abs())
            + (current.capacity - published.capacity).abs();
        (current.is_load_known, current.role) == (published.is_load_known, published.role)
            && current.has_shed_recently == published.has_shed_recently
            && difference <= LOAD_TOLERANCE * current.capacity
    };
    current.iter().chain(published).any(|cluster| cluster.is_load_known)
        && !(current.len() == published.len() && current.iter().zip(published).all(is_close))
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;

    use super::*;
    use crate::audit_log::AuditLog;
    use crate::journal::committer::UpdateCommitter;
    use crate::process::threads::spawn_named;
    use crate::requests::PublisherSender;
    use crate::stats::ServerStats;
    use steerdns_core::authority::plan::ServiceGroup;
    use steerdns_core::authority::snapshot::SnapshotCell;
    use steerdns_core::steering::balance::output::BalanceRole;
    use steerdns_core::steering::rerank::RankAdjustments;

    #[tokio::test]
    async fn failed_step_clears_all_rerankings() {
        // A group without services, which a real plan never contains.
        let group = ServiceGroup {
            map: 0,
            kind: 0,
            candidates: Vec::new(),
            services: Vec::new(),
            demand: 1.0,
            is_minor: false,
            list_shares: Arc::default(),
            cname_group: None,
        };
        let plan = Arc::new(Plan { groups: vec![group], ..Plan::default() });
        let snapshot_cell =
            Arc::new(SnapshotCell::new(Snapshot { plan: Arc::clone(&plan), ..Snapshot::default() }));
        let now = Instant::now();
        let quality = Arc::new(Mutex::new(QualityMonitor::new(now)));
        let stats = Arc::new(ServerStats::new(now));
        let (requests, mut received) = PublisherSender::channel();
        let (shutdown_tx, shutdown) = watch::channel(false);
        let directory = tempfile::tempdir().unwrap();
        let state_dir = directory.path().to_owned();
        let state_writer =
            Arc::new(StateWriter::start(&state_dir, &stats, |body| Some(spawn_named("test", body))));
        let audit_log = Arc::new(AuditLog::new(state_dir.clone(), Arc::clone(&state_writer), Arc::default()));
        let history_writer = Arc::default();
        let context = ServerContext {
            sockets: Arc::default(),
            committer: UpdateCommitter::new_stopped(&audit_log),
            snapshot_cell,
            stats,
            quality,
            requests,
            audit_log,
            history_writer,
            git_sync: None,
            state_dir,
            state_writer,
            shutdown,
        };
        let running = tokio::spawn(run_balancer(context, FleetHandle::default(), Arc::default()));
        let Some(crate::requests::PublisherRequest::Event(PublisherEvent::Reranked(
            reranked_plan,
            rerankings,
        ))) = received.recv().await
        else {
            panic!("expected a rerank request")
        };
        assert!(Arc::ptr_eq(&reranked_plan, &plan));
        assert_eq!(*rerankings, RankAdjustments::default());
        shutdown_tx.send(true).unwrap();
        running.await.unwrap();
    }

    #[test]
    fn reported_loads_are_published_when_they_appear_change_or_expire() {
        let known = ClusterBalance {
            home_demand: 50.0,
            confirmed_demand: 50.0,
            assigned: 50.0,
            reported: 0.0,
            capacity: 100.0,
            price_ms: 0.0,
            shed_slots: 0,
            taken_slots: 0,
            is_load_known: true,
            has_shed_recently: false,
            role: BalanceRole::HomeOnly,
        };
        let unknown = ClusterBalance { is_load_known: false, ..known };
        assert!(have_loads_changed(&[known], &[]) && have_loads_changed(&[unknown], &[known]));
        assert!(have_loads_changed(&[ClusterBalance { assigned: 55.0, ..known }], &[known]));
        assert!(have_loads_changed(&[ClusterBalance { capacity: 0.0, ..known }], &[known]));
        assert!(have_loads_changed(&[ClusterBalance { has_shed_recently: true, ..known }], &[known]));
        assert!(!have_loads_changed(&[ClusterBalance { assigned: 51.0, ..known }], &[known]));
        assert!(!have_loads_changed(&[unknown], &[]));
    }

    #[test]
    fn shortage_is_reported_only_when_it_changes_significantly() {
        for (current, previous, expected) in
            [(0.0, 0.0, false), (0.1, 0.0, true), (0.0, 0.1, true), (100.0, 98.0, false), (100.0, 50.0, true)]
        {
            assert_eq!(has_shortage_changed(current, previous), expected, "{current} {previous}");
        }
    }
}
