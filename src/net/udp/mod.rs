//! The Linux UDP transport: one thread and socket per core, many datagrams per system call, and responses
//! written in place over their queries.
//!
//! ```text
//! recvmmsg  waits for the first datagram, then takes all that are queued
//!   one Snapshot, one clock reading; all questions are parsed
//!   respond   each in its own buffer; datagrams without a response move behind the others
//! sendmmsg  the contiguous run of responses
//! ```
//!
//! The crate's `unsafe` code is here, in `batch` (memory shared with the kernel) and `options` (socket
//! options that socket2 lacks), in `xdp::kernel`, in `server::config::post_load` (allocator settings), and in
//! `cli::fd_store` (descriptors from systemd).
//!
//! Each UDP thread receives and sends batches of up to 32 datagrams with `recvmmsg` and `sendmmsg`. steerdns
//! does not use io_uring, because most of the CPU time is spent in the kernel's network stack, which io_uring
//! does not bypass. Idle threads sleep, because busy polling would take CPU time away from health checks.
//!
//! A thread parses all queries of a batch before it answers the first. It then prefetches the data for each
//! step of name lookup and steering for the whole batch, so that the cache misses of different queries
//! overlap.
//!
//! The kernel assigns each query to a thread by hashing the packet's addresses and ports. A flood from one
//! source therefore affects only one thread's clients, whereas random assignment would affect all.
//!
//! Health checks run at the same priority as the UDP threads, so that a heavy query load cannot make healthy
//! nodes suspect.

pub(crate) mod batch;
pub mod options;

use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use socket2::{MsgHdr, SockRef};

use self::batch::{BATCH_SIZE, DEFAULT_BUFFER_LEN, LARGE_BUFFER_LEN, MmsgBatch};
use crate::deferred::SlowPathJob;
use crate::handler::{CachedClock, HandlerContext, QueryAction, write_servfail};
use crate::panics::{HandlerPanicGuard, SavedPacket};
use crate::proxy_protocol::unwrap_datagram;
use steerdns_core::authority::answer::counters::{QueryCounters, QueryEvent};
use steerdns_core::authority::answer::prefetch::BatchPrefetcher;
use steerdns_core::authority::answer::query_tap::ExchangeEndpoints;
use steerdns_core::authority::answer::worker::{DeferredQuery, QueryTime, ReplyAction, Transport, Worker};
use steerdns_core::authority::snapshot::Snapshot;

/// The delay after a receive error, to avoid a busy loop.
const RECV_ERROR_DELAY: Duration = Duration::from_millis(10);

/// Answers UDP queries on `socket` in batches until shutdown. Blocks, so run it on its own thread.
///
/// The socket must come from [`listen::bind_listeners`](crate::listen::bind_listeners), whose read timeout
/// bounds how long it takes to notice shutdown. `max_message_len` is the maximum length of a query or
/// response in bytes. The limit rises to 4,224 bytes once a TSIG key is configured, because some clients send
/// large dynamic updates over UDP.
pub fn serve(
    socket: &Arc<UdpSocket>,
    handler: &HandlerContext,
    mut worker: Worker,
    counters: &QueryCounters,
    max_message_len: usize,
) -> io::Result<()> {
    let local = socket.local_addr()?;
    if max_message_len <= DEFAULT_BUFFER_LEN {
        let batch = MmsgBatch::<DEFAULT_BUFFER_LEN>::new(local);
        worker = run_batch_loop(batch, socket, handler, worker, counters);
    }
    if !handler.is_stopping() {
        run_batch_loop(MmsgBatch::<LARGE_BUFFER_LEN>::new(local), socket, handler, worker, counters);
    }
    Ok(())
}

/// Receives, answers and sends batches of datagrams on `socket` until shutdown, or until a reload adds a TSIG
/// key and the buffers of `batch` are too small for dynamic updates. Returns `worker` for further use.
fn run_batch_loop<const BUFFER: usize>(
    mut batch: MmsgBatch<BUFFER>,
    socket: &Arc<UdpSocket>,
    handler: &HandlerContext,
    mut worker: Worker,
    counters: &QueryCounters,
) -> Worker {
    let needs_larger_buffers =
        |snapshot: &Snapshot| BUFFER < LARGE_BUFFER_LEN && !snapshot.plan.settings.keys.is_empty();
    let mut clock = CachedClock::start();
    let mut prefetch = BatchPrefetcher::new(BATCH_SIZE);

    while !handler.is_stopping() {
        let received = match batch.receive(socket) {
            Ok(received) => received,
            Err(error) => {
                if !matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) {
                    counters.counts[QueryEvent::ReceiveFailed].increment();
                    thread::park_timeout(RECV_ERROR_DELAY);
                }
                if needs_larger_buffers(&handler.snapshot_cell.load()) {
                    break;
                }
                continue;
            }
        };

        let snapshot = handler.snapshot_cell.load();
        answer_batch(
            &mut batch,
            received,
            socket,
            handler,
            &snapshot,
            &mut worker,
            &mut prefetch,
            counters,
            clock.now(),
        );
        batch.send_responses(socket, counters);
        if needs_larger_buffers(&snapshot) {
            break;
        }
    }
    worker
}

