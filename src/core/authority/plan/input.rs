//! The validated and linked configuration, which is the input for compiling a Plan.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::access::AdminAccess;
use super::dynamic::DynamicZoneConfig;
use super::zones::SecondariesConfig;
use crate::dns::dnssec::signer::SigningPolicy;
use crate::dns::wire::cookie::CookieSecrets;
use crate::dns::wire::name::Name;
use crate::dns::wire::tsig::TsigKey;
use crate::dns::zone::acme_challenge::ChallengeName;
use crate::dns::zone::compile::AdditionalRecords;
use crate::dns::zone::record::Record;
use crate::health::check::HealthCheck;
use crate::health::isolation_detector::IsolationConfig;
use crate::steering::balance::settings as balance;
use crate::steering::node_assignment::AssignmentCache;
use crate::steering::rules::Policy;
use crate::steering::service::Service;
use crate::steering::svcb_srv::BindingRecords;
use crate::topology::cluster::{ClusterId, Inventory};
use crate::topology::geo::location::Prefix;

/// The answer to `version.bind`.
pub const VERSION: &str = concat!("steerdns ", env!("CARGO_PKG_VERSION"));

/// The validated and linked configuration from which a Plan is compiled.
#[derive(Clone, Debug, Default)]
pub struct PlanInput {
    pub zones: Vec<ZoneInput>,
    pub inventory: Inventory,
    pub checks: Vec<Arc<HealthCheck>>,
    pub policies: Vec<Policy>,
    /// Identity, limits and access settings of the server.
    pub settings: AuthoritySettings,
    /// When the server considers itself isolated instead of marking nodes down.
    pub isolation: IsolationConfig,
    /// Load balancing settings; `None` if load is not balanced.
    pub balance: Option<balance::BalanceConfig>,
    /// Whether the configuration turns balancing off, also between the nodes of a cluster, which needs no capacities.
    pub is_balancing_turned_off: bool,
    /// The clusters whose clients are not balanced although `balance` is set.
    pub unbalanced_clusters: BTreeSet<ClusterId>,
    /// Networks that geofeeds geolocate. They also apply to addresses that are not on the public internet.
    pub geofeed_prefixes: Vec<Prefix>,
    /// The node orders from an earlier load.
    pub previous_orders: AssignmentCache,
}

impl PlanInput {
    /// Iterates over the services of all zones, in ID order.
    pub fn services(&self) -> impl Iterator<Item = &Service> {
        self.zones.iter().flat_map(|zone| &zone.services).map(|input| &input.service)
    }
}

/// The validated configuration of one zone.
#[derive(Clone, Debug)]
pub struct ZoneInput {
    pub origin: Name,
    /// The zone's records, including SOA and NS.
    pub records: Vec<Record>,
    pub services: Vec<ServiceInput>,
    pub challenges: Vec<ChallengeName>,
    /// Who may transfer the zone, and who gets a NOTIFY.
    pub secondaries: SecondariesConfig,
    /// How the zone is signed; `None` if it is unsigned.
    pub dnssec: Option<SigningPolicy>,
    /// The role that the hostname of a site with several roles serves.
    pub exposed_role: Option<Arc<str>>,
    /// Who may write the zone by UPDATE; `None` if it is not dynamic.
    pub dynamic: Option<DynamicZoneConfig>,
}

/// A service and its HTTPS, SVCB and SRV bindings.
#[derive(Clone, Debug)]
pub struct ServiceInput {
    pub service: Service,
    /// For each binding: owner, record type, form, and the number of additional clusters to list.
    pub bindings: Vec<(Name, u16, BindingRecords, u8)>,
}

/// Identity, limits and access settings of the server.
#[derive(Clone, Debug, Default)]
pub struct AuthoritySettings {
    /// The digest of the [effective settings](super::effective_settings).
    pub settings_digest: u64,
    /// The server's identifier for NSID, `id.server` and `hostname.bind`; empty if it is not disclosed.
    pub nsid: Box<[u8]>,
    /// The answer to `version.bind`.
    pub version: String,
    /// The commit of the configuration when it was read; `None` if unknown. Later commits may contain the
    /// same files.
    pub commit: Option<GitCommit>,
    /// Whether `[git]` is set, which `steerdns rollback` requires.
    pub has_repository: bool,
    /// The largest datagram that we send and advertise, in bytes; 512..=4096.
    pub payload_max: u16,
    /// The networks of resolvers whose client subnets are ignored.
    pub ecs_distrust: Vec<Prefix>,
    /// The networks whose clients may query `_why`.
    pub why_networks: Vec<Prefix>,
    /// The networks of the load balancers that may send a PROXY protocol header on plain DNS.
    pub proxy_networks: Vec<Prefix>,
    /// The secrets for server cookies; without one, cookies are disabled.
    pub cookies: CookieSecrets,
    /// The response rate limit; `None` if unlimited.
    pub rrl: Option<RrlConfig>,
    /// How long an idle connection stays open, in units of 100 ms (RFC 7828).
    pub keepalive_100ms: u16,
    /// The TSIG keys that clients may use.
    pub keys: Vec<Arc<TsigKey>>,
    /// Access control for the admin listener.
    pub access: Arc<AdminAccess>,
    /// Which optional records responses include.
    pub extras: AdditionalRecords,
    /// The vantage regions of a fleet, in the order of [`Policy::vantages`].
    pub vantages: Vec<Arc<str>>,
    /// The resolvers that look up the addresses of external targets; empty means the system's resolvers.
    pub resolvers: Arc<[SocketAddr]>,
}

/// The git commit that the configuration comes from. Backup manifests store it in this form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[display("{id}{}", if *is_modified { " modified" } else { "" })]
pub struct GitCommit {
    /// The commit ID, in hexadecimal.
    pub id: Arc<str>,
    /// Whether the configuration has uncommitted changes.
    #[serde(rename = "modified")]
    pub is_modified: bool,
}

/// Response rate limiting (RRL) settings.
#[derive(Clone, Debug, PartialEq)]
pub struct RrlConfig {
    /// Responses of one kind that a network gets per second, across all worker threads.
    ///
    /// Each thread allows its share. The kernel assigns queries to threads by address and port, so a client
    /// that always uses the same port gets only one thread's share.
    pub responses_per_s: u32,
    /// Every `slip`th response over the limit is sent without records, with TC or BADCOOKIE, so that real
    /// clients retry over TCP or with a cookie. 0 sends none; 1 sends all.
    pub slip: u32,
    /// Host bits of the IPv4 networks that are counted together.
    pub ipv4_shift: u32,
    /// Host bits of the IPv6 networks that are counted together, within the upper 64 bits.
    pub ipv6_shift: u32,
    /// Networks that are exempt from the limit.
    pub exempt: Vec<Prefix>,
    /// Responses per second that one worker thread sends to all load balancers together; `None` if
    /// unlimited. The threads do not share this rate, because a load balancer may send all its queries from
    /// one port, and therefore to one thread.
    pub proxied_per_s: Option<u32>,
}

impl RrlConfig {
    /// `per_secs` is responses per second. `ipv4_bits` is in 1..=32 and `ipv6_bits` in 1..=64.
    pub fn new(per_secs: u32, slip: u32, ipv4_bits: u8, ipv6_bits: u8, exempt: Vec<Prefix>) -> RrlConfig {
        let shift = |width: u32, bits: u8| width - u32::from(bits).clamp(1, width);
        RrlConfig {
            responses_per_s: per_secs,
            slip,
            ipv4_shift: shift(32, ipv4_bits),
            ipv6_shift: shift(64, ipv6_bits),
            exempt,
            proxied_per_s: None,
        }
    }
}
