//! Answers TXT queries for challenge names.

use super::asking::Asking;
use super::body::{Body, FIXED, Fixed, Head};
use crate::dns::wire::query::rcode;
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::acme_challenge::{CHALLENGE_TTL_SECS, ChallengeName, PLACEHOLDER_RDATA};
use crate::dns::zone::record::rtype;

/// Writes the texts of a challenge name behind the head of the answer: all, or none and TC.
#[cold]
pub(super) fn proven(asking: &Asking<'_>, buf: &mut [u8], challenge: &ChallengeName, head: Head) -> Body {
    let proofs = asking.snapshot.proofs.tokens_for(&challenge.owner);
    let idle = proofs.is_empty().then_some(PLACEHOLDER_RDATA);
    let header = ResponseHeader::new(rcode::NOERROR).with_authoritative();
    let (mut at, mut answers) = (head.at, head.answers);
    for rdata in proofs.iter().map(|proof| &*proof.rdata).chain(idle) {
        let end = at + FIXED + rdata.len();
        if end > asking.room.records {
            return Body::unsteered(asking.query.question_end, header.with_truncated());
        }
        let rdata_len = rdata.len() as u16;
        let fixed =
            Fixed { owner: head.owner, rtype: rtype::TXT, ttl_s: CHALLENGE_TTL_SECS, rdata_len }.octets();
        buf[at..at + FIXED].copy_from_slice(&fixed);
        buf[at + FIXED..end].copy_from_slice(rdata);
        (at, answers) = (end, answers + 1);
    }
    Body::unsteered(at, header.with_counts(answers, 0, 0))
}