/// A batch of received datagrams from a socket or XDP. Each response is written into its query's buffer.
pub(crate) trait DatagramBatch {
    /// Returns the sender, length and whole buffer of datagram `index`. The buffer may be written beyond that
    /// length. Returns `None` if the datagram was truncated, or no response can reach the sender.
    fn query_mut(&mut self, index: usize) -> Option<(IpAddr, usize, &mut [u8])>;

    /// Marks the first `len` bytes of buffer `index` as a response to send. This may reorder the datagrams up
    /// to `index`.
    fn commit_response(&mut self, index: usize, len: usize);

    /// Returns the client and server addresses of datagram `index`.
    fn endpoints(&self, index: usize) -> Option<ExchangeEndpoints>;

    /// Returns the control message that sends a response from the address to which datagram `index` was sent.
    /// It may be empty if the socket has only one address.
    fn control_message(&self, index: usize) -> Box<[u8]>;
}

/// Answers the first `received` datagrams of `batch`, at most [`BATCH_SIZE`], writing each response over its
/// query. Queries that cannot be answered at once (for example, those that need signing) go to the slow path,
/// which responds later through `socket`.
#[inline(always)]
#[expect(
    clippy::too_many_arguments,
    reason = "the per-batch state is destructured once and passed as separate borrows"
)]
pub(crate) fn answer_batch(
    batch: &mut impl DatagramBatch,
    received: usize,
    socket: &Arc<UdpSocket>,
    handler: &HandlerContext,
    snapshot: &Snapshot,
    worker: &mut Worker,
    prefetch: &mut BatchPrefetcher,
    counters: &QueryCounters,
    now: QueryTime,
) {
    let has_proxies = !snapshot.plan.settings.proxy_networks.is_empty();
    if has_proxies || worker.tap.as_mut().is_some_and(|tap| tap.may_sample_batch(received)) {
        answer_batch_individually(batch, received, socket, handler, snapshot, worker, counters, now);
    } else {
        answer_batch_untapped(batch, received, socket, handler, snapshot, worker, prefetch, counters, now);
    }
}

/// Answers the first `received` datagrams in place on the fast path, without copying them for dnstap or the
/// query log. After a panic, responds to that query with SERVFAIL and continues with the next.
#[expect(
    clippy::too_many_arguments,
    reason = "the per-batch state is destructured once and passed as separate borrows"
)]
fn answer_batch_untapped(
    batch: &mut impl DatagramBatch,
    received: usize,
    socket: &Arc<UdpSocket>,
    handler: &HandlerContext,
    snapshot: &Snapshot,
    worker: &mut Worker,
    prefetch: &mut BatchPrefetcher,
    counters: &QueryCounters,
    now: QueryTime,
) {
    let _guard = HandlerPanicGuard::enter();
    let prefetch_all = AssertUnwindSafe(|| {
        for index in 0..received {
            if let Some((_, len, buf)) = batch.query_mut(index) {
                prefetch.parse_query(index, buf, len);
            }
        }
        prefetch.prefetch(snapshot, received);
    });
    if catch_unwind(prefetch_all).is_err() {
        prefetch.discard_parsed(); // the query panics again when it is answered, and is handled there
    }

    let mut index = 0;
    let mut saved = SavedPacket::EMPTY;
    while index < received {
        // Catch panics once for the whole batch, and again only after one has occurred. The worker holds only
        // counters and the batch only bytes, so both are valid after a panic.
        let answer_remaining = AssertUnwindSafe(|| {
            while index < received {
                let Some((peer, len, buf)) = batch.query_mut(index) else {
                    counters.counts[QueryEvent::Dropped].increment();
                    index += 1;
                    continue;
                };
                let Some(packet) = SavedPacket::capture(buf, len) else {
                    counters.counts[QueryEvent::Dropped].increment();
                    index += 1;
                    continue;
                };

                saved = packet;
                prefetch.hand_to_worker(index, worker);
                match (handler.respond)(snapshot, worker, now, buf, len, peer, Transport::Udp) {
                    ReplyAction::Send(len, info) => {
                        counters.record_response(&info);
                        // Sample one query per batch, which is enough to see where queries come from.
                        if index + 1 == received && info.decision.is_some() {
                            counters.recent_clients.record_query(&snapshot.plan, worker, peer, now.unix_secs);
                        }
                        batch.commit_response(index, len);
                    }
                    ReplyAction::Drop => counters.counts[QueryEvent::Dropped].increment(),
                    ReplyAction::RateLimited => counters.counts[QueryEvent::RateLimited].increment(),
                    ReplyAction::Defer(deferred) => {
                        defer_query(batch, index, deferred, None, socket, handler, counters)
                    }
                    ReplyAction::Stream(_) => counters.counts[QueryEvent::Dropped].increment(), // UDP carries no zone transfers
                }
                index += 1;
            }
        });

        if catch_unwind(answer_remaining).is_err() {
            counters.record_panic();
            if let Some((_, len, buf)) = batch.query_mut(index) {
                handler.panic_log.log_panic(&saved, buf);
                let len = write_servfail(saved.header, &mut buf[..len]);
                batch.commit_response(index, len);
            }
            index += 1;
        }
    }
}

