//! Counters of one answering thread.

use super::accounts::{COUNTS, ZONES_MAX};
use super::recent::Recent;
use super::worker::{Fact, Scope, Steered, Transport};
use crate::base::metrics::{Counter, counters};
use crate::dns::wire::query::rcode::{NOERROR, SERVFAIL};
use crate::places::cluster::IpFamily;
use crate::steering::choose::ChoiceReason;

/// Types with their own counter; all others are `other`.
pub(super) const TYPES: [(u16, &str); 27] = [
    (0, "none"), // the question was not understood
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

/// The counter of each type; types beyond the table are `other`.
const TYPE_CELLS: [u8; 258] = {
    let mut cells = [TYPES.len() as u8; 258];
    let mut i = 0;
    while i < TYPES.len() {
        cells[TYPES[i].0 as usize] = i as u8;
        i += 1;
    }
    cells
};

/// Response codes by number (RFC 6895 §2.3). Empty ones are unassigned; codes beyond the table count as `other`.
pub(super) const RCODES: [&str; 24] = [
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
/// Scopes of answers: from 0 to the bits of an IPv6 address.
pub(super) const SCOPES: usize = 129;

counters! {
    /// Events that an answering thread counts, whatever the zone.
    pub enum QueryCount {
        Truncated: "steerdns_dns_truncated_total", "Answers with TC set: the client asks again over TCP.";
        // `Path::counts` adds up `Tally::scopes` for it; its own counter stays zero.
        Ecs: "steerdns_ecs_requests_total", "Queries answered that told a client subnet (ECS).";
        // Taken from `Tally::by_location`; its own counter stays zero.
        Unlocated: "steerdns_unlocated_answers_total", "Steered answers for which neither the client subnet nor the resolver had a known location.";
        Dropped: "steerdns_dns_dropped_total", "Packets that got no answer, since they are no queries.";
        Limited: "steerdns_rate_limited_total", "Queries beyond what their network gets: no answer.";
        Slipped: "steerdns_rate_slipped_total", "Queries beyond what their network gets: an empty answer.";
        Panicked: "steerdns_dns_panics_total", "Answers that failed by a bug; SERVFAIL was sent.";
        SendFailed: "steerdns_dns_send_errors_total", "Answers that the system refused to send.";
        ReceiveFailed: "steerdns_dns_receive_errors_total", "Times that the system refused to receive.";
        Late: "steerdns_dns_late_total", "Questions that had to wait: `_why`, and those of the first moments.";
        LateDropped: "steerdns_dns_late_dropped_total", "Questions that had to wait, and got no answer: too many did.";
        // In the order of `Sender`.
        KnownSender {sender = "known"}, NewSender {sender = "new"}, DoubtfulSender {sender = "doubtful"}:
            "steerdns_cookies_total", "Queries with a cookie, by what it told of who sent them.";
    }
}

/// Counters of one answering thread, which is their only writer. Any thread may read them.
///
/// A thread that answers both families has a Tally for each, so that it need not count the family of each query.
#[derive(Debug)]
#[repr(align(128))] // no two threads' counts in one cache line, nor in the pair that is fetched together
pub struct Tally {
    /// Transport and family, as labels of metrics.
    pub(super) labels: [(&'static str, &'static str); 2],
    pub(super) zones: Box<[Zone; ZONES_MAX]>,
    /// Counters of queries, whatever their zone.
    pub counts: [Counter; QueryCount::LEN],
    /// Answers to queries with a client subnet, by its family and the answer's scope.
    pub(super) scopes: Box<[[Counter; SCOPES]; 2]>,
    lane_full: Counter,
    /// Steered answers with a known location, and those without one.
    pub by_location: [Counter; 2],
    pub(super) steered: Box<[[Counter; ChoiceReason::ALL.len()]; COUNTS]>,
    /// Where steered queries came from.
    pub recent: Recent,
}

/// Counters of one zone.
#[derive(Debug, Default)]
pub(super) struct Zone {
    pub(super) types: [Counter; TYPES.len() + 1],
    pub(super) rcodes: [Counter; RCODES.len() + 1],
}

impl Zone {
    #[inline]
    fn answered(&self, qtype: u16, rcode: u16) {
        let cell = TYPE_CELLS.get(usize::from(qtype)).copied().unwrap_or(TYPES.len() as u8);
        self.types[usize::from(cell)].increment();
        self.rcodes[usize::from(rcode).min(RCODES.len())].increment();
    }
}

impl Tally {
    /// All counters at zero.
    pub fn new(transport: Transport, family: IpFamily) -> Tally {
        Tally {
            labels: [("proto", transport.word()), ("family", family.label())],
            zones: table(),
            counts: Default::default(),
            scopes: Box::new(std::array::from_fn(|_| std::array::from_fn(|_| Counter::default()))),
            lane_full: Counter::default(),
            by_location: Default::default(),
            steered: table(),
            recent: Recent::default(),
        }
    }

    /// Counts an answered query.
    #[inline]
    pub fn answered(&self, fact: &Fact) {
        self.zones[usize::from(fact.zone.0) % ZONES_MAX].answered(fact.qtype, fact.rcode);
        if fact.truncated {
            self.counts[QueryCount::Truncated].increment();
        }
        if let Some(Scope { ipv6, prefix_length }) = fact.ecs {
            self.scopes[usize::from(ipv6)][usize::from(prefix_length).min(SCOPES - 1)].increment();
        }
        if fact.slipped {
            self.counts[QueryCount::Slipped].increment();
        }
        if let Some(sender) = fact.sender {
            self.counts[QueryCount::KnownSender as usize + sender as usize].increment();
        }
        if let Some(Steered { counted, reason, is_unlocated, .. }) = fact.steered {
            self.by_location[usize::from(is_unlocated)].increment();
            self.steered[usize::from(counted.0) % COUNTS][reason as usize].increment();
        }
    }

    /// Counts a transfer of this type.
    #[cold]
    pub fn transferred(&self, qtype: u16) {
        self.zones[0].answered(qtype, NOERROR);
    }

    /// Counts a panic while answering; the client got SERVFAIL.
    #[cold]
    pub fn panicked(&self) {
        self.counts[QueryCount::Panicked].increment();
        self.zones[0].answered(0, SERVFAIL);
    }

    /// Counts a question that the cold lane refused because it was full.
    #[cold]
    pub fn lane_full(&self) {
        self.counts[QueryCount::LateDropped].increment();
        self.lane_full.increment();
    }

    /// How many questions the cold lane refused because it was full.
    pub fn refused_by_lane(&self) -> u64 {
        self.lane_full.count()
    }
}

/// Allocates a table of zeros directly on the heap.
fn table<T: Default + std::fmt::Debug, const ROWS: usize>() -> Box<[T; ROWS]> {
    let rows: Vec<T> = (0..ROWS).map(|_| T::default()).collect();
    rows.try_into().expect("as many as were made")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_stands_at_its_own_number() {
        for (i, reason) in ChoiceReason::ALL.iter().enumerate() {
            assert_eq!(*reason as usize, i);
        }
    }
}
