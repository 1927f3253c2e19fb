//! The state of an answering thread, and the facts that it reports about each answer.

use std::sync::Arc;
use std::time::Instant;

use super::auth_failures::AuthFailures;
use super::limit::Limiter;
use super::transfer::Transfer;
use super::witness::Witness;
use crate::dns::wire::cookie::CookieStatus;
use crate::dns::wire::edns::ExtendedError;
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::{self, Query, QueryRejection};
use crate::places::cluster::{AnswerCounterId, ClusterId};
use crate::serving::plan::served::ZoneCount;
use crate::serving::plan::{Placed, Plan, Route};
use crate::steering::choose::{ChoiceReason, ClusterChoice};
use crate::steering::service::ServiceId;

/// The transport of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Transport {
    /// A datagram, whose answer is limited by what the client accepts.
    Udp,
    /// A stream, with answers of up to 65,535 octets.
    Tcp,
    /// DNS over TLS (RFC 7858).
    Tls,
    /// DNS over TLS, from a client whose handshake RFC 9103 §7 allows for no transfer: before TLS 1.3, or without the
    /// ALPN `dot`.
    OldTls,
    /// DNS over HTTPS (RFC 8484), and questions in the other forms that the HTTPS listener takes.
    Https,
    /// DNS over QUIC (RFC 9250).
    Quic,
}

impl Transport {
    /// The transport's name in metrics and the log.
    pub fn word(self) -> &'static str {
        match self {
            Transport::Udp => "udp",
            Transport::Tcp => "tcp",
            Transport::Tls | Transport::OldTls => "tls",
            Transport::Https => "https",
            Transport::Quic => "quic",
        }
    }

    /// Whether one question may have an answer of many messages: a transfer.
    pub fn carries_transfers(self) -> bool {
        matches!(self, Transport::Tcp | Transport::Tls | Transport::OldTls)
    }

    /// Whether answers are encrypted, so that padding hides their length.
    #[inline]
    pub(super) fn is_encrypted(self) -> bool {
        matches!(self, Transport::Tls | Transport::OldTls | Transport::Https | Transport::Quic)
    }
}

/// The current time, read once for a batch.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Monotonic time, for verdicts and rates.
    pub instant: Instant,
    /// Wall-clock time, for cookies and signatures, in whole seconds since 1970-01-01 UTC.
    pub unix_s: u64,
}

/// The state of an answering thread.
#[derive(Debug, Default)]
pub struct Worker {
    /// The current question.
    pub question: Box<Question>,
    /// Scratch space for suffixes of the question's name.
    pub scratch: QueryName,
    /// Counters of steered answers with A, with AAAA, and with HTTPS, SVCB or SRV. They rotate records, and the address sets of clients
    /// without ECS. With a common counter, a client that alternates between A and AAAA would see only every second rotation.
    pub turns: [u32; 3],
    /// The rate limits' counts.
    pub limiter: Limiter,
    /// The explanation for the current `_why` query, once the cold lane has made it.
    pub why: Option<Box<Why>>,
    /// Copies messages to observers; `None` where there can never be any.
    pub witness: Option<Box<Witness>>,
    /// Collects requests that fail authentication; `None` outside a server.
    pub auth_failures: Option<Arc<AuthFailures>>,
    /// The result of the current UPDATE, once the cold lane has processed it.
    pub updated: Option<Updated>,
    /// Whether the thread makes the signatures that an answer lacks. Other threads hand such a query to the cold lane.
    pub may_sign: bool,
}

/// The result of an UPDATE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Updated {
    /// The RCODE; NOERROR: all changes were applied.
    pub rcode: u16,
    /// The extended error that explains the RCODE; `None` where the RCODE is enough.
    pub error: Option<&'static ExtendedError>,
}

/// A question that is read in place.
#[derive(Debug, Default)]
pub struct Question {
    /// The query, but for its name.
    pub query: Query,
    /// The queried name.
    pub name: QueryName,
    /// The result of reading the question ahead of time; `None` if it is yet to be read.
    read: Option<Result<(), QueryRejection>>,
    /// The whole query, where zones are signed.
    pub(super) asked: Vec<u8>,
}

