//! Lists nodes from A and AAAA records, or from SRV records.
//!
//! All queries use TCP. By default, Consul cuts a UDP response short without setting the TC flag, so the
//! missing nodes would appear to have left. Each fetch has its own resolvers, so nothing is cached. A list
//! comes from a single resolver: the first one, in the listed order, that returns no error.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use hickory_resolver::TokioResolver;
use hickory_resolver::lookup::Lookup;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::ResponseCode;
use hickory_resolver::proto::rr::{self, RData, RecordType};
use tokio::task::JoinSet;

use crate::probe::resolve::{TCP_QUERY_TIMEOUT, build_tcp_resolvers};
use steerdns_config::foreign::target_groups::TargetList;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::topology::geo::location::Prefix;
use steerdns_core::topology::node_list::InventoryEntry;

/// The maximum number of SRV targets, each of which may need two queries. A cluster has fewer addresses.
const MAX_SRV_TARGETS: usize = 512;
/// The maximum number of concurrent queries for the addresses of SRV targets.
const MAX_CONCURRENT_LOOKUPS: usize = 8;
const ADDRESS_TYPES: [RecordType; 2] = [RecordType::A, RecordType::AAAA];

/// The port and addresses of a host that an SRV record points to.
#[derive(Debug)]
struct SrvTarget {
    port: u16,
    addresses: BTreeSet<IpAddr>,
}

enum LookupOutcome {
    Found(Box<Lookup>),
    /// The name or the records do not exist.
    Empty,
    /// NXDOMAIN from the root zone. Consul and CoreDNS use their own SOA record for a service without nodes.
    UnknownDomain,
}

/// Returns the address in each A and AAAA record of `name`. Queries `resolvers`, or the system's resolvers if
/// there are none. The list is empty if the name does not exist in a domain that does.
pub(super) async fn list_addresses(name: &Name, resolvers: &[SocketAddr]) -> Result<TargetList, String> {
    try_in_order(resolvers, |resolver| fetch_addresses(resolver, name.to_string())).await
}

/// Returns each address, with its port, of each host that the SRV records of `name` point to. Skips hosts
/// without an address. Otherwise like [`list_addresses`].
pub(super) async fn list_srv_targets(
    name: &Name,
    resolvers: &[SocketAddr],
    networks: &[Prefix],
) -> Result<TargetList, String> {
    try_in_order(resolvers, |resolver| fetch_srv_targets(resolver, name.to_string(), networks)).await
}

/// Returns the first list that `fetch` gets from one of `resolvers`, or else the first resolver's error.
async fn try_in_order<F: Future<Output = Result<TargetList, String>>>(
    resolvers: &[SocketAddr],
    fetch: impl Fn(TokioResolver) -> F,
) -> Result<TargetList, String> {
    let resolvers =
        build_tcp_resolvers(resolvers).map_err(|error| format!("cannot create a DNS resolver: {error}"))?;
    let mut first_error = None;
    for resolver in resolvers {
        match fetch(resolver).await {
            Ok(list) => return Ok(list),
            Err(error) => _ = first_error.get_or_insert(error),
        }
    }
    Err(first_error.unwrap_or_else(|| "no DNS resolver is configured".into()))
}

/// Fails if either query fails, because the list would lack an address family.
async fn fetch_addresses(resolver: TokioResolver, name: String) -> Result<TargetList, String> {
    let mut addresses = BTreeSet::new();
    let mut is_domain_known = false;
    for rtype in ADDRESS_TYPES {
        let outcome = look_up(&resolver, &name, rtype).await?;
        // dnsmasq can answer for one type itself, and forward the other to the public DNS.
        is_domain_known |= !matches!(outcome, LookupOutcome::UnknownDomain);
        addresses.extend(outcome.addresses());
    }
    if !is_domain_known {
        return Err(unknown_domain_message(&name));
    }
    let entries = addresses.into_iter().map(|ip| InventoryEntry::new(ip, None)).collect();
    Ok(TargetList { entries, skipped: Vec::new() })
}

