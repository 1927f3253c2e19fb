//! UDP on Linux: a thread and a socket for each core, many datagrams for each system call, and answers written over their queries.
//!
//! ```text
//! recvmmsg  waits for the first datagram, takes what else is there
//!   one Snapshot, one clock reading; all questions are read
//!   respond   each in its own buffer; what gets no answer moves behind what does
//! sendmmsg  the run of answers
//! ```
//!
//! The program has `unsafe` code here, in `batch` (memory shared with the kernel) and `options` (socket options that socket2
//! lacks), in `xdp::kernel`, and in `server::upkeep` (settings of the allocator).

pub(super) mod batch;
pub mod options;

use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use socket2::{MsgHdr, SockRef};

use self::batch::{BATCH, Batch, LARGE, USUAL};
use super::answering::{Action, Answering, Clocks, Respond, servfail};
use super::errand::Errand;
use super::panics::{MakesAnswers, Saved};
use crate::serving::answer::counters::{QueryCounters, QueryEvent};
use crate::serving::answer::prefetch::BatchPrefetcher;
use crate::serving::answer::query_tap::ExchangeEndpoints;
use crate::serving::answer::worker::{DeferredQuery, QueryTime, ReplyAction, Transport, Worker};

/// The pause after a failure to receive, to avoid a busy loop.
const PAUSE: Duration = Duration::from_millis(10);

/// Answers on `socket` until it must stop. Blocks, so give it a thread.
///
/// The socket must come from [`listen::bind`](super::listen::bind), whose read timeout bounds how late it notices a stop.
/// `octets` is the greatest length of a query or an answer.
pub fn serve<R: Respond>(
    socket: &Arc<UdpSocket>,
    answering: &Answering<R>,
    worker: Worker,
    tally: &QueryCounters,
    octets: usize,
) -> io::Result<()> {
    let (local, usual) = (socket.local_addr()?, octets <= USUAL);
    if usual {
        run(Batch::<USUAL>::new(local), socket, answering, worker, tally)
    } else {
        run(Batch::<LARGE>::new(local), socket, answering, worker, tally)
    }
}

fn run<R: Respond, const BUFFER: usize>(
    mut batch: Batch<BUFFER>,
    socket: &Arc<UdpSocket>,
    answering: &Answering<R>,
    mut worker: Worker,
    tally: &QueryCounters,
) -> io::Result<()> {
    let mut clocks = Clocks::looked_at();
    let mut ahead = BatchPrefetcher::new(BATCH);
    while !answering.stopped() {
        let received = match batch.receive(socket) {
            Ok(received) => received,
            Err(error) => {
                if !matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) {
                    tally.counts[QueryEvent::ReceiveFailed].increment();
                    thread::park_timeout(PAUSE);
                }
                continue;
            }
        };
        answer_all(&mut batch, received, socket, answering, &mut worker, &mut ahead, tally, clocks.now());
        batch.send(socket, tally);
    }
    Ok(())
}

/// Received datagrams, each in a buffer in which its answer is written: those of a socket, or frames of XDP.
pub(super) trait Datagrams {
    /// The datagram at `at`: its sender, its length, and its buffer, which may be written to beyond that. `None` where it was
    /// longer than the buffer, or no answer can reach the sender.
    fn query(&mut self, at: usize) -> Option<(IpAddr, usize, &mut [u8])>;

    /// Keeps the first `len` octets of the buffer at `at` as an answer. That may move the datagrams up to `at`.
    fn keep(&mut self, at: usize, len: usize);

    /// Writes to the start of the buffer at `at`.
    fn write(&mut self, at: usize, octets: &[u8]);

    /// Client and server of the datagram at `at`.
    fn ends(&self, at: usize) -> Option<ExchangeEndpoints>;

    /// The control message that makes an answer leave the socket from the address that was queried; may be empty where the socket
    /// has only one address.
    fn control(&self, at: usize) -> Box<[u8]>;
}

/// Answers the first `received` datagrams, at most [`BATCH`]. The cold lane's answers leave by `socket`.
#[inline(always)]
#[expect(clippy::too_many_arguments, reason = "one batch's whole world, taken apart once")]
pub(super) fn answer_all<R: Respond>(
    batch: &mut impl Datagrams,
    received: usize,
    socket: &Arc<UdpSocket>,
    answering: &Answering<R>,
    worker: &mut Worker,
    ahead: &mut BatchPrefetcher,
    tally: &QueryCounters,
    now: QueryTime,
) {
    if worker.tap.as_mut().is_some_and(|witness| witness.may_sample_batch(received)) {
        answer_watched(batch, received, socket, answering, worker, tally, now);
    } else {
        answer(batch, received, socket, answering, worker, ahead, tally, now);
    }
}

