//! Resolves the hostname of a target that clients reach by name, the way their resolvers would.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hickory_resolver::config::{
    ConnectionConfig, NameServerConfig, ProtocolConfig, ResolveHosts, ResolverConfig, ResolverOpts,
};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::ResponseCode;
use hickory_resolver::proto::rr::RecordType;
use hickory_resolver::system_conf::read_system_conf;
use hickory_resolver::{Resolver, TokioResolver};

use super::deadline::ProbeDeadline;
use super::error::ProbeError;
use super::ordered_resolver::OrderedResolver;
use super::target_state::TargetProbeState;
use super::tcp;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::health::target::NamedHost;

const LAYER: &str = "resolve";
/// How long one resolver may take. hickory retransmits the query in the meantime.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for one query over TCP, including the connection. No probe waits for such a query.
pub(crate) const TCP_QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum time to cache a negative answer, whatever the zone specifies, so that a recovered CDN is detected
/// quickly.
const MAX_NEGATIVE_TTL: Duration = Duration::from_secs(5);
/// How long a probe waits for a fresh answer when it has a cached one. This is short enough not to make the
/// probe late (`adaptive_timeout::MIN_LATE_THRESHOLD`).
const REFRESH_TIMEOUT: Duration = Duration::from_millis(100);
/// How long the last known addresses are probed while no resolver responds. Our own resolvers may be at
/// fault, and many client resolvers serve stale addresses for longer (RFC 8767).
const MAX_STALE_AGE: Duration = Duration::from_secs(3600);

/// The caching resolver that a check's probes use.
#[derive(Clone, Default)]
pub(super) struct TargetResolver(Arc<Mutex<Option<CachedResolver>>>);

struct CachedResolver {
    resolver: OrderedResolver,
    configured_servers: Arc<[SocketAddr]>,
    /// The servers in resolv.conf when `resolver` was built. `None` if it does not use them.
    system_servers: Option<Vec<IpAddr>>,
}

impl std::fmt::Debug for TargetResolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TargetResolver")
    }
}

/// The last lookup result for a target's name.
#[derive(Clone, Debug)]
pub(super) struct CachedLookup {
    /// At least one address, or the reason why there is none.
    answer: Result<Vec<IpAddr>, Arc<str>>,
    resolved_at: Instant,
}

impl TargetResolver {
    /// Empty `servers` selects the system's resolvers. The resolver is cached, and rebuilt when `servers`
    /// changes.
    fn get_or_build(&self, servers: &Arc<[SocketAddr]>) -> Result<OrderedResolver, ProbeError> {
        let mut cached = lock_ignore_poison(&self.0);
        if let Some(cached) = cached.as_ref().filter(|cached| cached.configured_servers == *servers) {
            return Ok(cached.resolver.clone());
        }
        let system_servers = if servers.is_empty() { read_system_servers() } else { None };
        let resolver = build_resolver(servers)
            .map_err(|error| ProbeError::Local(format!("cannot create a DNS resolver: {error}").into()))?;
        *cached = Some(CachedResolver {
            resolver: resolver.clone(),
            configured_servers: Arc::clone(servers),
            system_servers,
        });
        Ok(resolver)
    }

    /// An unchanged or unusable resolv.conf keeps the resolver, and so the cached answers for other targets.
    fn discard_if_system_servers_changed(&self) {
        if let Some(servers) = read_system_servers() {
            lock_ignore_poison(&self.0).take_if(|cached| cached.system_servers.as_ref() != Some(&servers));
        }
    }

    /// Takes the addresses of `hostname` in round-robin order, because clients receive all of them. Answers
    /// are cached for their TTL.
    pub(super) async fn next_address(
        &self,
        hostname: &NamedHost,
        target_state: &TargetProbeState,
        deadline: &ProbeDeadline,
    ) -> Result<IpAddr, ProbeError> {
        let resolver = self.get_or_build(&hostname.resolvers)?;
        let last_lookup = || {
            lock_ignore_poison(&target_state.last_lookup)
                .clone()
                .filter(|cached| cached.resolved_at.elapsed() < MAX_STALE_AGE)
        };

        let shared = self.clone();
        let host = hostname.clone();
        let cache = Arc::clone(&target_state.last_lookup);
        // The lookup continues even if this probe stops waiting, so the next probe can use its result.
        let lookup = tokio::spawn(async move {
            let result = refresh_lookup(resolver, &host, &cache).await;
            let is_negative =
                lock_ignore_poison(&cache).as_ref().is_some_and(|cached| cached.answer.is_err());
            if host.resolvers.is_empty() && (result.is_err() || is_negative) {
                shared.discard_if_system_servers_changed();
            }
            result
        });

        let lookup_result = match last_lookup() {
            Some(CachedLookup { answer: Ok(_), .. }) => {
                tokio::time::timeout(REFRESH_TIMEOUT.min(deadline.remaining() / 2), lookup).await.ok()
            }
            _ => deadline.wait(lookup).await,
        };
        let Some(cached) = last_lookup() else {
            let reason = match lookup_result {
                Some(Ok(Err(error))) => error.to_string(),
                _ => format!("no response {deadline}"),
            };
            return Err(ProbeError::Local(format!("cannot resolve `{}`: {reason}", hostname.name).into()));
        };

        let addresses = cached.answer.map_err(|reason| ProbeError::at_layer(LAYER, reason))?;
        let cursor = target_state.address_cursor.fetch_add(1, Relaxed) as usize;
        Ok(addresses[cursor % addresses.len()])
    }
}

