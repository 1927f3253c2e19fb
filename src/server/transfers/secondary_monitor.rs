//! Polls secondaries for their serials. A lagging secondary gets another NOTIFY, and raises an alert if it
//! still does not catch up.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, JoinSet};

use super::zone_export::{send_notify, sources_for_destination, unix_secs};
use crate::context::ServerContext;
use crate::process::threads::delaying_interval;
use crate::stats::ServerStats;
use steerdns_core::authority::export::notify::{SecondaryRequest, SoaQueryResult};
use steerdns_core::authority::plan::zones::NotifyTarget;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::dns::wire::name::Name;
use steerdns_io::dns_notify::{QUERY_TIMEOUTS, send_until_answered};
use steerdns_io::state::{SECONDARIES_FILE, read_secondaries, write_secondaries};

/// How often [`monitor_secondaries`] checks which serials are current and which secondaries are lagging.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often each secondary is queried for each of its zones.
const SOA_POLL_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of outstanding queries.
const MAX_CONCURRENT_QUERIES: usize = 64;

/// Periodically queries the secondaries for their SOA serials and records which are out of date,
/// until shutdown. `sources` are the addresses by which secondaries may know this server.
pub(crate) async fn monitor_secondaries(context: ServerContext, sources: Vec<IpAddr>, is_in_fleet: bool) {
    let ServerContext { snapshot_cell, stats, state_dir, state_writer, .. } = context;
    let mut saved = read_secondaries(&state_dir).unwrap_or_default();
    stats.state.secondaries().restore_own_secondaries(saved.clone());

    let mut tick = delaying_interval(CHECK_INTERVAL);
    let mut last_poll = Instant::now();
    let mut poll_task = None::<JoinHandle<()>>;
    let sources: Arc<[IpAddr]> = sources.into();
    loop {
        tick.tick().await;
        let snapshot = arc_swap::Guard::into_inner(snapshot_cell.load());
        let now = Instant::now();
        let lagging = {
            let mut secondaries = stats.state.secondaries();
            secondaries.sync_with_snapshot(&snapshot, now);
            secondaries.collect_lagging(is_in_fleet, now)
        };
        stats.state.set_lagging_secondaries(lagging);

        if is_in_fleet && *stats.state.secondaries().own_secondaries() != saved {
            saved = stats.state.secondaries().own_secondaries().clone();
            let own = saved.clone();
            state_writer.enqueue(SECONDARIES_FILE, move |state_dir| write_secondaries(state_dir, &own));
        }

        // A round takes longer than `SOA_POLL_INTERVAL` if many secondaries do not respond.
        if now.duration_since(last_poll) >= SOA_POLL_INTERVAL
            && poll_task.as_ref().is_none_or(JoinHandle::is_finished)
        {
            last_poll = now;
            let stats = Arc::clone(&stats);
            let sources = Arc::clone(&sources);
            poll_task = Some(tokio::spawn(poll_secondaries(snapshot, stats, sources, is_in_fleet)));
        }
    }
}

/// Queries every secondary of every zone once for its SOA serial, records the results in `stats`, and resends
/// NOTIFY where needed. `sources` are the local addresses to send from.
async fn poll_secondaries(
    snapshot: Arc<Snapshot>,
    stats: Arc<ServerStats>,
    sources: Arc<[IpAddr]>,
    is_in_fleet: bool,
) {
    let permits = Arc::new(Semaphore::new(MAX_CONCURRENT_QUERIES));
    let mut queries = JoinSet::new();
    for (zone_index, zone) in (0..).zip(&snapshot.plan.served_zones) {
        let Some(version) = snapshot.zone_version(zone_index) else { continue };
        for secondary in &zone.secondaries.notify {
            let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
            let version = Arc::clone(version);
            let secondary = secondary.clone();
            let stats = Arc::clone(&stats);
            let sources = sources_for_destination(secondary.address, &sources);

            queries.spawn(async move {
                let origin = version.origin();
                let address = secondary.address;
                let response = query_soa(origin, &secondary, &sources).await;
                let needs_notify = {
                    let mut secondaries = stats.state.secondaries();
                    let now = Instant::now();
                    secondaries.record_soa_result(origin, address, response, now);
                    secondaries.needs_notify(origin, address, is_in_fleet, now)
                };
                if needs_notify {
                    let is_accepted = send_notify(&version, &secondary, sources).await;
                    stats.state.secondaries().record_notify_result(
                        origin,
                        address,
                        is_accepted,
                        Instant::now(),
                    );
                }
                drop(permit);
            });
        }
    }

    queries.join_all().await;
}

/// Queries a secondary for a zone's SOA record, trying each source address until the secondary reveals its
/// serial or that it does not serve the zone. A `None` source lets the OS choose.
async fn query_soa(zone: &Name, secondary: &NotifyTarget, sources: &[Option<IpAddr>]) -> SoaQueryResult {
    let to: SocketAddr = secondary.address;
    let mut last = SoaQueryResult::NoResponse;
    for source in sources.iter().copied() {
        let mut id = [0; 2];
        if getrandom::fill(&mut id).is_err() {
            return SoaQueryResult::Undisclosed; // The secondary's state is unknown.
        }
        let query =
            SecondaryRequest::soa_query(zone, u16::from_be_bytes(id), secondary.key.clone(), unix_secs());
        let parse_response = |message: &[u8]| {
            Some(SoaQueryResult::from_response(message, query.match_response(message, unix_secs())?))
        };
        match send_until_answered(to, source, query.as_bytes(), QUERY_TIMEOUTS, parse_response).await {
            Ok(Some(SoaQueryResult::Undisclosed)) => last = SoaQueryResult::Undisclosed,
            Ok(Some(response)) => return response,
            Ok(None) | Err(_) => {}
        }
    }
    last
}
