//! Allowed differences between correct responses. Each is narrowly defined, has a reason, and is counted.

use std::collections::BTreeSet;

use steerdns_core::authority::answer::worker::Transport;
use steerdns_core::dns::wire::edns::EMPTY_OPT_LEN;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::rtype;

use super::chain::{chain_end, complete_chains};
use super::compare::ComparisonCase;
use crate::support::dns_client::TestQuery;
use crate::support::message::{ParsedMessage, ParsedRecord};

/// An allowed difference between our response and a peer's.
pub struct AllowedDifference {
    /// What differs.
    pub name: &'static str,
    /// Why both answers are correct, or why ours is.
    pub reason: &'static str,
    /// Removes this difference, and no other, from both responses.
    pub normalize: fn(&ComparisonCase<'_>, &mut ParsedMessage, &mut ParsedMessage),
}

/// All allowed differences, in the order in which they are applied.
pub const ALLOWED_DIFFERENCES: &[AllowedDifference] = &[
    AllowedDifference {
        name: "types that ask for an act",
        reason: "RFC 6895 §3.1: 128 to 254 are meta types and 41 is OPT; steerdns returns NOTAUTH or \
              REFUSED for transfers and NOTIMP or FORMERR otherwise, while the peers look up some as data",
        normalize: normalize_meta_types,
    },
    AllowedDifference {
        name: "truncation",
        reason: "RFC 2181 §9: the contents of a truncated response are ignored, and RFC 9471 §3 requires TC \
              if glue is omitted; the TCP responses must match, and TC must be set if the data does not fit",
        normalize: normalize_truncation,
    },
    AllowedDifference {
        name: "CD is copied",
        reason: "RFC 4035 §3.1.6: CD is copied into the response; NSD and Knot clear it",
        normalize: normalize_cd_flag,
    },
    AllowedDifference {
        name: "where a chain is broken off",
        reason: "RFC 1034 §4.3.2 and RFC 6672 §3.2: a server follows aliases as far as it has the data, and \
              the resolver continues from there (RFC 1034 §5.3.3); the complete chains are identical",
        normalize: complete_chains,
    },
    AllowedDifference {
        name: "TTLs that differ within an RRset",
        reason: "RFC 2181 §5.2: an RRset has one TTL, the lowest; NSD returns each record's own TTL, and \
              Knot returns the last",
        normalize: normalize_mixed_ttls,
    },
    AllowedDifference {
        name: "a delegated wildcard",
        reason: "RFC 4592 §4.2: NS records at a wildcard are undefined; steerdns follows RFC 1034 §4.3.2 and \
              treats them as data, not as a zone cut. NSD mostly does too; Knot returns a referral to the \
              wildcard name",
        normalize: normalize_delegated_wildcard,
    },
    AllowedDifference {
        name: "DS of a zone that is not delegated",
        reason: "RFC 4035 §3.1.4.1: the parent zone answers for DS but lacks the name; steerdns returns \
              NODATA because NXDOMAIN would let resolvers deny the whole child zone (RFC 8020)",
        normalize: normalize_undelegated_ds,
    },
    AllowedDifference {
        name: "ANY",
        reason: "RFC 8482 §4: one existing RRset or a synthesized HINFO record is a valid answer to ANY",
        normalize: normalize_any,
    },
    AllowedDifference {
        name: "NS of the zone beside an answer",
        reason: "RFC 2181 §6.1, RFC 1034 §6.2.1: the zone's NS records are optional in the authority section \
              of a positive answer",
        normalize: normalize_authority,
    },
    AllowedDifference {
        name: "additional records",
        reason: "RFC 1034 §4.3.2 step 6: additional addresses are optional, except for the glue of a \
              referral (RFC 9471 §3); every address that steerdns adds comes from a zone file",
        normalize: normalize_additional,
    },
];

/// Ignores the peer's response to a query for a meta type or OPT, if ours is empty and has the expected
/// RCODE.
fn normalize_meta_types(case: &ComparisonCase<'_>, ours: &mut ParsedMessage, theirs: &mut ParsedMessage) {
    let expected = match case.question.qtype {
        41 => 1,
        251 | 252 if !case.model.is_apex(&case.name) => 9,
        251 | 252 => 5,
        128..=254 => 4,
        _ => return,
    };
    if ours.rcode == expected && ours.answer.is_empty() && ours.authority.is_empty() {
        *theirs = ours.clone();
    }
}

/// Ignores the peer's response if a wildcard with NS records matches and we answer from it as ordinary data.
fn normalize_delegated_wildcard(
    case: &ComparisonCase<'_>,
    ours: &mut ParsedMessage,
    theirs: &mut ParsedMessage,
) {
    let end = chain_end(&case.name, ours);
    let Some(wildcard) = case.model.find_wildcard(&end) else { return };
    let alias = |rr: &ParsedRecord| matches!(rr.rtype, rtype::CNAME | rtype::DNAME);
    let data = ours.answer.iter().all(|rr| alias(rr) || rr.owner == end.as_wire());
    if case.model.has_rrset(&wildcard, rtype::NS) && ours.has_flag("aa") && ours.rcode == 0 && data {
        *theirs = ours.clone();
    }
}

/// Ignores the peer's response to a DS query for an undelegated apex, if ours is NODATA.
fn normalize_undelegated_ds(case: &ComparisonCase<'_>, ours: &mut ParsedMessage, theirs: &mut ParsedMessage) {
    let end = chain_end(&case.name, ours);
    let is_undelegated = case.model.is_apex(&end) && !case.model.is_delegated(&end);
    let nodata = ours.rcode == 0 && ours.authority.iter().all(|rr| rr.rtype == rtype::SOA);
    if case.question.qtype == rtype::DS && is_undelegated && nodata {
        *theirs = ours.clone();
    }
}

/// Reduces the peer's response to an ANY query to our synthesized HINFO (RFC 8482) or to our alias records.
fn normalize_any(case: &ComparisonCase<'_>, ours: &mut ParsedMessage, theirs: &mut ParsedMessage) {
    if case.question.qtype != rtype::ANY || ours.rcode != 0 {
        return;
    }
    let end = chain_end(&case.name, ours);
    let (our_records, their_records) =
        (records_owned_by(&ours.answer, &end), records_owned_by(&theirs.answer, &end));
    let is_synthesized = |rr: &ParsedRecord| rr.rtype == rtype::HINFO && rr.rdata == b"\x07RFC8482\0";
    let hinfo = our_records.len() == 1 && our_records.iter().all(is_synthesized) && ours.authority.is_empty();
    let has_data = their_records.iter().any(|rr| rr.rtype != rtype::CNAME);
    if hinfo && has_data && theirs.rcode == 0 && ours.has_flag("aa") && theirs.has_flag("aa") {
        theirs.answer.retain(|rr| rr.owner != end.as_wire());
        theirs.answer.extend(our_records);
        theirs.authority.clear();
        theirs.additional.clear();
    }
    // For an alias, compare only the CNAME and the DNAME that it comes from, whether or not the peer follows
    // it for ANY.
    let alias = |rr: &ParsedRecord| {
        rr.rtype == rtype::CNAME && rr.owner == case.name.as_wire()
            || ours.answer.len() == 2 && rr.rtype == rtype::DNAME
    };
    let is_alias = !ours.answer.is_empty() && ours.answer.iter().all(alias);
    if is_alias && ours.authority.is_empty() && ours.answer.is_subset(&theirs.answer) {
        theirs.rcode = 0; // the RCODE described the target
        theirs.answer.clone_from(&ours.answer);
        theirs.authority.clear();
        theirs.additional.clear();
    }
}

fn records_owned_by(section: &BTreeSet<ParsedRecord>, owner: &Name) -> BTreeSet<ParsedRecord> {
    section.iter().filter(|rr| rr.owner == owner.as_wire()).cloned().collect()
}

/// Clears the CD flag in our response if we copied it from the query and the peer did not.
fn normalize_cd_flag(case: &ComparisonCase<'_>, ours: &mut ParsedMessage, theirs: &mut ParsedMessage) {
    if ours.has_flag("cd") == case.question.checking_disabled && !theirs.has_flag("cd") {
        ours.flags.remove("cd");
    }
}

/// Returns the maximum response size for `question` in bytes.
fn size_limit(question: &TestQuery) -> usize {
    match (question.transport, question.edns) {
        (Transport::Udp, None) => 512,
        (Transport::Udp, Some(payload)) => usize::from(payload.clamp(512, 1232)),
        _ => 65_535,
    }
}

/// Replaces both responses with the full ones over TCP if either is truncated and we set TC correctly.
fn normalize_truncation(case: &ComparisonCase<'_>, ours: &mut ParsedMessage, theirs: &mut ParsedMessage) {
    if case.question.transport == Transport::Tcp || !(ours.has_flag("tc") || theirs.has_flag("tc")) {
        return;
    }
    let tcp_query = TestQuery { transport: Transport::Tcp, ..case.question.clone() };
    let (full, their_full) = ((case.query_ours)(&tcp_query), (case.query_theirs)(&tcp_query));
    // Our response must have TC if and only if required data does not fit.
    let is_tc_correct = if ours.has_flag("tc") {
        minimum_size(&full) > size_limit(case.question)
    } else {
        is_complete_except_additional(ours, &full)
    };
    // The target of a DNAME is not resolved if it does not fit; Knot does the same.
    let has_dname = full.answer.iter().any(|rr| rr.rtype == rtype::DNAME);
    let rcode_matches = ours.rcode == full.rcode || ours.rcode == 0 && ours.has_flag("tc") && has_dname;
    if is_tc_correct && rcode_matches && ours.has_flag("aa") == full.has_flag("aa") {
        *ours = full;
        *theirs = their_full;
    }
}

/// Returns the minimum size of `response` in bytes: without additional records, except OPT and the glue of a
/// referral.
fn minimum_size(response: &ParsedMessage) -> usize {
    let referral = response.authority.iter().any(|rr| rr.rtype == rtype::NS);
    let opt = if response.opt.is_some() { EMPTY_OPT_LEN } else { 0 };
    if referral { response.len } else { response.len - response.additional_len + opt }
}

/// Returns whether `response` equals the `full` response, apart from the additional section.
fn is_complete_except_additional(response: &ParsedMessage, full: &ParsedMessage) -> bool {
    response.answer == full.answer && response.authority == full.authority
}

/// Gives the peer's records our TTL in RRsets whose TTLs differ in the zone file.
fn normalize_mixed_ttls(case: &ComparisonCase<'_>, ours: &mut ParsedMessage, theirs: &mut ParsedMessage) {
    // For such an RRset, NSD returns each record's own TTL and Knot returns the last one.
    let copy_ttls = |set: &mut BTreeSet<ParsedRecord>, ours: &BTreeSet<ParsedRecord>| {
        let adjusted = set.iter().map(|rr| {
            let same = |other: &&ParsedRecord| {
                other.owner == rr.owner && other.rtype == rr.rtype && other.rdata == rr.rdata
            };
            let known = ours.iter().find(same).map(|other| other.ttl_secs);
            let has_mixed_ttls = case.model.has_mixed_ttls(&rr.owner, rr.rtype);
            ParsedRecord { ttl_secs: known.filter(|_| has_mixed_ttls).unwrap_or(rr.ttl_secs), ..rr.clone() }
        });
        *set = adjusted.collect();
    };
    copy_ttls(&mut theirs.answer, &ours.answer);
    copy_ttls(&mut theirs.authority, &ours.authority);
    copy_ttls(&mut theirs.additional, &ours.additional);
}

/// Removes the zone's NS records from the authority section of the peer's positive answer, if ours is empty.
fn normalize_authority(case: &ComparisonCase<'_>, ours: &mut ParsedMessage, theirs: &mut ParsedMessage) {
    let apex_ns = |rr: &ParsedRecord| {
        rr.rtype == rtype::NS && Name::from_wire(&rr.owner).is_some_and(|owner| case.model.is_apex(&owner))
    };
    if ours.authority.is_empty() && !theirs.answer.is_empty() && theirs.rcode == 0 && theirs.has_flag("aa") {
        theirs.authority.retain(|rr| !apex_ns(rr));
    }
}

/// Ignores the peer's additional section if ours has only addresses from the zone files, agrees with it on
/// shared RRsets, and has all required glue.
fn normalize_additional(case: &ComparisonCase<'_>, ours: &mut ParsedMessage, theirs: &mut ParsedMessage) {
    let matches_zone_files = ours.additional.iter().all(|rr| {
        let owner = Name::from_wire(&rr.owner).expect("the name was already parsed");
        matches!(rr.rtype, rtype::A | rtype::AAAA) && case.model.contains_record(&owner, rr.rtype, &rr.rdata)
    });
    // An RRset must be either complete, with the same TTL, or missing. For a host in another of our zones, a
    // peer may know only the glue. `answer_zone` is the zone of the answer or, after aliases, of the
    // referral.
    let cut = ours.authority.iter().find(|rr| rr.rtype == rtype::NS);
    let cut = cut.and_then(|rr| Name::from_wire(&rr.owner));
    let answer_zone = case.model.find_zone(cut.as_ref().unwrap_or(&case.name));
    let find_rrset = |rr: &ParsedRecord, set: &BTreeSet<ParsedRecord>| -> BTreeSet<ParsedRecord> {
        set.iter().filter(|other| other.owner == rr.owner && other.rtype == rr.rtype).cloned().collect()
    };
    let agree = ours.additional.iter().all(|rr| {
        let their_rrset = find_rrset(rr, &theirs.additional);
        let in_other_zone =
            Name::from_wire(&rr.owner).is_some_and(|owner| case.model.find_zone(&owner) != answer_zone);
        in_other_zone || their_rrset.is_empty() || their_rrset == find_rrset(rr, &ours.additional)
    });
    if matches_zone_files && agree && has_required_glue(ours, theirs) {
        theirs.additional = ours.additional.clone();
    }
}

/// Returns whether our referral has all of the peer's glue for nameservers below the zone cut.
fn has_required_glue(ours: &ParsedMessage, theirs: &ParsedMessage) -> bool {
    let cuts: BTreeSet<_> = ours
        .authority
        .iter()
        .filter(|rr| rr.rtype == rtype::NS)
        .filter_map(|rr| Name::from_wire(&rr.owner))
        .collect();
    theirs.additional.iter().all(|rr| {
        let owner = Name::from_wire(&rr.owner).expect("the name was already parsed");
        let is_same_rrset = |other: &ParsedRecord| other.owner == rr.owner && other.rtype == rr.rtype;
        !cuts.iter().any(|cut| owner.is_within(cut)) || ours.additional.iter().any(is_same_rrset)
    })
}
