//! The worker thread of one XDP receive queue, which answers batches of frames in place.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;

use super::error::XdpError;
use super::filter::MAX_REDIRECTED_LEN;
use super::frame::{
    ETHERNET_HEADER_LEN, IPV6_HEADER_LEN, MAX_VLAN_TAGS, UDP_HEADER_LEN, UdpFrame, VLAN_TAG_LEN,
};
use super::kernel::socket::{FRAME_CAPACITY, XdpFrame, XdpSocket};
use super::return_path::{ResponseDelivery, ReturnPaths};
use super::watchdog::TransmitWatchdog;
use super::{SocketSendReason, XdpQueueCounters};
use crate::handler::{CachedClock, HandlerContext, STOP_POLL_INTERVAL};
use crate::udp::batch::{BATCH_SIZE, DEFAULT_BUFFER_LEN, LARGE_BUFFER_LEN};
use crate::udp::{DatagramBatch, answer_batch, send_datagram};
use steerdns_core::authority::answer::counters::{QueryCounters, QueryEvent};
use steerdns_core::authority::answer::prefetch::BatchPrefetcher;
use steerdns_core::authority::answer::query_tap::ExchangeEndpoints;
use steerdns_core::authority::answer::worker::{Transport, Worker};

/// How long a thread under load lets queries accumulate once its ring is empty. A wakeup costs more than a
/// response, and without this delay nearly every query would cause one. A thread is under load if its last
/// wait yielded several queries, and they took less than [`MAX_LOADED_GAP`] to arrive.
const COALESCE_DELAY: Duration = Duration::from_micros(250);
/// If the ring stays empty for longer than this between bursts of queries, a delay would end before the next
/// burst, and only add a wakeup.
const MAX_LOADED_GAP: Duration = COALESCE_DELAY.saturating_mul(2);
/// How soon to retry responses that found the interface's transmit queue full.
const SEND_RETRY_DELAY: Duration = Duration::from_millis(2);
const MAX_HEADERS_LEN: usize =
    ETHERNET_HEADER_LEN + MAX_VLAN_TAGS * VLAN_TAG_LEN + IPV6_HEADER_LEN + UDP_HEADER_LEN;

/// The interface state that all queue threads share.
#[derive(Debug)]
pub(super) struct LinkState {
    pub(super) index: u32,
    pub(super) mtu: AtomicUsize,
    /// Whether the interface is up and has a carrier.
    pub(super) is_running: AtomicBool,
    /// Whether the filter has been detached, so that no more frames will arrive.
    pub(super) is_detached: AtomicBool,
    /// The kernel's routes; `None` if responses go back to the sender of each frame.
    pub(super) return_paths: Option<Arc<ArcSwap<ReturnPaths>>>,
}

/// A `listen` address as served by one queue's thread. As with sockets, each has its own counters.
#[derive(Debug)]
pub struct XdpListener {
    pub address: SocketAddr,
    /// A regular socket bound to that address, for responses that XDP cannot send.
    pub socket: Arc<UdpSocket>,
    pub worker: Worker,
    pub counters: Arc<QueryCounters>,
}

impl XdpListener {
    /// Returns whether this listener's socket would receive a datagram sent to `destination`.
    #[inline]
    fn matches_destination(&self, destination: SocketAddr) -> bool {
        let bound = self.address;
        bound.port() == destination.port()
            && (bound.ip() == destination.ip()
                || bound.ip().is_unspecified() && bound.is_ipv4() == destination.is_ipv4())
    }
}

/// One receive queue of an interface. Once it is dropped, its queries go to the regular sockets.
#[derive(Debug)]
pub struct XdpQueue {
    pub counters: Arc<XdpQueueCounters>,
    socket: XdpSocket,
    link_state: Arc<LinkState>,
    /// The current batch.
    queries: Vec<QueryFrame>,
    /// One buffer per query of a batch if responses can be larger than a frame; otherwise empty.
    large_buffers: Vec<[u8; LARGE_BUFFER_LEN]>,
    /// The state of the random generator for IPv4 identifications.
    rng_state: u64,
    watchdog: TransmitWatchdog,
}

#[derive(Debug)]
struct QueryFrame {
    frame: XdpFrame,
    datagram: UdpFrame,
    listener_index: usize,
    /// The length of its response, once there is one.
    response_len: Option<usize>,
}

