//! Lists nodes from A and AAAA records, or from SRV records.
//!
//! All queries use TCP. By default, Consul cuts a UDP response short without setting the TC flag, so the
//! missing nodes would appear to have left. Each fetch has its own resolver, so nothing is cached.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use hickory_resolver::TokioResolver;
use hickory_resolver::lookup::Lookup;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::ResponseCode;
use hickory_resolver::proto::rr::{self, RData, RecordType};
use tokio::task::JoinSet;

use crate::probe::resolve::build_tcp_resolver;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::topology::node_list::InventoryEntry;

/// The maximum number of SRV targets, each of which may need two queries. A cluster has fewer addresses.
const MAX_SRV_TARGETS: usize = 512;
/// The maximum number of SRV targets that are resolved concurrently.
const MAX_CONCURRENT_LOOKUPS: usize = 8;

/// The port and addresses of a host that an SRV record points to.
#[derive(Debug)]
struct SrvTarget {
    port: u16,
    addresses: BTreeSet<IpAddr>,
}

/// Discovers a cluster's nodes through DNS: returns the address in each A and AAAA record of `name`. Queries
/// `resolvers`, or the system's resolvers if there are none. The list is empty if the name does not exist.
pub(super) async fn list_addresses(
    name: &Name,
    resolvers: &[SocketAddr],
) -> Result<Vec<InventoryEntry>, String> {
    let addresses = look_up_addresses(&create_resolver(resolvers)?, &name.to_string()).await?;
    Ok(addresses.into_iter().map(|ip| InventoryEntry::new(ip, None)).collect())
}

/// Discovers a cluster's nodes through DNS: returns each address, with its port, of each host that the SRV
/// records of `name` point to. Queries `resolvers`, or the system's resolvers if there are none. The list is
/// empty if the name does not exist.
pub(super) async fn list_srv_targets(
    name: &Name,
    resolvers: &[SocketAddr],
) -> Result<Vec<InventoryEntry>, String> {
    let resolver = create_resolver(resolvers)?;
    let lookup = look_up(&resolver, &name.to_string(), RecordType::SRV).await?;
    let mut targets = lookup.as_ref().map(collect_srv_targets).unwrap_or_default();
    if targets.len() > MAX_SRV_TARGETS {
        return Err(format!("the SRV records have more than {MAX_SRV_TARGETS} targets"));
    }
    resolve_remaining_targets(&resolver, &mut targets).await?;
    let entries = targets_to_entries(&targets);
    match targets.keys().next() {
        Some(host) if entries.is_empty() => {
            Err(format!("none of the SRV targets, such as `{host}`, has an A or AAAA record"))
        }
        _ => Ok(entries),
    }
}

/// Creates a resolver that queries `resolvers` over TCP, or the system's resolvers if there are none.
fn create_resolver(resolvers: &[SocketAddr]) -> Result<TokioResolver, String> {
    build_tcp_resolver(resolvers).map_err(|error| format!("cannot create a DNS resolver: {error}"))
}

/// Looks up the records of one type at the fully qualified `name`. Returns `None` if the name or the records
/// do not exist. Any other outcome, such as SERVFAIL or a referral, is an error.
async fn look_up(resolver: &TokioResolver, name: &str, rtype: RecordType) -> Result<Option<Lookup>, String> {
    // Passing the text would apply the rules for internationalized names, which reject some underscores.
    let query_name = rr::Name::from_ascii(name).map_err(|error| format!("invalid name `{name}`: {error}"))?;
    let reason = match resolver.lookup(query_name, rtype).await {
        Ok(lookup) => return Ok(Some(lookup)),
        Err(NetError::Dns(DnsError::NoRecordsFound(negative))) => match negative.response_code {
            // RFC 2308 §2.2.1: without an SOA record, NS records indicate a referral.
            ResponseCode::NoError if negative.soa.is_none() && negative.ns.is_some() => {
                "the resolver returned a referral".to_owned()
            }
            ResponseCode::NoError | ResponseCode::NXDomain => return Ok(None),
            code => describe_rcode(code),
        },
        Err(NetError::Dns(DnsError::ResponseCode(code))) => describe_rcode(code),
        Err(error) => error.to_string(),
    };
    Err(format!("cannot look up the {rtype} records of `{name}` over TCP: {reason}"))
}

/// Describes a DNS error response, such as `the resolver returned SERVFAIL`.
fn describe_rcode(code: ResponseCode) -> String {
    format!("the resolver returned {}", format!("{code:?}").to_ascii_uppercase())
}

