//! The entry point for all transports: packet -> [`Reply`].
//!
//! ```text
//! respond   query::read -> zones.find -> Body, by what the name has:
//!             templated  records of the zone: a copied template
//!             steered    the addresses of a service; gathered: those of several clusters
//!             bound      HTTPS, SVCB, SRV; challenge records; keys of signed zones; alias: a service's CNAME
//!             dynamic    records that machines wrote
//!             renamed    a DNAME above the name
//!             odd        a class other than IN, or a meta-type; transfer: AXFR, IXFR
//!             explained  `_why` below a service
//!   limit   the rate limit of the client's network
//!   dnssec  signatures and proofs, where the zone is signed
//!   ending  OPT, header
//! tsig      for a query with TSIG: verifies it first, and adds a TSIG to the answer
//! ```

use std::net::IpAddr;

use super::asking::{Asking, Beside, Room};
use super::auth_failures::AuthFailure;
use super::body::{Body, Head};
use super::dnssec::Dnssec;
use super::ending::{self, finish};
use super::explained::explained;
use super::limit::{Kind, Verdict};
use super::odd::{is_odd, odd};
use super::renamed::renamed;
use super::steered::steer;
use super::worker::{Ask, Now, Question, Reply, Transport, Updated, Worker};
use super::{bound, dynamic, trouble, tsig};
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::{Query, QueryRejection, UNSUPPORTED_OPCODE_ERROR, rcode};
use crate::dns::wire::response::ResponseHeader;
use crate::dns::wire::tsig::TsigSigner;
use crate::dns::zone::lookup::{AliasEnd, AliasId, DnameId, LookupResult, NO_ZONE, PartialChain};
use crate::dns::zone::precompiled::{OwnerPointer, ResponseTemplate, TemplateId};
use crate::dns::zone::record::rtype;
use crate::dns::zone::tree::{RouteId, SteeredKind};
use crate::serving::plan::Plan;
use crate::serving::snapshot::Snapshot;

/// Answers the query in the first `len` octets of `buf`, in place: the question stays, and the answer's
/// records follow it.
///
/// `buf` holds at least [`BUFFER_LEN_MIN`](crate::dns::wire::query::BUFFER_LEN_MIN) octets, and as many as
/// the longest answer of the transport.
#[inline(always)]
pub fn respond(
    snapshot: &Snapshot,
    worker: &mut Worker,
    now: Now,
    buf: &mut [u8],
    len: usize,
    peer: IpAddr,
    transport: Transport,
) -> Reply {
    match snapshot.signing.is_enabled() {
        true => respond_signed(snapshot, worker, now, buf, len, peer, transport),
        false => respond_as::<false>(snapshot, worker, now, buf, len, peer, transport),
    }
}

/// [`respond`] where zones are signed.
#[inline(never)]
fn respond_signed(
    snapshot: &Snapshot,
    worker: &mut Worker,
    now: Now,
    buf: &mut [u8],
    len: usize,
    peer: IpAddr,
    transport: Transport,
) -> Reply {
    // The answer overwrites the query, which the cold lane needs if a signature is missing.
    worker.question.asked.clear();
    worker.question.asked.extend_from_slice(buf.get(..len).unwrap_or_default());
    let mut reply = respond_as::<true>(snapshot, worker, now, buf, len, peer, transport);
    if let Reply::Later(ask) = &mut reply
        && ask.query.is_empty()
    {
        ask.query = worker.question.asked.as_slice().into();
    }
    reply
}