impl XdpQueue {
    pub(super) fn new(socket: XdpSocket, link_state: Arc<LinkState>) -> XdpQueue {
        let queries = Vec::with_capacity(BATCH_SIZE);
        XdpQueue {
            counters: Arc::default(),
            socket,
            link_state,
            queries,
            large_buffers: Vec::new(),
            rng_state: 0,
            watchdog: TransmitWatchdog::default(),
        }
    }

    /// Answers queries until shutdown or until the program is detached. Fails if the interface goes away or
    /// stops sending. Blocks, so run it on its own thread.
    ///
    /// `listeners` must not be empty. `max_message_len` is the maximum response length in bytes, and `seed`
    /// is a random seed for the ID field of IPv4 headers.
    pub fn serve(
        mut self,
        mut listeners: Vec<XdpListener>,
        handler: &HandlerContext,
        max_message_len: usize,
        seed: u64,
    ) -> Result<(), XdpError> {
        self.rng_state = seed;
        self.large_buffers =
            vec![[0; LARGE_BUFFER_LEN]; if max_message_len > DEFAULT_BUFFER_LEN { BATCH_SIZE } else { 0 }];
        let mut clock = CachedClock::start();
        let mut prefetch = BatchPrefetcher::new(BATCH_SIZE);
        let mut frames = Vec::with_capacity(BATCH_SIZE);
        let mut last_check = clock.now().instant;
        let mut frames_since_wait = 0;
        // When the ring became empty, if it still is, and how long it stayed empty the last time.
        let mut empty_since = None;
        let mut last_gap = Duration::ZERO;

        while !handler.is_stopping() {
            let is_detached = self.link_state.is_detached.load(Ordering::Acquire);
            let now = clock.now();
            if now.instant.saturating_duration_since(last_check) >= STOP_POLL_INTERVAL {
                last_check = now.instant;
                self.check_socket(now.instant)?;
            }

            self.socket.receive_frames(BATCH_SIZE, &mut frames);
            if frames.is_empty() {
                if is_detached {
                    break;
                }
                empty_since.get_or_insert(now.instant);
                match std::mem::take(&mut frames_since_wait) {
                    2.. if last_gap < MAX_LOADED_GAP => thread::park_timeout(COALESCE_DELAY),
                    _ => self.socket.wait_readable(if self.socket.has_pending_tx() {
                        SEND_RETRY_DELAY
                    } else {
                        STOP_POLL_INTERVAL
                    }),
                }
            } else {
                last_gap =
                    empty_since.take().map_or(last_gap, |since| now.instant.saturating_duration_since(since));
                frames_since_wait += frames.len();
                self.counters.received.add(frames.len() as u64);
                frames.drain(..).for_each(|frame| self.add_to_batch(frame, &listeners));

                self.queries.sort_unstable_by_key(|query| query.listener_index);
                while let Some(last) = self.queries.last() {
                    let XdpListener { socket, worker, counters, .. } = &mut listeners[last.listener_index];
                    let first =
                        self.queries.partition_point(|query| query.listener_index < last.listener_index);
                    let received = self.queries.len() - first;
                    let mut batch = ListenerBatch::new(&mut self, first);
                    answer_batch(
                        &mut batch,
                        received,
                        socket,
                        handler,
                        &handler.snapshot_cell.load(),
                        worker,
                        &mut prefetch,
                        counters,
                        now,
                    );
                    self.send_responses(first, socket, counters);
                }
            }

            // The kernel does not report which listener's responses the interface dropped.
            listeners[0].counters.counts[QueryEvent::SendFailed].add(self.socket.flush());
        }
        Ok(())
    }

    /// Updates the count of dropped queries, and fails if the AF_XDP socket can no longer receive or send.
    fn check_socket(&mut self, now: Instant) -> Result<(), XdpError> {
        self.socket.check_bound().map_err(|_| XdpError::InterfaceGone)?;
        let dropped = self.socket.dropped_frame_count();
        let dropped =
            dropped.map_err(|error| XdpError::Syscall("failed to read AF_XDP statistics", error))?;
        self.counters.dropped.add(dropped.saturating_sub(self.counters.dropped.count()));
        let progress =
            self.link_state.is_running.load(Ordering::Relaxed).then(|| self.socket.transmit_progress());
        if self.watchdog.detect_stall(progress, now) { Err(XdpError::TransmitStalled) } else { Ok(()) }
    }

