//! Answers names of a dynamic zone: a writer's key gets its own records, everybody else the nearest cluster that wrote the name and is up.

use std::sync::Arc;

use super::alias;
use super::asking::Asking;
use super::body::{Body, Fixed, Head, Page};
use super::respond::templated;
use super::steered::steer_service;
use super::trouble;
use crate::dns::dynamic::rrset_write::{RrsetWrite, RrsetWriter};
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::{NameBuffer, QueryName};
use crate::dns::wire::query::rcode;
use crate::dns::wire::response::ResponseHeader;
use crate::dns::wire::tsig::TsigSigner;
use crate::dns::zone::compile::{ANY_RDATA, ANY_TTL_SECS};
use crate::dns::zone::record::{Record, rtype};
use crate::dns::zone::transfer_data::WireRecordList;
use crate::dns::zone::tree::RouteId;
use crate::dns::zone::version::ZoneVersion;
use crate::serving::dynamic::zone::DynamicZone;
use crate::serving::plan::Plan;
use crate::serving::snapshot::Snapshot;
use crate::serving::snapshot::view::ServiceView;

/// Whose records a query's TSIG key sees in a zone; `None`: the key does not write there, or the query has none.
pub(super) fn writer(plan: &Plan, zone: u32, signer: Option<&TsigSigner>) -> Option<RrsetWriter> {
    plan.dynamic(zone)?.writer(signer?.key_name())
}

/// The SOA and NS records of a zone, with which a writer's transfer begins.
pub(super) fn apex_edition(snapshot: &Snapshot, zone: u32) -> Option<ZoneVersion> {
    let (soa, others): (Vec<Record>, Vec<Record>) =
        snapshot.plan.dynamic(zone)?.of_file.iter().cloned().partition(|record| record.rtype == rtype::SOA);
    Some(ZoneVersion::new(
        soa.into_iter().next()?,
        snapshot.serial(zone),
        WireRecordList::from_unsorted(others),
    ))
}

/// The RRsets that a writer has in a zone.
pub(super) fn own_writes(snapshot: &Snapshot, zone: u32, writer: &RrsetWriter) -> Vec<Arc<RrsetWrite>> {
    let names = snapshot.written(zone).into_iter().flat_map(DynamicZone::names);
    names.flat_map(|(_, holding)| holding.of_writer(writer)).cloned().collect()
}

/// The records of RRsets, as they were written.
pub(super) fn content(writes: &[Arc<RrsetWrite>]) -> WireRecordList {
    WireRecordList::from_unsorted(writes.iter().flat_map(|write| {
        let RrsetWrite { key: subject, ttl_secs: ttl_s, rdatas, .. } = &**write;
        rdatas.iter().map(|rdata| Record {
            owner: subject.owner.clone(),
            rtype: subject.rtype,
            ttl_secs: *ttl_s,
            rdata: rdata.clone(),
        })
    }))
}

/// Answers a name of the zone with this number. A CNAME stands alone: the resolver asks for its target, whose answer has a scope of
/// its own (RFC 7871 §7.2.1).
pub(super) fn answer(
    asking: &Asking<'_>,
    buf: &mut [u8],
    zone: u32,
    head: Head,
    turns: &mut [u32; 3],
) -> Body {
    let Asking { snapshot, query, name, room, beside, peer, now, .. } = *asking;
    let (plan, qtype) = (&*snapshot.plan, query.qtype);
    let mut octets: NameBuffer = [0; _];
    let holding = snapshot.written(zone).and_then(|written| written.find(name.write_to(&mut octets)).holding);
    let denied = |buf: &mut [u8], exists| {
        if snapshot.dynamic.is_catching_up {
            return Body::bare(query, rcode::SERVFAIL).because(&trouble::CATCHING_UP);
        }
        templated(snapshot, name, query, buf, room.records, plan.zones.negative_template(zone, exists))
    };
    let Some(holding) = holding else { return denied(buf, plan.zones.has_exact_name(name)) };
    let writer = writer(plan, zone, beside.tsig);
    let set = |rtype: u16| match &writer {
        Some(writer) => holding.of_writer(writer).find(|own| own.key.rtype == rtype).map(|own| &**own),
        None => holding.plain(rtype),
    };
    // RFC 4035 §2.5: RRSIG and NSEC stand beside a CNAME.
    let alias = || set(rtype::CNAME).filter(|_| !matches!(qtype, rtype::RRSIG | rtype::NSEC));
    let has_records =
        || writer.as_ref().map_or(holding.has_records(), |own| holding.of_writer(own).next().is_some());
    let service = snapshot.dynamic_service(zone, holding, qtype).filter(|_| writer.is_none());
    let body = match (service, set(qtype).or_else(alias)) {
        (Some(service), _) if holding.is_steered(rtype::CNAME) => {
            alias::answer_service(asking, buf, service, None, head, turns)
        }
        (Some(service), _) => steer_service(
            service,
            query,
            Page { buf, at: head.at, limit: room.records },
            peer,
            turns,
            now,
            head,
        ),
        (None, Some(RrsetWrite { key: subject, ttl_secs: ttl_s, rdatas, .. })) => {
            put(asking, buf, head, (subject.rtype, *ttl_s), rdatas.iter().map(|rdata| &**rdata))
        }
        // RFC 8482 §4.2.
        (None, None) if qtype == rtype::ANY && has_records() => {
            put(asking, buf, head, (rtype::HINFO, ANY_TTL_SECS), [ANY_RDATA].into_iter())
        }
        (None, None) => denied(buf, true),
    };
    Body { zone, ..body }
}

/// The name and the service that a `_why` query in a dynamic zone is about: its A, or its AAAA where it has no A. `None`: no cluster wrote
/// the name, or somebody wrote the query's own name.
pub fn why_written<'s>(snapshot: &'s Snapshot, name: &QueryName) -> Option<(Name, ServiceView<'s>)> {
    let zone = snapshot.plan.zone_of(name, rtype::TXT)?;
    let (written, name) = (snapshot.written(zone)?, Name::from_wire(&name.to_vec())?);
    let meant = name.parent().filter(|_| written.find(name.as_wire()).encloser > 0)?;
    let holding = written.find(meant.as_wire()).holding?;
    let of = |qtype| snapshot.dynamic_service(zone, holding, qtype);
    Some((meant, of(rtype::A).or_else(|| of(rtype::AAAA))?))
}

/// The route of [`why_written`].
pub(super) fn why_route(snapshot: &Snapshot, name: &QueryName) -> Option<RouteId> {
    let ServiceView { route, nodes, .. } = why_written(snapshot, name)?.1;
    snapshot.plan.dynamic(route.zone)?.services[nodes?.service].routes[route.family as usize]
}

/// Writes an RRset behind the head of the answer: all of it, or nothing and TC.
fn put<'r>(
    asking: &Asking<'_>,
    buf: &mut [u8],
    head: Head,
    (rtype, ttl_s): (u16, u32),
    mut rdatas: impl Iterator<Item = &'r [u8]>,
) -> Body {
    let mut page = Page { buf, at: head.at, limit: asking.room.records };
    let answers = rdatas.try_fold(head.answers, |answers, rdata| {
        page.put(&Fixed { owner: head.owner, rtype, ttl_s, rdata_len: rdata.len() as u16 }.octets())?;
        page.put(rdata).map(|()| answers + 1)
    });
    let header = ResponseHeader::new(rcode::NOERROR).with_authoritative();
    match answers {
        Some(answers) => Body::unsteered(page.at, header.with_counts(answers, 0, 0)),
        None => Body::unsteered(asking.query.question_end, header.with_truncated()),
    }
}
