//! Builds responses without addresses during an outage: NODATA for one address family, or SERVFAIL for the
//! whole service.

use super::body::{AnswerCursor, RecordHeader, RecordWriter, ResponseBody};
use super::ede;
use crate::authority::plan::ServiceRoute;
use crate::authority::snapshot::Snapshot;
use crate::dns::wire::query::{Query, rcode};
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::record::{Record, rtype};
use crate::steering::choose::NoClusterReason;

/// Length of a SOA's RDATA from the serial onward: five 32-bit numbers (RFC 1035 §3.3.13).
const SOA_NUMBERS_LEN: usize = 20;

/// Builds the response for a client that no cluster can serve: NODATA if the service is down only in the
/// queried address family, otherwise SERVFAIL. `out` starts after the CNAME records already written, which
/// `cursor` counts.
#[cold]
#[inline(never)]
pub(super) fn answer_outage(
    snapshot: &Snapshot,
    query: &Query,
    out: RecordWriter<'_>,
    cursor: AnswerCursor,
    route: &ServiceRoute,
    cause: NoClusterReason,
) -> ResponseBody {
    match cause {
        NoClusterReason::FamilyDown => {
            answer_nodata(snapshot, query, out, cursor, route.zone).with_error(&ede::FAMILY_DOWN)
        }
        NoClusterReason::AllDown => ResponseBody { zone: route.zone, ..all_down_response(query) },
    }
}

/// Builds the response for a type that the name normally has.
pub(super) fn answer_nodata(
    snapshot: &Snapshot,
    query: &Query,
    mut out: RecordWriter<'_>,
    cursor: AnswerCursor,
    zone: u32,
) -> ResponseBody {
    let served = &snapshot.plan.served_zones[zone as usize];
    let Some(soa) = &served.soa else {
        return ResponseBody { zone, ..ResponseBody::from_rcode(query, rcode::SERVFAIL) };
    };

    let header = ResponseHeader::new(rcode::NOERROR).with_authoritative();
    let body = match write_soa(&mut out, soa, snapshot.serial(zone), served.negative_ttl_secs) {
        Some(()) => ResponseBody::new_unsteered(out.offset, header.with_counts(cursor.answer_count, 1, 0)),
        None => ResponseBody::new_unsteered(query.question_end, header.with_truncated()),
    };
    ResponseBody { zone, ..body }
}

/// Returns the SERVFAIL response for when all nodes are down and none may be served.
#[cold]
pub(super) fn all_down_response(query: &Query) -> ResponseBody {
    ResponseBody::from_rcode(query, rcode::SERVFAIL).with_error(&ede::ALL_DOWN)
}

impl ResponseBody {
    /// Returns whether this is the NODATA response for an address family that is down. The zone's NSEC or
    /// NSEC3 record lists that type, so a signed response needs one without it.
    pub(super) fn is_family_down(&self) -> bool {
        self.error.is_some_and(|error| std::ptr::eq(error, &ede::FAMILY_DOWN))
    }
}

/// Writes a SOA record without compression, because CNAMEs may have led here from another zone. The record's
/// own TTL limits negative caching (RFC 2308 §5), so MINIMUM and the signature stay unchanged. Returns `None`
/// if it does not fit.
fn write_soa(out: &mut RecordWriter<'_>, soa: &Record, serial: u32, ttl_secs: u32) -> Option<()> {
    let rr_header =
        RecordHeader { owner: [0; 2], rtype: rtype::SOA, ttl_secs, rdata_len: soa.rdata.len() as u16 };
    let (names, numbers) = soa.rdata.split_at(soa.rdata.len().checked_sub(SOA_NUMBERS_LEN)?);
    let serial = serial.to_be_bytes();
    let header_bytes = rr_header.to_bytes();
    let parts = [
        soa.owner.as_wire(),
        &header_bytes[rr_header.owner.len()..],
        names,
        &serial,
        &numbers[serial.len()..],
    ];
    parts.into_iter().try_for_each(|part| out.write_bytes(part))
}