    /// Discards and counts `frame` if it is invalid or not addressed to any of `listeners`.
    #[inline]
    fn add_to_batch(&mut self, frame: XdpFrame, listeners: &[XdpListener]) {
        const { assert!(MAX_HEADERS_LEN + DEFAULT_BUFFER_LEN <= FRAME_CAPACITY) };
        const { assert!(MAX_REDIRECTED_LEN <= DEFAULT_BUFFER_LEN) };

        let bytes = self.socket.frame_buffer_mut(&frame);
        let parsed = bytes.get(..frame.len).and_then(UdpFrame::parse);
        let listener = parsed.and_then(|parsed| {
            listeners.iter().position(|listener| listener.matches_destination(parsed.local))
        });
        match (parsed, listener) {
            // No response can reach port 0, and a sender using our own port is a nameserver, not a resolver.
            (Some(datagram), Some(listener))
                if ![0, datagram.local.port()].contains(&datagram.peer.port())
                    && datagram.payload_len <= DEFAULT_BUFFER_LEN
                    && datagram.payload_offset + DEFAULT_BUFFER_LEN <= bytes.len() =>
            {
                self.queries.push(QueryFrame {
                    frame,
                    datagram,
                    listener_index: listener,
                    response_len: None,
                });
            }
            _ => {
                listeners[listener.unwrap_or(0)].counters.counts[QueryEvent::Dropped].increment();
                self.socket.discard(frame);
            }
        }
    }

    /// Queues the responses to the queries from index `first` on, and removes those queries from the batch.
    /// Responses that this queue cannot deliver are sent through `socket`.
    #[inline]
    fn send_responses(&mut self, first: usize, socket: &UdpSocket, counters: &QueryCounters) {
        let link_mtu = self.link_state.mtu.load(Ordering::Relaxed);
        let return_paths = self.link_state.return_paths.as_deref().map(ArcSwap::load);
        for (index, QueryFrame { frame, datagram, response_len, .. }) in
            self.queries.drain(first..).enumerate()
        {
            let Some(len) = response_len else {
                self.socket.discard(frame);
                continue;
            };
            let bytes = self.socket.frame_buffer_mut(&frame);
            let large_buf = self.large_buffers.get(index);
            let sender = datagram.read_sender(bytes);
            let payload = &mut bytes[datagram.payload_offset..];
            let to_sender = ResponseDelivery::Direct { mac: sender.mac, mtu: link_mtu };
            let delivery = return_paths
                .as_ref()
                .map_or(to_sender, |paths| paths.select_delivery(datagram.local, datagram.peer.ip(), sender));
            let fits = |mtu: usize| datagram.ip_packet_len(len) <= mtu.min(link_mtu) && len <= payload.len();
            let return_to_sender = || {
                fits(link_mtu).then_some(sender.mac).inspect(|_| self.counters.unrouted_responses.increment())
            };
            let send_by_socket = |reason: SocketSendReason| {
                self.counters.socket_responses[reason as usize].increment();
                let response = &large_buf.map_or(&*payload, |large_buf| large_buf)[..len];
                let peer = scoped_peer_address(&datagram, &self.link_state);
                let error =
                    send_datagram(socket, peer, &build_pktinfo_message(datagram.local.ip()), response)
                        .err()?;
                // A stateful firewall has not seen the query, and may reject the response.
                let next_hop =
                    if error.raw_os_error() == Some(libc::EPERM) { return_to_sender() } else { None };
                counters.counts[QueryEvent::SendFailed].add(next_hop.is_none().into());
                next_hop
            };
            let next_hop = match delivery {
                ResponseDelivery::Direct { mac, mtu } if fits(mtu) => Some(mac),
                // The kernel fragments it.
                ResponseDelivery::Direct { .. } => send_by_socket(SocketSendReason::Size),
                ResponseDelivery::Socket(reason) => send_by_socket(reason),
                ResponseDelivery::Unrouted => {
                    return_to_sender().or_else(|| send_by_socket(SocketSendReason::Size))
                }
                ResponseDelivery::Discard => {
                    counters.counts[QueryEvent::Dropped].increment();
                    None
                }
            };
            let Some(next_hop) = next_hop else {
                self.socket.discard(frame);
                continue;
            };

            if let Some(large_buf) = large_buf {
                payload[..len].copy_from_slice(&large_buf[..len]);
            }
            // A router may fragment the response, and a sequential ID would make fragments easier to forge.
            // This is Knuth's MMIX generator.
            self.rng_state = self
                .rng_state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            let len = datagram.rewrite_as_response(bytes, len, (self.rng_state >> 48) as u16);
            bytes[..next_hop.len()].copy_from_slice(&next_hop);
            self.socket.queue_send(frame, len);
        }
    }
}

