//! Answers queries with TSIG (RFC 8945).

use std::net::IpAddr;

use super::asking::{Asking, Beside, Room};
use super::auth_failures::AuthFailure;
use super::body::Body;
use super::ending::end;
use super::respond::unusual;
use super::worker::{Now, Question, Reply, Transport, Worker};
use crate::dns::wire::edns::EMPTY_OPT_LEN;
use crate::dns::wire::query::{QueryRejection, rcode};
use crate::dns::wire::tsig::{self, TsigError, TsigRejection};
use crate::serving::snapshot::Snapshot;

/// Answers a query with TSIG, and adds a TSIG to the answer. Reserves room for that record behind the OPT.
#[cold]
#[expect(clippy::too_many_arguments, reason = "one query's whole world, taken apart once")]
pub(super) fn respond(
    snapshot: &Snapshot,
    worker: &mut Worker,
    now: Now,
    buf: &mut [u8],
    len: usize,
    peer: IpAddr,
    transport: Transport,
    read: Result<(), QueryRejection>,
) -> Reply {
    let at = usize::from(worker.question.query.tsig_offset);
    // A message that cannot be read to its end cannot be verified either; one with another error can.
    if let Err(QueryRejection::Drop | QueryRejection::Respond { rcode: rcode::FORMERR, error: None, .. }) =
        read
    {
        return unusual(snapshot, worker, now, buf, len, peer, transport, read, None);
    }
    let keys = &snapshot.plan.settings.keys;
    let verified = tsig::verify_query(keys, &buf[..len], at, now.unix_s);
    if let (Err(refusal), Some(failures)) = (&verified, &worker.auth_failures) {
        let parsed = (&worker.question.query, &read);
        failures.record(AuthFailure::from_refusal(refusal, keys, &buf[..len], parsed, peer, now.unix_s));
    }
    let mut signer = match verified {
        Ok(signer) => signer,
        Err(TsigError::Malformed) => {
            let reject = QueryRejection::Respond {
                rcode: rcode::FORMERR,
                question_end: worker.question.query.question_end,
                error: None,
            };
            return unusual(snapshot, worker, now, buf, len, peer, transport, Err(reject), None);
        }
        Err(TsigError::NotAuth(refused)) => {
            return refuse(snapshot, worker, now, buf, peer, transport, &refused);
        }
    };
    match unusual(snapshot, worker, now, buf, len, peer, transport, read, Some(&signer)) {
        Reply::Done(len, fact) => Reply::Done(signer.sign(buf, len, now.unix_s), fact),
        Reply::Stream(mut transfer) => {
            transfer.sign_with(signer);
            Reply::Stream(transfer)
        }
        reply => reply,
    }
}

/// NOTAUTH, with the error in a TSIG record if that fits.
fn refuse(
    snapshot: &Snapshot,
    worker: &mut Worker,
    now: Now,
    buf: &mut [u8],
    peer: IpAddr,
    transport: Transport,
    refused: &TsigRejection,
) -> Reply {
    let Worker { question, limiter, .. } = worker;
    if let Some(edns) = &mut question.query.edns {
        edns.subnet = None;
    }
    let Question { query, name, .. } = &**question;
    let of = Beside::of(&snapshot.plan, query, now, peer, None, None);
    // A foreign key's names may be long. Where the TSIG record does not fit, the RCODE alone reports the error.
    let most = Room::of(&snapshot.plan, query, buf.len(), transport, &of).all;
    let least = query.question_end + query.edns.as_ref().map_or(0, |_| EMPTY_OPT_LEN);
    let fits = least + refused.max_record_len() <= most;
    let beside = if fits { Beside { tsig_len: refused.max_record_len(), ..of } } else { of };
    let room = Room::of(&snapshot.plan, query, buf.len(), transport, &beside);
    let asking = Asking { snapshot, query, name, now, peer, transport, room, beside };
    let body = Body::bare(query, rcode::NOTAUTH);
    match end(&asking, limiter, buf, body) {
        Reply::Done(len, fact) if fits => Reply::Done(refused.append_record(buf, len), fact),
        reply => reply,
    }
}