/// Returns the addresses in the A and AAAA records of the fully qualified `name`. Fails if either query
/// fails, because the result would lack an address family.
async fn look_up_addresses(resolver: &TokioResolver, name: &str) -> Result<BTreeSet<IpAddr>, String> {
    let mut addresses = BTreeSet::new();
    for rtype in [RecordType::A, RecordType::AAAA] {
        if let Some(lookup) = look_up(resolver, name, rtype).await? {
            addresses.extend(lookup.answers().iter().filter_map(|record| record.data.ip_addr()));
        }
    }
    Ok(addresses)
}

/// Returns the hosts that an SRV response points to, by lowercase name, each with its lowest port and with
/// its addresses from the additional section. Skips the target `.`, which means "no service" (RFC 2782).
fn collect_srv_targets(lookup: &Lookup) -> BTreeMap<String, SrvTarget> {
    let mut targets: BTreeMap<String, SrvTarget> = BTreeMap::new();
    for record in lookup.answers() {
        if let RData::SRV(srv) = &record.data
            && !srv.target.is_root()
        {
            let unresolved = SrvTarget { port: srv.port, addresses: BTreeSet::new() };
            let target = targets.entry(srv.target.to_lowercase().to_ascii()).or_insert(unresolved);
            target.port = target.port.min(srv.port);
        }
    }
    for record in lookup.additionals() {
        if let Some(target) = targets.get_mut(&record.name.to_lowercase().to_ascii()) {
            target.addresses.extend(record.data.ip_addr());
        }
    }
    targets
}

/// Looks up the addresses of the SRV `targets` that have none yet. Fails if any lookup fails.
async fn resolve_remaining_targets(
    resolver: &TokioResolver,
    targets: &mut BTreeMap<String, SrvTarget>,
) -> Result<(), String> {
    let unresolved = targets.iter().filter(|(_, target)| target.addresses.is_empty());
    let hosts: Vec<String> = unresolved.map(|(host, _)| host.clone()).collect();
    for batch in hosts.chunks(MAX_CONCURRENT_LOOKUPS) {
        let mut lookups = JoinSet::new();
        for host in batch {
            let (resolver, host) = (resolver.clone(), host.clone());
            lookups.spawn(async move {
                let addresses = look_up_addresses(&resolver, &host).await;
                (host, addresses)
            });
        }
        while let Some(joined) = lookups.join_next().await {
            let (host, addresses) =
                joined.map_err(|error| format!("cannot resolve an SRV target: {error}"))?;
            if let Some(target) = targets.get_mut(&host) {
                target.addresses = addresses?;
            }
        }
    }
    Ok(())
}

/// Converts the SRV `targets`, keyed by hostname, to a list of discovered node addresses, each with its port.
/// The first label of a target's hostname becomes its node's name, unless it is not a valid name or another
/// target has the same label or address.
fn targets_to_entries(targets: &BTreeMap<String, SrvTarget>) -> Vec<InventoryEntry> {
    let mut entries = Vec::new();
    for (host, target) in targets {
        let label = first_label(host);
        let is_valid = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && label.trim_matches('-') == label;
        let is_ambiguous =
            targets.iter().filter(|(other_host, _)| *other_host != host).any(|(other_host, other)| {
                first_label(other_host) == label || !other.addresses.is_disjoint(&target.addresses)
            });
        let name = (is_valid && !is_ambiguous).then(|| label.to_owned());
        entries.extend(
            target.addresses.iter().map(|ip| InventoryEntry {
                name: name.clone(),
                ..InventoryEntry::new(*ip, Some(target.port))
            }),
        );
    }
    entries
}

/// Returns the part of a hostname before its first dot.
fn first_label(host: &str) -> &str {
    host.split('.').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn srv_target_names_its_node_only_if_the_name_is_valid_and_unambiguous() {
        let cases = [
            ("a.example.", "192.0.2.1", Some("a")),
            ("b.one.example.", "192.0.2.2", None),
            ("b.two.example.", "192.0.2.3", None),
            ("c.example.", "192.0.2.4", None),
            ("d.example.", "192.0.2.4", None),
            ("e_f.example.", "192.0.2.5", None),
        ];
        let targets = BTreeMap::from(cases.map(|(host, ip, _)| {
            (host.to_owned(), SrvTarget { port: 80, addresses: BTreeSet::from([ip.parse().unwrap()]) })
        }));
        let entries = targets_to_entries(&targets);
        let names: Vec<Option<&str>> = entries.iter().map(|entry| entry.name.as_deref()).collect();
        assert_eq!(names, cases.map(|(_, _, name)| name));
    }
}
