//! The entry point for all transports: turns a query packet into a [`ReplyAction`].
//!
//! ```text
//! respond   parses the query, looks up the name, and builds the body from what it finds:
//!             templates   static records: copies a precompiled template
//!             steered     a service's addresses; multi_cluster: those of several clusters
//!             computed    HTTPS, SVCB, SRV; ACME challenges; DNSSEC keys; alias: a service's CNAME
//!             dynamic     records written by UPDATE
//!             dname       a DNAME above the name
//!             meta_query  a class other than IN, or a meta-type; transfer: AXFR, IXFR
//!             why_txt     `_why` below a service
//!   rrl     applies the rate limit of the client's network
//!   dnssec  adds signatures and proofs, if the zone is signed
//!   finish  writes the OPT record and the header
//! tsig      for a query with TSIG: verifies it first
//! ```

use std::net::IpAddr;

use super::auth_failures::AuthFailure;
use super::body::{AnswerCursor, ResponseBody};
use super::computed::answer_computed;
use super::context::{QueryContext, QueryOptions, SigningParams, SizeLimit, has_trusted_subnet};
use super::dname::substitute_dname;
use super::exchange::{QueryTime, Transport};
use super::finish::{self, finish_response};
use super::meta_query::{answer_meta, is_meta_query};
use super::rrl::{RrlAction, RrlCategory};
use super::steered::answer_steered;
use super::templates::{copy_precompiled, copy_template};
use super::transfer::MetaResponse;
use super::why_txt::answer_why;
use super::worker::{DeferredQuery, ParsedQuery, ReplyAction, UpdateResponse, Worker};
use super::{dynamic, ede, tsig};
use crate::authority::plan::Plan;
use crate::authority::snapshot::Snapshot;
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::{Query, QueryRejection, UNSUPPORTED_OPCODE_ERROR, rcode};
use crate::dns::wire::tsig::{TsigError, TsigSigner};
use crate::dns::zone::lookup::{AliasEnd, AliasId, DnameId, LookupResult, NO_ZONE, PartialChain};
use crate::dns::zone::precompiled::{OwnerPointer, TemplateId};
use crate::dns::zone::record::rtype;
use crate::dns::zone::tree::{RouteId, SteeredKind};

/// Answers the query in the first `len` bytes of `buf`, in place: the question stays, and the response
/// records follow it.
///
/// `buf` must hold at least [`BUFFER_LEN_MIN`](crate::dns::wire::query::BUFFER_LEN_MIN) bytes, and the
/// longest response that the transport allows.
// Callers use a function pointer. An inline function would be compiled in the crate that creates the pointer,
// which is optimized for size. The functions on the common path are `inline(always)`, because the compiler
// does not inline them once they have several callers.
#[inline(never)]
pub fn respond(
    snapshot: &Snapshot,
    worker: &mut Worker,
    now: QueryTime,
    buf: &mut [u8],
    len: usize,
    peer: IpAddr,
    transport: Transport,
) -> ReplyAction {
    match snapshot.signing.is_enabled() {
        true => respond_with_dnssec(snapshot, worker, now, buf, len, peer, transport),
        false => parse_and_respond::<false>(snapshot, worker, now, buf, len, peer, transport),
    }
}

/// Like [`respond`], on a server with signed zones. Keeps a copy of the query, so that it can be deferred to
/// the slow path if a signature is not cached.
#[inline(never)]
fn respond_with_dnssec(
    snapshot: &Snapshot,
    worker: &mut Worker,
    now: QueryTime,
    buf: &mut [u8],
    len: usize,
    peer: IpAddr,
    transport: Transport,
) -> ReplyAction {
    // The response overwrites the query, which the slow path needs if a signature is missing.
    worker.current.raw_query.clear();
    worker.current.raw_query.extend_from_slice(buf.get(..len).unwrap_or_default());
    let mut reply = parse_and_respond::<true>(snapshot, worker, now, buf, len, peer, transport);
    if let ReplyAction::Defer(deferred) = &mut reply
        && deferred.query.is_empty()
    {
        deferred.query = worker.current.raw_query.as_slice().into();
    }
    reply
}

