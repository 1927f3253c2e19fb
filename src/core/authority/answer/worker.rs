//! The state of a worker thread, and the information that it reports about each response.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Instant;

use super::auth_failures::AuthFailureTracker;
use super::query_tap::QueryTap;
use super::rrl::{ResponseRateLimiter, SharedRateCounts};
use super::transfer::ZoneTransfer;
use crate::authority::plan::zones::ZoneCounterId;
use crate::authority::plan::{ClientMapping, Plan, RouteRole, ServiceRoute};
use crate::dns::wire::cookie::CookieStatus;
use crate::dns::wire::edns::ExtendedError;
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::{self, Query, QueryRejection};
use crate::steering::choose::{ChoiceReason, ClusterChoice};
use crate::steering::service::ServiceId;
use crate::topology::cluster::{AnswerCounterId, ClusterId};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Transport {
    /// UDP; the response size is limited by what the client accepts.
    Udp,
    /// UDP from a load balancer in `[proxy_protocol] allow`. The client's address comes from a PROXY protocol
    /// header, if there is one. Anyone who forges the load balancer's address can choose it, so it grants no
    /// permission.
    ProxiedUdp,
    /// TCP, with responses of up to 65,535 bytes.
    Tcp,
    /// DNS over TLS (RFC 7858).
    Tls,
    /// DNS over TLS with a handshake that RFC 9103 §7 does not allow for zone transfers: older than TLS 1.3,
    /// or without the ALPN `dot`.
    LegacyTls,
    /// DNS over HTTPS (RFC 8484), and the other query formats that the HTTPS listener accepts.
    Https,
    /// DNS over QUIC (RFC 9250).
    Quic,
}

impl Transport {
    /// Returns the transport's name in metrics and logs.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Transport::Udp | Transport::ProxiedUdp => "udp",
            Transport::Tcp => "tcp",
            Transport::Tls | Transport::LegacyTls => "tls",
            Transport::Https => "https",
            Transport::Quic => "quic",
        }
    }

    /// Returns whether the transport is UDP, directly from the client or through a load balancer.
    #[inline]
    pub(super) fn is_udp(self) -> bool {
        matches!(self, Transport::Udp | Transport::ProxiedUdp)
    }

    /// Returns the address to look up in access control lists for the client `peer`. Behind a load balancer
    /// over UDP, that is the unspecified address, so that the client has only the permissions that everyone
    /// has.
    pub(super) fn acl_address(self, peer: IpAddr) -> IpAddr {
        match (self, peer) {
            (Transport::ProxiedUdp, IpAddr::V4(_)) => Ipv4Addr::UNSPECIFIED.into(),
            (Transport::ProxiedUdp, IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
            _ => peer,
        }
    }

    /// Returns whether the transport can carry a multi-message response, as zone transfers need.
    pub(crate) fn supports_transfers(self) -> bool {
        matches!(self, Transport::Tcp | Transport::Tls | Transport::LegacyTls)
    }

    /// Returns whether responses are encrypted, in which case padding hides their length.
    #[inline]
    pub(super) fn is_encrypted(self) -> bool {
        matches!(self, Transport::Tls | Transport::LegacyTls | Transport::Https | Transport::Quic)
    }
}

/// The current time, read once per batch.
#[derive(Clone, Copy, Debug)]
pub struct QueryTime {
    /// Monotonic time, for verdicts and rates.
    pub instant: Instant,
    /// Unix time in seconds, for cookies and signatures.
    pub unix_secs: u64,
}

/// The state of a thread that answers queries.
#[derive(Debug, Default)]
pub struct Worker {
    /// The query being answered.
    pub current: Box<ParsedQuery>,
    /// Scratch space for suffixes of the query name.
    pub scratch: QueryName,
    /// Counters of steered answers for A, for AAAA, and for HTTPS, SVCB or SRV. They rotate the records, and
    /// the address sets of clients without ECS. With one shared counter, a client that alternates between A
    /// and AAAA would see only every other rotation.
    pub rotations: [u32; 3],
    pub limiter: ResponseRateLimiter,
    /// The explanation for the current `_why` query, once the slow path has produced it.
    pub explanation: Option<Box<WhyExplanation>>,
    /// Copies messages to observers; `None` if there can never be any.
    pub tap: Option<Box<QueryTap>>,
    /// Collects requests that fail authentication; `None` outside a server.
    pub auth_failures: Option<Arc<AuthFailureTracker>>,
    /// The response to the current UPDATE, once the slow path has processed it.
    pub update_response: Option<UpdateResponse>,
    /// Whether this thread computes missing signatures. Other threads defer such queries to the slow path.
    pub may_sign: bool,
}

/// The RCODE and extended error with which an UPDATE is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UpdateResponse {
    /// The RCODE; NOERROR means that all changes were applied.
    pub rcode: u16,
    /// The extended error that explains the RCODE; `None` if the RCODE is enough.
    pub error: Option<&'static ExtendedError>,
}

/// Reusable storage for a parsed query.
#[derive(Debug, Default)]
pub struct ParsedQuery {
    /// The parsed query, without its name.
    pub query: Query,
    pub name: QueryName,
    /// The result of parsing the query ahead of time; `None` if it has not been parsed yet.
    preparsed: Option<Result<(), QueryRejection>>,
    /// A copy of the raw query, kept only if any zone is signed.
    pub(super) raw_query: Vec<u8>,
}

