//! Reports ZONEMD records (RFC 8976) that cannot match the zone as it is served.

use super::parsed_config::RawZone;
use crate::diagnostic::Diagnostic;

/// The record type of a zone digest.
const ZONEMD: u16 = 63;

/// Returns a note if `zone` has a ZONEMD record, which is a digest of all its records, although steerdns adds
/// records that are not in the zone file.
pub(super) fn lint_zone_digest(zone: &RawZone) -> Option<Diagnostic> {
    let additions = [
        (!zone.steering.services.is_empty(), "the records of its services"),
        (zone.steering.dnssec.is_some(), "DNSSEC records"),
        (zone.steering.dynamic.is_some(), "dynamic records"),
        (!zone.steering.challenges.is_empty(), "ACME challenges"),
        (!zone.exposed_names.is_empty(), "cluster and node names"),
    ];
    let (_, added) = additions.into_iter().find(|(is_added, _)| *is_added)?;
    let mut records = zone.records.iter().zip(&zone.record_spans);
    let (_, span) = records.find(|(record, _)| record.rtype == ZONEMD && record.owner == zone.origin)?;
    let message =
        format!("the ZONEMD digest cannot match zone `{}`, because steerdns adds {added}", zone.origin);
    let hint = "remove the ZONEMD record; secondaries that verify it (RFC 8976) may reject the zone";
    Some(Diagnostic::note(span.clone(), message).with_hint(hint))
}
