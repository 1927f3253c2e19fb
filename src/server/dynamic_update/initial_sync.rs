//! Makes a fleet member wait for the records that it is missing, as [`Lifecycle`](steerdns_core::fleet::lifecycle::Lifecycle) decides.
//!
//! While it waits, the server does not deny the existence of any name in a dynamic zone, and it delays
//! UPDATEs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::context::ServerContext;
use crate::fleet::FleetHandle;
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::dns::dynamic::catch_up::PeerProgress;

/// How often the state of replication is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The maximum time that an UPDATE is delayed.
const MAX_UPDATE_DELAY: Duration = Duration::from_secs(8);

/// Updates the serving state whenever this server starts or stops waiting for records, as after a start or
/// partition, until shutdown.
pub(crate) async fn monitor_sync(shared: ServerContext, fleet: FleetHandle) {
    let mut was_waiting = shared.snapshot_cell.load().dynamic.is_catching_up;
    loop {
        let mut peers = fleet.get().map(|fleet| fleet.replication_progress()).unwrap_or_default();
        // A server that has lost its state knows only the members that have connected so far.
        let configured = fleet.get().map_or(0, |fleet| fleet.configured_peer_count());
        peers.resize(peers.len().max(configured), PeerProgress::default());
        let plan = Arc::clone(&shared.snapshot_cell.load().plan);
        let is_waiting = shared
            .stats
            .state
            .readiness
            .update(|lifecycle| lifecycle.may_lack_records(&plan, &peers, Instant::now()));
        if is_waiting != was_waiting {
            was_waiting = is_waiting;
            if !is_waiting && (peers.is_empty() || peers.iter().any(|peer| !peer.is_synced)) {
                tracing::warn!(
                    "dynamic records have not been received from some fleet members; serving dynamic zones \
                     from the local copy"
                );
            }
            if !shared.requests.send_event(PublisherEvent::CatchingUp(is_waiting)).await {
                return;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits up to `MAX_UPDATE_DELAY` for the missing records, and for the end of a handover. Call this
/// before changing records.
pub(super) async fn wait_for_sync(shared: &ServerContext) {
    let started_at = Instant::now();
    let has_predecessor = || shared.stats.state.readiness.lifecycle().has_predecessor;
    while (shared.snapshot_cell.load().dynamic.is_catching_up || has_predecessor())
        && started_at.elapsed() < MAX_UPDATE_DELAY
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