/// Answers a batch. After a panic, answers that query with SERVFAIL and continues with the next one.
#[expect(clippy::too_many_arguments, reason = "one batch's whole world, taken apart once")]
fn answer<R: Respond>(
    batch: &mut impl Datagrams,
    received: usize,
    socket: &Arc<UdpSocket>,
    answering: &Answering<R>,
    worker: &mut Worker,
    ahead: &mut BatchPrefetcher,
    tally: &QueryCounters,
    now: QueryTime,
) {
    let snapshot = answering.live.load();
    let _makes = MakesAnswers::begin();
    let reading = AssertUnwindSafe(|| {
        for at in 0..received {
            if let Some((_, len, buf)) = batch.query(at) {
                ahead.parse_query(at, buf, len);
            }
        }
        ahead.prefetch(&snapshot.plan, received);
    });
    if catch_unwind(reading).is_err() {
        ahead.discard_parsed(); // it panics again when it is answered, and is handled there
    }
    let (mut at, mut saved) = (0, Saved::NONE);
    while at < received {
        // Catches panics once for the whole batch, and again only after one occurred. A Worker holds counters and a Batch
        // octets, so both are valid even after a panic.
        let rest = AssertUnwindSafe(|| {
            while at < received {
                let Some((peer, len, buf)) = batch.query(at) else {
                    tally.counts[QueryEvent::Dropped].increment();
                    at += 1;
                    continue;
                };
                let Some(packet) = Saved::of(buf, len) else {
                    tally.counts[QueryEvent::Dropped].increment();
                    at += 1;
                    continue;
                };
                saved = packet;
                ahead.hand_to_worker(at, worker);
                match (answering.respond)(&snapshot, worker, now, buf, len, peer, Transport::Udp) {
                    ReplyAction::Send(len, fact) => {
                        tally.record_response(&fact);
                        // Samples one query of each batch, which is enough to see where queries come from.
                        if at + 1 == received && fact.decision.is_some() {
                            tally.recent_clients.record_query(&snapshot.plan, worker, peer, now.unix_secs);
                        }
                        batch.keep(at, len);
                    }
                    ReplyAction::Drop => tally.counts[QueryEvent::Dropped].increment(),
                    ReplyAction::RateLimited => tally.counts[QueryEvent::RateLimited].increment(),
                    ReplyAction::Defer(ask) => later(batch, at, ask, socket, answering, tally),
                    ReplyAction::Stream(_) => tally.counts[QueryEvent::Dropped].increment(), // there is none over UDP
                }
                at += 1;
            }
        });
        if catch_unwind(rest).is_err() {
            tally.record_panic();
            if let Some((_, _, buf)) = batch.query(at) {
                answering.panics.tell(&saved, buf);
            }
            batch.write(at, &servfail(saved.header));
            batch.keep(at, saved.header.len());
            at += 1;
        }
    }
}

/// Answers a batch one by one, like other transports, since an observer (dnstap, the query log) may want a query.
#[cold]
fn answer_watched<R: Respond>(
    batch: &mut impl Datagrams,
    received: usize,
    socket: &Arc<UdpSocket>,
    answering: &Answering<R>,
    worker: &mut Worker,
    tally: &QueryCounters,
    now: QueryTime,
) {
    let snapshot = answering.live.load();
    for at in 0..received {
        let ends = batch.ends(at);
        let (Some(ends), Some((_, len, buf))) = (ends, batch.query(at)) else {
            tally.counts[QueryEvent::Dropped].increment();
            continue;
        };
        match answering.answer(&snapshot, worker, tally, now, buf, len, ends) {
            Action::Answer(len) => batch.keep(at, len),
            Action::Later(ask) => later(batch, at, ask, socket, answering, tally),
            Action::Nothing | Action::Transfer(_) => {} // there is no transfer over UDP
        }
    }
}

#[cold]
fn later<R: Respond>(
    batch: &impl Datagrams,
    at: usize,
    ask: DeferredQuery,
    socket: &Arc<UdpSocket>,
    answering: &Answering<R>,
    tally: &QueryCounters,
) {
    let (Some(ends), control) = (batch.ends(at), batch.control(at)) else { return };
    let socket = Arc::clone(socket);
    // An answer that cannot be sent is lost like any datagram: the client retries.
    let way = move |message: &[u8]| drop(send_one(&socket, ends.peer, &control, message));
    if answering.lane.put(Errand::new(ask, ends, way)) {
        tally.counts[QueryEvent::Deferred].increment();
    } else {
        tally.record_slow_path_full();
    }
}

/// Sends one answer from the address that was queried.
pub(super) fn send_one(
    socket: &UdpSocket,
    peer: SocketAddr,
    control: &[u8],
    message: &[u8],
) -> io::Result<()> {
    let (peer, parts) = (peer.into(), [IoSlice::new(message)]);
    let header = MsgHdr::new().with_addr(&peer).with_buffers(&parts).with_control(control);
    SockRef::from(socket).sendmsg(&header, libc::MSG_DONTWAIT).map(drop)
}
