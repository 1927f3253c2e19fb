//! The operator's files, validated and linked, as input for the compiler.

use std::net::SocketAddr;
use std::sync::Arc;

use super::access::Access;
use super::dynamic::Dynamic;
use super::served::Secondaries;
use crate::dns::dnssec::signer::SigningPolicy;
use crate::dns::wire::cookie::CookieSecrets;
use crate::dns::wire::name::Name;
use crate::dns::wire::tsig::TsigKey;
use crate::dns::zone::acme_challenge::ChallengeName;
use crate::dns::zone::compile::AdditionalRecords;
use crate::dns::zone::record::Record;
use crate::health::check::HealthCheck;
use crate::health::isolation_detector::IsolationConfig;
use crate::places::cluster::Inventory;
use crate::places::geo::location::Prefix;
use crate::steering::balance::settings as balance;
use crate::steering::node_assignment::AssignmentCache;
use crate::steering::rules::Policy;
use crate::steering::service::Service;
use crate::steering::svcb_srv::BindingRecords;

/// The answer to `version.bind`.
pub const VERSION: &str = concat!("steerdns ", env!("CARGO_PKG_VERSION"));

/// The operator's files, validated and linked.
#[derive(Clone, Debug, Default)]
pub struct Parts {
    /// The zones.
    pub zones: Vec<ZonePart>,
    /// The clusters.
    pub inventory: Inventory,
    /// The checks.
    pub checks: Vec<Arc<HealthCheck>>,
    /// The policies.
    pub policies: Vec<Policy>,
    /// Identity, limits and access settings of the server.
    pub settings: Settings,
    /// When the server distrusts its own network instead of the nodes.
    pub distrust: IsolationConfig,
    /// How load is balanced; `None` where it is not.
    pub balance: Option<balance::BalanceConfig>,
    /// Networks that geofeeds place. They also count for addresses that are not on the public internet.
    pub fed: Vec<Prefix>,
    /// The orders of nodes that an earlier load made.
    pub orders: AssignmentCache,
}

impl Parts {
    /// The services of all zones, in the order of their ids.
    pub fn services(&self) -> impl Iterator<Item = &Service> {
        self.zones.iter().flat_map(|zone| &zone.services).map(|steered| &steered.service)
    }
}

/// One zone.
#[derive(Clone, Debug)]
pub struct ZonePart {
    /// The zone's apex.
    pub origin: Name,
    /// The zone's records, including SOA and NS.
    pub records: Vec<Record>,
    /// The zone's steered services.
    pub services: Vec<Steered>,
    /// The zone's challenge names.
    pub challenges: Vec<ChallengeName>,
    /// Who may transfer the zone, and who gets a NOTIFY.
    pub secondaries: Secondaries,
    /// How the zone is signed; `None`: it is not.
    pub dnssec: Option<SigningPolicy>,
    /// Who writes the zone by UPDATE; `None`: its files are the law.
    pub dynamic: Option<Dynamic>,
}

/// A service and its bindings.
#[derive(Clone, Debug)]
pub struct Steered {
    /// The service.
    pub service: Service,
    /// Owner, type, form, and number of further clusters to name.
    pub bindings: Vec<(Name, u16, BindingRecords, u8)>,
}

/// Identity, limits and access settings of the server.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The server's identifier for NSID, `id.server` and `hostname.bind`; empty: not disclosed.
    pub nsid: Box<[u8]>,
    /// The answer to `version.bind`.
    pub version: String,
    /// The commit of the files when they were read; `None` if unknown. Later commits may contain the same files.
    pub commit: Option<Commit>,
    /// The largest datagram that we send, and that we announce to accept; 512..=4096.
    pub payload_max: u16,
    /// The networks of resolvers whose client subnets are ignored.
    pub ecs_distrust: Vec<Prefix>,
    /// The networks whose clients may query `_why`.
    pub why: Vec<Prefix>,
    /// Secrets of server cookies; without one, cookies are off.
    pub cookies: CookieSecrets,
    /// The rate limit of answers; `None`: no limit.
    pub rates: Option<Rates>,
    /// How long an idle connection is kept, in units of 100 ms (RFC 7828).
    pub keepalive_100ms: u16,
    /// The TSIG keys that clients may use.
    pub keys: Vec<Arc<TsigKey>>,
    /// Access to the admin listener.
    pub access: Arc<Access>,
    /// Which optional records answers have.
    pub extras: AdditionalRecords,
    /// The vantage regions of a fleet, in the order of [`Policy::vantages`].
    pub vantages: Vec<Arc<str>>,
    /// The resolvers that find the addresses of clusters that are reached by name; empty: those of the system.
    pub resolvers: Arc<[SocketAddr]>,
}

/// The commit from which the files come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// The commit's id, in hexadecimal digits.
    pub id: Arc<str>,
    /// Whether the files differ from the commit.
    pub is_modified: bool,
}

impl std::fmt::Display for Commit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let modified = if self.is_modified { " modified" } else { "" };
        write!(f, "{}{modified}", self.id)
    }
}

/// The rate limit of answers to a network.
#[derive(Clone, Debug, PartialEq)]
pub struct Rates {
    /// Answers of one kind that a network gets in a second, over all answering threads.
    ///
    /// Each thread permits its share. The kernel assigns queries to threads by address and port, so a client that always uses
    /// the same port gets only one thread's share.
    pub per_s: u32,
    /// Of the answers beyond the limit, every `slip`th is sent without records, with TC or BADCOOKIE, so that genuine
    /// clients come back over TCP or with a cookie. 0: none is sent; 1: all are.
    pub slip: u32,
    /// Host bits of the IPv4 networks that are counted together.
    pub ipv4_shift: u32,
    /// Host bits of the IPv6 networks that are counted together, within the upper 64 bits.
    pub ipv6_shift: u32,
    /// Networks without a limit.
    pub allow: Vec<Prefix>,
}

impl Rates {
    /// Counts networks with this many leading bits: 1..=32 and 1..=64.
    pub fn new(per_s: u32, slip: u32, ipv4_bits: u8, ipv6_bits: u8, allow: Vec<Prefix>) -> Rates {
        let shift = |of: u32, bits: u8| of - u32::from(bits).clamp(1, of);
        Rates { per_s, slip, ipv4_shift: shift(32, ipv4_bits), ipv6_shift: shift(64, ipv6_bits), allow }
    }
}
