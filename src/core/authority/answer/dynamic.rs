//! Answers names in a dynamic zone. A writer's key gets its own records; all other clients get the nearest
//! cluster that wrote the name and is up.

use std::sync::Arc;

use super::alias;
use super::body::{AnswerCursor, RecordHeader, RecordWriter, ResponseBody};
use super::context::QueryContext;
use super::ede;
use super::steered::answer_service_addresses;
use super::templates::copy_precompiled;
use crate::authority::dynamic::zone::DynamicZone;
use crate::authority::plan::Plan;
use crate::authority::snapshot::Snapshot;
use crate::authority::snapshot::view::ServiceView;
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

/// Returns the writer (a cluster, or the zone's shared keys) whose records the query's TSIG key sees, or
/// `None` if it has no key that can write to `zone`.
pub(super) fn writer_for_key(plan: &Plan, zone: u32, signer: Option<&TsigSigner>) -> Option<RrsetWriter> {
    plan.dynamic_config(zone)?.writer_for_key(signer?.key_name())
}

/// Returns a version with only the SOA and NS records. They start the transfer to a writer, which otherwise
/// sees only its own records.
pub(super) fn apex_only_version(snapshot: &Snapshot, zone: u32) -> Option<ZoneVersion> {
    let (soa, others): (Vec<Record>, Vec<Record>) = snapshot
        .plan
        .dynamic_config(zone)?
        .apex_records
        .iter()
        .cloned()
        .partition(|record| record.rtype == rtype::SOA);
    Some(ZoneVersion::new(
        soa.into_iter().next()?,
        snapshot.serial(zone),
        WireRecordList::from_unsorted(others),
    ))
}

pub(super) fn collect_writer_rrsets(
    snapshot: &Snapshot,
    zone: u32,
    writer: &RrsetWriter,
) -> Vec<Arc<RrsetWrite>> {
    let names = snapshot.dynamic_zone(zone).into_iter().flat_map(DynamicZone::entries);
    names.flat_map(|(_, entry)| entry.writes_by(writer)).cloned().collect()
}

/// Flattens the RRsets for a zone transfer, with the records as they were written.
pub(super) fn rrsets_to_content(writes: &[Arc<RrsetWrite>]) -> WireRecordList {
    WireRecordList::from_unsorted(writes.iter().flat_map(|write| {
        let RrsetWrite { key: subject, ttl_secs, rdatas, .. } = &**write;
        rdatas.iter().map(|rdata| Record {
            owner: subject.owner.clone(),
            rtype: subject.rtype,
            ttl_secs: *ttl_secs,
            rdata: rdata.clone(),
        })
    }))
}

