//! Resolves the hostname of a target that clients reach by name, the way their resolvers would.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, LazyLock, Mutex};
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
use super::error::{ProbeError, sanitize_line};
use super::ordered_resolver::{OrderedResolver, answer_rcode};
use super::target_state::TargetProbeState;
use super::tcp;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::health::lookup_failure::{LookupError, LookupFailure, LookupFault};
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::target::NamedHost;
use steerdns_core::health::verdict::RESOLVE_LAYER;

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
/// How long the last known addresses are probed while our own resolvers are at fault. Many client resolvers serve stale addresses for longer (RFC 8767).
const MAX_STALE_AGE: Duration = Duration::from_hours(1);
/// When a failed lookup is reported although it is not clear whose fault it is.
const ATTRIBUTION_TIMEOUT: Duration = Duration::from_secs(16);

/// The caching resolver that a check's probes use.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("TargetResolver")]
pub(super) struct TargetResolver(Arc<Mutex<Option<CachedResolver>>>);

struct CachedResolver {
    resolver: OrderedResolver,
    configured_servers: Arc<[SocketAddr]>,
    /// The servers in resolv.conf when `resolver` was built. `None` if it does not use them.
    system_servers: Option<Vec<IpAddr>>,
}

/// What the lookups of a target's name have shown.
#[derive(Clone, Debug, Default)]
pub(super) struct LookupState {
    last: Option<CachedLookup>,
    failure: Option<LookupFailure>,
}

#[derive(Clone, Debug)]
struct CachedLookup {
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

    /// Returns at least one address of `hostname`. Answers are cached for their TTL. Adds to `details` whether the
    /// addresses are outdated.
    pub(super) async fn resolve(
        &self,
        hostname: &NamedHost,
        target_state: &TargetProbeState,
        deadline: &ProbeDeadline,
        details: &mut Vec<ProbeDetail>,
    ) -> Result<Vec<IpAddr>, ProbeError> {
        let resolver = self.get_or_build(&hostname.resolvers)?;
        let state = &target_state.lookup;
        let is_decided = lock_ignore_poison(state).is_decided();

        // The lookup continues even if this probe stops waiting, so the next probe can use its result.
        let lookup = tokio::spawn(self.clone().look_up(resolver, hostname.clone(), Arc::clone(state)));
        let lookup_result = match is_decided {
            true => tokio::time::timeout(REFRESH_TIMEOUT.min(deadline.remaining() / 2), lookup).await.ok(),
            false => deadline.wait(lookup).await,
        };

        let state = lock_ignore_poison(state).clone();
        details.push(ProbeDetail::StaleLookup(state.stale_lookup_error()));
        if let Some(error) = state.unconfirmed_error() {
            return Err(ProbeError::Local(Arc::clone(&error.message)));
        }
        if let Some(error) = state.target_error() {
            return Err(ProbeError::at_layer(RESOLVE_LAYER, &error.message));
        }

        let Some(cached) = state.recent_lookup() else {
            let reason = match lookup_result {
                Some(Ok(Err(error))) => error.to_string(),
                _ => format!("no response {deadline}"),
            };
            return Err(ProbeError::Local(format!("cannot resolve `{}`: {reason}", hostname.name).into()));
        };
        cached.answer.clone().map_err(|reason| ProbeError::at_layer(RESOLVE_LAYER, reason))
    }

    async fn look_up(
        self,
        resolver: OrderedResolver,
        hostname: NamedHost,
        state: Arc<Mutex<LookupState>>,
    ) -> Result<(), NetError> {
        let started = Instant::now();
        let result = refresh_lookup(&resolver, &hostname, &state).await;

        let is_negative = lock_ignore_poison(&state).has_negative_answer();
        if hostname.resolvers.is_empty() && (result.is_err() || is_negative) {
            self.discard_if_system_servers_changed();
        }

        if let Err(error) = &result
            && lock_ignore_poison(&state)
                .failure
                .as_mut()
                .is_none_or(|failure| failure.start_test(is_negative, Instant::now()))
        {
            let message = sanitize_line(&format!("cannot resolve `{}`: {error}", hostname.name));
            tokio::spawn(async move {
                let evidence = test_resolver(&resolver, &hostname).await;
                lock_ignore_poison(&state).record_failure(LookupError { since: started, message }, evidence);
            });
        }
        result
    }
}

impl LookupState {
    fn recent_lookup(&self) -> Option<&CachedLookup> {
        self.last.as_ref().filter(|cached| cached.resolved_at.elapsed() < MAX_STALE_AGE)
    }

    fn has_negative_answer(&self) -> bool {
        self.recent_lookup().is_some_and(|cached| cached.answer.is_err())
    }

    /// Returns whether a probe can do without the next lookup.
    fn is_decided(&self) -> bool {
        self.target_error().is_some() || self.recent_lookup().is_some_and(|cached| cached.answer.is_ok())
    }

