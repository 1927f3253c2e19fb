//! One DNS connection over TCP or TLS: reads length-prefixed queries and writes the responses.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::sync::{mpsc, watch};
use tokio::task::yield_now;
use tokio::time::{sleep_until, timeout};

use super::connection_table::ConnectionSlot;
use super::responder::ThreadResponder;
use super::{ConnectionLimits, monotonic_now};
use crate::acl::mask_client_if_privileged;
use crate::deferred::{BlockedJob, SlowPathJob};
use crate::handler::{HandlerContext, QueryAction, read_header, write_servfail};
use crate::panics::HandlerPanicGuard;
use steerdns_core::authority::answer::counters::{QueryCounters, QueryEvent};
use steerdns_core::authority::answer::query_tap::ExchangeEndpoints;
use steerdns_core::authority::answer::transfer::ZoneTransfer;
use steerdns_core::authority::answer::worker::{DeferredQuery, Transport};
use steerdns_core::dns::wire::query::HEADER_LEN;
use steerdns_core::dns::zone::record::rtype;

/// The size of each message's length prefix (RFC 1035 §4.2.2).
pub(super) const PREFIX_LEN: usize = 2;
/// The maximum length of a DNS message in bytes.
pub(super) const MAX_MESSAGE_LEN: usize = 65_535;
/// The maximum number of bytes per read: about 300 queries.
pub(super) const READ_CHUNK_LEN: usize = 16 * 1024;
/// Once this many response bytes are pending, they are written before more queries are answered. For a client
/// that does not read, the server therefore holds at most this many bytes plus one response, the queries
/// received so far, and [`MAX_DEFERRED`] slow path responses.
pub(super) const FLUSH_THRESHOLD: usize = 16 * 1024;
/// The maximum number of queries that one connection may have in the slow path. Further queries are not read until
/// one of these is answered.
const MAX_DEFERRED: usize = 16;
/// The maximum number of zone transfers per connection, including queued ones.
const MAX_TRANSFERS_PER_CONNECTION: usize = 4;
/// The maximum number of zone transfers per thread, since each holds a zone version and a message.
const MAX_TRANSFERS_PER_THREAD: usize = 64;

pub(super) struct DnsConnection<S> {
    stream: S,
    endpoints: ExchangeEndpoints,
    /// Whether `endpoints` has the client's own address rather than that of a proxy.
    is_client_known: bool,
    counters: Arc<QueryCounters>,
    responder: Rc<RefCell<ThreadResponder>>,
    /// Received messages that have not been answered yet. The last one may be incomplete.
    pending_input: Vec<u8>,
    /// Responses that did not fit into the client's TCP window.
    pending_output: PendingOutput,
    /// The number of this connection's queries in the slow path, which may answer out of order
    /// (RFC 7766 §6.2.1.1).
    deferred_count: usize,
    deferred_responses: Option<DeferredChannel>,
    /// A query that waits for space in the slow path's queue.
    blocked_job: Option<BlockedJob>,
    /// This connection's zone transfers, which are sent sequentially.
    transfers: VecDeque<ActiveTransfer>,
    /// Whether the client has closed its sending side.
    is_eof: bool,
}

#[derive(Default)]
struct PendingOutput {
    bytes: Vec<u8>,
    /// Whether the TLS layer has buffered encrypted bytes that still need flushing.
    needs_flush: bool,
}

