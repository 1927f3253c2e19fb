//! Makes a server in a fleet wait for the records that it lacks, as [`CatchUpState`] decides. Meanwhile it
//! denies no name of a dynamic zone, and holds UPDATEs.

use std::time::{Duration, Instant};

use crate::dns::dynamic::catch_up::CatchUpState;
use crate::server::fleet::Joined;
use crate::server::requests::Request;
use crate::server::shared::Shared;

/// How often the state of replication is polled.
const POLL_EVERY: Duration = Duration::from_millis(50);
/// How long a server waits after its start for the peers that it dials: they may be down.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a server without `peers` waits to be dialed. The others retry at least every 5 s.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(7);
/// How long an UPDATE is held.
const HELD_MAX: Duration = Duration::from_secs(8);

/// Starts and ends the wait, until the server shuts down. `peer_count` is the number of addresses in `peers`.
pub(in crate::server) async fn run(shared: Shared, fleet: Joined, peer_count: usize) {
    let mut catch_up = CatchUpState::new(if peer_count == 0 { ACCEPT_TIMEOUT } else { DIAL_TIMEOUT });
    let (began, mut was_waiting) = (Instant::now(), shared.live.load().dynamic.is_catching_up);
    loop {
        let peers = fleet.get().map(|fleet| fleet.progress()).unwrap_or_default();
        let is_waiting =
            catch_up.is_waiting(&peers, began.elapsed()) && shared.live.load().plan.has_dynamic_zone();
        if is_waiting != was_waiting {
            was_waiting = is_waiting;
            if !is_waiting && (peers.is_empty() || peers.iter().any(|peer| !peer.is_synced)) {
                tracing::warn!(
                    "not all nameservers of the fleet have sent their records: dynamic zones are served as this server has them"
                );
            }
            if !shared.requests.send(Request::CatchingUp(is_waiting)).await {
                return;
            }
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

/// Holds a change for a moment while the server catches up.
pub(super) async fn hold(shared: &Shared) {
    let began = Instant::now();
    while shared.live.load().dynamic.is_catching_up && began.elapsed() < HELD_MAX {
        tokio::time::sleep(POLL_EVERY).await;
    }
}
