//! Asks secondaries now and then which serials they have: one that is behind gets another NOTIFY, and is an alert if that does not help.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, JoinSet};

use super::exporting::{sources_to, tell, unix_s};
use crate::dns::wire::name::Name;
use crate::io::dns_notify::{QUERY_TIMEOUTS, send_until_answered};
use crate::server::stats::Stats;
use crate::serving::export::notify::{SecondaryRequest, SoaQueryResult};
use crate::serving::plan::zones::NotifyTarget;
use crate::serving::snapshot::{Snapshot, SnapshotCell};

/// How often [`run`] checks which serials are in force, and which secondaries are behind.
const LOOK: Duration = Duration::from_secs(1);
/// How often each secondary is asked for each of its zones.
const ASK: Duration = Duration::from_secs(30);
/// The most questions that await their answers.
const AT_ONCE: usize = 64;

/// Watches the secondaries until the server ends. `sources`: the addresses by which secondaries may know this server.
pub(super) async fn run(live: Arc<SnapshotCell>, stats: Arc<Stats>, sources: Vec<IpAddr>, is_in_fleet: bool) {
    let mut tick = tokio::time::interval(LOOK);
    let (mut asked, mut asking) = (Instant::now(), None::<JoinHandle<()>>);
    let sources: Arc<[IpAddr]> = sources.into();
    loop {
        tick.tick().await;
        let (snapshot, now) = (arc_swap::Guard::into_inner(live.load()), Instant::now());
        let behind = {
            let mut secondaries = stats.secondaries();
            secondaries.sync_with_snapshot(&snapshot, now);
            secondaries.collect_lagging(is_in_fleet, now)
        };
        stats.find_behind(behind);
        // A round takes longer than `ASK` if many secondaries do not answer.
        if now.duration_since(asked) >= ASK && asking.as_ref().is_none_or(JoinHandle::is_finished) {
            asked = now;
            let (stats, sources) = (Arc::clone(&stats), Arc::clone(&sources));
            asking = Some(tokio::spawn(ask_all(snapshot, stats, sources, is_in_fleet)));
        }
    }
}

/// Asks each secondary of each zone once.
async fn ask_all(snapshot: Arc<Snapshot>, stats: Arc<Stats>, sources: Arc<[IpAddr]>, is_in_fleet: bool) {
    let (seats, mut asked) = (Arc::new(Semaphore::new(AT_ONCE)), JoinSet::new());
    for (number, zone) in (0..).zip(&snapshot.plan.served_zones) {
        let Some(edition) = snapshot.zone_version(number) else { continue };
        for notified in &zone.secondaries.notify {
            let Ok(seat) = Arc::clone(&seats).acquire_owned().await else { return };
            let (edition, notified) = (Arc::clone(edition), notified.clone());
            let (stats, sources) = (Arc::clone(&stats), sources_to(notified.address, &sources));
            asked.spawn(async move {
                let (origin, address) = (edition.origin(), notified.address);
                let told = ask(origin, &notified, &sources).await;
                let needs_notify = {
                    let (mut secondaries, now) = (stats.secondaries(), Instant::now());
                    secondaries.record_soa_result(origin, address, told, now);
                    secondaries.needs_notify(origin, address, is_in_fleet, now)
                };
                if needs_notify {
                    let is_accepted = tell(&edition, &notified, sources).await;
                    stats.secondaries().record_notify_result(origin, address, is_accepted, Instant::now());
                }
                drop(seat);
            });
        }
    }
    asked.join_all().await;
}

/// Asks a secondary for the SOA record of a zone, from one source address after the other until it tells what it has.
async fn ask(zone: &Name, notified: &NotifyTarget, sources: &[Option<IpAddr>]) -> SoaQueryResult {
    let to: SocketAddr = notified.address;
    let mut last = SoaQueryResult::NoResponse;
    for source in sources.iter().copied() {
        let mut id = [0; 2];
        if getrandom::fill(&mut id).is_err() {
            return SoaQueryResult::Undisclosed; // Nothing is known of it.
        }
        let question =
            SecondaryRequest::soa_query(zone, u16::from_be_bytes(id), notified.key.clone(), unix_s());
        let read = |message: &[u8]| {
            Some(SoaQueryResult::from_response(message, question.match_response(message, unix_s())?))
        };
        match send_until_answered(to, source, question.as_bytes(), QUERY_TIMEOUTS, read).await {
            Ok(Some(SoaQueryResult::Undisclosed)) => last = SoaQueryResult::Undisclosed,
            Ok(Some(told)) => return told,
            Ok(None) | Err(_) => {}
        }
    }
    last
}
