//! Answers without addresses during an outage: NODATA for one address family, or SERVFAIL for the whole service.

use super::body::{Body, Fixed, Head, Page};
use super::trouble;
use crate::dns::wire::query::{Query, rcode};
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::record::{Record, rtype};
use crate::serving::plan::Route;
use crate::serving::snapshot::Snapshot;
use crate::steering::choose::NoClusterReason;

/// The bytes of a SOA's RDATA from its serial on: five 32-bit numbers (RFC 1035 §3.3.13).
const SOA_NUMBERS_LEN: usize = 20;

/// The answer for a client that gets no cluster. `page` begins after the CNAMEs of `head`.
#[cold]
#[inline(never)]
pub(super) fn without_addresses(
    snapshot: &Snapshot,
    query: &Query,
    mut page: Page<'_>,
    head: Head,
    route: &Route,
    cause: NoClusterReason,
) -> Body {
    let soa = snapshot.plan.served[route.zone as usize].soa.as_ref();
    let (NoClusterReason::FamilyDown, Some(soa)) = (cause, soa) else {
        return Body { zone: route.zone, ..all_down(query) };
    };
    let header = ResponseHeader::new(rcode::NOERROR).with_authoritative();
    let (serial, ttl_s) = (snapshot.serial(route.zone), snapshot.plan.family_down_ttl_s(route));
    let body = match put_soa(&mut page, soa, serial, ttl_s) {
        Some(()) => Body::unsteered(page.at, header.with_counts(head.answers, 1, 0)),
        None => Body::unsteered(query.question_end, header.with_truncated()),
    };
    Body { zone: route.zone, ..body }.because(&trouble::FAMILY_DOWN)
}

/// The answer if all nodes are down and none may be served.
#[cold]
pub(super) fn all_down(query: &Query) -> Body {
    Body::bare(query, rcode::SERVFAIL).because(&trouble::ALL_DOWN)
}

impl Body {
    /// Whether this is the NODATA answer for an address family that is down. The zone's NSEC or NSEC3 record lists that type, so a
    /// signed answer needs one without it.
    pub(super) fn is_family_down(&self) -> bool {
        self.error.is_some_and(|error| std::ptr::eq(error, &trouble::FAMILY_DOWN))
    }
}

/// Writes a SOA record without compression, since CNAMEs may have led here from another zone. The record's own TTL limits negative
/// caching (RFC 2308 §5), so MINIMUM and the signature stay as they are. `None`: it does not fit.
fn put_soa(page: &mut Page<'_>, soa: &Record, serial: u32, ttl_s: u32) -> Option<()> {
    let fixed = Fixed { owner: [0; 2], rtype: rtype::SOA, ttl_s, rdata_len: soa.rdata.len() as u16 };
    let (names, numbers) = soa.rdata.split_at(soa.rdata.len().checked_sub(SOA_NUMBERS_LEN)?);
    let serial = serial.to_be_bytes();
    let header = fixed.octets();
    let parts = [soa.owner.as_wire(), &header[fixed.owner.len()..], names, &serial, &numbers[serial.len()..]];
    parts.into_iter().try_for_each(|part| page.put(part))
}
