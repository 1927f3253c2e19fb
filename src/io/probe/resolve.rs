//! Resolves the name of a target that clients reach by name, as their resolvers do.
#![allow(clippy::disallowed_methods, reason = "a shell knows the time")]

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hickory_resolver::config::{
    ConnectionConfig, NameServerConfig, ResolveHosts, ResolverConfig, ResolverOpts,
};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::{Resolver, TokioResolver};

use super::deadline::Deadline;
use super::fault::Fault;
use super::memory::Memory;
use super::tcp;
use crate::base::lock::lock_ignore_poison;
use crate::health::target::NamedHost;

const LAYER: &str = "resolve";
/// How long a resolver may take for one query, so that a second one fits into a probe.
const PATIENCE: Duration = Duration::from_millis(800);
/// How long a name counts as missing, whatever its zone says: a CDN that comes back must be found soon.
const MISSING_MAX: Duration = Duration::from_secs(5);
/// How long a probe waits for a new answer while it has an old one: so little that the wait makes no probe
/// late (`adaptive_timeout::MIN_LATE_THRESHOLD`).
const RENEWED_WITHIN: Duration = Duration::from_millis(100);
/// How long the last addresses are probed while no resolver answers. The fault may be that of our resolvers, and many resolvers of clients
/// keep old addresses for longer (RFC 8767).
const STALE_MAX: Duration = Duration::from_secs(3600);

/// The resolvers that a check's probes ask, and their cache.
#[derive(Default)]
pub(super) struct Resolving(Mutex<Option<(Arc<[SocketAddr]>, TokioResolver)>>);

impl std::fmt::Debug for Resolving {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Resolving")
    }
}

/// The last answer for a target's name.
#[derive(Clone, Debug)]
pub(super) struct Found {
    /// The addresses, at least one; or why there is none.
    answer: Result<Vec<IpAddr>, Arc<str>>,
    at: Instant,
}

impl Resolving {
    /// The resolver for these addresses; without any, the system's.
    fn resolver(&self, of: &Arc<[SocketAddr]>) -> Result<TokioResolver, Fault> {
        let mut known = lock_ignore_poison(&self.0);
        if let Some((_, resolver)) = known.as_ref().filter(|(addresses, _)| addresses == of) {
            return Ok(resolver.clone());
        }
        let resolver = made(of).map_err(|error| Fault::Local(format!("no resolver: {error}").into()))?;
        *known = Some((Arc::clone(of), resolver.clone()));
        Ok(resolver)
    }

    /// An address of the target, each time the next one: clients get all of them. Answers are kept for their TTL.
    pub(super) async fn address(
        &self,
        by: &NamedHost,
        memory: &Memory,
        deadline: &Deadline,
    ) -> Result<IpAddr, Fault> {
        let resolver = self.resolver(&by.resolvers)?;
        let last =
            || lock_ignore_poison(&memory.found).clone().filter(|found| found.at.elapsed() < STALE_MAX);
        // The lookup outlives a probe that does not wait for it: the next one has its answer.
        let lookup = tokio::spawn(look_up(resolver, by.clone(), Arc::clone(&memory.found)));
        let ended = match last() {
            Some(Found { answer: Ok(_), .. }) => {
                tokio::time::timeout(RENEWED_WITHIN.min(deadline.left() / 2), lookup).await.ok()
            }
            _ => deadline.wait(lookup).await,
        };
        let Some(found) = last() else {
            let why = match ended {
                Some(Ok(Err(error))) => error.to_string(),
                _ => format!("no answer {deadline}"),
            };
            return Err(Fault::Local(format!("`{}` cannot be resolved: {why}", by.name).into()));
        };
        let addresses = found.answer.map_err(|why| Fault::at(LAYER, why))?;
        let turn = memory.turn.fetch_add(1, Relaxed) as usize;
        Ok(addresses[turn % addresses.len()])
    }
}

/// Stores a resolver's answer for a name. An error is no answer: a resolver also reports SERVFAIL where it gets no
/// answer itself.
async fn look_up(
    resolver: TokioResolver,
    by: NamedHost,
    found: Arc<Mutex<Option<Found>>>,
) -> Result<(), NetError> {
    let name = by.name.to_string();
    let no_address = || Arc::from(format!("`{name}` has no address"));
    let answer = match resolver.lookup_ip(&*name).await {
        Ok(all) => {
            let (allowed, denied): (Vec<IpAddr>, Vec<IpAddr>) = all.iter().partition(|ip| by.may_probe(*ip));
            match (&allowed[..], denied.first()) {
                ([], None) => Err(no_address()),
                ([], Some(ip)) => Err(format!(
                    "`{name}` resolves to {ip}, which is not public; add it to `networks` of `[dynamic]` to allow probes"
                )
                .into()),
                _ => Ok(usable(allowed)),
            }
        }
        Err(NetError::Dns(DnsError::NoRecordsFound(none))) => Err(match u16::from(none.response_code) {
            0 => no_address(),
            _ => format!("`{name}`: {}", none.response_code).into(),
        }),
        Err(error) => return Err(error),
    };
    *lock_ignore_poison(&found) = Some(Found { answer, at: Instant::now() });
    Ok(())
}

/// The addresses that this machine has a route to; all, if it has none to any. Without IPv6 here, probes of a CDN's IPv6 addresses tell
/// nothing, and would delay the verdict on its death.
fn usable(all: Vec<IpAddr>) -> Vec<IpAddr> {
    let routed: Vec<IpAddr> = all.iter().copied().filter(|ip| tcp::routed(*ip)).collect();
    if routed.is_empty() { all } else { routed }
}

/// A resolver that asks these addresses; without any, those of the system.
pub(super) fn made(addresses: &[SocketAddr]) -> Result<TokioResolver, NetError> {
    let mut builder = match addresses.is_empty() {
        true => Resolver::builder_tokio()?,
        false => {
            let server = |to: &SocketAddr| {
                let connections = [ConnectionConfig::udp(), ConnectionConfig::tcp()].map(|mut connection| {
                    connection.port = to.port();
                    connection
                });
                NameServerConfig::new(to.ip(), true, connections.into())
            };
            let config = ResolverConfig::from_parts(None, Vec::new(), addresses.iter().map(server).collect());
            Resolver::builder_with_config(config, TokioRuntimeProvider::default())
        }
    };
    // Clients do not have this machine's /etc/hosts.
    let options: &mut ResolverOpts = builder.options_mut();
    options.use_hosts_file = ResolveHosts::Never;
    (options.timeout, options.attempts) = (PATIENCE, 2);
    options.negative_max_ttl = Some(MISSING_MAX);
    builder.build()
}