/// `DNSSEC`: whether any zone is signed. Without one, answers must not pay for it.
#[inline(always)]
fn respond_as<const DNSSEC: bool>(
    snapshot: &Snapshot,
    worker: &mut Worker,
    now: Now,
    buf: &mut [u8],
    len: usize,
    peer: IpAddr,
    transport: Transport,
) -> Reply {
    let read = worker.question.read(buf, len);
    let query = &worker.question.query;
    // Fast path for plain queries; the rest take `unusual`.
    if read.is_ok() && query.is_plain() && !is_odd(query) {
        if DNSSEC {
            let dnssec = Dnssec::of(query, now, worker.may_sign);
            let beside = Beside { dnssec, ..Beside::default() };
            return answer::<DNSSEC>(snapshot, worker, now, buf, len, peer, transport, &beside);
        }
        return answer::<DNSSEC>(snapshot, worker, now, buf, len, peer, transport, &Beside::default());
    }
    if query.tsig_offset != 0 {
        return tsig::respond(snapshot, worker, now, buf, len, peer, transport, read);
    }
    unusual(snapshot, worker, now, buf, len, peer, transport, read, None)
}

/// Slow path of `respond`: unusual queries, and packets that are not queries. `signer` is set if the query's TSIG was
/// verified.
#[cold]
#[inline(never)]
#[expect(clippy::too_many_arguments, reason = "one query's whole world, taken apart once")]
pub(super) fn unusual(
    snapshot: &Snapshot,
    worker: &mut Worker,
    now: Now,
    buf: &mut [u8],
    len: usize,
    peer: IpAddr,
    transport: Transport,
    read: Result<(), QueryRejection>,
    signer: Option<&TsigSigner>,
) -> Reply {
    let plan = &*snapshot.plan;
    let read = match read {
        Err(QueryRejection::Update { question_end, is_well_formed: is_whole }) => {
            match updated(plan, worker, peer, signer, is_whole) {
                Ok(Updated { rcode, error }) => Err(QueryRejection::Respond { rcode, question_end, error }),
                Err(key) => return Reply::Later(Ask { query: buf[..len].into(), key: Some(key) }),
            }
        }
        read => read,
    };
    let dnssec = Dnssec::of(&worker.question.query, now, worker.may_sign);
    // Transfers are not signed here: their records include the RRSIGs.
    let dnssec = dnssec.filter(|_| snapshot.signing.is_enabled() && !is_odd(&worker.question.query));
    // Nor are a writer's own records: a signature would let anybody pass them off as the zone's.
    let is_writer = || {
        plan.zone_of(&worker.question.name, 0)
            .is_some_and(|zone| dynamic::writer(plan, zone, signer).is_some())
    };
    let dnssec = dnssec.filter(|_| signer.is_none() || read.is_err() || !is_writer());
    let beside = Beside::of(plan, &worker.question.query, now, peer, signer, dnssec);
    let rejected = read.err().map(|reject| rejected(&mut worker.question.query, reject));
    if rejected.is_none() && !is_odd(&worker.question.query) {
        return answer::<true>(snapshot, worker, now, buf, len, peer, transport, &beside);
    }
    let Worker { question, limiter, .. } = worker;
    let Question { query, name, .. } = &**question;
    let room = Room::of(plan, query, buf.len(), transport, &beside);
    let asking = Asking { snapshot, query, name, now, peer, transport, room, beside };
    let body = match rejected {
        Some(Some(body)) => Ok(body),
        Some(None) => Err(Reply::Drop),
        None => odd(&asking, buf, len),
    };
    body.map_or_else(|reply| reply, |body| ending::end(&asking, limiter, buf, body))
}

