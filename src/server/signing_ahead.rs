//! Signs before anybody asks: after a start, a reload or a verdict, the addresses that services answer now, the most-asked services first; then
//! the proofs of names that do not exist. What is not signed yet when it is asked for goes through the cold lane.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use super::alerting::unix_now;
use super::start::NotStarted;
use super::threads::background;
use crate::dns::dnssec::signer::{CoveredRrset, ZoneSigner};
use crate::dns::wire::name::Name;
use crate::dns::zone::record::rtype;
use crate::places::cluster::{AnswerCounterId, IpFamily};
use crate::server::stats::Stats;
use crate::serving::plan::RouteRole;
use crate::serving::snapshot::{Snapshot, SnapshotCell};

/// The most signatures of addresses that are made ahead of questions for one Snapshot, and the most of proofs for each
/// zone: some seconds of work. With thousands of services there may be more sets of addresses than that, of which few
/// are asked for.
const AHEAD_MAX: usize = 100_000;

/// Tells the thread that another Snapshot is in force.
pub(super) type Changed = SyncSender<()>;

/// Starts the thread. It ends with the last sender.
///
/// # Errors
/// The system gives no thread.
pub(super) fn start(live: &Arc<SnapshotCell>, stats: &Arc<Stats>) -> Result<Changed, NotStarted> {
    let (changed, changes) = sync_channel(1);
    let (live, stats) = (Arc::clone(live), Arc::clone(stats));
    background("signing", move || run(&live, &stats, &changes))
        .map_err(|error| NotStarted(format!("no thread that signs: {error}")))?;
    let _ = changed.try_send(());
    Ok(changed)
}

fn run(live: &SnapshotCell, stats: &Stats, changes: &Receiver<()>) {
    let mut asked = HashMap::new();
    while changes.recv().is_ok() {
        let snapshot = arc_swap::Guard::into_inner(live.load());
        if snapshot.signing.is_enabled() && !snapshot.is_warming_up {
            let is_outdated = || !Arc::ptr_eq(&snapshot, &live.load());
            sign(&snapshot, &by_demand(&snapshot, stats, &mut asked), &is_outdated);
        }
    }
}

/// The routes of signed services, those that got the most answers since the last call first.
fn by_demand(snapshot: &Snapshot, stats: &Stats, last: &mut HashMap<AnswerCounterId, u64>) -> Vec<usize> {
    let plan = &snapshot.plan;
    let now = stats.steered();
    let since = |id: &AnswerCounterId| {
        now.get(id).copied().unwrap_or_default() - last.get(id).copied().unwrap_or_default()
    };
    let clusters = plan.inventory.clusters.len();
    let signed =
        plan.routes.iter().enumerate().filter(|(_, route)| snapshot.signing.signer(route.zone).is_some());
    let mut routes: Vec<(u64, usize)> = signed
        .map(|(at, route)| {
            // The first row counts all services that have none of their own.
            let row =
                plan.counter_ids.get(route.counter_offset as usize..).filter(|_| route.counter_offset > 0);
            (row.unwrap_or_default().iter().take(clusters).map(since).sum(), at)
        })
        .collect();
    routes.sort_by_key(|(asked, _)| std::cmp::Reverse(*asked));
    *last = now;
    routes.into_iter().map(|(_, at)| at).collect()
}

/// Signs until all is done, or enough, or another Snapshot is in force.
fn sign(snapshot: &Snapshot, routes: &[usize], is_outdated: &dyn Fn() -> bool) {
    let (plan, made) = (&snapshot.plan, &snapshot.signing.cache.generated);
    let before = made.count();
    for route in routes
        .iter()
        .map(|at| &plan.routes[*at])
        .filter(|route| route.role == RouteRole::Addresses && plan.dynamic_config(route.zone).is_none())
    {
        let Some(signer) = snapshot.signing.signer(route.zone) else { continue };
        let service = &plan.services[route.service.0 as usize];
        let (rtype, width) = if route.family == IpFamily::V4 { (rtype::A, 4) } else { (rtype::AAAA, 16) };
        let group = plan.groups.get(usize::from(route.group));
        for cluster in group.into_iter().flat_map(|group| &group.candidates) {
            for set in snapshot.pool(*cluster, route).sets.iter_sets().filter(|set| !set.is_empty()) {
                let rdatas: Vec<&[u8]> = set.chunks_exact(width).collect();
                make(snapshot, signer, &service.owner, rtype, route.ttl_secs, &rdatas);
            }
            if is_outdated() {
                return;
            }
        }
        if made.count() - before >= AHEAD_MAX as u64 {
            break;
        }
    }
    // The names of a dynamic zone are signed when they are asked for.
    for (zone, signer) in
        (0..).zip(&snapshot.signing.zones).filter(|(zone, _)| plan.dynamic_config(*zone).is_none())
    {
        let (Some(signer), Some(denial)) = (signer, plan.zones.denial_chain(zone)) else { continue };
        for link in denial.ids().take(AHEAD_MAX) {
            make(
                snapshot,
                signer,
                &denial.owner(link),
                denial.rtype(),
                denial.ttl_secs,
                &[&denial.rdata(link)],
            );
            if is_outdated() {
                return;
            }
        }
    }
}

/// Has an RRset signed, anew if that is due. Without random numbers the cold lane reports it.
fn make(snapshot: &Snapshot, signer: &ZoneSigner, owner: &Name, rtype: u16, ttl_s: u32, rdatas: &[&[u8]]) {
    let (covered, now) = (CoveredRrset::new(owner, rtype, ttl_s), unix_now().as_secs());
    let _ = signer.sign_rrset(&snapshot.signing.cache, &covered, rdatas, now, true);
}
