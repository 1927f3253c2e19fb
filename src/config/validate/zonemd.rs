//! Reports a zone digest (ZONEMD, RFC 8976) that cannot match the zone that secondaries receive.

use super::parsed_config::ParsedConfig;
use crate::diagnostic::Diagnostic;
use steerdns_core::dns::zone::record::rtype;

/// Adds a note for each zone that has a ZONEMD record although steerdns adds records to it that the zone file
/// lacks: for services, cluster hostnames, DNSSEC, ACME challenges or dynamic updates.
pub(super) fn check_zone_digests(config: &ParsedConfig, diagnostics: &mut Vec<Diagnostic>) {
    for zone in &config.zones {
        let steering = &zone.steering;
        let has_added_records = !steering.services.is_empty()
            || !steering.challenges.is_empty()
            || steering.expose.is_some()
            || steering.dnssec.is_some()
            || steering.dynamic.is_some();
        let mut records = zone.records.iter().zip(&zone.record_spans).filter(|_| has_added_records);
        if let Some((_, span)) =
            records.find(|(record, _)| record.rtype == rtype::ZONEMD && record.owner == zone.origin)
        {
            let message = "the ZONEMD digest cannot match, because steerdns adds records to this zone";
            let hint = "remove the ZONEMD record; a secondary that verifies the digest (RFC 8976) may reject \
                        the zone";
            diagnostics.push(Diagnostic::note(span.clone(), message).with_hint(hint));
        }
    }
}
