//! The query counters of one worker thread.

use strum::VariantArray;

use super::counter_ids::{STEERED_COUNTERS, ZONE_COUNTERS};
use super::exchange::{EcsScope, ResponseInfo, SteeringDecision, Transport};
use super::recent_clients::RecentClients;
use crate::base::metrics::{Counter, counters};
use crate::dns::wire::query::rcode::{NOERROR, SERVFAIL};
use crate::steering::choose::ChoiceReason;
use crate::topology::cluster::IpFamily;

/// Query types with their own counter; all others count as `other`.
pub(super) const COUNTED_TYPES: [(u16, &str); 27] = [
    (0, "none"), // the question could not be parsed
    (1, "A"),
    (2, "NS"),
    (5, "CNAME"),
    (6, "SOA"),
    (12, "PTR"),
    (13, "HINFO"),
    (15, "MX"),
    (16, "TXT"),
    (28, "AAAA"),
    (29, "LOC"),
    (33, "SRV"),
    (35, "NAPTR"),
    (39, "DNAME"),
    (43, "DS"),
    (44, "SSHFP"),
    (46, "RRSIG"),
    (47, "NSEC"),
    (48, "DNSKEY"),
    (52, "TLSA"),
    (64, "SVCB"),
    (65, "HTTPS"),
    (251, "IXFR"),
    (252, "AXFR"),
    (255, "ANY"),
    (256, "URI"),
    (257, "CAA"),
];

/// The counter index of each query type; types beyond the table count as `other`.
const TYPE_COUNTER_INDEX: [u8; 258] = {
    let mut indexes = [COUNTED_TYPES.len() as u8; 258];
    let mut i = 0;
    while i < COUNTED_TYPES.len() {
        indexes[COUNTED_TYPES[i].0 as usize] = i as u8;
        i += 1;
    }
    indexes
};

/// Response codes by number (RFC 6895 §2.3). Empty ones are unassigned; codes beyond the table count as
/// `other`.
pub(super) const RCODE_NAMES: [&str; 24] = [
    "NOERROR",
    "FORMERR",
    "SERVFAIL",
    "NXDOMAIN",
    "NOTIMP",
    "REFUSED",
    "YXDOMAIN",
    "YXRRSET",
    "NXRRSET",
    "NOTAUTH",
    "NOTZONE",
    "DSOTYPENI",
    "",
    "",
    "",
    "",
    "BADVERS",
    "BADKEY",
    "BADTIME",
    "BADMODE",
    "BADNAME",
    "BADALG",
    "BADTRUNC",
    "BADCOOKIE",
];
/// Number of possible ECS scope lengths: 0 to 128.
pub(super) const SCOPE_LENGTHS: usize = 129;

counters! {
    /// Events that a worker thread counts, regardless of the zone.
    pub enum QueryEvent {
        Truncated: "steerdns_dns_truncated_total", "Total number of responses with the TC (truncated) flag set.";
        // Computed from `QueryCounters::scopes` by `TransportTotals::event_counts`; its own counter stays
        // zero.
        Ecs: "steerdns_ecs_requests_total", "Total number of answered queries with an EDNS Client Subnet (ECS) option.";
        // Taken from `QueryCounters::by_location`; its own counter stays zero.
        Unlocated: "steerdns_unlocated_answers_total", "Total number of steered answers for which neither the client subnet nor the resolver had a known location.";
        Dropped: "steerdns_dns_dropped_total", "Total number of packets dropped because they were not valid queries.";
        RateLimited: "steerdns_rate_limited_total", "Total number of responses dropped by response rate limiting.";
        Slipped: "steerdns_rate_slipped_total", "Total number of rate-limited queries that received an empty (slip) response.";
        Panicked: "steerdns_dns_panics_total", "Total number of queries answered with SERVFAIL because of an internal error (panic).";
        SendFailed: "steerdns_dns_send_errors_total", "Total number of responses that could not be sent.";
        ReceiveFailed: "steerdns_dns_receive_errors_total", "Total number of socket errors while receiving queries.";
        Deferred: "steerdns_dns_late_total", "Total number of queries deferred to the slow path. Examples are `_why` queries and queries received during startup.";
        DeferredDropped: "steerdns_dns_late_dropped_total", "Total number of deferred queries dropped because the slow path queue was full.";
        // In the order of `Sender`.
        KnownCookie {sender = "known"}, NewCookie {sender = "new"}, InvalidCookie {sender = "doubtful"}:
            "steerdns_cookies_total", "Total number of queries with a DNS cookie, by validation result.";
    }
}

