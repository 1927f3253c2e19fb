//! UDP on any system: one datagram at a time, with the standard library only.
//!
//! A socket bound to the unspecified address answers from whichever address the system chooses. On a host with several
//! addresses, list each of them in `listen`.

use std::io;
use std::net::UdpSocket;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use super::answering::{Action, Answering, Clocks, Respond};
use super::errand::Errand;
use crate::serving::answer::counters::{QueryCounters, QueryEvent};
use crate::serving::answer::query_tap::ExchangeEndpoints;
use crate::serving::answer::worker::{Transport, Worker};

/// The length of the buffer, as in `net::udp` for the longest answers that an operator may configure.
pub(super) const BUFFER: usize = 4224;
/// The pause after a failure to receive, to avoid a busy loop.
const PAUSE: Duration = Duration::from_millis(10);

/// Answers on `socket` until it must stop. Blocks, so give it a thread.
///
/// The socket must come from [`listen::bind`](super::listen::bind), whose read timeout bounds how late it notices a stop.
pub fn serve<R: Respond>(
    socket: &Arc<UdpSocket>,
    answering: &Answering<R>,
    mut worker: Worker,
    tally: &QueryCounters,
) -> io::Result<()> {
    // One octet longer than the longest query, so that a query that fills it was truncated, and is ignored.
    let mut buffer = [0; BUFFER + 1];
    let mut clocks = Clocks::looked_at();
    let local = socket.local_addr()?;
    while !answering.stopped() {
        let (len, peer) = match socket.recv_from(&mut buffer) {
            Ok(received) => received,
            Err(error) => {
                use io::ErrorKind::{Interrupted, TimedOut, WouldBlock};
                if !matches!(error.kind(), WouldBlock | TimedOut | Interrupted) {
                    tally.counts[QueryEvent::ReceiveFailed].increment();
                    thread::park_timeout(PAUSE);
                }
                continue;
            }
        };
        if len > BUFFER || peer.port() == 0 || peer.port() == local.port() {
            tally.counts[QueryEvent::Dropped].increment();
            continue;
        }
        let now = clocks.now();
        let snapshot = answering.live.load();
        let buf = &mut buffer[..BUFFER];
        let ends = ExchangeEndpoints { peer, local, transport: Transport::Udp };
        match answering.answer(&snapshot, &mut worker, tally, now, buf, len, ends) {
            Action::Nothing | Action::Transfer(_) => {} // there is no transfer over UDP
            Action::Answer(len) => {
                if socket.send_to(&buf[..len], peer).is_err() {
                    tally.counts[QueryEvent::SendFailed].increment();
                }
            }
            Action::Later(ask) => {
                let socket = Arc::clone(socket);
                let way = move |message: &[u8]| {
                    // Lost like any datagram: the client asks again.
                    let _ = socket.send_to(message, peer);
                };
                if answering.lane.put(Errand::new(ask, ends, way)) {
                    tally.counts[QueryEvent::Deferred].increment();
                } else {
                    tally.record_slow_path_full();
                }
            }
        }
    }
    Ok(())
}
