//! The thread of one receive queue: answers batches of frames in place.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use super::QueueCounts;
use super::filter::TAKEN_MAX;
use super::frame::{Datagram, ETHERNET, IPV6, TAG, TAGS_MAX, UDP};
use super::kernel::socket::{FRAME_ROOM, Frame, XdpSocket};
use crate::io::net::answering::{Answering, Clocks, Respond, STOP_SEEN};
use crate::io::net::udp::batch::{BATCH, LARGE, USUAL};
use crate::io::net::udp::{Datagrams, answer_all, send_one};
use crate::serving::answer::counters::{QueryCounters, QueryEvent};
use crate::serving::answer::prefetch::BatchPrefetcher;
use crate::serving::answer::query_tap::ExchangeEndpoints;
use crate::serving::answer::worker::{Transport, Worker};

/// How long a thread under load lets queries gather once its ring is empty. A wake-up costs more than an answer, and without the pause
/// nearly every query would cause one. A thread is under load if its last wait brought several queries.
const GATHER: Duration = Duration::from_micros(250);
/// How soon answers that found the interface's queue full are offered again.
const SEND_AGAIN: Duration = Duration::from_millis(2);

const _: () = assert!(ETHERNET + TAGS_MAX * TAG + IPV6 + UDP + USUAL <= FRAME_ROOM && TAKEN_MAX <= USUAL);

/// What the threads of all queues know of their interface.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) index: u32,
    pub(super) mtu: AtomicUsize,
    /// Whether the filter is gone, so that no more frames come.
    pub(super) is_detached: AtomicBool,
}

/// An address of `listen`, as one queue's thread serves it. Each has its own rate limits and counters, as with sockets.
#[derive(Debug)]
pub struct XdpListener {
    /// The bound address.
    pub address: SocketAddr,
    /// An ordinary socket of that address, for the answers that XDP cannot send.
    pub socket: Arc<UdpSocket>,
    /// The state of answering.
    pub worker: Worker,
    /// The counters.
    pub tally: Arc<QueryCounters>,
}

impl XdpListener {
    /// Whether its socket would get a datagram to this destination.
    #[inline]
    fn takes(&self, to: SocketAddr) -> bool {
        let own = self.address;
        own.port() == to.port()
            && (own.ip() == to.ip() || own.ip().is_unspecified() && own.is_ipv4() == to.is_ipv4())
    }
}

/// One receive queue of an interface. Once it is dropped, the ordinary sockets get its queries.
#[derive(Debug)]
pub struct XdpQueue {
    /// The queue's counters.
    pub counts: Arc<QueueCounts>,
    socket: XdpSocket,
    link: Arc<Link>,
    /// The current batch.
    queries: Vec<Query>,
    /// A buffer for each query of a batch if answers may be longer than a frame's room; else none.
    spare: Vec<[u8; LARGE]>,
    /// The state of the generator of IPv4 identifications.
    chance: u64,
}

/// A frame of the current batch.
#[derive(Debug)]
struct Query {
    frame: Frame,
    datagram: Datagram,
    /// The index of its listener.
    listener: usize,
    /// The length of its answer, once it has one.
    answer: Option<usize>,
}

impl XdpQueue {
    pub(super) fn new(socket: XdpSocket, link: Arc<Link>) -> XdpQueue {
        let queries = Vec::with_capacity(BATCH);
        XdpQueue { counts: Arc::default(), socket, link, queries, spare: Vec::new(), chance: 0 }
    }

    /// Answers until it must stop or the filter is detached; fails if the interface went away. Blocks, so give it a thread.
    ///
    /// `listeners` is not empty, `octets` is the greatest length of an answer, and `chance` is a random number.
    pub fn serve<R: Respond>(
        mut self,
        mut listeners: Vec<XdpListener>,
        answering: &Answering<R>,
        octets: usize,
        chance: u64,
    ) -> io::Result<()> {
        self.chance = chance;
        self.spare = vec![[0; LARGE]; if octets > USUAL { BATCH } else { 0 }];
        let (mut clocks, mut ahead, mut frames) =
            (Clocks::looked_at(), BatchPrefetcher::new(BATCH), Vec::with_capacity(BATCH));
        let (mut checked, mut since_wait) = (clocks.now().instant, 0);
        while !answering.stopped() {
            let (is_last, now) = (self.link.is_detached.load(Ordering::Acquire), clocks.now());
            if now.instant.saturating_duration_since(checked) >= STOP_SEEN {
                checked = now.instant;
                self.socket.check()?;
                self.counts.dropped.add(self.socket.dropped()?.saturating_sub(self.counts.dropped.count()));
            }
            self.socket.receive(BATCH, &mut frames);
            if frames.is_empty() {
                if is_last {
                    break;
                }
                match std::mem::take(&mut since_wait) {
                    2.. => thread::park_timeout(GATHER),
                    _ => self.socket.wait(if self.socket.is_sending() { SEND_AGAIN } else { STOP_SEEN }),
                }
            } else {
                since_wait += frames.len();
                self.counts.received.add(frames.len() as u64);
                frames.drain(..).for_each(|frame| self.read(frame, &listeners));
                self.queries.sort_unstable_by_key(|query| query.listener);
                while let Some(last) = self.queries.last() {
                    let XdpListener { socket, worker, tally, .. } = &mut listeners[last.listener];
                    let first = self.queries.partition_point(|query| query.listener < last.listener);
                    let received = self.queries.len() - first;
                    let mut run = Run::of(&mut self, first);
                    answer_all(&mut run, received, socket, answering, worker, &mut ahead, tally, now);
                    self.send(first, socket, tally);
                }
            }
            // The kernel does not tell whose answers the interface dropped.
            listeners[0].tally.counts[QueryEvent::SendFailed].add(self.socket.flush());
        }
        Ok(())
    }