impl ParsedQuery {
    /// Parses the query in the first `len` bytes of `buf`, unless it was parsed ahead of time.
    #[inline(always)]
    pub(super) fn parse(&mut self, buf: &[u8], len: usize) -> Result<(), QueryRejection> {
        match self.preparsed.take() {
            Some(result) => result,
            None => query::parse_query_into(buf, len, &mut self.name, &mut self.query),
        }
    }

    /// Parses the query ahead of time, so that the next call to `parse` need not.
    #[inline]
    pub(super) fn preparse(&mut self, buf: &[u8], len: usize) {
        self.preparsed = None;
        self.preparsed = Some(query::parse_query_into(buf, len, &mut self.name, &mut self.query));
    }

    /// Makes the next call to `parse` parse its buffer again.
    pub(super) fn discard_preparsed(&mut self) {
        self.preparsed = None;
    }
}

/// The explanation that answers a `_why.<service>` TXT query.
#[derive(Clone, Debug, PartialEq)]
pub struct WhyExplanation {
    /// The lines of the explanation.
    pub lines: Vec<String>,
    /// The ECS SCOPE PREFIX-LENGTH of the response being explained.
    pub scope_len: u8,
}

impl Worker {
    /// Creates a worker with a response rate limit of its own. `seed` must be random.
    pub fn new(seed: u64) -> Worker {
        Worker::with_shared_limit(&SharedRateCounts::new(1, seed))
    }

    /// Creates one of several workers that enforce the response rate limit together.
    pub fn with_shared_limit(counts: &Arc<SharedRateCounts>) -> Worker {
        Worker { limiter: ResponseRateLimiter::new(counts), ..Worker::default() }
    }
}

/// What the transport must do with a packet after `respond` has handled it.
#[derive(Debug)]
pub enum ReplyAction {
    /// Send nothing.
    Drop,
    /// Send nothing, because of the rate limit.
    RateLimited,
    /// Send this many bytes from the start of the buffer.
    Send(usize, ResponseInfo),
    /// Hand the query to the slow path, which may wait for the disk.
    Defer(DeferredQuery),
    /// Send the messages of a zone transfer, one after another.
    Stream(Box<ZoneTransfer>),
}

/// A query that is deferred to the slow path.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DeferredQuery {
    /// The raw query as received.
    pub query: Box<[u8]>,
    /// The name of the TSIG key that signed an UPDATE; `None` for all other queries.
    pub key: Option<Name>,
}

/// What metrics and logs record about a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResponseInfo {
    /// The RCODE, including the extended bits.
    pub rcode: u16,
    /// The query type; 0 if the question could not be parsed.
    pub qtype: u16,
    /// The counter of the zone that answered.
    pub zone: ZoneCounterId,
    /// Whether TC was set.
    pub truncated: bool,
    /// Whether the rate limit replaced the response with an empty one.
    pub slipped: bool,
    /// The scope of the response; `None` if the query had no valid ECS option.
    pub ecs: Option<EcsScope>,
    /// What the query's cookie proved about the client; `None` if it had no cookie.
    pub cookie_status: Option<CookieStatus>,
    /// The steering decision; `None` if the response was not steered.
    pub decision: Option<SteeringDecision>,
}

/// The scope of a response to a query with a client subnet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EcsScope {
    /// Whether the subnet is IPv6.
    pub ipv6: bool,
    /// SCOPE PREFIX-LENGTH.
    pub prefix_length: u8,
}

/// The cluster chosen for a steered response, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SteeringDecision {
    pub service: ServiceId,
    /// The cluster whose records were returned.
    pub cluster: ClusterId,
    /// The counter for this service and cluster.
    pub counter_id: AnswerCounterId,
    pub reason: ChoiceReason,
    /// Whether the client got the default cluster order because neither it nor its resolver has a known
    /// location.
    pub is_unlocated: bool,
}

impl SteeringDecision {
    /// A backup name returns the first choice if there is no other cluster. That is still a backup answer.
    pub(super) fn for_any_route(
        plan: &Plan,
        route: &ServiceRoute,
        mapping: &ClientMapping<'_>,
        choice: ClusterChoice,
    ) -> SteeringDecision {
        let reason = match (route.role, choice.reason) {
            (RouteRole::Backup, ChoiceReason::First) => ChoiceReason::Backup,
            (_, reason) => reason,
        };
        SteeringDecision::new(plan, route, mapping, ClusterChoice { reason, ..choice })
    }

    #[inline(always)]
    pub(super) fn new(
        plan: &Plan,
        route: &ServiceRoute,
        mapping: &ClientMapping<'_>,
        choice: ClusterChoice,
    ) -> SteeringDecision {
        SteeringDecision {
            service: route.service,
            cluster: choice.cluster,
            counter_id: plan.counter_ids[route.counter_offset as usize + usize::from(choice.cluster.0)],
            reason: choice.reason,
            is_unlocated: mapping.list.is_unlocated,
        }
    }
}