/// Parses and answers a query. `DNSSEC` says whether any zone is signed, so that servers without signed zones
/// pay nothing for it.
#[inline(always)]
fn parse_and_respond<const DNSSEC: bool>(
    snapshot: &Snapshot,
    worker: &mut Worker,
    now: QueryTime,
    buf: &mut [u8],
    len: usize,
    peer: IpAddr,
    transport: Transport,
) -> ReplyAction {
    let parse_result = worker.current.parse(buf, len);
    let query = &worker.current.query;
    // Fast path for plain queries; the rest go to `respond_uncommon`.
    if parse_result.is_ok() && query.is_plain() && !is_meta_query(query) {
        if DNSSEC {
            let dnssec = SigningParams::for_query(query, now, worker.may_sign);
            let options = QueryOptions { dnssec, ..QueryOptions::default() };
            return answer_data_query::<DNSSEC>(snapshot, worker, now, buf, len, peer, transport, &options);
        }
        return answer_data_query::<DNSSEC>(
            snapshot,
            worker,
            now,
            buf,
            len,
            peer,
            transport,
            &QueryOptions::default(),
        );
    }
    if query.tsig_offset != 0 {
        return respond_with_tsig(snapshot, worker, now, buf, len, peer, transport, parse_result);
    }
    respond_uncommon(snapshot, worker, now, buf, len, peer, transport, parse_result, None)
}

/// Verifies a query's TSIG, answers the query, and signs the response. Reserves space for the TSIG record
/// after the OPT record.
#[cold]
#[expect(
    clippy::too_many_arguments,
    reason = "the per-query state is destructured once and passed as separate borrows"
)]
fn respond_with_tsig(
    snapshot: &Snapshot,
    worker: &mut Worker,
    now: QueryTime,
    buf: &mut [u8],
    len: usize,
    peer: IpAddr,
    transport: Transport,
    parse_result: Result<(), QueryRejection>,
) -> ReplyAction {
    // A message that cannot be parsed to its end cannot be verified; one with any other error can.
    if let Err(QueryRejection::Drop | QueryRejection::Respond { rcode: rcode::FORMERR, error: None, .. }) =
        parse_result
    {
        return respond_uncommon(snapshot, worker, now, buf, len, peer, transport, parse_result, None);
    }

    let mut signer = match tsig::authenticate(snapshot, worker, now, &buf[..len], peer, &parse_result) {
        Ok(signer) => signer,
        Err(TsigError::Malformed) => {
            let reject = QueryRejection::Respond {
                rcode: rcode::FORMERR,
                question_end: worker.current.query.question_end,
                error: None,
            };
            return respond_uncommon(snapshot, worker, now, buf, len, peer, transport, Err(reject), None);
        }
        Err(TsigError::NotAuth(rejected)) => {
            return tsig::respond_notauth(snapshot, worker, now, buf, peer, transport, &rejected);
        }
    };

    match respond_uncommon(snapshot, worker, now, buf, len, peer, transport, parse_result, Some(&signer)) {
        ReplyAction::Send(len, info) => ReplyAction::Send(signer.sign(buf, len, now.unix_secs), info),
        ReplyAction::Stream(mut transfer) => {
            transfer.set_signer(signer);
            ReplyAction::Stream(transfer)
        }
        reply => reply,
    }
}

