//! The served zones of a Plan, and their transfer and NOTIFY settings.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::dynamic::DynamicZoneConfig;
use crate::dns::delegation::NameserverSet;
use crate::dns::dnssec::signer::SigningPolicy;
use crate::dns::wire::name::Name;
use crate::dns::wire::tsig::{TsigKey, TsigSigner};
use crate::dns::zone::record::Record;
use crate::topology::geo::location::Prefix;

/// The index of a zone's metric counters. A zone name keeps its index across reloads, until the process
/// exits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ZoneCounterId(pub u8);

impl ZoneCounterId {
    /// Responses from all zones without their own counter. ID 0 is for responses that belong to no zone: names
    /// outside our zones, other classes, ANY queries, and transfers.
    pub const OTHER: ZoneCounterId = ZoneCounterId(1);
}

/// The metadata of a zone that a Plan serves.
#[derive(Clone, Debug)]
pub struct ServedZone {
    pub origin: Name,
    /// The serial in the zone's file.
    pub serial: u32,
    /// The serial of a zone with generated serials, until its first version is built.
    pub initial_serial: Option<u32>,
    /// The SOA record in the zone's file.
    pub soa: Option<Record>,
    /// The nameservers in the zone's file.
    pub nameservers: Arc<NameserverSet>,
    /// The TTL of negative answers. With dual-stack services, it is lower than the SOA record specifies.
    pub negative_ttl_secs: u32,
    /// The role that the hostname of a site with several roles serves.
    pub exposed_role: Option<Arc<str>>,
    /// Who may transfer the zone, and who gets a NOTIFY.
    pub secondaries: SecondariesConfig,
    /// How the zone is signed; `None` if it is unsigned.
    pub dnssec: Option<SigningPolicy>,
    /// Who may write the zone by UPDATE; `None` if it is not dynamic.
    pub dynamic: Option<Arc<DynamicZoneConfig>>,
    /// The records in the zone's file; empty if the zone is not transferable.
    pub records: Arc<[Record]>,
    /// See [`digest_records`](crate::dns::zone::record::digest_records).
    pub records_digest: u64,
    /// The zone's steered names: owners, TTLs, types.
    pub steered: Vec<(Name, u32, Vec<u16>)>,
}

impl ServedZone {
    /// Returns whether the server generates the zone's SOA serials instead of using the zone file's. It does
    /// if what secondaries transfer changes between reloads: the records follow node health, are written by
    /// DNS UPDATE, or have signatures that expire.
    pub fn has_generated_serials(&self) -> bool {
        let changes_between_loads = self.dnssec.is_some() || self.dynamic.is_some();
        self.secondaries.follows_health || changes_between_loads && !self.secondaries.grants.is_empty()
    }
}

/// A zone's transfer and NOTIFY settings.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SecondariesConfig {
    /// Who may transfer the zone.
    pub grants: Vec<TransferGrant>,
    /// Who gets a NOTIFY when the zone's version changes.
    pub notify: Vec<NotifyTarget>,
    /// Whether the zone's versions follow current health, with generated serials. Otherwise they treat every
    /// node as up unless the configuration excludes it, and use the zone file's serial unless the zone is
    /// signed.
    pub follows_health: bool,
    /// Whether transfers over TLS require TLS 1.3 and the ALPN `dot` (RFC 9103).
    pub strict_tls: bool,
}

/// Permission to transfer a zone, for clients that meet all conditions.
#[derive(Clone, Debug, PartialEq)]
pub struct TransferGrant {
    /// The client's network; `None` allows any.
    pub from: Option<Prefix>,
    /// The TSIG key that must sign the query; `None` allows any key or none.
    pub key: Option<Name>,
}

impl TransferGrant {
    pub(crate) fn allows_client(&self, peer: IpAddr, signer: Option<&TsigSigner>) -> bool {
        let key_matches =
            self.key.as_ref().is_none_or(|key| signer.is_some_and(|signer| signer.key_name() == key));
        key_matches && self.from.as_ref().is_none_or(|from| from.contains(peer))
    }
}

/// A secondary that gets a NOTIFY when the zone's version changes (RFC 1996).
#[derive(Clone, Debug)]
pub struct NotifyTarget {
    pub address: SocketAddr,
    /// The TSIG key that signs the NOTIFY; `None` if it is unsigned.
    pub key: Option<Arc<TsigKey>>,
}

impl PartialEq for NotifyTarget {
    /// Compares the address and the name of the TSIG key, but not the key's secret.
    fn eq(&self, other: &NotifyTarget) -> bool {
        let key_name = |target: &NotifyTarget| target.key.as_ref().map(|key| key.name.clone());
        self.address == other.address && key_name(self) == key_name(other)
    }
}