impl PendingOutput {
    /// Writes as much of `bytes` as possible without blocking, and returns the remainder.
    fn write_nonblocking(
        stream: &mut (impl AsyncWrite + Unpin),
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> io::Result<PendingOutput> {
        if bytes.is_empty() {
            return Ok(PendingOutput::default());
        }
        let mut stream = Pin::new(stream);
        let sent = match stream.as_mut().poll_write(cx, bytes) {
            Poll::Ready(sent) => sent?,
            Poll::Pending => 0,
        };
        let needs_flush = match stream.poll_flush(cx) {
            Poll::Ready(flushed) => flushed.map(|()| false)?,
            Poll::Pending => true,
        };
        Ok(PendingOutput { bytes: bytes[sent..].to_vec(), needs_flush })
    }
}

/// A zone transfer in progress, which counts toward the thread's limit.
struct ActiveTransfer {
    transfer: Box<ZoneTransfer>,
    /// The number of messages sent so far. The next field is the number of bytes.
    messages_sent: u64,
    bytes_sent: u64,
    _permit: Rc<()>,
}

impl ActiveTransfer {
    /// Logs the transfer, and records which SOA serial the secondary at `peer` now has.
    #[cold]
    fn record_completion(&self, ExchangeEndpoints { peer, transport, .. }: ExchangeEndpoints) {
        let peer = peer.ip();
        let ActiveTransfer { transfer, messages_sent: messages, bytes_sent: octets, .. } = self;
        let zone = transfer.zone_version().origin();
        let serial = transfer.zone_version().serial();
        let is_old_tls = transport == Transport::LegacyTls;
        transfer.zone_version().transfers().record_transfer(
            peer,
            serial,
            monotonic_now().into_std(),
            is_old_tls,
        );
        let kind = if transfer.qtype() == rtype::AXFR { "AXFR" } else { "IXFR" };
        tracing::info!(
            %zone, serial, secondary = %peer, messages, octets,
            "transferred zone {zone} (serial {serial}) to {peer} via {kind}"
        );
    }
}

/// The channel for slow path responses, with capacity [`MAX_DEFERRED`].
struct DeferredChannel {
    tx: mpsc::Sender<Option<Box<[u8]>>>,
    rx: mpsc::Receiver<Option<Box<[u8]>>>,
}

/// Reports the outcome of one deferred query to its connection exactly once, when dropped: the response, or
/// `None` if the query was discarded.
struct DeferredReplySender {
    tx: mpsc::Sender<Option<Box<[u8]>>>,
    response: Option<Box<[u8]>>,
}

impl DeferredReplySender {
    fn send_response(mut self, message: &[u8]) {
        self.response = Some(message.into());
    }
}

impl Drop for DeferredReplySender {
    fn drop(&mut self) {
        // An error means that the connection has closed.
        let _ = self.tx.try_send(self.response.take());
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CloseReason {
    /// The client closed the connection, or sent something other than DNS.
    ClientClosed,
    /// No complete message arrived in time.
    Idle,
    /// The client did not read its responses in time.
    Stalled,
    /// The server is shutting down, and the client has received its responses.
    Drained,
    /// The TLS handshake failed, or a proxy sent an invalid header.
    HandshakeFailed,
}

enum IoEvent {
    /// Input was processed. `made_progress`: a query was answered or deferred. `has_more`: more messages may
    /// be waiting.
    InputProcessed {
        made_progress: bool,
        has_more: bool,
    },
    /// The slow path answered or discarded a query.
    DeferredResponse(Option<Box<[u8]>>),
    /// The next message of a transfer can be sent.
    TransferReady,
    Eof,
}

impl<S: AsyncRead + AsyncWrite + Unpin> DnsConnection<S> {
    /// `is_client_known` is `false` if `endpoints` has a proxy's address instead of the client's own. A
    /// thread's connections share `responder`.
    pub(super) fn new(
        stream: S,
        endpoints: ExchangeEndpoints,
        is_client_known: bool,
        counters: Arc<QueryCounters>,
        responder: Rc<RefCell<ThreadResponder>>,
    ) -> DnsConnection<S> {
        DnsConnection {
            stream,
            endpoints,
            is_client_known,
            counters,
            responder,
            pending_input: Vec::new(),
            pending_output: PendingOutput::default(),
            deferred_count: 0,
            deferred_responses: None,
            blocked_job: None,
            transfers: VecDeque::new(),
            is_eof: false,
        }
    }

    /// Serves the connection until it ends, shuts the stream down, and returns the reason. `draining` turns
    /// true at server shutdown.
    pub(super) async fn run(
        mut self,
        slot: &ConnectionSlot,
        limits: &ConnectionLimits,
        draining: watch::Receiver<bool>,
    ) -> CloseReason {
        let reason = self.run_event_loop(slot, limits, draining).await.unwrap_or(CloseReason::ClientClosed);
        if reason != CloseReason::Stalled {
            let _ = timeout(limits.write_timeout, self.stream.shutdown()).await;
        }
        reason
    }

    /// Runs until the client closes, a timeout expires, or nothing is pending after `draining` has turned
    /// true.
    async fn run_event_loop(
        &mut self,
        slot: &ConnectionSlot,
        limits: &ConnectionLimits,
        mut draining: watch::Receiver<bool>,
    ) -> io::Result<CloseReason> {
        let mut idle = pin!(sleep_until(slot.last_active.get() + limits.idle_timeout));
        loop {
            if !self.pending_output.bytes.is_empty() || self.pending_output.needs_flush {
                let pending_output = std::mem::take(&mut self.pending_output).bytes;
                let write_pending = async {
                    self.stream.write_all(&pending_output).await?;
                    self.stream.flush().await
                };
                match timeout(limits.write_timeout, write_pending).await {
                    Ok(result) => result?,
                    Err(_) => return Ok(CloseReason::Stalled),
                }
            }

            // Do this before the next read, which fails if the client reset the connection after the last
            // message.
            if let Some(active) = self.transfers.front().filter(|active| active.transfer.is_finished()) {
                active.record_completion(self.endpoints);
                self.transfers.pop_front();
            }
            let has_pending = self.deferred_count > 0 || !self.transfers.is_empty();
            if self.is_eof && !has_pending {
                return Ok(CloseReason::ClientClosed);
            }

            let is_draining = *draining.borrow();
            let event = tokio::select! {
                biased;
                event = std::future::poll_fn(|cx| self.poll_event(cx)) => event?,
                // Send the next message of a transfer only once all received queries are answered.
                () = std::future::ready(()), if !self.transfers.is_empty() => IoEvent::TransferReady,
                () = std::future::ready(()), if is_draining && !has_pending => return Ok(CloseReason::Drained),
                _ = draining.changed(), if !is_draining => continue,
                () = &mut idle => {
                    let deadline = slot.last_active.get() + limits.idle_timeout;
                    if deadline <= monotonic_now() {
                        return Ok(CloseReason::Idle);
                    }
                    idle.as_mut().reset(deadline);
                    continue;
                }
            };

            match event {
                IoEvent::InputProcessed { made_progress, has_more } => {
                    if made_progress {
                        slot.last_active.set(monotonic_now());
                    }
                    if has_more {
                        yield_now().await; // let other connections run
                    }
                }
                IoEvent::DeferredResponse(answer) => {
                    self.deferred_count -= 1;
                    if let Some(answer) = answer
                        && let Ok(len) = u16::try_from(answer.len())
                    {
                        self.pending_output.bytes.extend(len.to_be_bytes());
                        self.pending_output.bytes.extend(&answer);
                    }
                }
                IoEvent::TransferReady => {
                    std::future::poll_fn(|cx| Poll::Ready(self.send_next_transfer_message(cx))).await?;
                    slot.last_active.set(monotonic_now());
                    yield_now().await; // let other connections run
                }
                IoEvent::Eof => self.is_eof = true,
            }
        }
    }

    /// Polls for a deferred response or for input from the client.
    fn poll_event(&mut self, cx: &mut Context) -> Poll<io::Result<IoEvent>> {
        if let Some(deferred_responses) = &mut self.deferred_responses
            && let Poll::Ready(Some(answer)) = deferred_responses.rx.poll_recv(cx)
        {
            return Poll::Ready(Ok(IoEvent::DeferredResponse(answer)));
        }
        self.blocked_job.take_if(|job| job.as_mut().poll(cx).is_ready());
        if self.is_eof || !self.can_defer() { Poll::Pending } else { self.poll_read_and_respond(cx) }
    }

    fn can_defer(&self) -> bool {
        self.deferred_count < MAX_DEFERRED && self.blocked_job.is_none()
    }

    /// Reads once, answers the complete queries, and writes once. This all happens within one poll, because
    /// all connections of a thread share the buffers of one [`ThreadResponder`].
    fn poll_read_and_respond(&mut self, cx: &mut Context) -> Poll<io::Result<IoEvent>> {
        let responder = Rc::clone(&self.responder);
        let responder = &mut *responder.borrow_mut();
        let mut input_len = self.pending_input.len();
        let mut filled_chunk = false;
        responder.input[..input_len].copy_from_slice(&self.pending_input);
        if first_complete_message(&responder.input[..input_len]).is_none() {
            let mut read_buf = ReadBuf::new(&mut responder.input[input_len..input_len + READ_CHUNK_LEN]);
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut read_buf))?;
            let read = read_buf.filled().len();
            if read == 0 {
                return Poll::Ready(Ok(IoEvent::Eof));
            }
            input_len += read;
            filled_chunk = read == READ_CHUNK_LEN;
        }
        let deferred_before = self.deferred_count;
        let (consumed, written) = self.answer_buffered_queries(responder, input_len)?;
        self.pending_input = responder.input[consumed..input_len].to_vec();
        self.pending_output =
            PendingOutput::write_nonblocking(&mut self.stream, cx, &responder.output[..written])?;
        let has_more = filled_chunk || first_complete_message(&self.pending_input).is_some();
        let made_progress = written > 0 || self.deferred_count > deferred_before;
        Poll::Ready(Ok(IoEvent::InputProcessed { made_progress, has_more }))
    }

