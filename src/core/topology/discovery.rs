//! Node discovery settings: a cluster's `inventory` key, which says where its nodes are listed and which lists
//! are acceptable.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::dns::wire::name::Name;
use crate::topology::geo::location::Prefix;

/// The settings of a cluster whose nodes come from an external inventory.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeDiscovery {
    pub source: DiscoverySource,
    /// The resolvers for a DNS source. If this is empty, the server's default resolvers apply.
    pub resolvers: Vec<SocketAddr>,
    /// The networks that listed addresses must be in. Never empty.
    pub networks: Vec<Prefix>,
    /// The maximum number of nodes in a list.
    pub nodes_max: usize,
    /// The time between two fetches of the list.
    pub interval: Duration,
    /// How long a node that left the list is drained before it is removed.
    pub drain_time: Duration,
    /// Whether health checks connect to the port in the list instead of their own.
    pub probes_listed_port: bool,
}

#[derive(Clone, Debug, PartialEq, derive_more::Display)]
pub enum DiscoverySource {
    /// An HTTP endpoint in the format of Prometheus's `http_sd`.
    #[display("{_0:?}")]
    Url(DiscoveryEndpoint),
    /// A file in the format of Prometheus's `file_sd`.
    #[display("{}", _0.display())]
    File(PathBuf),
    /// The A and AAAA records of a name.
    DnsAddresses(Name),
    /// The SRV records of a name, and the addresses of their targets.
    DnsSrv(Name),
}

/// An HTTP endpoint that lists nodes.
/// Formatting omits the query and the headers, which may contain secrets.
#[derive(Clone, PartialEq, derive_more::Debug)]
#[debug("{}", url.split(['?', '#']).next().unwrap_or_default())]
pub struct DiscoveryEndpoint {
    /// The `http` or `https` URL. It has no user information, but its query may contain a secret.
    pub url: String,
    /// The request headers, including `Authorization` if there is a token. Their values may be secret.
    pub headers: Vec<(String, String)>,
    /// The file with the bearer token, which is read again for each request because tokens rotate.
    pub token_file: Option<PathBuf>,
    /// The trusted root certificates in PEM format, or `None` for the default ones.
    pub roots: Option<Arc<[u8]>>,
}

/// Returns whether a machine can have `address`. Multicast, broadcast, unspecified and IPv4-mapped addresses
/// and 0.0.0.0/8 are excluded.
pub(crate) fn is_host_address(address: IpAddr) -> bool {
    let is_unassignable = match address {
        IpAddr::V4(v4) => v4.octets()[0] == 0 || v4.is_broadcast(),
        IpAddr::V6(v6) => v6.is_unspecified() || v6.to_ipv4_mapped().is_some(),
    };
    !is_unassignable && !address.is_multicast()
}

impl NodeDiscovery {
    /// The address must be in the configured `networks` and be a valid host address.
    pub fn is_address_allowed(&self, address: IpAddr) -> bool {
        is_host_address(address) && self.networks.iter().any(|network| network.contains(address))
    }
}

impl DiscoverySource {
    /// Returns the configuration key that selects this source of nodes: `url`, `file` or `dns`.
    pub fn keyword(&self) -> &'static str {
        match self {
            DiscoverySource::Url(_) => "url",
            DiscoverySource::File(_) => "file",
            DiscoverySource::DnsAddresses(_) | DiscoverySource::DnsSrv(_) => "dns",
        }
    }
}
