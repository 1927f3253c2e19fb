//! The complete RRset that one writer has at a name after a change. The query path consumes these; servers
//! replicate [deltas](super::delta) instead.

use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::dns::wire::name::Name;
use crate::dns::zone::record::rtype;

/// The maximum number of records in one writer's RRset.
pub(crate) const RRSET_RECORDS_MAX: usize = 256;
/// The maximum total RDATA size of one writer's RRset, so that a write fits in one message between
/// nameservers.
pub(crate) const RRSET_BYTES_MAX: usize = 16 << 10;

/// The writer whose records a write replaces.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum RrsetWriter {
    /// The `keys` of a dynamic zone. They share their records, so that one key can replace another.
    ZoneKeys,
    /// A cluster in `[dynamic.from]`, identified by its key in clusters.toml regardless of its TSIG key.
    Cluster(Arc<str>),
    /// The ACME client whose challenge has this RDATA. Each challenge is a separate RRset, so that clients at
    /// two nameservers both keep theirs.
    AcmeChallenge(Box<[u8]>),
}

impl RrsetWriter {
    pub fn cluster(&self) -> Option<&Arc<str>> {
        match self {
            RrsetWriter::Cluster(key) => Some(key),
            RrsetWriter::ZoneKeys | RrsetWriter::AcmeChallenge(_) => None,
        }
    }
}

/// Identifies what a write replaces: one writer's RRset.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RrsetKey {
    /// The apex of the dynamic zone, or the root for an ACME challenge.
    pub zone: Name,
    pub owner: Name,
    pub rtype: u16,
    /// The writer that owns the RRset.
    pub writer: RrsetWriter,
}

/// Who made a change, when, and at which nameserver. Shared by all writes of the change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeAuthor {
    /// Unix time in microseconds, raised if necessary to exceed the clocks of the writes that the change
    /// replaced at its nameserver.
    pub clock: u64,
    /// The nameserver's name in its fleet; empty if it is not in one.
    pub server: Arc<str>,
    /// When the change was made, as Unix time in milliseconds.
    pub at_ms: u64,
    /// The TSIG key or the operator, as in the audit log.
    pub who: Arc<str>,
    /// Where the change came from, as in the audit log.
    pub from: Arc<str>,
}

/// The expiry and owner of an ACME challenge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChallengeLease {
    /// When the challenge expires, as Unix time in milliseconds on this nameserver's clock.
    pub until_ms: u64,
    /// The client that added the challenge by UPDATE, and may remove it without specifying its value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<Arc<str>>,
}

/// One writer's RRset after a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RrsetWrite {
    pub key: RrsetKey,
    /// The TTL as submitted, in seconds.
    pub ttl_secs: u32,
    /// The uncompressed RDATA of each record. Empty if the change deleted the RRset.
    pub rdatas: Vec<Box<[u8]>>,
    /// The lease of an ACME challenge; `None` for other records and for deletions.
    pub lease: Option<ChallengeLease>,
    pub author: Arc<ChangeAuthor>,
}

impl RrsetWrite {
    /// Creates the write that adds an ACME challenge's TXT record at `owner` until `lease` expires, or
    /// removes it if `lease` is `None`.
    pub fn from_acme_challenge(
        owner: Name,
        rdata: &[u8],
        lease: Option<ChallengeLease>,
        author: Arc<ChangeAuthor>,
    ) -> RrsetWrite {
        let writer = RrsetWriter::AcmeChallenge(rdata.into());
        let key = RrsetKey { zone: Name::root(), owner, rtype: rtype::TXT, writer };
        let rdatas = lease.iter().map(|_| rdata.into()).collect();
        RrsetWrite {
            key,
            ttl_secs: crate::dns::zone::acme_challenge::CHALLENGE_TTL_SECS,
            rdatas,
            lease,
            author,
        }
    }

    /// A deletion is an RRset with no records.
    pub fn new_deletion(key: RrsetKey, author: &Arc<ChangeAuthor>) -> RrsetWrite {
        RrsetWrite { key, ttl_secs: 0, rdatas: Vec::new(), lease: None, author: Arc::clone(author) }
    }

    /// Converts the expiry time of an ACME challenge, if this write has one, from the sender's clock to this
    /// server's. Takes both clocks' readings as Unix time in milliseconds.
    pub fn convert_lease(&mut self, sender_ms: u64, now_ms: u64) {
        if let Some(lease) = &mut self.lease {
            lease.until_ms = lease.until_ms.saturating_add(now_ms).saturating_sub(sender_ms);
        }
    }

    /// Orders changes by timestamp, then by nameserver name. Legacy releases keep the change with the higher
    /// key.
    pub(crate) fn rank(&self) -> (u64, &str) {
        (self.author.clock, &self.author.server)
    }

    /// Compares the records, TTL and lease. A missing RRset equals an empty one.
    pub(crate) fn differs_from(&self, before: Option<&RrsetWrite>) -> bool {
        match before.filter(|before| !before.rdatas.is_empty()) {
            Some(before) => {
                (self.ttl_secs, &self.rdatas, &self.lease) != (before.ttl_secs, &before.rdatas, &before.lease)
            }
            None => !self.rdatas.is_empty(),
        }
    }

    /// Returns the total size of the RDATA in bytes.
    pub(crate) fn rdata_bytes(&self) -> usize {
        self.rdatas.iter().map(|rdata| rdata.len()).sum()
    }

    /// Returns whether these are a cluster's A or AAAA records.
    pub fn is_steered(&self) -> bool {
        self.key.writer.cluster().is_some() && matches!(self.key.rtype, rtype::A | rtype::AAAA)
    }

    /// Returns the addresses in an A or AAAA RRset.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.rdatas.iter().filter_map(|rdata| parse_address(self.key.rtype, rdata))
    }
}

/// Parses the RDATA of an A or AAAA record. Returns `None` for other types.
pub fn parse_address(rtype: u16, rdata: &[u8]) -> Option<IpAddr> {
    match rtype {
        rtype::A => <[u8; 4]>::try_from(rdata).ok().map(IpAddr::from),
        rtype::AAAA => <[u8; 16]>::try_from(rdata).ok().map(IpAddr::from),
        _ => None,
    }
}