    /// Answers the queries in the first `input_len` bytes of `responder`'s input buffer, until its output
    /// buffer is full enough to be flushed. Returns the number of input bytes consumed and of output bytes
    /// written.
    fn answer_buffered_queries(
        &mut self,
        responder: &mut ThreadResponder,
        input_len: usize,
    ) -> io::Result<(usize, usize)> {
        let ThreadResponder { handler, worker, clock, input, output, transfer_permits } = responder;
        let now = clock.now();
        let snapshot = handler.snapshot_cell.load();

        let mut consumed = 0;
        let mut written = 0;
        while let Some(query) = first_complete_message(&input[consumed..input_len])
            && written < FLUSH_THRESHOLD
            && self.can_defer()
        {
            let len = query.len();
            if len < HEADER_LEN {
                // Whatever follows an invalid message is unlikely to be DNS.
                return Err(io::ErrorKind::InvalidData.into());
            }

            consumed += PREFIX_LEN + len;
            let (prefix, buf) = output[written..].split_at_mut(PREFIX_LEN);
            let buf = &mut buf[..MAX_MESSAGE_LEN];
            buf[..len].copy_from_slice(query);
            let endpoints = if self.is_client_known {
                self.endpoints
            } else {
                mask_client_if_privileged(query, self.endpoints)
            };
            let response_len =
                match handler.handle_query(&snapshot, worker, &self.counters, now, buf, len, endpoints) {
                    QueryAction::Discard => None,
                    QueryAction::Respond(len) => Some(len),
                    QueryAction::Defer(deferred) => {
                        self.defer_query(handler, deferred, endpoints);
                        None
                    }
                    QueryAction::Transfer(transfer) => {
                        self.queue_transfer(transfer, transfer_permits, query, buf)
                    }
                };

            if let Some(len) = response_len {
                let len = u16::try_from(len).expect("a response is at most 65,535 bytes");
                prefix.copy_from_slice(&len.to_be_bytes());
                written += PREFIX_LEN + usize::from(len);
            }
        }
        Ok((consumed, written))
    }

