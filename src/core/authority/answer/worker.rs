//! The state of a worker thread, and what it tells a transport to do.

use std::sync::Arc;

use super::auth_failures::AuthFailureTracker;
pub use super::exchange::{EcsScope, QueryTime, ResponseInfo, SteeringDecision, Transport, WhyExplanation};
use super::query_tap::QueryTap;
use super::rrl::{ResponseRateLimiter, SharedRateCounts};
use super::transfer::ZoneTransfer;
use crate::dns::wire::edns::ExtendedError;
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::{self, Query, QueryRejection};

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
