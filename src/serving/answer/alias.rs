//! The CNAME of a service that may lead outside, such as to a CDN. Every type has it, so that what exists never depends on the client.

use super::asking::Asking;
use super::body::{Body, FIXED, Fixed, Head};
use super::gathered;
use super::outage::all_down;
use super::respond::has_subnet;
use super::steered::trouble_of;
use super::worker::Steered;
use crate::dns::wire::compression::POINTER_OFFSET_MAX;
use crate::dns::wire::query::rcode;
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::record::rtype;
use crate::serving::plan::steered::{Gathered, ServiceAlias};
use crate::serving::snapshot::view::ServiceView;

/// Writes the CNAME of a service from the files, and behind it the addresses of a cluster with nodes. With a client subnet the addresses are left to the next query,
/// because they have a scope of their own (RFC 7871 §7.2.1).
#[cold]
pub(super) fn answer(
    asking: &Asking<'_>,
    buf: &mut [u8],
    alias: &ServiceAlias,
    head: Head,
    turns: &mut [u32; 3],
) -> Body {
    let service = asking.snapshot.service(asking.snapshot.plan.route(alias.route));
    answer_service(asking, buf, service, Some(alias), head, turns)
}

/// Writes the CNAME of any service. `alias` has the targets of a service from the files; those of a dynamic name are its nodes.
#[inline]
pub(super) fn answer_service(
    asking: &Asking<'_>,
    buf: &mut [u8],
    service: ServiceView<'_>,
    alias: Option<&ServiceAlias>,
    head: Head,
    turns: &mut [u32; 3],
) -> Body {
    let Asking { snapshot, query, peer, now, room, .. } = *asking;
    let (plan, route) = (&*snapshot.plan, service.route);
    let (client, placed) = asking.place(route);
    let pools = snapshot.pools_for(route, &placed);
    let choice = service.choose_among(pools, &placed).ok();
    let target = choice.and_then(|choice| match alias {
        Some(alias) => alias.target(choice.cluster),
        None => service.target(pools, &choice, placed.slot),
    });
    let Some((choice, target)) = choice.zip(target) else {
        return Body { scope: placed.scope, zone: route.zone, ..all_down(query) };
    };
    let mut buffer = None;
    let set = service.addresses(pools, &choice, (placed.slot, client.source, 0), &mut buffer);
    let (ttl_s, rdata) = (set.effective_ttl_secs(route.ttl_s, now.instant), target.as_wire());
    let fixed = Fixed { owner: head.owner, rtype: rtype::CNAME, ttl_s, rdata_len: rdata.len() as u16 };
    let (at, end) = (head.at + FIXED, head.at + FIXED + rdata.len());
    let steered = Steered::of(plan, route, &placed, choice);
    let header = ResponseHeader::new(rcode::NOERROR).with_authoritative();
    let error = trouble_of(choice.reason);
    let body = |end, header| Body {
        end,
        header,
        extended: 0,
        scope: placed.scope,
        steered: Some(steered),
        zone: route.zone,
        error,
    };
    if end > room.records {
        return body(query.question_end, header.with_truncated());
    }
    buf[head.at..at].copy_from_slice(&fixed.octets());
    buf[at..end].copy_from_slice(rdata);
    let alone = body(end, header.with_counts(head.answers + 1, 0, 0));
    let addresses = match query.qtype {
        rtype::A => alias.map(|alias| alias.route),
        rtype::AAAA => alias.and_then(|alias| alias.aaaa),
        _ => None,
    };
    let is_own = plan.inventory.cluster(choice.cluster).target.is_none();
    match addresses.filter(|_| is_own && !has_subnet(plan, query, peer) && at <= POINTER_OFFSET_MAX) {
        None => alone,
        Some(route) => {
            let owner = (0xc000 | at as u16).to_be_bytes();
            let head = Head { at: end, answers: head.answers + 1, owner };
            let gathered = Gathered { route, home: Some(choice.cluster) };
            let all = gathered::answer(asking, buf, gathered, head, turns);
            Body {
                steered: Some(steered),
                error: if all.is_family_down() { all.error } else { error },
                ..all
            }
        }
    }
}