/// The queries of a batch that belong to one listener.
struct ListenerBatch<'q> {
    socket: &'q mut XdpSocket,
    queries: &'q mut [QueryFrame],
    large_buffers: &'q mut [[u8; LARGE_BUFFER_LEN]],
    link_state: &'q LinkState,
}

impl<'q> ListenerBatch<'q> {
    /// Borrows the queries from index `first` on. If the queue has large buffers, copies the queries into
    /// them.
    #[inline]
    fn new(queue: &'q mut XdpQueue, first: usize) -> ListenerBatch<'q> {
        let XdpQueue { socket, link_state, queries, large_buffers, .. } = queue;
        let queries = &mut queries[first..];
        for (QueryFrame { frame, datagram, .. }, large_buf) in queries.iter().zip(&mut *large_buffers) {
            large_buf[..datagram.payload_len].copy_from_slice(
                &socket.frame_buffer_mut(frame)[datagram.payload_offset..][..datagram.payload_len],
            );
        }
        ListenerBatch { socket, queries, large_buffers, link_state }
    }
}

impl DatagramBatch for ListenerBatch<'_> {
    #[inline]
    fn query_mut(&mut self, index: usize) -> Option<(IpAddr, usize, &mut [u8])> {
        let QueryFrame { frame, datagram, .. } = &self.queries[index];
        let buffer = match self.large_buffers.get_mut(index) {
            Some(large_buf) => &mut large_buf[..],
            None => &mut self.socket.frame_buffer_mut(frame)[datagram.payload_offset..][..DEFAULT_BUFFER_LEN],
        };
        Some((datagram.peer.ip(), datagram.payload_len, buffer))
    }

    #[inline]
    fn commit_response(&mut self, index: usize, len: usize) {
        self.queries[index].response_len = Some(len);
    }

    fn endpoints(&self, index: usize) -> Option<ExchangeEndpoints> {
        let datagram = &self.queries[index].datagram;
        Some(ExchangeEndpoints {
            peer: scoped_peer_address(datagram, self.link_state),
            local: datagram.local,
            transport: Transport::Udp,
        })
    }

    fn control_message(&self, index: usize) -> Box<[u8]> {
        build_pktinfo_message(self.queries[index].datagram.local.ip())
    }
}

/// Returns the sender of `datagram` as a socket would report it: a link-local address gets the interface as
/// its scope.
fn scoped_peer_address(datagram: &UdpFrame, link_state: &LinkState) -> SocketAddr {
    let mut peer = datagram.peer;
    if let SocketAddr::V6(v6) = &mut peer
        && v6.ip().is_unicast_link_local()
    {
        v6.set_scope_id(link_state.index);
    }
    peer
}

/// Builds the control message that makes a socket send from `source`, over the interface that routing chooses
/// (ip(7), ipv6(7)).
#[cold]
fn build_pktinfo_message(source: IpAddr) -> Box<[u8]> {
    let (level, kind, data) = match source {
        IpAddr::V4(v4) => (libc::IPPROTO_IP, libc::IP_PKTINFO, [[0; 4], v4.octets(), [0; 4]].concat()),
        IpAddr::V6(v6) => (libc::IPPROTO_IPV6, libc::IPV6_PKTINFO, [&v6.octets()[..], &[0; 4]].concat()),
    };
    let len = size_of::<libc::cmsghdr>() + data.len();
    let mut message = [&len.to_ne_bytes()[..], &level.to_ne_bytes(), &kind.to_ne_bytes(), &data].concat();
    message.resize(len.next_multiple_of(size_of::<usize>()), 0);
    message.into()
}