    /// Queues a zone transfer and returns `None`. If this connection or thread has too many, writes SERVFAIL
    /// to `buf` so that the secondary retries, and returns its length. The reference count of
    /// `transfer_permits` counts the thread's transfers.
    #[cold]
    fn queue_transfer(
        &mut self,
        transfer: Box<ZoneTransfer>,
        transfer_permits: &Rc<()>,
        query: &[u8],
        buf: &mut [u8],
    ) -> Option<usize> {
        if self.transfers.len() < MAX_TRANSFERS_PER_CONNECTION
            && Rc::strong_count(transfer_permits) <= MAX_TRANSFERS_PER_THREAD
        {
            self.transfers.push_back(ActiveTransfer {
                transfer,
                messages_sent: 0,
                bytes_sent: 0,
                _permit: Rc::clone(transfer_permits),
            });
            return None;
        }
        Some(write_servfail(read_header(query, query.len())?, &mut buf[..query.len()]))
    }

    /// Sends the next DNS message of the first queued zone transfer, buffering whatever cannot be written
    /// immediately.
    fn send_next_transfer_message(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let Some(active) = self.transfers.front_mut() else { return Ok(()) };
        let transfer = &mut active.transfer;
        let responder = &mut *self.responder.borrow_mut();
        let (prefix, message) = responder.output.split_at_mut(PREFIX_LEN);
        let _guard = HandlerPanicGuard::enter();
        let next =
            || transfer.write_next_message(&mut message[..MAX_MESSAGE_LEN], responder.clock.now().unix_secs);
        let Ok(next) = catch_unwind(AssertUnwindSafe(next)) else {
            self.counters.record_panic();
            responder.handler.panic_log.log_transfer_panic();
            return Err(io::ErrorKind::Other.into());
        };
        // A record is too large for any message, so the transfer cannot complete and must not be recorded.
        let len = next.ok_or(io::ErrorKind::InvalidData)?;
        active.messages_sent += 1;
        active.bytes_sent += len as u64;
        prefix.copy_from_slice(&u16::try_from(len).expect("a message is at most 65,535 bytes").to_be_bytes());
        self.pending_output =
            PendingOutput::write_nonblocking(&mut self.stream, cx, &responder.output[..PREFIX_LEN + len])?;
        Ok(())
    }

