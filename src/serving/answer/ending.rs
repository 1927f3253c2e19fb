//! The end of an answer: whether it is sent, its OPT, its header.

use std::ops::Range;

use super::asking::{Asking, Beside, Room};
use super::body::Body;
use super::dnssec::sign;
use super::limit::{Kind, Limiter, Verdict};
use super::worker::{Ask, Fact, Reply, Scope, Transport};
use crate::dns::dnssec::signer::MissingSignatureError;
use crate::dns::wire::edns::{self, ExtendedError, ResponseOptions};
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::{HEADER_LEN, Query, rcode};
use crate::dns::zone::record::CLASS_IN;
use crate::serving::snapshot::Snapshot;

/// Completes an answer to a rare kind of query.
#[cold]
#[inline(never)]
pub(super) fn end(asking: &Asking<'_>, limiter: &mut Limiter, buf: &mut [u8], body: Body) -> Reply {
    let Asking { snapshot, query, name, now, peer, transport, beside, .. } = *asking;
    if beside.is_counted(transport) {
        match limiter.count(&snapshot.plan.settings.rates, peer, Kind::of(&body.header), now.unix_s) {
            Verdict::Send => {}
            Verdict::Slip => return slip(asking, buf, body.zone),
            Verdict::Drop => return Reply::Limited,
        }
    }
    finish::<true>(snapshot, query, name, buf, body, transport, &beside)
}

/// Replaces an answer that exceeds the rate limit: genuine clients retry over TCP or with the cookie.
#[cold]
#[inline(never)]
pub(super) fn slip(asking: &Asking<'_>, buf: &mut [u8], zone: u32) -> Reply {
    let Asking { snapshot, query, name, transport, beside, .. } = *asking;
    let body = match beside.cookie {
        Some(_) => Body::bare(query, rcode::BADCOOKIE),
        None => {
            let bare = Body::bare(query, rcode::NOERROR);
            Body { header: bare.header.with_truncated(), ..bare }
        }
    };
    match finish::<true>(snapshot, query, name, buf, Body { zone, ..body }, transport, &beside) {
        Reply::Done(len, fact) => Reply::Done(len, Fact { slipped: true, ..fact }),
        reply => reply,
    }
}

/// Completes the message with its signatures, if `DNSSEC` is set, its OPT and header.
#[inline(always)]
pub(super) fn finish<const DNSSEC: bool>(
    snapshot: &Snapshot,
    query: &Query,
    name: &QueryName,
    buf: &mut [u8],
    body: Body,
    transport: Transport,
    beside: &Beside<'_>,
) -> Reply {
    let mut body = body;
    if DNSSEC && let Some(dnssec) = beside.dnssec {
        let limit = Room::of(&snapshot.plan, query, buf.len(), transport, beside).records;
        if let Err(MissingSignatureError) = sign(snapshot, query, name, buf, limit, &mut body, dnssec) {
            return Reply::Later(Ask::default()); // `respond` adds the query
        }
    }
    let Body { mut end, mut header, scope, steered, zone, error, .. } = body;
    let mut ecs = None;
    if let Some(edns) = &query.edns {
        ecs = edns.subnet.as_ref().map(|subnet| Scope { ipv6: subnet.is_ipv6(), prefix_length: scope });
        let subnet = edns.subnet.as_ref().map(|subnet| (subnet, scope));
        let (start, payload) = (end, snapshot.plan.settings.payload_max);
        end += edns::write_opt(&mut buf[start..], payload, body.rcode(), edns.dnssec_ok, subnet);
        if !beside.wants.is_empty() || error.is_some() {
            end = tell(snapshot, query, name, buf, start..end, (body.rcode(), error), transport, beside);
        }
        if transport.is_encrypted() && beside.tsig.is_none() {
            end = edns::pad_message(buf, start..end);
        }
        header.add_additional();
    }
    header.write_to(buf);
    let (rcode, truncated, sender) = (body.rcode(), header.is_truncated(), beside.sender());
    let zone = snapshot.plan.counted_zones.get(zone as usize).copied().unwrap_or_default();
    Reply::Done(
        end,
        Fact { rcode, qtype: query.qtype, zone, truncated, slipped: false, ecs, sender, steered },
    )
}

/// Adds rare options to the OPT record at `opt`; returns its new end.
#[cold]
#[inline(never)]
#[expect(clippy::too_many_arguments, reason = "one query's whole world, taken apart once")]
fn tell(
    snapshot: &Snapshot,
    query: &Query,
    name: &QueryName,
    buf: &mut [u8],
    opt: Range<usize>,
    (rcode, error): (u16, Option<&'static ExtendedError>),
    transport: Transport,
    beside: &Beside<'_>,
) -> usize {
    let settings = &snapshot.plan.settings;
    let wants = beside.wants;
    let rare = ResponseOptions {
        nsid: if wants.has_nsid() { &settings.nsid } else { &[] },
        cookie: beside.cookie.map(|(_, cookie)| cookie),
        // RFC 7828 §3.2.1: the option has no meaning over UDP. Encrypted connections have another limit.
        keepalive: (wants.has_keepalive() && transport == Transport::Tcp).then_some(settings.keepalive_100ms),
        zone_version: wants.has_zone_version().then(|| zone_version(snapshot, query, name, rcode)).flatten(),
        error,
    };
    let most = Room::of(&snapshot.plan, query, buf.len(), transport, beside).all;
    opt.start + rare.append_to_opt(&mut buf[opt.start..most.max(opt.end)], opt.len())
}

/// RFC 9660 §3.2: the version of the zone that contains the name, even for a referral, a negative answer or a SERVFAIL.
fn zone_version(snapshot: &Snapshot, query: &Query, name: &QueryName, rcode: u16) -> Option<(u8, u32)> {
    let of_zone = [rcode::NOERROR, rcode::NXDOMAIN, rcode::YXDOMAIN, rcode::SERVFAIL].contains(&rcode);
    if query.qclass != CLASS_IN || query.question_end == HEADER_LEN || !of_zone {
        return None;
    }
    let zone = snapshot.plan.zone_of(name, query.qtype)?;
    let labels = snapshot.plan.served[zone as usize].origin.label_count();
    Some((labels as u8, snapshot.serial(zone)))
}
