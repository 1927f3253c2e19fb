//! The values that describe one query and its response, which all other modules here share.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Instant;

use crate::authority::plan::zones::ZoneCounterId;
use crate::authority::plan::{ClientMapping, Plan, RouteRole, ServiceRoute};
use crate::dns::wire::cookie::CookieStatus;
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

/// The explanation that answers a `_why.<service>` TXT query.
#[derive(Clone, Debug, PartialEq)]
pub struct WhyExplanation {
    pub lines: Vec<String>,
    /// The ECS SCOPE PREFIX-LENGTH of the response being explained.
    pub scope_len: u8,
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
