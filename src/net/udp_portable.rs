//! Portable UDP transport: one datagram at a time, using only the standard library.
//!
//! A socket bound to the wildcard address responds from whichever address the system chooses. On a host with
//! several addresses, list each of them in `listen`.

use std::io;
use std::net::UdpSocket;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crate::deferred::SlowPathJob;
use crate::handler::{CachedClock, HandlerContext, QueryAction};
use crate::proxy_protocol::unwrap_datagram;
use steerdns_core::authority::answer::counters::{QueryCounters, QueryEvent};
use steerdns_core::authority::answer::query_tap::ExchangeEndpoints;
use steerdns_core::authority::answer::worker::{Transport, Worker};

/// The buffer length. As in `net::udp`, it fits the largest response that an operator can configure.
pub(crate) const BUFFER_LEN: usize = 4224;
/// The delay after a receive error, to avoid a busy loop.
const RECV_ERROR_DELAY: Duration = Duration::from_millis(10);

/// Answers UDP queries on `socket`, one at a time, until shutdown. Blocks, so run it on its own thread.
///
/// The socket must have a read timeout, which bounds how long it takes to notice shutdown.
pub fn serve(
    socket: &Arc<UdpSocket>,
    handler: &HandlerContext,
    mut worker: Worker,
    counters: &QueryCounters,
) -> io::Result<()> {
    // One byte longer than the longest query, so that a datagram that fills it is known to be truncated and
    // can be dropped.
    let mut buffer = [0; BUFFER_LEN + 1];
    let mut clock = CachedClock::start();
    let local = socket.local_addr()?;

    while !handler.is_stopping() {
        let (len, peer) = match socket.recv_from(&mut buffer) {
            Ok(received) => received,
            Err(error) => {
                use io::ErrorKind::{Interrupted, TimedOut, WouldBlock};
                if !matches!(error.kind(), WouldBlock | TimedOut | Interrupted) {
                    counters.counts[QueryEvent::ReceiveFailed].increment();
                    thread::park_timeout(RECV_ERROR_DELAY);
                }
                continue;
            }
        };
        if len > BUFFER_LEN || peer.port() == 0 || peer.port() == local.port() {
            counters.counts[QueryEvent::Dropped].increment();
            continue;
        }

        let now = clock.now();
        let snapshot = handler.snapshot_cell.load();
        let buf = &mut buffer[..BUFFER_LEN];
        let endpoints = ExchangeEndpoints { peer, local, transport: Transport::Udp };
        let proxies = &snapshot.plan.settings.proxy_networks;
        let Some((len, endpoints)) = unwrap_datagram(proxies, buf, len, endpoints) else {
            counters.counts[QueryEvent::Dropped].increment();
            continue;
        };

        match handler.handle_query(&snapshot, &mut worker, counters, now, buf, len, endpoints) {
            QueryAction::Discard | QueryAction::Transfer(_) => {} // UDP carries no zone transfers
            QueryAction::Respond(len) => {
                if socket.send_to(&buf[..len], peer).is_err() {
                    counters.counts[QueryEvent::SendFailed].increment();
                }
            }
            QueryAction::Defer(deferred) => {
                let socket = Arc::clone(socket);
                let send_response = move |message: &[u8]| {
                    // On failure, the response is lost like any datagram, and the client retries.
                    let _ = socket.send_to(message, peer);
                };
                if handler.slow_path.try_enqueue(SlowPathJob::new(deferred, endpoints, send_response)) {
                    counters.counts[QueryEvent::Deferred].increment();
                } else {
                    counters.record_slow_path_full();
                }
            }
        }
    }
    Ok(())
}
