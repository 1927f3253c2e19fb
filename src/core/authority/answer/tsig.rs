//! Answers queries that are signed with TSIG (RFC 8945).

use std::net::IpAddr;

use super::auth_failures::AuthFailure;
use super::body::ResponseBody;
use super::context::{QueryContext, QueryOptions, SizeLimit};
use super::finish::rate_limit_and_finish;
use super::respond::respond_uncommon;
use super::worker::{ParsedQuery, QueryTime, ReplyAction, Transport, Worker};
use crate::authority::snapshot::Snapshot;
use crate::dns::wire::edns::EMPTY_OPT_LEN;
use crate::dns::wire::query::{QueryRejection, rcode};
use crate::dns::wire::tsig::{self, TsigError, TsigRejection};

/// Verifies a query's TSIG, answers the query, and signs the response. Reserves space for the TSIG record
/// after the OPT record.
#[cold]
#[expect(
    clippy::too_many_arguments,
    reason = "the per-query state is destructured once and passed as separate borrows"
)]
pub(super) fn respond_with_tsig(
    snapshot: &Snapshot,
    worker: &mut Worker,
    now: QueryTime,
    buf: &mut [u8],
    len: usize,
    peer: IpAddr,
    transport: Transport,
    parse_result: Result<(), QueryRejection>,
) -> ReplyAction {
    let tsig_offset = usize::from(worker.current.query.tsig_offset);
    // A message that cannot be parsed to its end cannot be verified; one with any other error can.
    if let Err(QueryRejection::Drop | QueryRejection::Respond { rcode: rcode::FORMERR, error: None, .. }) =
        parse_result
    {
        return respond_uncommon(snapshot, worker, now, buf, len, peer, transport, parse_result, None);
    }
    let keys = &snapshot.plan.settings.keys;
    let verified = tsig::verify_query(keys, &buf[..len], tsig_offset, now.unix_secs);
    if let (Err(tsig_error), Some(failures)) = (&verified, &worker.auth_failures) {
        let parsed = (&worker.current.query, &parse_result);
        failures.record(AuthFailure::from_tsig_error(
            tsig_error,
            keys,
            &buf[..len],
            parsed,
            peer,
            now.unix_secs,
        ));
    }
    let mut signer = match verified {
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
            return respond_notauth(snapshot, worker, now, buf, peer, transport, &rejected);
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

/// Reports the reason, `rejected`, in a TSIG record if that fits.
fn respond_notauth(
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