impl Question {
    /// Reads the question from the first `len` octets of `buf`, unless it was read ahead of time.
    #[inline]
    pub(super) fn read(&mut self, buf: &[u8], len: usize) -> Result<(), QueryRejection> {
        match self.read.take() {
            Some(read) => read,
            None => query::parse_query_into(buf, len, &mut self.name, &mut self.query),
        }
    }

    /// Reads the question ahead of time.
    #[inline]
    pub(super) fn read_ahead(&mut self, buf: &[u8], len: usize) {
        self.read = None;
        self.read = Some(query::parse_query_into(buf, len, &mut self.name, &mut self.query));
    }

    /// Discards what was read ahead of time.
    pub(super) fn forget(&mut self) {
        self.read = None;
    }
}

/// An explanation for a `_why.<service>` TXT answer.
#[derive(Clone, Debug, PartialEq)]
pub struct Why {
    /// The lines of the explanation.
    pub lines: Vec<String>,
    /// SCOPE PREFIX-LENGTH of the explained answer.
    pub scope: u8,
}

impl Worker {
    /// The state of one of `threads` answering threads that share the rate limits; `chance` is a random number.
    pub fn of(threads: usize, chance: u64) -> Worker {
        Worker { limiter: Limiter::new(threads, chance), ..Worker::default() }
    }
}

/// What to do with a packet.
#[derive(Debug)]
pub enum Reply {
    /// Send nothing.
    Drop,
    /// Send nothing, because of the rate limit.
    Limited,
    /// Send the first octets of the buffer.
    Done(usize, Fact),
    /// Hand the query to the cold lane, which may wait for the disk.
    Later(Ask),
    /// Send many messages, one after the other: a transfer.
    Stream(Box<Transfer>),
}

/// A query for the cold lane.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Ask {
    /// The whole query, as it came.
    pub query: Box<[u8]>,
    /// The name of the TSIG key that signed an UPDATE; `None` for all other queries.
    pub key: Option<Name>,
}

/// The countable facts of an answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fact {
    /// The RCODE, extended bits included.
    pub rcode: u16,
    /// The queried type; 0 where the question could not be read.
    pub qtype: u16,
    /// The counter of the zone's answers.
    pub zone: ZoneCount,
    /// Whether TC was set.
    pub truncated: bool,
    /// Whether the answer has no records because of the rate limit.
    pub slipped: bool,
    /// The answer's scope; `None` where the query had no valid ECS option.
    pub ecs: Option<Scope>,
    /// What the query's cookie proved about the client; `None` without one.
    pub sender: Option<CookieStatus>,
    /// The steering decision; `None` where the answer was not steered.
    pub steered: Option<Steered>,
}

/// The scope of an answer to a query with a client subnet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scope {
    /// Whether the subnet is of IPv6.
    pub ipv6: bool,
    /// SCOPE PREFIX-LENGTH.
    pub prefix_length: u8,
}

/// A steering decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Steered {
    /// The service.
    pub service: ServiceId,
    /// The cluster that was answered.
    pub cluster: ClusterId,
    /// The counter of the service's answers with that cluster.
    pub counted: AnswerCounterId,
    /// Why that cluster was chosen.
    pub reason: ChoiceReason,
    /// Whether the client got the default order of clusters, because neither it nor its resolver has a known location.
    pub is_unlocated: bool,
}

impl Steered {
    /// The choice of a cluster on a route.
    #[inline(always)]
    pub(super) fn of(plan: &Plan, route: &Route, placed: &Placed<'_>, choice: ClusterChoice) -> Steered {
        Steered {
            service: route.service,
            cluster: choice.cluster,
            counted: plan.counted[route.counted_at as usize + usize::from(choice.cluster.0)],
            reason: choice.reason,
            is_unlocated: placed.list.is_unlocated,
        }
    }
}
