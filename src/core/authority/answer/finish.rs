//! Finishes a response: applies the rate limit, signs it, and writes its OPT record and header.

use std::ops::Range;

use super::body::ResponseBody;
use super::context::{QueryContext, QueryOptions, SizeLimit};
use super::dnssec::sign_response;
use super::exchange::{EcsScope, ResponseInfo, Transport};
use super::rrl::{ResponseRateLimiter, RrlAction, RrlCategory};
use super::worker::{DeferredQuery, ReplyAction};
use crate::authority::snapshot::Snapshot;
use crate::dns::dnssec::signer::MissingSignatureError;
use crate::dns::wire::cookie::CookieStatus;
use crate::dns::wire::edns::{self, ExtendedError, ResponseOptions};
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::{HEADER_LEN, Query, rcode};
use crate::dns::zone::record::CLASS_IN;

/// Applies response rate limiting and, if the response may be sent, completes it with signatures, the OPT
/// record and the header. Handles responses outside the hot path, such as errors, DNAMEs, steered HTTPS
/// records, and all responses to a load balancer over UDP.
#[cold]
#[inline(never)]
pub(super) fn rate_limit_and_finish(
    ctx: &QueryContext<'_>,
    limiter: &mut ResponseRateLimiter,
    buf: &mut [u8],
    body: ResponseBody,
) -> ReplyAction {
    let QueryContext { snapshot, query, name, now, peer, transport, options, .. } = *ctx;
    let config = &snapshot.plan.settings.rrl;
    let kind = RrlCategory::from_header(&body.header);
    let action = if options.is_rate_limited(transport) {
        limiter.check_response(config, peer, kind, now.unix_secs)
    } else if transport == Transport::ProxiedUdp && options.tsig.is_none() {
        limiter.check_proxied_response(config, peer, options.cookie_status(), kind, now.unix_secs)
    } else {
        RrlAction::Send
    };
    match action {
        RrlAction::Send => finish_response::<true>(snapshot, query, name, buf, body, transport, &options),
        RrlAction::Slip => slip_response(ctx, buf, body.zone),
        RrlAction::Drop => ReplyAction::RateLimited,
    }
}

/// Sends an empty TC or BADCOOKIE response in place of one that exceeds the rate limit, so that real clients
/// retry over TCP or with the cookie.
#[cold]
#[inline(never)]
pub(super) fn slip_response(ctx: &QueryContext<'_>, buf: &mut [u8], zone: u32) -> ReplyAction {
    let QueryContext { snapshot, query, name, transport, options, .. } = *ctx;
    let body = match options.cookie_status() {
        Some(CookieStatus::ClientOnly | CookieStatus::Invalid) => {
            ResponseBody::from_rcode(query, rcode::BADCOOKIE)
        }
        // A valid cookie is limited only behind a load balancer, where a new cookie would not help.
        Some(CookieStatus::Valid) | None => {
            let empty = ResponseBody::from_rcode(query, rcode::NOERROR);
            ResponseBody { header: empty.header.with_truncated(), ..empty }
        }
    };
    match finish_response::<true>(
        snapshot,
        query,
        name,
        buf,
        ResponseBody { zone, ..body },
        transport,
        &options,
    ) {
        ReplyAction::Send(len, info) => ReplyAction::Send(len, ResponseInfo { slipped: true, ..info }),
        reply => reply,
    }
}