    /// Adds a frame to the batch, or discards it.
    #[inline]
    fn read(&mut self, frame: Frame, listeners: &[XdpListener]) {
        let octets = self.socket.octets(&frame);
        let read = octets.get(..frame.len).and_then(Datagram::read);
        let listener = read.and_then(|read| listeners.iter().position(|listener| listener.takes(read.local)));
        match (read, listener) {
            // No answer can reach port 0, and our own port is that of a nameserver, not of a resolver.
            (Some(datagram), Some(listener))
                if ![0, datagram.local.port()].contains(&datagram.peer.port())
                    && datagram.len <= USUAL
                    && datagram.payload_at + USUAL <= octets.len() =>
            {
                self.queries.push(Query { frame, datagram, listener, answer: None });
            }
            _ => {
                listeners[listener.unwrap_or(0)].tally.counts[QueryEvent::Dropped].increment();
                self.socket.discard(frame);
            }
        }
    }

    /// Queues the answers of the queries from `first` on, and removes these from the batch.
    #[inline]
    fn send(&mut self, first: usize, socket: &UdpSocket, tally: &QueryCounters) {
        let mtu = self.link.mtu.load(Ordering::Relaxed);
        for (at, Query { frame, datagram, answer, .. }) in self.queries.drain(first..).enumerate() {
            let Some(len) = answer else {
                self.socket.discard(frame);
                continue;
            };
            let (octets, spare) = (self.socket.octets(&frame), self.spare.get(at));
            let payload = &mut octets[datagram.payload_at..];
            if datagram.packet_len(len) > mtu || len > payload.len() {
                // The kernel fragments it.
                let answer = spare.map_or(&*payload, |spare| spare);
                if send_one(
                    socket,
                    peer(&datagram, &self.link),
                    &control(datagram.local.ip()),
                    &answer[..len],
                )
                .is_err()
                {
                    tally.counts[QueryEvent::SendFailed].increment();
                }
                self.socket.discard(frame);
                continue;
            }
            if let Some(spare) = spare {
                payload[..len].copy_from_slice(&spare[..len]);
            }
            // A router may fragment the answer, and a counter would help to forge fragments. Knuth's generator for MMIX.
            self.chance =
                self.chance.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let len = datagram.turn(octets, len, (self.chance >> 48) as u16);
            self.socket.send(frame, len);
        }
    }
}

/// The queries of a batch that belong to one listener.
struct Run<'q> {
    socket: &'q mut XdpSocket,
    queries: &'q mut [Query],
    spare: &'q mut [[u8; LARGE]],
    link: &'q Link,
}

impl<'q> Run<'q> {
    /// The queries from `first` on; copies them to the spare buffers, if there are any.
    #[inline]
    fn of(queue: &'q mut XdpQueue, first: usize) -> Run<'q> {
        let XdpQueue { socket, link, queries, spare, .. } = queue;
        let queries = &mut queries[first..];
        for (Query { frame, datagram, .. }, spare) in queries.iter().zip(&mut *spare) {
            spare[..datagram.len]
                .copy_from_slice(&socket.octets(frame)[datagram.payload_at..][..datagram.len]);
        }
        Run { socket, queries, spare, link }
    }
}

impl Datagrams for Run<'_> {
    #[inline]
    fn query(&mut self, at: usize) -> Option<(IpAddr, usize, &mut [u8])> {
        let Query { frame, datagram, .. } = &self.queries[at];
        let buffer = match self.spare.get_mut(at) {
            Some(spare) => &mut spare[..],
            None => &mut self.socket.octets(frame)[datagram.payload_at..][..USUAL],
        };
        Some((datagram.peer.ip(), datagram.len, buffer))
    }

    #[inline]
    fn keep(&mut self, at: usize, len: usize) {
        self.queries[at].answer = Some(len);
    }

    fn write(&mut self, at: usize, octets: &[u8]) {
        if let Some((_, _, buffer)) = self.query(at) {
            buffer[..octets.len()].copy_from_slice(octets);
        }
    }

    fn ends(&self, at: usize) -> Option<ExchangeEndpoints> {
        let datagram = &self.queries[at].datagram;
        Some(ExchangeEndpoints {
            peer: peer(datagram, self.link),
            local: datagram.local,
            transport: Transport::Udp,
        })
    }

    fn control(&self, at: usize) -> Box<[u8]> {
        control(self.queries[at].datagram.local.ip())
    }
}

/// The sender of a datagram as a socket tells it: a link-local address has its interface.
fn peer(datagram: &Datagram, link: &Link) -> SocketAddr {
    let mut peer = datagram.peer;
    if let SocketAddr::V6(v6) = &mut peer
        && v6.ip().is_unicast_link_local()
    {
        v6.set_scope_id(link.index);
    }
    peer
}

/// The control message that makes a socket send from this address, by the interface that routing chooses (ip(7), ipv6(7)).
#[cold]
fn control(from: IpAddr) -> Box<[u8]> {
    let (level, kind, data) = match from {
        IpAddr::V4(v4) => (libc::IPPROTO_IP, libc::IP_PKTINFO, [[0; 4], v4.octets(), [0; 4]].concat()),
        IpAddr::V6(v6) => (libc::IPPROTO_IPV6, libc::IPV6_PKTINFO, [&v6.octets()[..], &[0; 4]].concat()),
    };
    let len = size_of::<libc::cmsghdr>() + data.len();
    let mut message = [&len.to_ne_bytes()[..], &level.to_ne_bytes(), &kind.to_ne_bytes(), &data].concat();
    message.resize(len.next_multiple_of(size_of::<usize>()), 0);
    message.into()
}
