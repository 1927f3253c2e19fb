//! Looks up a zone's DS records in its parent zone, through the parent's nameservers or through resolvers.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::rr::{self, RData, Record, RecordType};
use tokio::time::timeout_at;

use super::delegation::{find_parent_addresses, query_each, send_query};
use super::resolve::{build_resolver, build_resolver_with_max_ttl};
use steerdns_core::dns::dnssec::rollover::{DEFAULT_DS_TTL_SECS, ParentDs};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::health::check::DnsCheckTransport;

/// Leaves time for the resolver within the 5 seconds that a start or reload waits.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(3);
/// The limit of RFC 2181 §8. A rollover must wait for the TTL that the parent serves, however long.
const MAX_DS_TTL: Duration = Duration::from_secs(i32::MAX as u64);

/// How to query the parent's nameservers if they are not configured.
#[derive(Clone, Copy, Debug)]
pub struct ParentDiscovery {
    /// After this time, only the resolver's response counts.
    pub deadline: Instant,
    pub port: u16,
}

impl ParentDiscovery {
    pub fn start() -> ParentDiscovery {
        ParentDiscovery { deadline: Instant::now() + DISCOVERY_TIMEOUT, port: 53 }
    }
}

/// Queries each of the parent's `nameservers`, since they may disagree for a while, and fails unless all respond.
///
/// If the list is empty, finds them through `resolvers`, or else the system's, and uses those that respond. If none does,
/// returns the resolver's own response, which may be cached.
pub async fn lookup_parent_ds(
    zone: &Name,
    nameservers: &[SocketAddr],
    resolvers: &[SocketAddr],
    discovery: ParentDiscovery,
) -> Result<ParentDs, String> {
    let mut responses = Vec::new();
    for nameserver in nameservers.chunks(1) {
        responses.push(resolve_ds(zone, nameserver, ServerKind::Nameserver).await?);
    }
    if let Some(parent) = responses.into_iter().reduce(merge_responses) {
        return Ok(parent);
    }

    let (direct, cached) = tokio::join!(
        query_discovered_nameservers(zone, resolvers, discovery),
        resolve_ds(zone, resolvers, ServerKind::Resolver)
    );
    match direct {
        Some(parent) => Ok(parent),
        None => {
            // A resolver reports only the time remaining in its cache.
            cached.map(|parent| ParentDs { ttl_secs: parent.ttl_secs.max(DEFAULT_DS_TTL_SECS), ..parent })
        }
    }
}

async fn query_discovered_nameservers(
    zone: &Name,
    resolvers: &[SocketAddr],
    discovery: ParentDiscovery,
) -> Option<ParentDs> {
    let resolver = build_resolver(resolvers).ok()?;
    let deadline = discovery.deadline.into();
    let addresses = timeout_at(deadline, find_parent_addresses(&resolver, zone)).await.ok()?.ok()?;

    let responses = query_each(addresses, |ip| {
        timeout_at(deadline, query_nameserver(SocketAddr::new(ip, discovery.port), zone.clone()))
    });
    responses.await.into_values().filter_map(|response| response.ok()?).reduce(merge_responses)
}

/// Returns `None` unless the response comes from the parent zone.
async fn query_nameserver(server: SocketAddr, zone: Name) -> Option<ParentDs> {
    let response = send_query(server, &zone, RecordType::DS, DnsCheckTransport::Udp).await.ok()?;
    let parent = read_ds_records(&response.answers);

    let mut soas = response.authorities.iter().filter(|record| matches!(record.data, RData::SOA(_)));
    let is_from_parent = !parent.on_any_server.is_empty() || soas.any(|soa| is_ancestor(&soa.name, &zone));
    (response.metadata.authoritative && is_from_parent).then_some(parent)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ServerKind {
    Nameserver,
    Resolver,
}

/// Returns the first response of `servers`. An empty list selects the system's resolvers.
async fn resolve_ds(zone: &Name, servers: &[SocketAddr], kind: ServerKind) -> Result<ParentDs, String> {
    let resolver = build_resolver_with_max_ttl(servers, Some(MAX_DS_TTL))
        .map_err(|error| format!("cannot create a DNS resolver: {error}"))?;
    let negative = match resolver.lookup(zone.to_string().as_str(), RecordType::DS).await {
        Ok(lookup) => return Ok(read_ds_records(lookup.answers())),
        Err(NetError::Dns(DnsError::NoRecordsFound(negative))) => negative,
        Err(error) => return Err(format!("cannot look up the DS records of {zone}: {error}")),
    };

    // Only the parent zone can deny that DS records exist. Some resolvers omit its SOA record.
    match &negative.soa {
        Some(soa) if is_ancestor(&soa.name, zone) => Ok(ParentDs::default()),
        None if kind == ServerKind::Resolver && negative.ns.is_none() => Ok(ParentDs::default()),
        _ => Err(format!(
            "cannot look up the DS records of {zone}: the response from {} did not come from the parent zone",
            describe_servers(servers)
        )),
    }
}

fn read_ds_records(answers: &[Record]) -> ParentDs {
    let mut parent = ParentDs::default();
    for record in answers {
        if let RData::Unknown { code: RecordType::DS, rdata } = &record.data {
            parent.on_any_server.push(rdata.anything.as_slice().into());
            parent.ttl_secs = parent.ttl_secs.max(record.ttl);
        }
    }
    parent.on_all_servers.clone_from(&parent.on_any_server);
    parent
}

fn merge_responses(mut merged: ParentDs, mut other: ParentDs) -> ParentDs {
    merged.on_all_servers.retain(|ds| other.on_all_servers.contains(ds));
    other.on_any_server.retain(|ds| !merged.on_any_server.contains(ds));
    merged.on_any_server.append(&mut other.on_any_server);
    merged.ttl_secs = merged.ttl_secs.max(other.ttl_secs);
    merged
}

/// `zone` is not its own ancestor.
fn is_ancestor(name: &rr::Name, zone: &Name) -> bool {
    let Ok(zone) = zone.to_string().parse::<rr::Name>() else { return false };
    name.num_labels() < zone.num_labels() && name.zone_of(&zone)
}

fn describe_servers(servers: &[SocketAddr]) -> String {
    match servers {
        [] => "the system resolver".into(),
        servers => servers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
    }
}
