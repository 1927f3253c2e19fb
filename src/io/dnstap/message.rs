//! Encodes exchanges as dnstap messages. The structs have those fields of <https://github.com/dnstap/dnstap.pb> that an authoritative
//! nameserver needs.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;

use super::outbox::{Counts, Outbox};
use crate::serving::answer::query_tap::TappedExchange;
use crate::serving::answer::worker::Transport;

#[derive(Clone, PartialEq, prost::Message)]
struct Dnstap {
    #[prost(bytes = "bytes", optional, tag = "1")]
    identity: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "2")]
    version: Option<Bytes>,
    #[prost(message, optional, tag = "14")]
    message: Option<Message>,
    /// 1: a message, the only type.
    #[prost(int32, required, tag = "15")]
    kind: i32,
}

/// AUTH_QUERY: from a resolver to this server.
const AUTH_QUERY: i32 = 1;
/// AUTH_RESPONSE: from this server to a resolver.
const AUTH_RESPONSE: i32 = 2;

#[derive(Clone, PartialEq, prost::Message)]
struct Message {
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

/// Puts exchanges into an outbox.
#[derive(Debug)]
pub struct Sender {
    identity: Bytes,
    version: Bytes,
    outbox: Arc<Outbox>,
    counts: Arc<Counts>,
}

impl Sender {
    /// A sender for a server with this name and version.
    pub fn new(name: &str, version: &'static str, outbox: Arc<Outbox>, counts: Arc<Counts>) -> Sender {
        let identity = Bytes::copy_from_slice(name.as_bytes());
        Sender { identity, version: Bytes::from_static(version.as_bytes()), outbox, counts }
    }

    /// The outbox.
    pub fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    /// Sends a query, and its answer if there was one. `since_1970` converts instants to wall-clock times.
    pub fn send(&self, exchange: &TappedExchange<'_>, since_1970: impl Fn(Instant) -> Duration) {
        let ends = &exchange.endpoints;
        let (came, done) = (since_1970(exchange.received_at), since_1970(exchange.answered_at));
        let both = Message {
            kind: AUTH_QUERY,
            socket_family: Some(if ends.peer.is_ipv4() { 1 } else { 2 }),
            socket_protocol: Some(match ends.transport {
                Transport::Udp => 1,
                Transport::Tcp => 2,
                Transport::Tls | Transport::LegacyTls => 3,
                Transport::Https => 4,
                Transport::Quic => 7,
            }),
            query_address: Some(octets(ends.peer.ip())),
            response_address: Some(octets(ends.local.ip())),
            query_port: Some(ends.peer.port().into()),
            response_port: Some(ends.local.port().into()),
            query_time_sec: Some(came.as_secs()),
            query_time_nsec: Some(came.subsec_nanos()),
            ..Message::default()
        };
        self.put(Message { query_message: Some(exchange.query.to_vec()), ..both.clone() });
        if !exchange.response.is_empty() {
            self.put(Message {
                kind: AUTH_RESPONSE,
                response_time_sec: Some(done.as_secs()),
                response_time_nsec: Some(done.subsec_nanos()),
                response_message: Some(exchange.response.to_vec()),
                ..both
            });
        }
    }

    fn put(&self, message: Message) {
        let (identity, version) = (Some(self.identity.clone()), Some(self.version.clone()));
        let frame = Dnstap { identity, version, message: Some(message), kind: 1 };
        let is_put = self.outbox.put(|frames| {
            let len = u32::try_from(frame.encoded_len()).expect("a DNS message has at most 65,535 octets");
            frames.extend(len.to_be_bytes());
            frame.encode(frames).expect("a Vec takes all that is written");
        });
        if !is_put {
            self.counts.dropped.increment();
        }
    }
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(v4) => v4.octets().into(),
        IpAddr::V6(v6) => v6.octets().into(),
    }
}
