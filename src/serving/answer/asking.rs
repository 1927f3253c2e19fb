//! A question with everything that is needed to answer it.

use std::net::IpAddr;

use super::dnssec::Dnssec;
use super::worker::{Now, Transport};
use crate::dns::wire::cookie::{COOKIE_LEN, CookieStatus};
use crate::dns::wire::edns::{self, RequestedOptions};
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::Query;
use crate::dns::wire::tsig::TsigSigner;
use crate::serving::plan::{Placed, Plan, Route};
use crate::serving::snapshot::Snapshot;
use crate::steering::client::SteeringClient;

/// The longest answer for a client without EDNS (RFC 1035 §4.2.1).
pub const PLAIN_MAX: usize = 512;
/// The longest answer over a stream.
pub const STREAM_MAX: usize = 65_535;

/// A question with everything that is needed to answer it, for rare kinds of answers.
#[derive(Clone, Copy)]
pub(super) struct Asking<'q> {
    pub(super) snapshot: &'q Snapshot,
    pub(super) query: &'q Query,
    pub(super) name: &'q QueryName,
    pub(super) now: Now,
    pub(super) peer: IpAddr,
    pub(super) transport: Transport,
    pub(super) room: Room,
    pub(super) beside: Beside<'q>,
}

impl<'q> Asking<'q> {
    /// The client whom a route answers, and its place on the route's map.
    pub(super) fn place(&self, route: &Route) -> (SteeringClient, Placed<'q>) {
        let plan = &self.snapshot.plan;
        let subnet = self.query.edns.as_ref().and_then(|edns| edns.subnet.as_ref());
        let client = plan.client(route, subnet, self.peer);
        (client, plan.place(route, &client))
    }
}

/// Rare additions to a query, and their effect on the answer.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Beside<'q> {
    /// Options that the client asks for.
    pub(super) wants: RequestedOptions,
    /// What the query's cookie proves about the client, and the cookie for the answer.
    pub(super) cookie: Option<(CookieStatus, [u8; COOKIE_LEN])>,
    /// The TSIG signer for the answer, if the query has a valid TSIG.
    pub(super) tsig: Option<&'q TsigSigner>,
    /// The length of the answer's TSIG record; 0 without one.
    pub(super) tsig_len: usize,
    /// How the answer is signed, if it may come from a signed zone.
    pub(super) dnssec: Option<Dnssec>,
}

impl<'q> Beside<'q> {
    /// The additions of a query, as far as it could be read. `tsig` has verified its TSIG.
    pub(super) fn of(
        plan: &Plan,
        query: &Query,
        now: Now,
        peer: IpAddr,
        tsig: Option<&'q TsigSigner>,
        dnssec: Option<Dnssec>,
    ) -> Beside<'q> {
        let tsig_len = tsig.map_or(0, TsigSigner::max_record_len);
        let own = Beside { tsig, tsig_len, dnssec, ..Beside::default() };
        let Some(edns) = &query.edns else { return own };
        let check = |cookie| plan.settings.cookies.verify_cookie(cookie, peer, now.unix_s);
        Beside { wants: edns.requested, cookie: edns.cookie().and_then(check), ..own }
    }

    /// What the query's cookie proves about the client.
    #[inline]
    pub(super) fn sender(&self) -> Option<CookieStatus> {
        self.cookie.map(|(sender, _)| sender)
    }

    /// Whether rate limits apply: streams, TSIG and valid cookies prove that the address is not spoofed.
    #[inline]
    pub(super) fn is_counted(&self, transport: Transport) -> bool {
        transport == Transport::Udp && self.tsig.is_none() && self.sender() != Some(CookieStatus::Valid)
    }
}

/// The greatest length of an answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    /// Where the answer's records must end, so that its OPT and TSIG still fit.
    pub(super) records: usize,
    /// Where the answer's OPT must end, so that its TSIG still fits.
    pub(super) all: usize,
}

impl Room {
    /// The room for an answer in a buffer of `buf` octets.
    #[inline(always)]
    pub(super) fn of(
        plan: &Plan,
        query: &Query,
        buf: usize,
        transport: Transport,
        beside: &Beside<'_>,
    ) -> Room {
        let (taken, opt) = match &query.edns {
            None => (PLAIN_MAX, 0),
            Some(edns) => {
                let rare = if beside.wants.is_empty() { 0 } else { rare_len(plan, beside.wants) };
                let opt = edns::response_opt_len(edns.subnet.as_ref()) + rare;
                (usize::from(edns.payload_size.min(plan.settings.payload_max)), opt)
            }
        };
        let taken = if transport == Transport::Udp { taken } else { STREAM_MAX };
        let all = taken.min(buf).saturating_sub(beside.tsig_len);
        Room { records: all.saturating_sub(opt), all }
    }
}

/// The greatest length of the options that the client asks for.
#[cold]
fn rare_len(plan: &Plan, wants: RequestedOptions) -> usize {
    let rare = edns::ResponseOptions {
        nsid: if wants.has_nsid() { &plan.settings.nsid } else { &[] },
        cookie: wants.has_cookie().then_some([0; _]),
        keepalive: wants.has_keepalive().then_some(0),
        zone_version: wants.has_zone_version().then_some((0, 0)),
        error: None,
    };
    rare.len()
}
