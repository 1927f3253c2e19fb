//! Verifies queries that are signed with TSIG (RFC 8945), and responds to those that fail.

use std::net::IpAddr;

use super::auth_failures::AuthFailure;
use super::body::ResponseBody;
use super::context::{QueryContext, QueryOptions, SizeLimit};
use super::exchange::{QueryTime, Transport};
use super::finish::rate_limit_and_finish;
use super::worker::{ParsedQuery, ReplyAction, Worker};
use crate::authority::snapshot::Snapshot;
use crate::dns::wire::edns::EMPTY_OPT_LEN;
use crate::dns::wire::query::{QueryRejection, rcode};
use crate::dns::wire::tsig::{self, TsigError, TsigRejection, TsigSigner};

/// Verifies the TSIG of `message`, which `worker` has parsed, and records a failure.
pub(super) fn authenticate(
    snapshot: &Snapshot,
    worker: &Worker,
    now: QueryTime,
    message: &[u8],
    peer: IpAddr,
    parse_result: &Result<(), QueryRejection>,
) -> Result<TsigSigner, TsigError> {
    let tsig_offset = usize::from(worker.current.query.tsig_offset);
    let keys = &snapshot.plan.settings.keys;
    let verified = tsig::verify_query(keys, message, tsig_offset, now.unix_secs);
    if let (Err(tsig_error), Some(failures)) = (&verified, &worker.auth_failures) {
        let parsed = (&worker.current.query, parse_result);
        failures.record(AuthFailure::from_tsig_error(tsig_error, keys, message, parsed, peer, now.unix_secs));
    }
    verified
}

/// Reports the reason, `rejected`, in a TSIG record if that fits.
pub(super) fn respond_notauth(
    snapshot: &Snapshot,
    worker: &mut Worker,
    now: QueryTime,
    buf: &mut [u8],
    peer: IpAddr,
    transport: Transport,
    rejected: &TsigRejection,
) -> ReplyAction {
    let Worker { current, limiter, .. } = worker;
    if let Some(edns) = &mut current.query.edns {
        edns.subnet = None;
    }
    let ParsedQuery { query, name, .. } = &**current;
    let base_options = QueryOptions::from_query(&snapshot.plan, query, now, peer, None, None);
    // An unknown key's names may be long. If the TSIG record does not fit, only the RCODE reports the error.
    let max_len = SizeLimit::for_query(&snapshot.plan, query, buf.len(), transport, &base_options).opt_end;
    let min_len = query.question_end + query.edns.as_ref().map_or(0, |_| EMPTY_OPT_LEN);
    let fits = min_len + rejected.max_record_len() <= max_len;
    let options = if fits {
        QueryOptions { tsig_len: rejected.max_record_len(), ..base_options }
    } else {
        base_options
    };
    let size_limit = SizeLimit::for_query(&snapshot.plan, query, buf.len(), transport, &options);
    let ctx = QueryContext { snapshot, query, name, now, peer, transport, size_limit, options };
    let body = ResponseBody::from_rcode(query, rcode::NOTAUTH);
    match rate_limit_and_finish(&ctx, limiter, buf, body) {
        ReplyAction::Send(len, info) if fits => ReplyAction::Send(rejected.append_record(buf, len), info),
        reply => reply,
    }
}