/// A CNAME is not followed: the resolver queries its target, whose answer has its own ECS scope (RFC 7871
/// §7.2.1).
pub(super) fn answer_dynamic(
    ctx: &QueryContext<'_>,
    buf: &mut [u8],
    zone: u32,
    cursor: AnswerCursor,
    rotations: &mut [u32; 3],
) -> ResponseBody {
    let QueryContext { snapshot, query, name, size_limit, options, peer, now, .. } = *ctx;
    let plan = &*snapshot.plan;
    let qtype = query.qtype;
    let mut name_bytes = [0_u8; size_of::<NameBuffer>()];
    let entry = snapshot
        .dynamic_zone(zone)
        .and_then(|dynamic_zone| dynamic_zone.lookup(name.write_to(&mut name_bytes)).entry);
    let negative_response = |buf: &mut [u8], exists| {
        if snapshot.dynamic.is_catching_up {
            return ResponseBody::from_rcode(query, rcode::SERVFAIL).with_error(&ede::CATCHING_UP);
        }
        copy_precompiled(
            snapshot,
            name,
            query,
            buf,
            size_limit.records_end,
            plan.zones.negative_template(zone, exists),
        )
    };
    let Some(entry) = entry else { return negative_response(buf, plan.zones.has_exact_name(name)) };
    let writer = writer_for_key(plan, zone, options.tsig);
    let find_rrset = |rtype: u16| match &writer {
        Some(writer) => entry.writes_by(writer).find(|write| write.key.rtype == rtype).map(|write| &**write),
        None => entry.unsteered_rrset(rtype),
    };
    // RFC 4035 §2.5: RRSIG and NSEC coexist with a CNAME.
    let find_cname =
        || if matches!(qtype, rtype::RRSIG | rtype::NSEC) { None } else { find_rrset(rtype::CNAME) };
    let has_records =
        || writer.as_ref().map_or(entry.has_records(), |writer| entry.writes_by(writer).next().is_some());
    let service = if writer.is_none() { snapshot.dynamic_service_view(zone, entry, qtype) } else { None };
    let body = match (service, find_rrset(qtype).or_else(find_cname)) {
        (Some(service), _) if entry.is_steered(rtype::CNAME) => {
            alias::answer_service_cname(ctx, buf, service, None, cursor, rotations)
        }
        (Some(service), _) => answer_service_addresses(
            service,
            query,
            RecordWriter { buf, offset: cursor.offset, limit: size_limit.records_end },
            peer,
            rotations,
            now,
            cursor,
        ),
        (None, Some(RrsetWrite { key: subject, ttl_secs, rdatas, .. })) => {
            write_rrset(ctx, buf, cursor, (subject.rtype, *ttl_secs), rdatas.iter().map(|rdata| &**rdata))
        }
        // RFC 8482 §4.2.
        (None, None) if qtype == rtype::ANY && has_records() => {
            write_rrset(ctx, buf, cursor, (rtype::HINFO, ANY_TTL_SECS), [ANY_RDATA].into_iter())
        }
        (None, None) => negative_response(buf, true),
    };
    ResponseBody { zone, ..body }
}

/// Returns the name and service that `_why.<name>` refers to: its A service, or else AAAA. Returns `None` if
/// no cluster added that name, or if the `_why` name itself exists.
pub(crate) fn find_why_service<'s>(
    snapshot: &'s Snapshot,
    name: &QueryName,
) -> Option<(Name, ServiceView<'s>)> {
    let zone = snapshot.plan.find_enclosing_zone(name, rtype::TXT)?;
    let dynamic_zone = snapshot.dynamic_zone(zone)?;
    let name = Name::from_wire(&name.to_vec())?;
    let service_name = name.parent()?;
    let name_exists = dynamic_zone.lookup(name.as_wire()).encloser_offset == 0;
    if name_exists {
        return None;
    }

    let entry = dynamic_zone.lookup(service_name.as_wire()).entry?;
    let service_for = |qtype| snapshot.dynamic_service_view(zone, entry, qtype);
    Some((service_name, service_for(rtype::A).or_else(|| service_for(rtype::AAAA))?))
}

/// Returns the route of [`find_why_service`].
pub(super) fn find_why_route(snapshot: &Snapshot, name: &QueryName) -> Option<RouteId> {
    let ServiceView { route, nodes, .. } = find_why_service(snapshot, name)?.1;
    snapshot.plan.dynamic_config(route.zone)?.services[nodes?.service].routes[route.family as usize]
}

/// Writes an RRset at `cursor`. If it does not fit, returns no records and sets TC.
fn write_rrset<'r>(
    ctx: &QueryContext<'_>,
    buf: &mut [u8],
    cursor: AnswerCursor,
    (rtype, ttl_secs): (u16, u32),
    mut rdatas: impl Iterator<Item = &'r [u8]>,
) -> ResponseBody {
    let mut out = RecordWriter { buf, offset: cursor.offset, limit: ctx.size_limit.records_end };
    let answers = rdatas.try_fold(cursor.answer_count, |answers, rdata| {
        out.write_bytes(
            &RecordHeader { owner: cursor.owner, rtype, ttl_secs, rdata_len: rdata.len() as u16 }.to_bytes(),
        )?;
        out.write_bytes(rdata).map(|()| answers + 1)
    });
    let header = ResponseHeader::new(rcode::NOERROR).with_authoritative();
    match answers {
        Some(answers) => ResponseBody::new_unsteered(out.offset, header.with_counts(answers, 0, 0)),
        None => ResponseBody::new_unsteered(ctx.query.question_end, header.with_truncated()),
    }
}