async fn fetch_srv_targets(
    resolver: TokioResolver,
    name: String,
    networks: &[Prefix],
) -> Result<TargetList, String> {
    let mut targets = match look_up(&resolver, &name, RecordType::SRV).await? {
        LookupOutcome::Found(lookup) => collect_srv_targets(&lookup),
        LookupOutcome::Empty => BTreeMap::new(),
        LookupOutcome::UnknownDomain => return Err(unknown_domain_message(&name)),
    };
    if targets.len() > MAX_SRV_TARGETS {
        return Err(format!("the SRV records have more than {MAX_SRV_TARGETS} targets"));
    }
    complete_targets(&resolver, &mut targets, networks).await?;
    let entries = targets_to_entries(&targets);
    if let Some(host) = targets.keys().next()
        && entries.is_empty()
    {
        return Err(format!("none of the SRV targets, such as `{host}`, has an A or AAAA record"));
    }
    let unresolved = targets.iter().filter(|(_, target)| target.addresses.is_empty());
    let skipped =
        unresolved.map(|(host, _)| format!("SRV target `{host}` has no A or AAAA record")).collect();
    Ok(TargetList { entries, skipped })
}

fn unknown_domain_message(name: &str) -> String {
    format!(
        "the resolver cannot resolve the top-level domain of `{name}`; check the name, or set `resolvers` to \
         a server for that domain"
    )
}

impl LookupOutcome {
    fn addresses(&self) -> Vec<IpAddr> {
        let LookupOutcome::Found(lookup) = self else { return Vec::new() };
        lookup.answers().iter().filter_map(|record| record.data.ip_addr()).collect()
    }
}

/// Looks up the records of one type at the fully qualified `name`. SERVFAIL and a referral are errors.
async fn look_up(resolver: &TokioResolver, name: &str, rtype: RecordType) -> Result<LookupOutcome, String> {
    // Passing the text would apply the rules for internationalized names, which reject some underscores.
    let query_name = rr::Name::from_ascii(name).map_err(|error| format!("invalid name `{name}`: {error}"))?;
    // The limit includes hickory's retries, which would leave no time for the next resolver.
    let result = tokio::time::timeout(TCP_QUERY_TIMEOUT, resolver.lookup(query_name, rtype)).await;
    let reason = match result.unwrap_or(Err(NetError::Timeout)) {
        Ok(lookup) => return Ok(LookupOutcome::Found(Box::new(lookup))),
        Err(NetError::Dns(DnsError::NoRecordsFound(negative))) => match negative.response_code {
            // RFC 2308 §2.2.1: without an SOA record, NS records indicate a referral.
            ResponseCode::NoError if negative.soa.is_none() && negative.ns.is_some() => {
                "the resolver returned a referral".to_owned()
            }
            ResponseCode::NXDomain if negative.soa.as_ref().is_some_and(|soa| soa.name.is_root()) => {
                return Ok(LookupOutcome::UnknownDomain);
            }
            ResponseCode::NoError | ResponseCode::NXDomain => return Ok(LookupOutcome::Empty),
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

/// Looks up each address family of `networks` that a target lacks, because the additional section may be
/// incomplete (RFC 2181 §9). Fails if any lookup fails, so that a resolver's fault does not drain a node.
async fn complete_targets(
    resolver: &TokioResolver,
    targets: &mut BTreeMap<String, SrvTarget>,
    networks: &[Prefix],
) -> Result<(), String> {
    let mut queries = Vec::new();
    for (host, target) in targets.iter() {
        for rtype in ADDRESS_TYPES {
            let is_in_family = |ip: IpAddr| ip.is_ipv4() == (rtype == RecordType::A);
            let is_missing = networks.iter().any(|network| is_in_family(network.address()))
                && !target.addresses.iter().any(|ip| is_in_family(*ip));
            if is_missing || target.addresses.is_empty() {
                queries.push((host.clone(), rtype));
            }
        }
    }

    for batch in queries.chunks(MAX_CONCURRENT_LOOKUPS) {
        let mut lookups = JoinSet::new();
        for (host, rtype) in batch {
            let resolver = resolver.clone();
            let host = host.clone();
            let rtype = *rtype;
            lookups.spawn(async move {
                let outcome = look_up(&resolver, &host, rtype).await;
                (host, outcome)
            });
        }
        while let Some(joined) = lookups.join_next().await {
            let (host, outcome) = joined.map_err(|error| format!("cannot resolve an SRV target: {error}"))?;
            if let Some(target) = targets.get_mut(&host) {
                target.addresses.extend(outcome?.addresses());
            }
        }
    }
    Ok(())
}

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
