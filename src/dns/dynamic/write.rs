//! Writes: the whole RRset that one writer has at a name after a change. This is what the answering side gets; servers replicate
//! [deltas](super::delta).

use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::dns::wire::name::Name;
use crate::dns::zone::record::rtype;

/// The most records of one writer's RRset.
pub const SET_RECORDS_MAX: usize = 256;
/// The most octets of RDATA in one writer's RRset, so that a write fits into one message between nameservers.
pub const SET_OCTETS_MAX: usize = 16 << 10;

/// Whose records a write replaces.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Writer {
    /// The `keys` of a dynamic zone. They share their records, so that one key can replace another.
    Keys,
    /// A cluster of `[dynamic.from]`, by its key in clusters.toml, whichever TSIG key it has.
    Cluster(Arc<str>),
    /// The ACME client that proves a name with this RDATA. Each proof is a subject, so that clients at two nameservers both keep theirs.
    Proof(Box<[u8]>),
}

impl Writer {
    /// The key of the cluster that writes; `None` for other writers.
    pub fn cluster(&self) -> Option<&Arc<str>> {
        match self {
            Writer::Cluster(key) => Some(key),
            Writer::Keys | Writer::Proof(_) => None,
        }
    }
}

/// What a write replaces: the RRset of one writer.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Subject {
    /// The apex of the dynamic zone; the root for a proof.
    pub zone: Name,
    /// The owner of the RRset.
    pub owner: Name,
    /// The type of the RRset.
    pub rtype: u16,
    /// Whose RRset it is.
    pub writer: Writer,
}

/// Who made a change, when, and at which nameserver. All writes of the change share it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authorship {
    /// Microseconds since 1970, but more than in the writes that the change replaced at its nameserver.
    pub clock: u64,
    /// The nameserver's name in its fleet; empty outside one.
    pub server: Arc<str>,
    /// When the change was made, in milliseconds since 1970.
    pub at_ms: u64,
    /// The TSIG key or the operator, as in the audit log.
    pub who: Arc<str>,
    /// The origin of the change, as in the audit log.
    pub from: Arc<str>,
}

/// The terms on which a proof stands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// When the proof expires, in milliseconds since 1970 by this nameserver's clock.
    pub until_ms: u64,
    /// The client that added the proof by UPDATE, and may remove it without naming it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<Arc<str>>,
}

/// One writer's RRset after a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// Which RRset the write replaces.
    pub subject: Subject,
    /// The TTL as it was written, in seconds.
    pub ttl_s: u32,
    /// The RDATA of each record, uncompressed; empty: the change deleted the RRset.
    pub rdatas: Vec<Box<[u8]>>,
    /// Until when a proof stands; `None` for other records, and for a deletion.
    pub lease: Option<Lease>,
    /// Who made the change.
    pub by: Arc<Authorship>,
}

impl Write {
    /// The write of a proof at a challenge name; without a lease it removes the proof.
    pub fn proof(owner: Name, rdata: &[u8], lease: Option<Lease>, by: Arc<Authorship>) -> Write {
        let writer = Writer::Proof(rdata.into());
        let subject = Subject { zone: Name::root(), owner, rtype: rtype::TXT, writer };
        let rdatas = lease.iter().map(|_| rdata.into()).collect();
        Write { subject, ttl_s: crate::dns::zone::challenge::TTL_S, rdatas, lease, by }
    }

    /// The write of an RRset that was deleted.
    pub fn deletion(subject: Subject, by: &Arc<Authorship>) -> Write {
        Write { subject, ttl_s: 0, rdatas: Vec::new(), lease: None, by: Arc::clone(by) }
    }

    /// Converts the lease from the clock of a sender to that of this server, given the time on both in milliseconds since 1970.
    pub fn convert_lease(&mut self, sender_ms: u64, now_ms: u64) {
        if let Some(lease) = &mut self.lease {
            lease.until_ms = lease.until_ms.saturating_add(now_ms).saturating_sub(sender_ms);
        }
    }

    /// Orders writes by time. Under legacy rules, the write with the greater rank wins.
    pub fn rank(&self) -> (u64, &str) {
        (self.by.clock, &self.by.server)
    }

    /// Whether the write leaves other records than `before`, the one that it replaces.
    pub fn changes(&self, before: Option<&Write>) -> bool {
        match before.filter(|before| !before.rdatas.is_empty()) {
            Some(before) => {
                (self.ttl_s, &self.rdatas, &self.lease) != (before.ttl_s, &before.rdatas, &before.lease)
            }
            None => !self.rdatas.is_empty(),
        }
    }

    /// How many octets the RDATA of all records has.
    pub fn octet_count(&self) -> usize {
        self.rdatas.iter().map(|rdata| rdata.len()).sum()
    }

    /// Whether the write is a cluster's A or AAAA RRset, which clients get by their place and by health.
    pub fn is_steered(&self) -> bool {
        self.subject.writer.cluster().is_some() && matches!(self.subject.rtype, rtype::A | rtype::AAAA)
    }

    /// The addresses of an A or AAAA RRset.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.rdatas.iter().filter_map(|rdata| address(self.subject.rtype, rdata))
    }
}

/// The address in the RDATA of an A or AAAA record; `None` for other types.
pub fn address(rtype: u16, rdata: &[u8]) -> Option<IpAddr> {
    match rtype {
        rtype::A => <[u8; 4]>::try_from(rdata).ok().map(IpAddr::from),
        rtype::AAAA => <[u8; 16]>::try_from(rdata).ok().map(IpAddr::from),
        _ => None,
    }
}