/// Resolves a probed node's `hostname` and stores its addresses, or the reason why it has no usable one, in
/// `cache`. Lookup errors are returned instead of stored, because a resolver also returns SERVFAIL when it
/// gets no response itself.
async fn refresh_lookup(
    resolver: OrderedResolver,
    hostname: &NamedHost,
    cache: &Mutex<Option<CachedLookup>>,
) -> Result<(), NetError> {
    let name = hostname.name.to_string();
    // `lookup_ip` would hide the failure of one family behind the other's empty answer.
    let lookups =
        tokio::join!(resolver.lookup(&name, RecordType::A), resolver.lookup(&name, RecordType::AAAA));
    let mut ips = Vec::new();
    let mut rcode = ResponseCode::NoError;
    let mut failure = None;
    for lookup in <[_; 2]>::from(lookups) {
        match lookup {
            Ok(lookup) => ips.extend(lookup.answers().iter().filter_map(|record| record.data.ip_addr())),
            Err(NetError::Dns(DnsError::NoRecordsFound(negative))) => rcode = negative.response_code,
            Err(error) => failure = Some(error),
        }
    }

    let (allowed, denied): (Vec<IpAddr>, Vec<IpAddr>) = ips.iter().partition(|ip| hostname.may_probe(**ip));
    if let Some(error) = failure
        && !allowed.iter().any(|ip| tcp::has_route(*ip))
    {
        return Err(error);
    }

    let answer = match (&allowed[..], denied.first()) {
        ([], None) if rcode == ResponseCode::NoError => {
            Err(format!("`{name}` has no A or AAAA records").into())
        }
        ([], None) => Err(format!("lookup of `{name}` failed ({rcode})").into()),
        ([], Some(ip)) => Err(format!(
            "`{name}` resolves to non-public address {ip}; to allow probes to this address, add it to \
             `[dynamic] networks`"
        )
        .into()),
        _ => Ok(prefer_routable(allowed)),
    };
    *lock_ignore_poison(cache) = Some(CachedLookup { answer, resolved_at: Instant::now() });
    Ok(())
}

/// Returns the addresses that this machine has a route to, or all of them if none is routable. Without local
/// IPv6, probing a CDN's IPv6 addresses yields nothing and would delay detecting its failure.
fn prefer_routable(ips: Vec<IpAddr>) -> Vec<IpAddr> {
    let routable: Vec<IpAddr> = ips.iter().copied().filter(|ip| tcp::has_route(*ip)).collect();
    if routable.is_empty() { ips } else { routable }
}

fn read_system_servers() -> Option<Vec<IpAddr>> {
    let (config, _) = read_system_conf().ok()?;
    Some(config.name_servers.iter().map(|server| server.ip).collect())
}

/// Builds a resolver that queries `addresses`, or the system's resolvers if the list is empty.
/// It lowers TTLs to a day, which is hickory's default.
pub(super) fn build_resolver(addresses: &[SocketAddr]) -> Result<OrderedResolver, NetError> {
    build_resolver_with_max_ttl(addresses, None)
}

pub(super) fn build_resolver_with_max_ttl(
    addresses: &[SocketAddr],
    max_ttl: Option<Duration>,
) -> Result<OrderedResolver, NetError> {
    let (config, mut options) = resolver_settings(addresses)?;
    options.positive_max_ttl = max_ttl;
    options.timeout = QUERY_TIMEOUT;
    // hickory does not count the first attempt.
    options.attempts = 0;
    build_each(config, &options).map(OrderedResolver::new)
}

/// Builds one TCP-only resolver for each of `addresses`, or for each system resolver if the list is empty, in
/// the listed order.
pub(crate) fn build_tcp_resolvers(addresses: &[SocketAddr]) -> Result<Vec<TokioResolver>, NetError> {
    let (mut config, mut options) = resolver_settings(addresses)?;
    options.timeout = TCP_QUERY_TIMEOUT;
    options.attempts = 2;
    for server in &mut config.name_servers {
        server.connections.retain(|connection| matches!(connection.protocol, ProtocolConfig::Tcp));
    }
    build_each(config, &options)
}

fn build_each(config: ResolverConfig, options: &ResolverOpts) -> Result<Vec<TokioResolver>, NetError> {
    let build = |server: NameServerConfig| {
        let config = ResolverConfig::from_parts(None, Vec::new(), vec![server]);
        Resolver::builder_with_config(config, TokioRuntimeProvider::default())
            .with_options(options.clone())
            .build()
    };
    config.name_servers.into_iter().map(build).collect()
}

/// Returns the servers and options of a resolver that queries `addresses`, or the system's resolvers if the
/// list is empty.
fn resolver_settings(addresses: &[SocketAddr]) -> Result<(ResolverConfig, ResolverOpts), NetError> {
    let (config, mut options) = match addresses.is_empty() {
        true => read_system_conf()?,
        false => {
            let server = |address: &SocketAddr| {
                let connections = [ConnectionConfig::udp(), ConnectionConfig::tcp()].map(|mut connection| {
                    connection.port = address.port();
                    connection
                });
                NameServerConfig::new(address.ip(), true, connections.into())
            };
            let config = ResolverConfig::from_parts(None, Vec::new(), addresses.iter().map(server).collect());
            (config, ResolverOpts::default())
        }
    };
    // Clients do not see this machine's /etc/hosts.
    options.use_hosts_file = ResolveHosts::Never;
    options.negative_max_ttl = Some(MAX_NEGATIVE_TTL);
    Ok((config, options))
}
