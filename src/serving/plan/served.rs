//! Zones as served, and their secondaries.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::dynamic::Dynamic;
use crate::dns::dnssec::signer::SigningPolicy;
use crate::dns::wire::name::Name;
use crate::dns::wire::tsig::{TsigKey, TsigSigner};
use crate::dns::zone::record::Record;
use crate::places::geo::location::Prefix;

/// The index of a counter for a zone's answers. A zone's name keeps its counter while the program runs, across reloads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ZoneCount(pub u8);

impl ZoneCount {
    /// Answers that count for no zone: those outside our zones, in other classes or to ANY, and transfers.
    pub const NONE: ZoneCount = ZoneCount(0);
    /// Answers of all zones without their own counter.
    pub const OTHER: ZoneCount = ZoneCount(1);
}

/// A zone as served.
#[derive(Clone, Debug)]
pub struct ServedZone {
    /// The zone's apex.
    pub origin: Name,
    /// The serial in the zone's file.
    pub serial: u32,
    /// The serial of a dynamic zone with serials of its own until it has an edition.
    pub initial_serial: Option<u32>,
    /// The SOA record in the zone's file.
    pub soa: Option<Record>,
    /// Who may transfer the zone, and who gets a NOTIFY.
    pub secondaries: Secondaries,
    /// How the zone is signed; `None`: it is not.
    pub dnssec: Option<SigningPolicy>,
    /// Who writes the zone by UPDATE; `None`: its files are the law.
    pub dynamic: Option<Arc<Dynamic>>,
    /// The zone's records as written; empty where nobody may transfer the zone.
    pub records: Arc<[Record]>,
    /// The zone's steered names: owners, TTLs, types.
    pub steered: Vec<(Name, u32, Vec<u16>)>,
}

impl ServedZone {
    /// Whether the zone's editions change between loads, and so have serials of their own: they follow health, are written by
    /// UPDATE, or have signatures, which end.
    pub fn has_own_serials(&self) -> bool {
        let changes = self.dnssec.is_some() || self.dynamic.is_some();
        self.secondaries.of_health || changes && !self.secondaries.grants.is_empty()
    }
}

/// The secondaries of a zone.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Secondaries {
    /// Who may transfer the zone.
    pub grants: Vec<Grant>,
    /// Who gets a NOTIFY when an edition changes.
    pub notify: Vec<Notified>,
    /// Whether the zone's editions follow the current health, with serials of their own. Else they count every node as
    /// up, unless the files exclude it, and have the serial of the zone file, unless the zone is signed.
    pub of_health: bool,
    /// Whether transfers over TLS require TLS 1.3 and the ALPN `dot` (RFC 9103).
    pub strict_tls: bool,
}

/// Permission to transfer a zone, for clients that meet all conditions.
#[derive(Clone, Debug, PartialEq)]
pub struct Grant {
    /// The client's network; `None`: any.
    pub from: Option<Prefix>,
    /// The TSIG key that the query must have; `None`: any or none.
    pub key: Option<Name>,
}

impl Grant {
    /// Whether the permission applies to a client and the TSIG signer of its query.
    pub fn fits(&self, peer: IpAddr, signer: Option<&TsigSigner>) -> bool {
        let known = self.key.as_ref().is_none_or(|key| signer.is_some_and(|signer| signer.key_name() == key));
        known && self.from.as_ref().is_none_or(|from| from.contains(peer))
    }
}

/// A secondary that gets a NOTIFY when the zone's edition changes (RFC 1996).
#[derive(Clone, Debug)]
pub struct Notified {
    /// The secondary's address and port.
    pub address: SocketAddr,
    /// The TSIG key of the NOTIFY; `None`: it has no TSIG.
    pub key: Option<Arc<TsigKey>>,
}

impl PartialEq for Notified {
    fn eq(&self, other: &Notified) -> bool {
        let name = |of: &Notified| of.key.as_ref().map(|key| key.name.clone());
        self.address == other.address && name(self) == name(other)
    }
}
