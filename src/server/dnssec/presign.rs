//! Presigns responses after a start, a reload or a health change: first the current addresses of services,
//! busiest first, then the denial-of-existence proofs. A query for anything not yet signed takes the slow
//! path.
//!
//! Most snapshots change the addresses of one cluster or of none, so only the clusters that changed are
//! examined. All responses are examined after a reload or a key change, and now and then to renew signatures.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use crate::error::StartError;
use crate::process::threads::spawn_background;
use crate::stats::ServerStats;
use steerdns_core::authority::plan::{RouteAnswer, RouteRole};
use steerdns_core::authority::snapshot::{Snapshot, SnapshotCell};
use steerdns_core::dns::dnssec::signer::{CoveredRrset, ZoneSigner};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::rtype;
use steerdns_core::topology::cluster::{AnswerCounterId, IpFamily};
use steerdns_io::clock::unix_now;

/// Maximum number of address signatures made in advance per snapshot, and of denial proofs per zone. This is
/// a few seconds of work. With thousands of services there can be more address sets than this, few of which
/// are ever queried.
const MAX_PRESIGNED: usize = 100_000;

/// Minimum time between two passes over all responses, unless the configuration or the keys change. Such a
/// pass renews the signatures that are due, which are still valid for days.
const FULL_PASS_INTERVAL_SECS: u64 = 600;

/// Notifies the presigning thread that a new snapshot is current.
pub(crate) type PresignTrigger = SyncSender<()>;

/// Returns the trigger that makes the thread sign the current answers again. The thread exits when the last
/// trigger is dropped.
pub(crate) fn start_presigner(
    snapshot_cell: &Arc<SnapshotCell>,
    stats: &Arc<ServerStats>,
) -> Result<PresignTrigger, StartError> {
    let (trigger, changes) = sync_channel(1);
    let snapshot_cell = Arc::clone(snapshot_cell);
    let stats = Arc::clone(stats);
    spawn_background("signing", move || run_presigner(&snapshot_cell, &stats, &changes))
        .map_err(|error| StartError(format!("cannot start the DNSSEC signing thread: {error}")))?;
    let _ = trigger.try_send(());
    Ok(trigger)
}

/// Signs the current snapshot each time `changes` receives a message. Returns when the channel closes.
fn run_presigner(snapshot_cell: &SnapshotCell, stats: &ServerStats, changes: &Receiver<()>) {
    let mut last_counts = HashMap::new();
    // The last snapshot that was presigned to the end, and the Unix time of the last pass over all responses.
    let mut presigned: Option<Arc<Snapshot>> = None;
    let mut full_pass_secs: u64 = 0;

    while changes.recv().is_ok() {
        let snapshot = arc_swap::Guard::into_inner(snapshot_cell.load());
        let now_secs = unix_now().as_secs();
        presigned = presigned.filter(|last| {
            last.plan.is_from_same_load(&snapshot.plan)
                && Arc::ptr_eq(&last.signing, &snapshot.signing)
                && now_secs.abs_diff(full_pass_secs) < FULL_PASS_INTERVAL_SECS
        });
        if !snapshot.signing.is_enabled() || snapshot.is_warming_up {
            continue;
        }

        let is_outdated = || !Arc::ptr_eq(&snapshot, &snapshot_cell.load());
        let changed = snapshot.find_changed_pools(presigned.as_deref());
        if changed.iter().flatten().any(|is_changed| *is_changed) {
            let routes = routes_by_demand(&snapshot, stats, &mut last_counts);
            if presign_addresses(&snapshot, &routes, &changed, &is_outdated).is_break() {
                continue;
            }
        }

        if presigned.is_none() {
            if presign_denials(&snapshot, &is_outdated).is_break() {
                continue;
            }
            full_pass_secs = now_secs;
        }
        presigned = Some(snapshot);
    }
}