/// Answers a query of class IN for a data type, whatever options it has.
#[inline(always)]
#[expect(clippy::too_many_arguments, reason = "one query's whole world, taken apart once")]
fn answer<const DNSSEC: bool>(
    snapshot: &Snapshot,
    worker: &mut Worker,
    now: Now,
    buf: &mut [u8],
    len: usize,
    peer: IpAddr,
    transport: Transport,
    beside: &Beside<'_>,
) -> Reply {
    let plan = &*snapshot.plan;
    let Worker { question, scratch, turns, limiter, why, .. } = worker;
    let Question { query, name, .. } = &**question;
    let room = Room::of(plan, query, buf.len(), transport, beside);
    macro_rules! asking {
        () => {
            &Asking { snapshot, query, name, now, peer, transport, room, beside: *beside }
        };
    }
    let found = plan.zones.lookup(name, scratch, query.qtype);
    if query.qtype == rtype::TXT && name.has_why_label() && asks_why(snapshot, name, found, peer) {
        let Some(why) = why.take() else { return later(buf, len) };
        let zone = why_route(snapshot, name).map_or(NO_ZONE, |route| plan.route(route).zone);
        let body = Body { zone, ..explained(asking!(), buf, &why) };
        // Each explanation is another text: signing it would serve nobody.
        let beside = Beside { dnssec: None, ..*beside };
        return ending::end(&Asking { beside, ..*asking!() }, limiter, buf, body);
    }
    let limit = room.records;
    let steered = match found {
        LookupResult::Template(template) => Err(template),
        // RFC 7871 §7.2.1: the records behind the first CNAME have a scope of their own.
        LookupResult::Alias(alias) if ends_steered(plan, alias) && has_subnet(plan, query, peer) => {
            Err(plan.zones.alias(alias).first)
        }
        LookupResult::Steered(_)
        | LookupResult::Binding(_)
        | LookupResult::Alias(_)
        | LookupResult::Dname(_)
            if snapshot.warming =>
        {
            return later(buf, len);
        }
        LookupResult::Steered(route) => {
            Ok((route, Head { at: query.question_end, answers: 0, owner: OwnerPointer::QUESTION.bytes }))
        }
        LookupResult::Alias(alias) => match before_addresses(plan, name, query, buf, limit, alias) {
            Ok((AliasEnd::Steered(SteeredKind::Addresses(route)), head)) => Ok((route, head)),
            Ok((end, head)) => {
                let body = behind(asking!(), scratch, turns, buf, head, end);
                return ending::end(asking!(), limiter, buf, body);
            }
            Err(template) => Err(template),
        },
        LookupResult::Binding(_) | LookupResult::Dname(_) | LookupResult::OutOfZone => {
            let body = elsewhere(asking!(), scratch, turns, buf, found);
            return ending::end(asking!(), limiter, buf, body);
        }
    };
    let body = match steered {
        Ok((route, head)) => steer(snapshot, query, buf, limit, plan.route(route), peer, turns, now, head),
        Err(template) => templated(snapshot, name, query, buf, limit, template),
    };
    if beside.is_counted(transport) {
        match limiter.count(&plan.settings.rates, peer, Kind::of(&body.header), now.unix_s) {
            Verdict::Send => {}
            Verdict::Slip => return ending::slip(asking!(), buf, body.zone),
            Verdict::Drop => return Reply::Limited,
        }
    }
    finish::<DNSSEC>(snapshot, query, name, buf, body, transport, beside)
}

/// Answers names behind aliases whose end is not a service's addresses.
#[cold]
fn behind(
    asking: &Asking<'_>,
    scratch: &mut QueryName,
    turns: &mut [u32; 3],
    buf: &mut [u8],
    head: Head,
    end: AliasEnd,
) -> Body {
    match end {
        AliasEnd::Steered(SteeredKind::Binding(binding)) => bound::answer(asking, buf, binding, head, turns),
        AliasEnd::Steered(SteeredKind::Addresses(route)) => {
            let Asking { snapshot, query, peer, now, room, .. } = *asking;
            let route = snapshot.plan.route(route);
            steer(snapshot, query, buf, room.records, route, peer, turns, now, head)
        }
        AliasEnd::Dname(dname) => below(asking, scratch, turns, buf, head, dname),
    }
}

/// Answers what is made at query time other than one cluster's addresses ([`Bound`](crate::serving::plan::Bound)),
/// names below a DNAME, and names outside our zones.
#[cold]
fn elsewhere(
    asking: &Asking<'_>,
    scratch: &mut QueryName,
    turns: &mut [u32; 3],
    buf: &mut [u8],
    found: LookupResult,
) -> Body {
    let head = Head { at: asking.query.question_end, answers: 0, owner: OwnerPointer::QUESTION.bytes };
    match found {
        LookupResult::Binding(binding) => bound::answer(asking, buf, binding, head, turns),
        LookupResult::Dname(dname) => below(asking, scratch, turns, buf, head, dname),
        _ => Body::bare(asking.query, rcode::REFUSED).because(&trouble::NOT_SERVED),
    }
}

