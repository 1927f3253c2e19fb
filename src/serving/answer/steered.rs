//! Answers with a service's addresses for one client.

use std::net::IpAddr;

use super::body::{Body, FIXED, Fixed, Head, Page};
use super::outage::without_addresses;
use super::trouble;
use super::worker::{Now, Steered};
use crate::dns::wire::edns::ExtendedError;
use crate::dns::wire::query::{Query, rcode};
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::record::rtype;
use crate::places::cluster::IpFamily;
use crate::serving::plan::Route;
use crate::serving::snapshot::Snapshot;
use crate::serving::snapshot::view::ServiceView;
use crate::steering::choose::ChoiceReason;
use crate::steering::slots::SLOTS;

/// Answers with a service's addresses for this client.
#[inline(always)]
#[expect(clippy::too_many_arguments, reason = "one query's whole world, taken apart once")]
pub(super) fn steer(
    snapshot: &Snapshot,
    query: &Query,
    buf: &mut [u8],
    limit: usize,
    route: &Route,
    peer: IpAddr,
    turns: &mut [u32; 3],
    now: Now,
    head: Head,
) -> Body {
    steer_service(snapshot.service(route), query, Page { buf, at: head.at, limit }, peer, turns, now, head)
}

/// [`steer`] for any service. It is inlined, so that services from the files pay nothing for dynamic names.
#[inline(always)]
pub(super) fn steer_service(
    service: ServiceView<'_>,
    query: &Query,
    Page { buf, limit, .. }: Page<'_>,
    peer: IpAddr,
    turns: &mut [u32; 3],
    now: Now,
    head: Head,
) -> Body {
    let ServiceView { snapshot, route, .. } = service;
    let plan = &*snapshot.plan;
    let subnet = query.edns.as_ref().and_then(|edns| edns.subnet.as_ref());
    let client = plan.client(route, subnet, peer);
    let placed = plan.place_with_peer(route, &client, &peer);
    let next = &mut turns[route.family as usize];
    let turn = *next;
    *next = turn.wrapping_add(1);
    let pools = snapshot.pools_for(route, &placed);
    let choice = match service.choose_among(pools, &placed) {
        Ok(choice) => choice,
        Err(cause) => {
            let page = Page { buf, at: head.at, limit };
            return Body {
                scope: placed.scope,
                ..without_addresses(snapshot, query, page, head, route, cause)
            };
        }
    };
    let mut buffer = None;
    let set = service.addresses(pools, &choice, (placed.slot, client.source, turn), &mut buffer);
    let header = ResponseHeader::new(rcode::NOERROR).with_authoritative();
    let mut fixed = Fixed {
        owner: head.owner,
        rtype: rtype::A,
        ttl_s: set.effective_ttl_secs(route.ttl_s, now.instant),
        rdata_len: 4,
    };
    let laid = match route.family {
        IpFamily::V4 => put_addresses::<4>(buf, head.at, limit, fixed.octets(), set.as_bytes(), turn),
        IpFamily::V6 => {
            (fixed.rtype, fixed.rdata_len) = (rtype::AAAA, 16);
            put_addresses::<16>(buf, head.at, limit, fixed.octets(), set.as_bytes(), turn)
        }
    };
    let (end, header) = match laid {
        Some((end, addresses)) => (end, header.with_counts(head.answers + addresses, 0, 0)),
        None => (query.question_end, header.with_truncated()),
    };
    let steered = Steered::of(plan, route, &placed, choice);
    let error = trouble_of(choice.reason);
    Body { end, header, extended: 0, scope: placed.scope, steered: Some(steered), zone: route.zone, error }
}

/// The extended error that belongs to a reason for choosing a cluster.
#[inline]
pub(super) fn trouble_of(reason: ChoiceReason) -> Option<&'static ExtendedError> {
    match reason {
        ChoiceReason::First
        | ChoiceReason::Load
        | ChoiceReason::Next
        | ChoiceReason::Closed
        | ChoiceReason::Short
        | ChoiceReason::Unknown => None,
        ChoiceReason::ServeAll => Some(&trouble::SERVED_ALL),
        ChoiceReason::Fallback => Some(&trouble::FALLBACK),
    }
}

/// Writes address records, with addresses of `WIDTH` octets, beginning with another address at each turn. Returns where they
/// end and how many there are; `None` where they would exceed `limit`.
#[inline]
pub(super) fn put_addresses<const WIDTH: usize>(
    buf: &mut [u8],
    at: usize,
    limit: usize,
    fixed: [u8; FIXED],
    addresses: &[u8],
    turn: u32,
) -> Option<(usize, u16)> {
    let (addresses, _) = addresses.as_chunks::<WIDTH>();
    let end = at + addresses.len() * (FIXED + WIDTH);
    if end > limit {
        return None;
    }
    // Shifts by one more after each round over all slots. Otherwise a slot would always begin with the same address.
    let turn = turn.wrapping_add(turn / u32::from(SLOTS)) as usize;
    // With a constant length, the loop is unrolled and needs no division.
    if let Ok(four) = <&[[u8; WIDTH]; 4]>::try_from(addresses) {
        put_rotated(&mut buf[at..][..4 * (FIXED + WIDTH)], fixed, four, turn);
    } else {
        put_rotated(&mut buf[at..end], fixed, addresses, turn);
    }
    Some((end, addresses.len() as u16))
}

/// Fills `records` with one record for each address, beginning with the address at `turn`.
#[inline(always)]
fn put_rotated<const WIDTH: usize>(
    records: &mut [u8],
    fixed: [u8; FIXED],
    addresses: &[[u8; WIDTH]],
    turn: usize,
) {
    let mut next = turn.checked_rem(addresses.len()).unwrap_or(0);
    for record in records.chunks_exact_mut(FIXED + WIDTH) {
        let (front, rdata) = record.split_at_mut(FIXED);
        front.copy_from_slice(&fixed);
        rdata.copy_from_slice(&addresses[next]);
        next = if next + 1 == addresses.len() { 0 } else { next + 1 };
    }
}