/// Returns the indexes of the signed routes, ordered by responses since the last call, busiest first. Updates
/// `last_counts`.
fn routes_by_demand(
    snapshot: &Snapshot,
    stats: &ServerStats,
    last_counts: &mut HashMap<AnswerCounterId, u64>,
) -> Vec<usize> {
    let plan = &snapshot.plan;
    let counts = stats.metrics.steered_counts();
    let delta = |id: &AnswerCounterId| {
        counts.get(id).copied().unwrap_or_default() - last_counts.get(id).copied().unwrap_or_default()
    };
    let clusters = plan.inventory.clusters.len();
    let signed =
        plan.routes.iter().enumerate().filter(|(_, route)| snapshot.signing.signer(route.zone).is_some());
    let mut routes: Vec<(u64, usize)> = signed
        .map(|(index, route)| {
            // The first row aggregates all services that have no row of their own.
            let row =
                plan.counter_ids.get(route.counter_offset as usize..).filter(|_| route.counter_offset > 0);
            (row.unwrap_or_default().iter().take(clusters).map(delta).sum(), index)
        })
        .collect();
    routes.sort_by_key(|(responses, _)| std::cmp::Reverse(*responses));
    *last_counts = counts;
    routes.into_iter().map(|(_, index)| index).collect()
}

/// Signs the A and AAAA RRsets of `routes`, up to `MAX_PRESIGNED` signatures. `changed` says, by cluster and
/// pool kind, which addresses to sign. Returns `Break` if it stopped because `is_outdated` reported a newer
/// snapshot.
fn presign_addresses(
    snapshot: &Snapshot,
    routes: &[usize],
    changed: &[Vec<bool>],
    is_outdated: &dyn Fn() -> bool,
) -> ControlFlow<()> {
    let plan = &snapshot.plan;
    let signature_counter = &snapshot.signing.cache.generated;
    let before = signature_counter.count();
    for route in routes.iter().map(|index| &plan.routes[*index]).filter(|route| {
        matches!(route.role, RouteRole::Steering | RouteRole::Backup)
            && route.answer == RouteAnswer::Addresses
            && plan.dynamic_config(route.zone).is_none()
    }) {
        let Some(signer) = snapshot.signing.signer(route.zone) else { continue };
        let (rtype, width) = if route.family == IpFamily::V4 { (rtype::A, 4) } else { (rtype::AAAA, 16) };
        let group = plan.groups.get(usize::from(route.group));
        let clusters = group.into_iter().flat_map(|group| &group.candidates);
        for cluster in clusters.filter(|id| changed[usize::from(id.0)][usize::from(route.kind)]) {
            for set in snapshot.pool(*cluster, route).sets.iter_sets().filter(|set| !set.is_empty()) {
                let rdatas: Vec<&[u8]> = set.chunks_exact(width).collect();
                presign_rrset(snapshot, signer, plan.route_name(route), rtype, route.ttl_secs, &rdatas);
            }
            if is_outdated() {
                return ControlFlow::Break(());
            }
        }
        if signature_counter.count() - before >= MAX_PRESIGNED as u64 {
            break;
        }
    }
    ControlFlow::Continue(())
}

/// Signs up to `MAX_PRESIGNED` NSEC or NSEC3 records per zone. Returns `Break` if `is_outdated` reported a
/// newer snapshot.
fn presign_denials(snapshot: &Snapshot, is_outdated: &dyn Fn() -> bool) -> ControlFlow<()> {
    let plan = &snapshot.plan;
    // Names in a dynamic zone are signed on demand.
    for (zone, signer) in
        (0..).zip(&snapshot.signing.zones).filter(|(zone, _)| plan.dynamic_config(*zone).is_none())
    {
        let (Some(signer), Some(denial)) = (signer, plan.zones.denial_chain(zone)) else { continue };
        for link in denial.ids().take(MAX_PRESIGNED) {
            presign_rrset(
                snapshot,
                signer,
                &denial.owner(link),
                denial.rtype(),
                denial.ttl_secs,
                &[&denial.rdata(link)],
            );
            if is_outdated() {
                return ControlFlow::Break(());
            }
        }
    }
    ControlFlow::Continue(())
}

/// Signs an RRset ahead of queries and caches the signature, or re-signs it if due. An RNG failure is ignored
/// here, because it is reported when a query needs the signature.
fn presign_rrset(
    snapshot: &Snapshot,
    signer: &ZoneSigner,
    owner: &Name,
    rtype: u16,
    ttl_secs: u32,
    rdatas: &[&[u8]],
) {
    let covered = CoveredRrset::new(owner, rtype, ttl_secs);
    let now = unix_now().as_secs();
    let _ = signer.sign_rrset(&snapshot.signing.cache, &covered, rdatas, now, true);
}