/// Answers what the fast path does not handle, such as UPDATEs, meta-queries, TSIG-signed queries and invalid
/// packets. `signer` is set if the query's TSIG was verified.
#[cold]
#[inline(never)]
#[expect(
    clippy::too_many_arguments,
    reason = "the per-query state is destructured once and passed as separate borrows"
)]
fn respond_uncommon(
    snapshot: &Snapshot,
    worker: &mut Worker,
    now: QueryTime,
    buf: &mut [u8],
    len: usize,
    peer: IpAddr,
    transport: Transport,
    parse_result: Result<(), QueryRejection>,
    signer: Option<&TsigSigner>,
) -> ReplyAction {
    let plan = &*snapshot.plan;
    let parse_result = match parse_result {
        Err(QueryRejection::Update { question_end, is_well_formed }) => {
            match triage_update(plan, worker, peer, signer, is_well_formed) {
                UpdateTriage::Respond(UpdateResponse { rcode, error }) => {
                    Err(QueryRejection::Respond { rcode, question_end, error })
                }
                UpdateTriage::Defer(key) => {
                    return ReplyAction::Defer(DeferredQuery { query: buf[..len].into(), key: Some(key) });
                }
            }
        }
        parse_result => parse_result,
    };

    let is_meta = is_meta_query(&worker.current.query);
    let is_writer = || {
        plan.find_enclosing_zone(&worker.current.name, 0)
            .is_some_and(|zone| dynamic::writer_for_key(plan, zone, signer).is_some())
    };
    // Transfers are not signed here: their records include the RRSIGs. Neither are a writer's own records: a
    // signature would let anyone pass them off as the zone's.
    let is_signable = snapshot.signing.is_enabled()
        && !is_meta
        && (signer.is_none() || parse_result.is_err() || !is_writer());
    let dnssec = if is_signable {
        SigningParams::for_query(&worker.current.query, now, worker.may_sign)
    } else {
        None
    };
    let options = QueryOptions::from_query(plan, &worker.current.query, now, peer, signer, dnssec);

    let rejection = match parse_result {
        Ok(()) if is_meta => None,
        Ok(()) => {
            return answer_data_query::<true>(snapshot, worker, now, buf, len, peer, transport, &options);
        }
        Err(QueryRejection::Respond { rcode, question_end, error }) => {
            Some(ResponseBody { error, ..rejection_response(&mut worker.current.query, rcode, question_end) })
        }
        Err(_) => return ReplyAction::Drop,
    };

    let Worker { current, limiter, .. } = worker;
    let ParsedQuery { query, name, .. } = &**current;
    let size_limit = SizeLimit::for_query(plan, query, buf.len(), transport, &options);
    let ctx = QueryContext { snapshot, query, name, now, peer, transport, size_limit, options };
    match rejection.map_or_else(|| answer_meta(&ctx, buf, len), MetaResponse::Single) {
        MetaResponse::Single(body) => finish::rate_limit_and_finish(&ctx, limiter, buf, body),
        MetaResponse::Stream(transfer) => ReplyAction::Stream(transfer),
    }
}

/// Where the records of a common response come from.
enum AnswerSource {
    Service(RouteId, AnswerCursor),
    Template(TemplateId),
}

/// Answers a class IN query that is not a meta-type, already parsed into `worker`. `DNSSEC` enables signing.
#[inline(always)]
#[expect(
    clippy::too_many_arguments,
    reason = "the per-query state is destructured once and passed as separate borrows"
)]
fn answer_data_query<const DNSSEC: bool>(
    snapshot: &Snapshot,
    worker: &mut Worker,
    now: QueryTime,
    buf: &mut [u8],
    len: usize,
    peer: IpAddr,
    transport: Transport,
    options: &QueryOptions<'_>,
) -> ReplyAction {
    let plan = &*snapshot.plan;
    let Worker { current, scratch, rotations, limiter, explanation, .. } = worker;
    let ParsedQuery { query, name, .. } = &**current;
    let size_limit = SizeLimit::for_query(plan, query, buf.len(), transport, options);
    macro_rules! context {
        () => {
            &QueryContext { snapshot, query, name, now, peer, transport, size_limit, options: *options }
        };
    }

    let found = plan.zones.lookup(name, scratch, query.qtype);
    if query.qtype == rtype::TXT
        && name.has_why_label()
        && is_allowed_why_query(snapshot, name, found, transport.acl_address(peer))
    {
        let Some(explanation) = explanation.take() else { return defer_query(buf, len) };
        let zone = find_why_route(snapshot, name).map_or(NO_ZONE, |route| plan.route(route).zone);
        let body = ResponseBody { zone, ..answer_why(context!(), buf, &explanation) };
        // Every explanation is different, so signing it would serve no purpose.
        let options = QueryOptions { dnssec: None, ..*options };
        return finish::rate_limit_and_finish(&QueryContext { options, ..*context!() }, limiter, buf, body);
    }

    let limit = size_limit.records_end;
    let source = match found {
        LookupResult::Template(template) => AnswerSource::Template(template),
        // RFC 7871 §7.2.1: the records after the first CNAME have their own scope.
        LookupResult::Alias(alias)
            if is_alias_steered(plan, alias) && has_trusted_subnet(plan, query, peer) =>
        {
            AnswerSource::Template(plan.zones.alias(alias).first)
        }
        LookupResult::Steered(_)
        | LookupResult::Binding(_)
        | LookupResult::Alias(_)
        | LookupResult::Dname(_)
            if snapshot.is_warming_up =>
        {
            return defer_query(buf, len);
        }
        LookupResult::Steered(route) => AnswerSource::Service(
            route,
            AnswerCursor { offset: query.question_end, answer_count: 0, owner: OwnerPointer::QUESTION.bytes },
        ),
        LookupResult::Alias(alias) => match write_cname_chain(plan, name, query, buf, limit, alias) {
            Ok((AliasEnd::Steered(SteeredKind::Addresses(route)), cursor)) => {
                AnswerSource::Service(route, cursor)
            }
            Ok((end, cursor)) => {
                let body = answer_cname_target(context!(), scratch, rotations, buf, cursor, end);
                return finish::rate_limit_and_finish(context!(), limiter, buf, body);
            }
            Err(template) => AnswerSource::Template(template),
        },
        LookupResult::Binding(_) | LookupResult::Dname(_) | LookupResult::OutOfZone => {
            let body = answer_special(context!(), scratch, rotations, buf, found);
            return finish::rate_limit_and_finish(context!(), limiter, buf, body);
        }
    };

    let body = match source {
        AnswerSource::Service(route, cursor) => {
            answer_steered(snapshot, query, buf, limit, plan.route(route), peer, rotations, now, cursor)
        }
        AnswerSource::Template(template) => copy_precompiled(snapshot, name, query, buf, limit, template),
    };

    if options.is_rate_limited(transport) {
        match limiter.check_response(
            &plan.settings.rrl,
            peer,
            RrlCategory::from_header(&body.header),
            now.unix_secs,
        ) {
            RrlAction::Send => {}
            RrlAction::Slip => return finish::slip_response(context!(), buf, body.zone),
            RrlAction::Drop => return ReplyAction::RateLimited,
        }
    } else if transport == Transport::ProxiedUdp {
        return finish::rate_limit_and_finish(context!(), limiter, buf, body);
    }
    finish_response::<DNSSEC>(snapshot, query, name, buf, body, transport, options)
}

