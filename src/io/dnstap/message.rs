//! Encodes queries and responses as dnstap messages. The structs contain the fields of
//! <https://github.com/dnstap/dnstap.pb> that an authoritative nameserver needs.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;

use super::queue::{DnstapCounters, FrameQueue};
use steerdns_core::authority::answer::query_tap::TappedExchange;
use steerdns_core::authority::answer::worker::Transport;

#[derive(Clone, PartialEq, prost::Message)]
struct DnstapFrame {
    #[prost(bytes = "bytes", optional, tag = "1")]
    identity: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "2")]
    version: Option<Bytes>,
    #[prost(message, optional, tag = "14")]
    message: Option<DnstapMessage>,
    /// Always 1 (`MESSAGE`), the only defined type.
    #[prost(int32, required, tag = "15")]
    kind: i32,
}

/// AUTH_QUERY: from a resolver to this server.
const AUTH_QUERY: i32 = 1;
/// AUTH_RESPONSE: from this server to a resolver.
const AUTH_RESPONSE: i32 = 2;

#[derive(Clone, PartialEq, prost::Message)]
struct DnstapMessage {
    #[prost(int32, required, tag = "1")]
    kind: i32,
    /// 1: IPv4, 2: IPv6.
    #[prost(int32, optional, tag = "2")]
    socket_family: Option<i32>,
    /// 1: UDP, 2: TCP, 3: TLS, 4: HTTPS, 7: QUIC.
    #[prost(int32, optional, tag = "3")]
    socket_protocol: Option<i32>,
    #[prost(bytes = "vec", optional, tag = "4")]
    query_address: Option<Vec<u8>>,
    #[prost(bytes = "vec", optional, tag = "5")]
    response_address: Option<Vec<u8>>,
    #[prost(uint32, optional, tag = "6")]
    query_port: Option<u32>,
    #[prost(uint32, optional, tag = "7")]
    response_port: Option<u32>,
    #[prost(uint64, optional, tag = "8")]
    query_time_sec: Option<u64>,
    #[prost(fixed32, optional, tag = "9")]
    query_time_nsec: Option<u32>,
    #[prost(bytes = "vec", optional, tag = "10")]
    query_message: Option<Vec<u8>>,
    #[prost(uint64, optional, tag = "12")]
    response_time_sec: Option<u64>,
    #[prost(fixed32, optional, tag = "13")]
    response_time_nsec: Option<u32>,
    #[prost(bytes = "vec", optional, tag = "14")]
    response_message: Option<Vec<u8>>,
}

/// Encodes queries and responses as dnstap frames and queues them for the reader.
#[derive(Debug)]
pub struct DnstapSender {
    identity: Bytes,
    version: Bytes,
    queue: Arc<FrameQueue>,
    counters: Arc<DnstapCounters>,
}

impl DnstapSender {
    pub fn new(
        name: &str,
        version: &'static str,
        queue: Arc<FrameQueue>,
        counters: Arc<DnstapCounters>,
    ) -> DnstapSender {
        let identity = Bytes::copy_from_slice(name.as_bytes());
        DnstapSender { identity, version: Bytes::from_static(version.as_bytes()), queue, counters }
    }

    pub fn queue(&self) -> &FrameQueue {
        &self.queue
    }

    /// Queues messages for a query and for its response, if there was one.
    pub fn send_exchange(&self, exchange: &TappedExchange<'_>, to_unix_time: impl Fn(Instant) -> Duration) {
        let endpoints = &exchange.endpoints;
        let query_time = to_unix_time(exchange.received_at);
        let response_time = to_unix_time(exchange.answered_at);

        // A message has one address family, but a proxy may forward an IPv6 client over IPv4, or vice versa.
        let is_same_family = endpoints.peer.is_ipv4() == endpoints.local.is_ipv4();
        let common = DnstapMessage {
            kind: AUTH_QUERY,
            socket_family: Some(if endpoints.peer.is_ipv4() { 1 } else { 2 }),
            socket_protocol: Some(match endpoints.transport {
                Transport::Udp | Transport::ProxiedUdp => 1,
                Transport::Tcp => 2,
                Transport::Tls | Transport::LegacyTls => 3,
                Transport::Https => 4,
                Transport::Quic => 7,
            }),
            query_address: Some(ip_to_bytes(endpoints.peer.ip())),
            response_address: is_same_family.then(|| ip_to_bytes(endpoints.local.ip())),
            query_port: Some(endpoints.peer.port().into()),
            response_port: Some(endpoints.local.port().into()),
            query_time_sec: Some(query_time.as_secs()),
            query_time_nsec: Some(query_time.subsec_nanos()),
            ..DnstapMessage::default()
        };

        self.enqueue_message(DnstapMessage {
            query_message: Some(exchange.query.to_vec()),
            ..common.clone()
        });
        if !exchange.response.is_empty() {
            self.enqueue_message(DnstapMessage {
                kind: AUTH_RESPONSE,
                response_time_sec: Some(response_time.as_secs()),
                response_time_nsec: Some(response_time.subsec_nanos()),
                response_message: Some(exchange.response.to_vec()),
                ..common
            });
        }
    }

    /// Appends `message` to the queue as a length-prefixed frame, or counts it as dropped if the queue is
    /// full.
    fn enqueue_message(&self, message: DnstapMessage) {
        let identity = Some(self.identity.clone());
        let version = Some(self.version.clone());
        let frame = DnstapFrame { identity, version, message: Some(message), kind: 1 };
        let is_queued = self.queue.try_push(|frames| {
            let len = u32::try_from(frame.encoded_len()).expect("a DNS message is at most 65,535 bytes");
            frames.extend(len.to_be_bytes());
            frame.encode(frames).expect("writing to a Vec cannot fail");
        });
        if !is_queued {
            self.counters.dropped.increment();
        }
    }
}

fn ip_to_bytes(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(v4) => v4.octets().into(),
        IpAddr::V6(v6) => v6.octets().into(),
    }
}