/// Answers names below a DNAME.
fn below(
    asking: &Asking<'_>,
    scratch: &mut QueryName,
    turns: &mut [u32; 3],
    buf: &mut [u8],
    head: Head,
    dname: DnameId,
) -> Body {
    let zone = asking.snapshot.plan.zones.dname(dname).zone;
    Body { zone, ..renamed(asking, scratch, turns, buf, head, dname) }
}

/// Whether an alias leads to a service.
#[inline]
fn ends_steered(plan: &Plan, alias: AliasId) -> bool {
    matches!(plan.zones.alias(alias).end, AliasEnd::Steered(_))
}

/// Whether the query has a client subnet, from a resolver whose client subnets count.
#[inline]
pub(super) fn has_subnet(plan: &Plan, query: &Query, peer: IpAddr) -> bool {
    query.edns.as_ref().is_some_and(|edns| edns.subnet.is_some()) && !plan.distrusts_subnets_of(peer)
}

/// Copies a template behind the question.
#[inline]
pub(super) fn templated(
    snapshot: &Snapshot,
    name: &QueryName,
    query: &Query,
    buf: &mut [u8],
    limit: usize,
    id: TemplateId,
) -> Body {
    let plan = &*snapshot.plan;
    let template = plan.zones.template(id);
    let (mut len, mut header) = (usize::from(template.body_len), template.header());
    let at = query.question_end;
    if at + len > limit {
        (len, header) = cut(template, limit.saturating_sub(at));
    }
    let delta = (name.wire_len() as u16).wrapping_sub(u16::from(template.name_len));
    let end = copy(plan, buf, at, template, len, delta);
    if template.serial_offset != 0 {
        put_serial(snapshot, &mut buf[at..end], template);
    }
    Body { zone: template.zone, ..Body::unsteered(end, header) }
}

/// Replaces the file's serial with that of the zone's edition.
#[cold]
pub(super) fn put_serial(snapshot: &Snapshot, body: &mut [u8], template: &ResponseTemplate) {
    // The SOA may be missing because it did not fit.
    if let Some(octets) =
        body.get_mut(usize::from(template.serial_offset)..).and_then(<[u8]>::first_chunk_mut)
    {
        *octets = snapshot.serial(template.zone).to_be_bytes();
    }
}

/// How many octets of a template fit into `room`, which is too small for all of it, and the header for those.
#[cold]
pub(super) fn cut(template: &ResponseTemplate, room: usize) -> (usize, ResponseHeader) {
    let (header, authority_end) = (template.header(), usize::from(template.authority_end));
    if authority_end <= room {
        // RFC 9471 §3: only glue that a referral requires must not be missing; other additional records may.
        let header = header.with_counts(header.answer_count(), header.authority_count(), 0);
        (authority_end, if template.has_required_glue { header.with_truncated() } else { header })
    } else {
        (0, header.with_counts(0, 0, 0).with_truncated())
    }
}

/// Copies the first `len` octets of a template to `at`; returns where they end.
#[inline(always)]
fn copy(
    plan: &Plan,
    buf: &mut [u8],
    at: usize,
    template: &ResponseTemplate,
    len: usize,
    delta: u16,
) -> usize {
    let templates = plan.zones.templates();
    let body = &mut buf[at..at + len];
    body.copy_from_slice(&templates.body(template)[..len]);
    if delta != 0 {
        for &fixup in templates.fixups(template) {
            let Some(pointer) = body[usize::from(fixup).min(len)..].first_chunk_mut() else { break };
            *pointer = u16::from_be_bytes(*pointer).wrapping_add(delta).to_be_bytes();
        }
    }
    at + len
}

