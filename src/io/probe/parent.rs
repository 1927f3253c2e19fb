//! Asks for the DS records that a parent zone has, through its nameservers or resolvers.

use std::net::SocketAddr;

use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::rr::rdata::SOA;
use hickory_resolver::proto::rr::{RData, Record, RecordType};

use super::resolve::made;
use crate::dns::dnssec::rollover::ParentDs;
use crate::dns::wire::name::Name;

/// The TTL of DS records where it is not known: a resolver says only for how long it still keeps them itself.
pub const DS_TTL_S: u32 = 86_400;

/// The DS records of a zone. All of the parent's nameservers `at` are asked, since they may differ for a while; without any, `resolvers`, or
/// those of the system.
///
/// # Errors
/// A sentence: a nameserver or the resolvers do not answer, or know nothing of the parent zone.
pub async fn ds(zone: &Name, at: &[SocketAddr], resolvers: &[SocketAddr]) -> Result<ParentDs, String> {
    let (mut parent, mut is_first) = (ParentDs::default(), true);
    let asked: Vec<&[SocketAddr]> = if at.is_empty() { vec![resolvers] } else { at.chunks(1).collect() };
    for whom in asked {
        let resolver = made(whom).map_err(|error| format!("no resolver: {error}"))?;
        let answer = resolver.lookup(zone.to_string().as_str(), RecordType::DS).await;
        let mut found = Vec::new();
        match answer {
            Ok(lookup) => {
                for record in lookup.answers() {
                    if let RData::Unknown { code: RecordType::DS, rdata } = &record.data {
                        found.push(rdata.anything.as_slice().into());
                        parent.ttl_secs = parent.ttl_secs.max(record.ttl);
                    }
                }
            }
            // Only the parent zone can tell that there are no DS records: then the SOA record is of a zone above this
            // one. Some resolvers leave the SOA record out.
            Err(NetError::Dns(DnsError::NoRecordsFound(none)))
                if is_above(none.soa.as_deref(), zone)
                    || at.is_empty() && none.soa.is_none() && none.ns.is_none() => {}
            Err(NetError::Dns(DnsError::NoRecordsFound(_))) => {
                return Err(format!("{} has nothing of the parent zone of {zone}", addresses(whom)));
            }
            Err(error) => return Err(format!("the DS records of {zone} cannot be looked up: {error}")),
        }
        match std::mem::take(&mut is_first) {
            true => parent.on_all_servers.clone_from(&found),
            false => parent.on_all_servers.retain(|ds| found.contains(ds)),
        }
        found.retain(|ds| !parent.on_any_server.contains(ds));
        parent.on_any_server.append(&mut found);
    }
    if at.is_empty() {
        parent.ttl_secs = parent.ttl_secs.max(DS_TTL_S);
    }
    Ok(parent)
}

/// Whether a SOA record is of a zone above this one.
fn is_above(soa: Option<&Record<SOA>>, zone: &Name) -> bool {
    let Ok(zone) = zone.to_string().parse::<hickory_resolver::proto::rr::Name>() else { return false };
    soa.is_some_and(|soa| soa.name.num_labels() < zone.num_labels() && soa.name.zone_of(&zone))
}

/// Whom [`ds`] asks.
fn addresses(whom: &[SocketAddr]) -> String {
    match whom {
        [] => "the system's resolver".into(),
        whom => whom.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
    }
}
