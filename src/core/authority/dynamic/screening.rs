//! Decides whether individual dynamic records are served. An UPDATE that fails these checks is rejected, but
//! such records may already be stored: by an earlier release, or before `networks` changed.

use super::name_entry::UnservedReason;
use crate::authority::plan::dynamic::DynamicZoneConfig;
use crate::dns::dynamic::rrset_write::{RrsetKey, parse_address};
use crate::dns::wire::rdata_rules::follows_type_rules;
use crate::dns::wire::rdata_rules::svcb::{address_hints, is_service_binding};

/// Returns why a record is not served: it is malformed, or a cluster wrote an address outside `networks`.
pub(super) fn screen_record(
    subject: &RrsetKey,
    rdata: &[u8],
    config: &DynamicZoneConfig,
) -> Option<UnservedReason> {
    if !follows_type_rules(subject.rtype, rdata) {
        return Some(UnservedReason::Malformed);
    }
    subject.writer.cluster()?;
    // Clients may connect to hinted addresses (RFC 9460 §7.3).
    let is_outside = match is_service_binding(subject.rtype) {
        true => address_hints(rdata).any(|hint| !config.is_address_allowed(hint)),
        false => {
            parse_address(subject.rtype, rdata).is_some_and(|address| !config.is_address_allowed(address))
        }
    };
    is_outside.then_some(UnservedReason::OutsideNetworks)
}
