//! Reports dynamic zones whose other nameservers cannot receive the records.

use super::parsed_config::ParsedConfig;
use crate::diagnostic::Diagnostic;
use crate::document::ParseStatus;
use steerdns_core::authority::plan::zones::SecondariesConfig;
use steerdns_core::dns::zone::record::rtype;

/// Adds a note for each dynamic zone with several NS records but neither a fleet nor a secondary.
/// `secondaries` has one entry per zone.
pub(super) fn check_dynamic_replication(
    config: &ParsedConfig,
    secondaries: &[SecondariesConfig],
    diagnostics: &mut Vec<Diagnostic>,
) {
    if config.server.fleet.is_some() {
        return;
    }
    for (zone, secondaries) in config.zones.iter().zip(secondaries) {
        let Some(dynamic) = &zone.steering.dynamic else { continue };
        let nameservers = zone
            .records
            .iter()
            .filter(|record| record.rtype == rtype::NS && record.owner == zone.origin)
            .count();
        if nameservers > 1
            && secondaries.grants.is_empty()
            && zone.steering.parse_status == ParseStatus::Complete
        {
            let message = format!(
                "dynamic zone `{}` has {nameservers} nameservers but no `[fleet]` or secondaries, so the \
             other nameservers will not receive its records and will answer NXDOMAIN",
                zone.origin
            );
            let hint = "create a fleet with `steerdns fleet init`, or configure the other nameservers as \
                        secondaries in `[transfer]`";
            diagnostics.push(Diagnostic::note(dynamic.span.clone(), message).with_hint(hint));
        }
    }
}