/// Writes the records of `end`, for a CNAME chain that ends in something other than a service's plain
/// addresses, such as HTTPS records or a name below a DNAME.
#[cold]
fn answer_cname_target(
    ctx: &QueryContext<'_>,
    scratch: &mut QueryName,
    rotations: &mut [u32; 3],
    buf: &mut [u8],
    cursor: AnswerCursor,
    end: AliasEnd,
) -> ResponseBody {
    match end {
        AliasEnd::Steered(SteeredKind::Binding(binding)) => {
            answer_computed(ctx, buf, binding, cursor, rotations)
        }
        AliasEnd::Steered(SteeredKind::Addresses(route)) => {
            let QueryContext { snapshot, query, peer, now, size_limit, .. } = *ctx;
            let route = snapshot.plan.route(route);
            answer_steered(snapshot, query, buf, size_limit.records_end, route, peer, rotations, now, cursor)
        }
        AliasEnd::Dname(dname) => answer_below_dname(ctx, scratch, rotations, buf, cursor, dname),
    }
}

/// Handles records that are built per query ([`ComputedAnswer`](crate::authority::plan::ComputedAnswer)),
/// names below a DNAME, and names outside all zones (REFUSED).
#[cold]
fn answer_special(
    ctx: &QueryContext<'_>,
    scratch: &mut QueryName,
    rotations: &mut [u32; 3],
    buf: &mut [u8],
    found: LookupResult,
) -> ResponseBody {
    let cursor =
        AnswerCursor { offset: ctx.query.question_end, answer_count: 0, owner: OwnerPointer::QUESTION.bytes };
    match found {
        LookupResult::Binding(binding) => answer_computed(ctx, buf, binding, cursor, rotations),
        LookupResult::Dname(dname) => answer_below_dname(ctx, scratch, rotations, buf, cursor, dname),
        _ => ResponseBody::from_rcode(ctx.query, rcode::REFUSED).with_error(&ede::NOT_SERVED),
    }
}

/// Attributes the response to the DNAME's zone.
fn answer_below_dname(
    ctx: &QueryContext<'_>,
    scratch: &mut QueryName,
    rotations: &mut [u32; 3],
    buf: &mut [u8],
    cursor: AnswerCursor,
    dname: DnameId,
) -> ResponseBody {
    let zone = ctx.snapshot.plan.zones.dname(dname).zone;
    ResponseBody { zone, ..substitute_dname(ctx, scratch, rotations, buf, cursor, dname) }
}

/// Returns whether the CNAME chain `alias` ends at a service.
#[inline]
fn is_alias_steered(plan: &Plan, alias: AliasId) -> bool {
    matches!(plan.zones.alias(alias).end, AliasEnd::Steered(_))
}

