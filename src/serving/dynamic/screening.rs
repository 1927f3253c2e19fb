//! Decides for single records whether they are served. An UPDATE that fails here is rejected, but such records may still be stored: by an
//! earlier release, or before `networks` changed.

use super::holding::Unserved;
use crate::dns::dynamic::rrset_write::{RrsetKey, parse_address};
use crate::dns::wire::rdata_rules::follows_type_rules;
use crate::dns::wire::rdata_rules::svcb::{address_hints, is_service_binding};
use crate::serving::plan::dynamic::Dynamic;

/// Why a record of an RRset is not served; `None`: it is.
pub(super) fn screen_record(subject: &RrsetKey, rdata: &[u8], dynamic: &Dynamic) -> Option<Unserved> {
    if !follows_type_rules(subject.rtype, rdata) {
        return Some(Unserved::Malformed);
    }
    subject.writer.cluster()?;
    // Clients may connect to hinted addresses (RFC 9460 §7.3).
    let is_outside = match is_service_binding(subject.rtype) {
        true => address_hints(rdata).any(|hint| !dynamic.admits(hint)),
        false => parse_address(subject.rtype, rdata).is_some_and(|address| !dynamic.admits(address)),
    };
    is_outside.then_some(Unserved::Network)
}