    /// Returns the error if the target's nameservers cause it.
    fn target_error(&self) -> Option<&LookupError> {
        let failure = self.failure.as_ref()?;
        (failure.fault() == Some(LookupFault::Target)).then_some(&failure.error)
    }

    /// Returns the error if the name was found to be unusable, and this server's resolver has failed since.
    fn unconfirmed_error(&self) -> Option<&LookupError> {
        let failure = self.failure.as_ref()?;
        let was_unusable = self.has_negative_answer() || self.target_error().is_some();
        (was_unusable && failure.is_resolver_failing()).then_some(&failure.error)
    }

    /// Returns the error if this server's resolver causes it, or may do so.
    fn stale_lookup_error(&self) -> Option<LookupError> {
        let failure = self.failure.as_ref()?;
        let is_reported = match failure.fault() {
            Some(LookupFault::Target) => false,
            Some(LookupFault::Resolver) => true,
            None => failure.error.since.elapsed() >= ATTRIBUTION_TIMEOUT,
        };
        is_reported.then(|| failure.error.clone())
    }

    /// Ignores a lookup that a newer one has overtaken.
    fn record_failure(&mut self, error: LookupError, evidence: LookupFault) {
        if self.last.as_ref().is_some_and(|cached| cached.resolved_at > error.since) {
            return;
        }

        let now = Instant::now();
        self.failure
            .get_or_insert_with(|| LookupFailure::new(error, evidence, now))
            .record_test(evidence, now);
    }
}

/// Queries a name that only the nameservers of the top-level domain of `hostname` can answer. Does the same in `com`,
/// because a resolver may serve a private top-level domain itself.
async fn test_resolver(resolver: &OrderedResolver, hostname: &NamedHost) -> LookupFault {
    static ORIGIN: LazyLock<(RandomState, Instant)> = LazyLock::new(|| (RandomState::new(), Instant::now()));

    // All probes share one name for a few seconds. Its random start keeps it out of cached NSEC ranges (RFC 8198).
    let (hasher, start) = &*ORIGIN;
    let nonce = hasher.hash_one(start.elapsed().as_secs() / MAX_NEGATIVE_TTL.as_secs());
    let name = hostname.name.to_string();
    let top_level_domain = name.trim_end_matches('.').rsplit('.').next().unwrap_or_default();

    for domain in BTreeSet::from([top_level_domain, "com"]) {
        let result = resolver.lookup(&format!("{nonce:x}-steerdns.{domain}."), RecordType::A).await;
        if answer_rcode(&result).is_none() {
            return LookupFault::Resolver;
        }
    }
    LookupFault::Target
}

/// Resolves a probed node's `hostname` and stores its addresses, or the reason why it has no usable one, in
/// `state`. Lookup errors are returned instead of stored, because a resolver also returns SERVFAIL when it
/// gets no response itself.
async fn refresh_lookup(
    resolver: &OrderedResolver,
    hostname: &NamedHost,
    state: &Mutex<LookupState>,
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
    // IPv6 addresses are no substitute for the IPv4 addresses that were probed so far.
    let last_answer = lock_ignore_poison(state).recent_lookup().and_then(|cached| cached.answer.clone().ok());
    let needs_ipv4 = last_answer.is_some_and(|addresses| addresses.iter().any(IpAddr::is_ipv4));
    if let Some(error) = failure
        && !allowed.iter().any(|ip| tcp::has_route(*ip) && (ip.is_ipv4() || !needs_ipv4))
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
        _ => Ok(select_probed_addresses(allowed, tcp::has_route)),
    };
    let last = Some(CachedLookup { answer, resolved_at: Instant::now() });
    *lock_ignore_poison(state) = LookupState { last, failure: None };
    Ok(())
}

/// Returns the routable IPv4 addresses, or else the routable IPv6 ones, or else all. The addresses share one status,
/// so either family would hide or imitate a failure of the other. They are sorted, because resolvers rotate them.
fn select_probed_addresses(mut ips: Vec<IpAddr>, has_route: impl Fn(IpAddr) -> bool) -> Vec<IpAddr> {
    ips.sort_unstable();
    let (ipv4, ipv6): (Vec<IpAddr>, Vec<IpAddr>) =
        ips.iter().filter(|ip| has_route(**ip)).partition(|ip| ip.is_ipv4());
    [ipv4, ipv6].into_iter().find(|routable| !routable.is_empty()).unwrap_or(ips)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dual_stack_name_is_probed_over_one_family() {
        let addresses = ["2001:db8::1", "192.0.2.2", "192.0.2.1"].map(|ip| ip.parse::<IpAddr>().unwrap());
        let [ipv6, second, first] = addresses;
        let select = |has_route: fn(IpAddr) -> bool| select_probed_addresses(addresses.to_vec(), has_route);

        assert_eq!(select(|_| true), [first, second]);
        assert_eq!(select(|ip| ip.is_ipv6()), [ipv6]);
        assert_eq!(select(|_| false), [first, second, ipv6]);
    }
}
