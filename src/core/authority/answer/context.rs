//! The context of one query: the parsed message, its options, and the size limit of its response.

use std::net::IpAddr;

use super::exchange::{QueryTime, Transport};
use crate::authority::plan::{ClientMapping, Plan, ServiceRoute};
use crate::authority::snapshot::Snapshot;
use crate::dns::wire::cookie::{COOKIE_LEN, CookieStatus};
use crate::dns::wire::edns::{self, RequestedOptions};
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::Query;
use crate::dns::wire::tsig::TsigSigner;
use crate::dns::zone::record::rtype;
use crate::steering::client::SteeringClient;

/// Maximum response size in bytes for a client without EDNS (RFC 1035 §4.2.1).
pub(crate) const PLAIN_RESPONSE_MAX: usize = 512;
/// Maximum response size in bytes over a stream transport.
pub(crate) const STREAM_RESPONSE_MAX: usize = 65_535;

/// A query and everything needed to answer it. Used for uncommon kinds of responses.
#[derive(Clone, Copy)]
pub(super) struct QueryContext<'q> {
    pub(super) snapshot: &'q Snapshot,
    pub(super) query: &'q Query,
    pub(super) name: &'q QueryName,
    pub(super) now: QueryTime,
    pub(super) peer: IpAddr,
    pub(super) transport: Transport,
    pub(super) size_limit: SizeLimit,
    pub(super) options: QueryOptions<'q>,
}

impl<'q> QueryContext<'q> {
    /// Identifies the client by its ECS subnet or its resolver's address, and looks it up in the map of
    /// `route`.
    pub(super) fn map_client(&self, route: &ServiceRoute) -> (SteeringClient, ClientMapping<'q>) {
        let plan = &self.snapshot.plan;
        let subnet = self.query.edns.as_ref().and_then(|edns| edns.subnet.as_ref());
        let client = plan.identify_client(route, subnet, self.peer);
        (client, plan.map_client(route, &client))
    }
}

/// The uncommon options of a query (EDNS options, cookie, TSIG, DNSSEC) and their effect on the response.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct QueryOptions<'q> {
    /// The EDNS options that the client requested.
    pub(super) requested: RequestedOptions,
    /// What the query's cookie proves about the client, and the cookie for the response.
    pub(super) cookie: Option<(CookieStatus, [u8; COOKIE_LEN])>,
    /// The TSIG signer for the response, if the query has a valid TSIG.
    pub(super) tsig: Option<&'q TsigSigner>,
    /// The length of the response's TSIG record; 0 if it has none.
    pub(super) tsig_len: usize,
    /// How to sign the response, if it may come from a signed zone.
    pub(super) dnssec: Option<SigningParams>,
}

impl<'q> QueryOptions<'q> {
    /// Collects the EDNS options of a query, as far as it could be parsed, and checks its cookie. `tsig` is
    /// set if the query's TSIG was verified, and `dnssec` if the response may need DNSSEC signatures.
    pub(super) fn from_query(
        plan: &Plan,
        query: &Query,
        now: QueryTime,
        peer: IpAddr,
        tsig: Option<&'q TsigSigner>,
        dnssec: Option<SigningParams>,
    ) -> QueryOptions<'q> {
        let tsig_len = tsig.map_or(0, TsigSigner::max_record_len);
        let options = QueryOptions { tsig, tsig_len, dnssec, ..QueryOptions::default() };
        let Some(edns) = &query.edns else { return options };
        let check_cookie = |cookie| plan.settings.cookies.verify_cookie(cookie, peer, now.unix_secs);
        QueryOptions { requested: edns.requested, cookie: edns.cookie().and_then(check_cookie), ..options }
    }

    #[inline]
    pub(super) fn cookie_status(&self) -> Option<CookieStatus> {
        self.cookie.map(|(sender, _)| sender)
    }

    /// Returns whether response rate limiting applies to a query that came directly from its client. A stream
    /// transport, TSIG or a valid cookie proves that the address is not spoofed. Queries through a load
    /// balancer have their own rules, in `ResponseRateLimiter::check_proxied_response`.
    #[inline]
    pub(super) fn is_rate_limited(&self, transport: Transport) -> bool {
        transport == Transport::Udp
            && self.tsig.is_none()
            && self.cookie_status() != Some(CookieStatus::Valid)
    }
}

/// Parameters for signing a response.
#[derive(Clone, Copy, Debug)]
pub(super) struct SigningParams {
    /// The current Unix time in seconds.
    pub(super) unix_secs: u64,
    /// Whether this thread may compute missing signatures.
    pub(super) may_sign: bool,
}

impl SigningParams {
    /// Returns `None` unless the query has the DO bit or asks for RRSIG or NSEC records.
    #[inline]
    pub(super) fn for_query(query: &Query, now: QueryTime, may_sign: bool) -> Option<SigningParams> {
        let dnssec_ok = query.edns.as_ref().is_some_and(|edns| edns.dnssec_ok);
        let is_dnssec_qtype = matches!(query.qtype, rtype::RRSIG | rtype::NSEC);
        (dnssec_ok || is_dnssec_qtype).then_some(SigningParams { unix_secs: now.unix_secs, may_sign })
    }
}

/// The size limits of a response, as offsets into the message.
#[derive(Clone, Copy, Debug)]
pub(super) struct SizeLimit {
    /// The offset by which the records must end, so that OPT and TSIG still fit.
    pub(super) records_end: usize,
    /// The offset by which the OPT record must end, so that TSIG still fits.
    pub(super) opt_end: usize,
}

impl SizeLimit {
    /// Allows for the transport, the EDNS payload size and any TSIG record.
    #[inline(always)]
    pub(super) fn for_query(
        plan: &Plan,
        query: &Query,
        buf_len: usize,
        transport: Transport,
        options: &QueryOptions<'_>,
    ) -> SizeLimit {
        let (max_len, opt_len) = match &query.edns {
            None => (PLAIN_RESPONSE_MAX, 0),
            Some(edns) => {
                let options_len =
                    if options.requested.is_empty() { 0 } else { max_options_len(plan, options.requested) };
                let opt_len = edns::response_opt_len(edns.subnet.as_ref()) + options_len;
                (usize::from(edns.payload_size.min(plan.settings.payload_max)), opt_len)
            }
        };
        let max_len = if transport.is_udp() { max_len } else { STREAM_RESPONSE_MAX };
        let opt_end = max_len.min(buf_len).saturating_sub(options.tsig_len);
        SizeLimit { records_end: opt_end.saturating_sub(opt_len), opt_end }
    }
}

/// Returns the maximum encoded length of the EDNS options that the client requested.
#[cold]
fn max_options_len(plan: &Plan, requested: RequestedOptions) -> usize {
    let options = edns::ResponseOptions {
        nsid: if requested.has_nsid() { &plan.settings.nsid } else { &[] },
        cookie: requested.has_cookie().then_some([0; COOKIE_LEN]),
        keepalive: requested.has_keepalive().then_some(0),
        zone_version: requested.has_zone_version().then_some((0, 0)),
        error: None,
    };
    options.len()
}

/// Returns whether the query has a client subnet and its resolver is trusted to send one.
#[inline]
pub(super) fn has_trusted_subnet(plan: &Plan, query: &Query, peer: IpAddr) -> bool {
    query.edns.as_ref().is_some_and(|edns| edns.subnet.is_some()) && !plan.is_ecs_ignored_from(peer)
}
