//! Answers with a service's addresses for one client.

use std::net::IpAddr;

use super::body::{AnswerCursor, RECORD_HEADER_LEN, RecordHeader, RecordWriter, ResponseBody};
use super::ede;
use super::exchange::{QueryTime, SteeringDecision};
use super::outage::answer_outage;
use crate::authority::plan::ServiceRoute;
use crate::authority::snapshot::Snapshot;
use crate::authority::snapshot::view::ServiceView;
use crate::dns::wire::edns::ExtendedError;
use crate::dns::wire::query::{Query, rcode};
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::record::rtype;
use crate::steering::choose::ChoiceReason;
use crate::steering::slots::SLOTS;
use crate::topology::cluster::IpFamily;

/// Chooses a cluster for the client and writes a configured service's A or AAAA records, which must end by
/// offset `limit`.
#[inline(always)]
#[expect(
    clippy::too_many_arguments,
    reason = "the per-query state is destructured once and passed as separate borrows"
)]
pub(super) fn answer_steered(
    snapshot: &Snapshot,
    query: &Query,
    buf: &mut [u8],
    limit: usize,
    route: &ServiceRoute,
    peer: IpAddr,
    rotations: &mut [u32; 3],
    now: QueryTime,
    cursor: AnswerCursor,
) -> ResponseBody {
    answer_service_addresses(
        snapshot.service_view(route),
        query,
        RecordWriter { buf, offset: cursor.offset, limit },
        peer,
        rotations,
        now,
        cursor,
    )
}

/// Like [`answer_steered`], but also for dynamic names. It is inlined so that configured services pay nothing
/// for that support.
#[inline(always)]
pub(super) fn answer_service_addresses(
    service: ServiceView<'_>,
    query: &Query,
    RecordWriter { buf, limit, .. }: RecordWriter<'_>,
    peer: IpAddr,
    rotations: &mut [u32; 3],
    now: QueryTime,
    cursor: AnswerCursor,
) -> ResponseBody {
    let ServiceView { snapshot, route, .. } = service;
    let plan = &*snapshot.plan;
    let subnet = query.edns.as_ref().and_then(|edns| edns.subnet.as_ref());
    let client = plan.identify_client(route, subnet, peer);
    let mapping = plan.map_client_with_peer(route, &client, &peer);
    let counter = &mut rotations[route.family as usize];
    let rotation = *counter;
    *counter = rotation.wrapping_add(1);
    let pools = snapshot.pools_for_client(route, &mapping);

    let mut buffer = None;
    let (choice, address_set) = if let Some(division) = service.find_division(&mapping, client.source)
        && let Some(divided) = division.compose_answer(rotation, now.instant, &mut buffer)
    {
        (divided.choice, divided.addresses)
    } else {
        let choice = match service.choose_primary_cluster(pools, &mapping) {
            Ok(choice) => choice,
            Err(cause) => {
                let out = RecordWriter { buf, offset: cursor.offset, limit };
                return ResponseBody {
                    scope_len: mapping.scope_len,
                    ..answer_outage(snapshot, query, out, cursor, route, cause)
                };
            }
        };
        let client_key = (mapping.node_slot, client.source, rotation);
        (choice, service.select_addresses(pools, &choice, client_key, &mut buffer))
    };

    let header = ResponseHeader::new(rcode::NOERROR).with_authoritative();
    let mut rr_header = RecordHeader {
        owner: cursor.owner,
        rtype: rtype::A,
        ttl_secs: address_set.effective_ttl_secs(route.ttl_secs, now.instant),
        rdata_len: 4,
    };
    let result = match route.family {
        IpFamily::V4 => write_address_records::<4>(
            buf,
            cursor.offset,
            limit,
            rr_header.to_bytes(),
            address_set.as_bytes(),
            rotation,
        ),
        IpFamily::V6 => {
            rr_header.rtype = rtype::AAAA;
            rr_header.rdata_len = 16;
            write_address_records::<16>(
                buf,
                cursor.offset,
                limit,
                rr_header.to_bytes(),
                address_set.as_bytes(),
                rotation,
            )
        }
    };
    let (end, header) = match result {
        Some((end, address_count)) => (end, header.with_counts(cursor.answer_count + address_count, 0, 0)),
        None => (query.question_end, header.with_truncated()),
    };
    let decision = SteeringDecision::new(plan, route, &mapping, choice);
    let error = extended_error_for(choice.reason);
    ResponseBody {
        end,
        header,
        extended_rcode: 0,
        scope_len: mapping.scope_len,
        decision: Some(decision),
        zone: route.zone,
        error,
    }
}

/// Only failing open and using the fallback cluster have an extended error (RFC 8914).
#[inline]
pub(super) fn extended_error_for(reason: ChoiceReason) -> Option<&'static ExtendedError> {
    match reason {
        ChoiceReason::First
        | ChoiceReason::Load
        | ChoiceReason::Next
        | ChoiceReason::Closed
        | ChoiceReason::Short
        | ChoiceReason::Backup
        | ChoiceReason::Unknown => None,
        ChoiceReason::ServeAll => Some(&ede::FAILED_OPEN),
        ChoiceReason::Fallback => Some(&ede::FALLBACK),
    }
}

/// Writes one record per `WIDTH`-byte address, starting with a different address for each `rotation`. Returns
/// the end offset and the record count, or `None` if the records would exceed `limit`.
#[inline(always)]
pub(super) fn write_address_records<const WIDTH: usize>(
    buf: &mut [u8],
    offset: usize,
    limit: usize,
    rr_header: [u8; RECORD_HEADER_LEN],
    addresses: &[u8],
    rotation: u32,
) -> Option<(usize, u16)> {
    let (addresses, _) = addresses.as_chunks::<WIDTH>();
    let end = offset + addresses.len() * (RECORD_HEADER_LEN + WIDTH);
    if end > limit {
        return None;
    }
    // Shift by one more after each pass over all slots. Otherwise a slot would always start with the same
    // address.
    let rotation = rotation.wrapping_add(rotation / u32::from(SLOTS)) as usize;
    let mut next = rotation.checked_rem(addresses.len()).unwrap_or(0);
    for record in buf[offset..end].chunks_exact_mut(RECORD_HEADER_LEN + WIDTH) {
        let (header_buf, rdata) = record.split_at_mut(RECORD_HEADER_LEN);
        header_buf.copy_from_slice(&rr_header);
        rdata.copy_from_slice(&addresses[next]);
        next = if next + 1 == addresses.len() { 0 } else { next + 1 };
    }
    Some((end, addresses.len() as u16))
}