/// Completes the response in `buf`: adds signatures (if `DNSSEC` is set), the OPT record and the header.
#[inline(always)]
pub(super) fn finish_response<const DNSSEC: bool>(
    snapshot: &Snapshot,
    query: &Query,
    name: &QueryName,
    buf: &mut [u8],
    body: ResponseBody,
    transport: Transport,
    options: &QueryOptions<'_>,
) -> ReplyAction {
    let mut body = body;
    if DNSSEC && let Some(params) = options.dnssec {
        let limit = SizeLimit::for_query(&snapshot.plan, query, buf.len(), transport, options).records_end;
        if let Err(MissingSignatureError) =
            sign_response(snapshot, query, name, buf, limit, &mut body, params)
        {
            return ReplyAction::Defer(DeferredQuery::default()); // `respond` adds the query
        }
    }

    let ResponseBody { mut end, mut header, scope_len, decision, zone, error, .. } = body;
    let mut ecs = None;
    if let Some(edns) = &query.edns {
        ecs =
            edns.subnet.as_ref().map(|subnet| EcsScope { ipv6: subnet.is_ipv6(), prefix_length: scope_len });
        let subnet = edns.subnet.as_ref().map(|subnet| (subnet, scope_len));
        let start = end;
        let payload = snapshot.plan.settings.payload_max;
        end += edns::write_opt(&mut buf[start..], payload, body.rcode(), edns.dnssec_ok, subnet);
        if !options.requested.is_empty() || error.is_some() {
            end = append_edns_options(
                snapshot,
                query,
                name,
                buf,
                start..end,
                (body.rcode(), error),
                transport,
                options,
            );
        }
        if transport.is_encrypted() && options.tsig.is_none() {
            end = edns::pad_message(buf, start..end);
        }
        header.add_additional();
    }
    header.write_to(buf);

    let rcode = body.rcode();
    let truncated = header.is_truncated();
    let cookie_status = options.cookie_status();
    let zone = snapshot.plan.zone_counter_ids.get(zone as usize).copied().unwrap_or_default();
    ReplyAction::Send(
        end,
        ResponseInfo {
            rcode,
            qtype: query.qtype,
            zone,
            truncated,
            slipped: false,
            ecs,
            cookie_status,
            decision,
        },
    )
}

/// Appends the NSID, cookie, TCP keepalive, ZONEVERSION and extended error options, where they apply, to the
/// OPT record at `opt` in `buf`. Returns the record's new end offset.
#[cold]
#[inline(never)]
#[expect(
    clippy::too_many_arguments,
    reason = "the per-query state is destructured once and passed as separate borrows"
)]
fn append_edns_options(
    snapshot: &Snapshot,
    query: &Query,
    name: &QueryName,
    buf: &mut [u8],
    opt: Range<usize>,
    (rcode, error): (u16, Option<&'static ExtendedError>),
    transport: Transport,
    options: &QueryOptions<'_>,
) -> usize {
    let settings = &snapshot.plan.settings;
    let requested = options.requested;
    let extra_options = ResponseOptions {
        nsid: if requested.has_nsid() { &settings.nsid } else { &[] },
        cookie: options.cookie.map(|(_, cookie)| cookie),
        // RFC 7828 §3.2.1: the option has no meaning over UDP. Encrypted connections have a different
        // timeout.
        keepalive: (requested.has_keepalive() && transport == Transport::Tcp)
            .then_some(settings.keepalive_100ms),
        zone_version: requested
            .has_zone_version()
            .then(|| zone_version_option(snapshot, query, name, rcode))
            .flatten(),
        error,
    };
    let opt_limit = SizeLimit::for_query(&snapshot.plan, query, buf.len(), transport, options).opt_end;
    opt.start + extra_options.append_to_opt(&mut buf[opt.start..opt_limit.max(opt.end)], opt.len())
}

/// Returns the data of the EDNS ZONEVERSION option: the label count and SOA serial of the zone that contains
/// `name`, even for a referral, a negative response or SERVFAIL (RFC 9660 §3.2).
fn zone_version_option(
    snapshot: &Snapshot,
    query: &Query,
    name: &QueryName,
    rcode: u16,
) -> Option<(u8, u32)> {
    let is_zone_rcode = [rcode::NOERROR, rcode::NXDOMAIN, rcode::YXDOMAIN, rcode::SERVFAIL].contains(&rcode);
    if query.qclass != CLASS_IN || query.question_end == HEADER_LEN || !is_zone_rcode {
        return None;
    }
    let zone = snapshot.plan.find_enclosing_zone(name, query.qtype)?;
    let labels = snapshot.plan.served_zones[zone as usize].origin.label_count();
    Some((labels as u8, snapshot.serial(zone)))
}