/// Writes the precompiled CNAME chain `alias`, whose final target (a service or a name below a DNAME) is
/// resolved at query time. Returns that target and the position for its records. If the CNAMEs would end
/// beyond offset `limit`, returns the ID of their precompiled response as `Err`, for [`copy_precompiled`] to
/// truncate.
#[inline]
fn write_cname_chain(
    plan: &Plan,
    name: &QueryName,
    query: &Query,
    buf: &mut [u8],
    limit: usize,
    alias: AliasId,
) -> Result<(AliasEnd, AnswerCursor), TemplateId> {
    let &PartialChain { chain: id, target_pointer: owner, end, .. } = plan.zones.alias(alias);
    let chain = plan.zones.template(id);
    let delta = (name.wire_len() - usize::from(chain.name_len)) as u16;
    let offset = query.question_end;
    if offset + usize::from(chain.body_len) > limit {
        return Err(id);
    }
    let offset = copy_template(plan, buf, offset, chain, usize::from(chain.body_len), delta);
    Ok((
        end,
        AnswerCursor { offset, answer_count: chain.header().answer_count(), owner: owner.shift_by(delta) },
    ))
}

enum UpdateTriage {
    /// The slow path has already processed the UPDATE, or it is rejected immediately.
    Respond(UpdateResponse),
    /// The UPDATE goes to the slow path, with the name of its TSIG key.
    Defer(Name),
}

#[cold]
fn triage_update(
    plan: &Plan,
    worker: &mut Worker,
    peer: IpAddr,
    signer: Option<&TsigSigner>,
    is_well_formed: bool,
) -> UpdateTriage {
    if let Some(failures) = &worker.auth_failures
        && signer.is_none()
        && plan.accepts_updates()
    {
        failures.record(match is_well_formed {
            true => AuthFailure::unsigned_update(peer),
            false => AuthFailure::malformed_update(peer),
        });
    }

    match (worker.update_response.take(), signer) {
        (Some(response), _) => UpdateTriage::Respond(response),
        _ if !plan.accepts_updates() => UpdateTriage::Respond(UpdateResponse {
            rcode: rcode::NOTIMP,
            error: Some(&UNSUPPORTED_OPCODE_ERROR),
        }),
        _ if !is_well_formed => UpdateTriage::Respond(UpdateResponse { rcode: rcode::FORMERR, error: None }),
        (None, None) => UpdateTriage::Respond(UpdateResponse {
            rcode: rcode::REFUSED,
            error: Some(&ede::UNSIGNED_UPDATE),
        }),
        (None, Some(signer)) => UpdateTriage::Defer(signer.key_name().clone()),
    }
}

/// Builds the error response for a rejected packet.
#[cold]
fn rejection_response(query: &mut Query, rcode: u16, question_end: usize) -> ResponseBody {
    query.qtype = 0;
    query.question_end = question_end;
    if let Some(edns) = &mut query.edns {
        edns.subnet = None; // RFC 7871 §7.2.2: a malformed subnet is not echoed
    }
    ResponseBody::from_rcode(query, rcode)
}

/// Returns whether to answer a `_why.<service>` TXT query with an explanation: the service exists, the zone
/// has no record with that name, and the client is allowed to ask.
#[cold]
fn is_allowed_why_query(snapshot: &Snapshot, name: &QueryName, found: LookupResult, peer: IpAddr) -> bool {
    let plan = &*snapshot.plan;
    let is_unused_name =
        matches!(found, LookupResult::Template(_) | LookupResult::Steered(_) | LookupResult::Binding(_))
            && !plan.zones.has_exact_name(name);
    let is_allowed = plan.settings.why_networks.iter().any(|network| network.contains(peer.to_canonical()));
    is_unused_name && is_allowed && find_why_route(snapshot, name).is_some()
}

/// Returns the route that `_why.<service>` refers to: that of its A records, or else AAAA, or that of its
/// CNAME if it may select a CDN.
pub(crate) fn find_why_route(snapshot: &Snapshot, name: &QueryName) -> Option<RouteId> {
    let plan = &*snapshot.plan;
    let route_for = |qtype| plan.route_for_lookup(plan.zones.lookup_without_first_label(name, qtype));
    route_for(rtype::A).or_else(|| route_for(rtype::AAAA)).or_else(|| dynamic::find_why_route(snapshot, name))
}

/// Hands the query in the first `len` bytes of `buf` to the slow path.
#[cold]
fn defer_query(buf: &[u8], len: usize) -> ReplyAction {
    ReplyAction::Defer(DeferredQuery { query: buf[..len].into(), key: None })
}
