//! Reports nameservers that still have a placeholder address, such as those that `steerdns init` writes.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};

use super::parsed_config::ParsedConfig;
use crate::diagnostic::Diagnostic;
use steerdns_core::dns::dynamic::rrset_write::parse_address;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::rtype;

/// The code of the warning that a nameserver has a documentation address.
pub const PLACEHOLDER_ADDRESS_CODE: &str = "placeholder_address";

/// Adds a warning for each documentation address of a zone's nameserver, if resolvers may query this server. They
/// prefer the zone's address to the parent's glue, so the zone would work only until they look it up.
pub(super) fn check_nameserver_addresses(config: &ParsedConfig, diagnostics: &mut Vec<Diagnostic>) {
    if !config.server.listen.iter().any(is_production_listener) {
        return;
    }
    let mut nameservers: HashSet<Name> = HashSet::new();
    for zone in &config.zones {
        let records =
            zone.records.iter().filter(|record| record.rtype == rtype::NS && record.owner == zone.origin);
        nameservers.extend(records.filter_map(|record| Name::from_wire(&record.rdata)));
    }
    for (record, span) in config.zones.iter().flat_map(|zone| zone.records.iter().zip(&zone.record_spans)) {
        if let Some(address) = parse_address(record.rtype, &record.rdata)
            && is_documentation(address)
            && nameservers.contains(&record.owner)
        {
            let message = format!("nameserver `{}` has the placeholder address {address}", record.owner);
            let hint = "use the nameserver's public address; resolvers prefer this record to the parent \
                        zone's glue, and then return SERVFAIL";
            let warning = Diagnostic::warning(span.clone(), message).with_hint(hint);
            diagnostics.push(Diagnostic { code: Some(PLACEHOLDER_ADDRESS_CODE), ..warning });
        }
    }
}

/// A private or wildcard address counts with any port, because it may be behind NAT or a load balancer.
fn is_production_listener(listen: &SocketAddr) -> bool {
    let address = listen.ip().to_canonical();
    !address.is_loopback() && !is_documentation(address)
}

/// RFC 5737, RFC 3849 and RFC 9637.
fn is_documentation(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => v4.is_documentation(),
        IpAddr::V6(v6) => matches!(v6.segments(), [0x2001, 0xdb8, ..] | [0x3fff, 0..=0xfff, ..]),
    }
}
