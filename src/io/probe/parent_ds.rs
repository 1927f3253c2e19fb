//! Looks up a zone's DS records in its parent zone, through the parent's nameservers or through resolvers.

use std::net::SocketAddr;

use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::rr::rdata::SOA;
use hickory_resolver::proto::rr::{RData, Record, RecordType};

use super::resolve::build_resolver;
use steerdns_core::dns::dnssec::rollover::ParentDs;
use steerdns_core::dns::wire::name::Name;

/// The assumed TTL of DS records when the real one is unknown: a resolver only reports the time remaining in
/// its cache.
pub const DEFAULT_DS_TTL_SECS: u32 = 86_400;

/// Queries each of the parent's `nameservers`, since they may disagree for a while. If there are none,
/// queries `resolvers`, or else the system's. Fails if a nameserver or the resolvers do not respond, or have
/// no data for the parent zone.
pub async fn lookup_parent_ds(
    zone: &Name,
    nameservers: &[SocketAddr],
    resolvers: &[SocketAddr],
) -> Result<ParentDs, String> {
    let mut parent = ParentDs::default();
    let mut is_first = true;
    let server_groups: Vec<&[SocketAddr]> =
        if nameservers.is_empty() { vec![resolvers] } else { nameservers.chunks(1).collect() };

    for servers in server_groups {
        let resolver =
            build_resolver(servers).map_err(|error| format!("cannot create a DNS resolver: {error}"))?;
        let answer = resolver.lookup(zone.to_string().as_str(), RecordType::DS).await;
        let mut ds_records = Vec::new();
        match answer {
            Ok(lookup) => {
                for record in lookup.answers() {
                    if let RData::Unknown { code: RecordType::DS, rdata } = &record.data {
                        ds_records.push(rdata.anything.as_slice().into());
                        parent.ttl_secs = parent.ttl_secs.max(record.ttl);
                    }
                }
            }
            // Only the parent zone can deny that DS records exist, in which case the SOA record belongs to an
            // ancestor zone. Some resolvers omit the SOA record.
            Err(NetError::Dns(DnsError::NoRecordsFound(negative)))
                if is_ancestor_soa(negative.soa.as_deref(), zone)
                    || nameservers.is_empty() && negative.soa.is_none() && negative.ns.is_none() => {}
            Err(NetError::Dns(DnsError::NoRecordsFound(_))) => {
                return Err(format!(
                    "cannot look up the DS records of {zone}: the response from {} did not come from the \
                 parent zone",
                    describe_servers(servers)
                ));
            }
            Err(error) => return Err(format!("cannot look up the DS records of {zone}: {error}")),
        }

        match std::mem::take(&mut is_first) {
            true => parent.on_all_servers.clone_from(&ds_records),
            false => parent.on_all_servers.retain(|ds| ds_records.contains(ds)),
        }
        ds_records.retain(|ds| !parent.on_any_server.contains(ds));
        parent.on_any_server.append(&mut ds_records);
    }

    if nameservers.is_empty() {
        parent.ttl_secs = parent.ttl_secs.max(DEFAULT_DS_TTL_SECS);
    }
    Ok(parent)
}

/// Returns whether the SOA record belongs to a proper ancestor of `zone`.
fn is_ancestor_soa(soa: Option<&Record<SOA>>, zone: &Name) -> bool {
    let Ok(zone) = zone.to_string().parse::<hickory_resolver::proto::rr::Name>() else { return false };
    soa.is_some_and(|soa| soa.name.num_labels() < zone.num_labels() && soa.name.zone_of(&zone))
}

fn describe_servers(servers: &[SocketAddr]) -> String {
    match servers {
        [] => "the system resolver".into(),
        servers => servers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
    }
}