/// The query counters of one worker thread, which is their only writer. Any thread may read them.
///
/// A thread that serves both address families has one set per family, so that it need not count the family of
/// each query.
#[derive(Debug)]
#[repr(align(128))] // keeps two threads' counters out of one cache line, and out of a pair of lines that is prefetched together
pub struct QueryCounters {
    /// The metric labels for transport and address family.
    pub(super) labels: [(&'static str, &'static str); 2],
    pub(super) zones: Box<[ZoneCounters; ZONE_COUNTERS]>,
    /// Event counters, regardless of the zone.
    pub counts: [Counter; QueryEvent::LEN],
    /// Responses to queries with a client subnet, by subnet family and scope length.
    pub(super) scopes: Box<[[Counter; SCOPE_LENGTHS]; 2]>,
    slow_path_rejections: Counter,
    /// Steered answers with a known location, and those without one.
    pub by_location: [Counter; 2],
    pub(super) steered: Box<[[Counter; ChoiceReason::VARIANTS.len()]; STEERED_COUNTERS]>,
    /// The networks that recent steered queries came from.
    pub recent_clients: RecentClients,
}

/// Counters of one zone.
#[derive(Debug, Default)]
pub(super) struct ZoneCounters {
    pub(super) types: [Counter; COUNTED_TYPES.len() + 1],
    pub(super) rcodes: [Counter; RCODE_NAMES.len() + 1],
}

impl ZoneCounters {
    /// Counts a response by query type and by rcode. Values without their own counter share the last one.
    #[inline]
    fn record_response(&self, qtype: u16, rcode: u16) {
        let index = TYPE_COUNTER_INDEX.get(usize::from(qtype)).copied().unwrap_or(COUNTED_TYPES.len() as u8);
        self.types[usize::from(index)].increment();
        self.rcodes[usize::from(rcode).min(RCODE_NAMES.len())].increment();
    }
}

impl QueryCounters {
    pub fn new(transport: Transport, family: IpFamily) -> QueryCounters {
        QueryCounters {
            labels: [("proto", transport.as_str()), ("family", family.label())],
            zones: zeroed_table(),
            counts: Default::default(),
            scopes: Box::new(std::array::from_fn(|_| std::array::from_fn(|_| Counter::default()))),
            slow_path_rejections: Counter::default(),
            by_location: Default::default(),
            steered: zeroed_table(),
            recent_clients: RecentClients::default(),
        }
    }

    #[inline]
    pub fn record_response(&self, info: &ResponseInfo) {
        self.zones[usize::from(info.zone.0) % ZONE_COUNTERS].record_response(info.qtype, info.rcode);
        if info.truncated {
            self.counts[QueryEvent::Truncated].increment();
        }
        if let Some(EcsScope { ipv6, prefix_length }) = info.ecs {
            self.scopes[usize::from(ipv6)][usize::from(prefix_length).min(SCOPE_LENGTHS - 1)].increment();
        }
        if info.slipped {
            self.counts[QueryEvent::Slipped].increment();
        }
        if let Some(cookie_status) = info.cookie_status {
            self.counts[QueryEvent::KnownCookie as usize + cookie_status as usize].increment();
        }
        if let Some(SteeringDecision { counter_id, reason, is_unlocated, .. }) = info.decision {
            self.by_location[usize::from(is_unlocated)].increment();
            self.steered[usize::from(counter_id.0) % STEERED_COUNTERS][reason as usize].increment();
        }
    }

    /// Counts a zone transfer; `qtype` is AXFR or IXFR.
    #[cold]
    pub fn record_transfer(&self, qtype: u16) {
        self.zones[0].record_response(qtype, NOERROR);
    }

    /// Counts a panic while answering; the client got SERVFAIL.
    #[cold]
    pub fn record_panic(&self) {
        self.counts[QueryEvent::Panicked].increment();
        self.zones[0].record_response(0, SERVFAIL);
    }

    /// Counts a query that was dropped because the slow path's queue was full.
    #[cold]
    pub fn record_slow_path_full(&self) {
        self.counts[QueryEvent::DeferredDropped].increment();
        self.slow_path_rejections.increment();
    }

    pub fn slow_path_rejections(&self) -> u64 {
        self.slow_path_rejections.count()
    }
}

/// Allocates a table of zeros directly on the heap.
fn zeroed_table<T: Default + std::fmt::Debug, const ROWS: usize>() -> Box<[T; ROWS]> {
    let rows: Vec<T> = (0..ROWS).map(|_| T::default()).collect();
    rows.try_into().expect("the counter table has exactly ROWS rows")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_are_listed_in_discriminant_order() {
        for (i, reason) in ChoiceReason::VARIANTS.iter().enumerate() {
            assert_eq!(*reason as usize, i);
        }
    }
}