/// Writes the CNAMEs of a chain whose end is resolved at query time; `Err` where they exceed `limit`, with their
/// template, which [`templated`] truncates.
#[inline]
fn before_addresses(
    plan: &Plan,
    name: &QueryName,
    query: &Query,
    buf: &mut [u8],
    limit: usize,
    alias: AliasId,
) -> Result<(AliasEnd, Head), TemplateId> {
    let &PartialChain { chain: id, target_pointer: owner, end, .. } = plan.zones.alias(alias);
    let chain = plan.zones.template(id);
    let delta = (name.wire_len() - usize::from(chain.name_len)) as u16;
    let at = query.question_end;
    if at + usize::from(chain.body_len) > limit {
        return Err(id);
    }
    let at = copy(plan, buf, at, chain, usize::from(chain.body_len), delta);
    Ok((end, Head { at, answers: chain.header().answer_count(), owner: owner.shift_by(delta) }))
}

/// The result of an UPDATE that the cold lane has processed, or that is refused at once; `Err` hands the UPDATE to the
/// cold lane, with the name of its TSIG key.
#[cold]
fn updated(
    plan: &Plan,
    worker: &mut Worker,
    peer: IpAddr,
    signer: Option<&TsigSigner>,
    is_whole: bool,
) -> Result<Updated, Name> {
    if let Some(failures) = worker.auth_failures.as_ref().filter(|_| signer.is_none() && plan.takes_updates())
    {
        failures.record(match is_whole {
            true => AuthFailure::unsigned_update(peer),
            false => AuthFailure::malformed_update(peer),
        });
    }
    match (worker.updated.take(), signer) {
        (Some(updated), _) => Ok(updated),
        _ if !plan.takes_updates() => {
            Ok(Updated { rcode: rcode::NOTIMP, error: Some(&UNSUPPORTED_OPCODE_ERROR) })
        }
        _ if !is_whole => Ok(Updated { rcode: rcode::FORMERR, error: None }),
        (None, None) => Ok(Updated { rcode: rcode::REFUSED, error: Some(&trouble::UNSIGNED) }),
        (None, Some(signer)) => Err(signer.key_name().clone()),
    }
}

/// Answers a packet that was rejected; `None`: nothing is sent.
#[cold]
fn rejected(query: &mut Query, reject: QueryRejection) -> Option<Body> {
    let QueryRejection::Respond { rcode, question_end, error } = reject else { return None };
    (query.qtype, query.question_end) = (0, question_end);
    if let Some(edns) = &mut query.edns {
        edns.subnet = None; // RFC 7871 §7.2.2: a malformed subnet is not echoed
    }
    Some(Body { error, ..Body::bare(query, rcode) })
}

/// Whether the query is a `_why.<service>` TXT query: no record of the zone has that name, and the client is permitted
/// to ask.
#[cold]
fn asks_why(snapshot: &Snapshot, name: &QueryName, found: LookupResult, peer: IpAddr) -> bool {
    let plan = &*snapshot.plan;
    let free =
        matches!(found, LookupResult::Template(_) | LookupResult::Steered(_) | LookupResult::Binding(_))
            && !plan.zones.has_exact_name(name);
    let allowed = plan.settings.why.iter().any(|network| network.contains(peer.to_canonical()));
    free && allowed && why_route(snapshot, name).is_some()
}

/// The route that a `_why` query is about: the service's A, or AAAA where it has no A; that of its CNAME where it may
/// lead outside.
pub fn why_route(snapshot: &Snapshot, name: &QueryName) -> Option<RouteId> {
    let plan = &*snapshot.plan;
    let of = |qtype| plan.route_of(plan.zones.lookup_without_first_label(name, qtype));
    of(rtype::A).or_else(|| of(rtype::AAAA)).or_else(|| dynamic::why_route(snapshot, name))
}

/// Hands a query to the cold lane.
#[cold]
pub(super) fn later(buf: &[u8], len: usize) -> Reply {
    Reply::Later(Ask { query: buf[..len].into(), key: None })
}