/// Answers the first `received` datagrams one at a time, as other transports do, so that the query tap
/// (dnstap, query log) can observe them, and PROXY protocol headers from load balancers can be removed.
#[cold]
#[expect(
    clippy::too_many_arguments,
    reason = "the per-batch state is destructured once and passed as separate borrows"
)]
fn answer_batch_individually(
    batch: &mut impl DatagramBatch,
    received: usize,
    socket: &Arc<UdpSocket>,
    handler: &HandlerContext,
    snapshot: &Snapshot,
    worker: &mut Worker,
    counters: &QueryCounters,
    now: QueryTime,
) {
    let proxies = &snapshot.plan.settings.proxy_networks;
    for index in 0..received {
        let endpoints = batch.endpoints(index);
        let (Some(endpoints), Some((_, len, buf))) = (endpoints, batch.query_mut(index)) else {
            counters.counts[QueryEvent::Dropped].increment();
            continue;
        };
        let Some((len, endpoints)) = unwrap_datagram(proxies, buf, len, endpoints) else {
            counters.counts[QueryEvent::Dropped].increment();
            continue;
        };
        match handler.handle_query(snapshot, worker, counters, now, buf, len, endpoints) {
            QueryAction::Respond(len) => batch.commit_response(index, len),
            QueryAction::Defer(deferred) => {
                defer_query(batch, index, deferred, Some(endpoints), socket, handler, counters)
            }
            QueryAction::Discard | QueryAction::Transfer(_) => {} // UDP carries no zone transfers
        }
    }
}

/// Drops and counts the query if the slow path is full. `query_endpoints` replaces the datagram's own
/// endpoints for answering, as when a load balancer reported the client. The response always goes to the
/// datagram's sender, through `socket`.
#[cold]
fn defer_query(
    batch: &impl DatagramBatch,
    index: usize,
    deferred: DeferredQuery,
    query_endpoints: Option<ExchangeEndpoints>,
    socket: &Arc<UdpSocket>,
    handler: &HandlerContext,
    counters: &QueryCounters,
) {
    let (Some(endpoints), control) = (batch.endpoints(index), batch.control_message(index)) else { return };
    let socket = Arc::clone(socket);
    // A response that cannot be sent is lost like any datagram, and the client retries.
    let send_response = move |message: &[u8]| drop(send_datagram(&socket, endpoints.peer, &control, message));
    let job = SlowPathJob::new(deferred, query_endpoints.unwrap_or(endpoints), send_response);
    if handler.slow_path.try_enqueue(job) {
        counters.counts[QueryEvent::Deferred].increment();
    } else {
        counters.record_slow_path_full();
    }
}

/// Sends one response to `peer` without blocking. The `control` message selects the source address.
pub(crate) fn send_datagram(
    socket: &UdpSocket,
    peer: SocketAddr,
    control: &[u8],
    message: &[u8],
) -> io::Result<()> {
    let peer = peer.into();
    let parts = [IoSlice::new(message)];
    let header = MsgHdr::new().with_addr(&peer).with_buffers(&parts).with_control(control);
    SockRef::from(socket).sendmsg(&header, libc::MSG_DONTWAIT).map(drop)
}