    #[cold]
    fn defer_query(
        &mut self,
        handler: &HandlerContext,
        deferred: DeferredQuery,
        endpoints: ExchangeEndpoints,
    ) {
        let deferred_responses = self.deferred_responses.get_or_insert_with(|| {
            let (tx, rx) = mpsc::channel(MAX_DEFERRED);
            DeferredChannel { tx, rx }
        });
        let reply_sender = DeferredReplySender { tx: deferred_responses.tx.clone(), response: None };
        self.deferred_count += 1; // until `reply_sender` reports back
        self.counters.counts[QueryEvent::Deferred].increment();
        let send_response = |message: &[u8]| reply_sender.send_response(message);
        self.blocked_job = handler.slow_path.enqueue(SlowPathJob::new(deferred, endpoints, send_response));
    }
}

/// Returns the first length-prefixed message in `bytes`, without its prefix, if it is complete.
fn first_complete_message(bytes: &[u8]) -> Option<&[u8]> {
    let (prefix, rest) = bytes.split_first_chunk()?;
    rest.get(..usize::from(u16::from_be_bytes(*prefix)))
}

#[cfg(test)]
mod tests {
    use super::first_complete_message;

    #[test]
    fn message_is_returned_only_when_complete() {
        assert_eq!(first_complete_message(&[]), None);
        assert_eq!(first_complete_message(&[0]), None);
        assert_eq!(first_complete_message(&[0, 0]), Some(&[][..]));
        assert_eq!(first_complete_message(&[0, 2, 7]), None);
        assert_eq!(first_complete_message(&[0, 2, 7, 8, 0]), Some(&[7, 8][..]));
    }
}
