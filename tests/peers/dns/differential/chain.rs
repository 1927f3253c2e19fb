//! Follows CNAME and DNAME chains as a resolver does.

use steerdns_core::authority::answer::worker::Transport;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::cname_chain::CNAME_CHAIN_MAX;
use steerdns_core::dns::zone::record::rtype;

use super::compare::ComparisonCase;
use crate::support::dns_client::TestQuery;
use crate::support::message::{ParsedMessage, ParsedRecord};

/// The maximum number of queries for one chain. A DNAME that points below itself adds a label each time,
/// until the name reaches its maximum length.
const MAX_CHAIN_QUERIES: usize = 256;

/// Follows the chains of both answers to their ends, provided that ours is allowed to stop early.
pub fn complete_chains(case: &ComparisonCase<'_>, ours: &mut ParsedMessage, theirs: &mut ParsedMessage) {
    let (our_end, their_end) = (unresolved_chain_end(case, ours), unresolved_chain_end(case, theirs));
    if our_end.is_none() && their_end.is_none() || !ours.has_flag("aa") || !theirs.has_flag("aa") {
        return;
    }
    if our_end.is_some_and(|next| !may_stop_at(case, ours, &next)) {
        return;
    }
    follow_chain(case, ours, case.query_ours);
    follow_chain(case, theirs, case.query_theirs);
}

/// Returns whether our chain may stop at `next`: the name is outside our zones or comes from a DNAME, or the
/// chain loops or has reached its maximum length.
fn may_stop_at(case: &ComparisonCase<'_>, response: &ParsedMessage, next: &Name) -> bool {
    let links = response.answer.iter().filter(|rr| rr.rtype == rtype::CNAME).count();
    let looped = response.answer.iter().any(|rr| rr.rtype == rtype::CNAME && rr.owner == next.as_wire());
    let has_dname = response.answer.iter().any(|rr| rr.rtype == rtype::DNAME);
    let wildcard = case.model.find_wildcard(next);
    let repeats_wildcard = wildcard.is_some()
        && (wildcard.as_ref() == Some(&case.name) || wildcard == case.model.find_wildcard(&case.name))
        || case.model.find_wildcard(&case.name).as_ref() == Some(next);
    let outside = case.model.find_zone(next).is_none();
    outside
        || looped
        || has_dname
        || repeats_wildcard
        || case.model.is_below_dname(next)
        || links >= CNAME_CHAIN_MAX
}

/// Returns the last name of the CNAME chain in `response` that starts at `name`.
pub fn chain_end(name: &Name, response: &ParsedMessage) -> Name {
    let mut current = name.clone();
    for _ in 0..response.answer.len() {
        let alias = |rr: &&ParsedRecord| rr.rtype == rtype::CNAME && rr.owner == current.as_wire();
        match response.answer.iter().find(alias).and_then(|rr| Name::from_wire(&rr.rdata)) {
            Some(target) => current = target,
            None => break,
        }
    }
    current
}

/// Returns the last name of the chain if the response leaves it unresolved: without data, an SOA or a
/// referral to external servers.
fn unresolved_chain_end(case: &ComparisonCase<'_>, response: &ParsedMessage) -> Option<Name> {
    let end = chain_end(&case.name, response);
    let alias = |rr: &ParsedRecord| rr.owner == case.name.as_wire() && rr.rtype == rtype::CNAME;
    // For CNAME and ANY the alias itself is the answer.
    if matches!(case.question.qtype, rtype::CNAME | rtype::ANY) && response.answer.iter().any(alias) {
        return None;
    }
    let is_requested_type = |rr: &ParsedRecord| match case.question.qtype {
        rtype::ANY => rr.rtype != rtype::CNAME,
        qtype => rr.rtype == qtype,
    };
    let data = response.answer.iter().any(|rr| rr.owner == end.as_wire() && is_requested_type(rr));
    let zone = case.model.find_zone(&end);
    let parent_zone = end.parent().and_then(|parent| case.model.find_zone(&parent));
    // Only the name's own zone counts or, for a DS query at an apex, the parent zone.
    let is_conclusive = |rr: &ParsedRecord| {
        let owner = Name::from_wire(&rr.owner);
        match rr.rtype {
            rtype::SOA if case.question.qtype == rtype::DS => owner == zone || owner == parent_zone,
            rtype::SOA => owner == zone,
            _ => owner.is_some_and(|cut| {
                let ours_below = zone.as_ref().is_some_and(|zone| zone.is_within(&cut));
                case.model.has_rrset(&cut, rtype::NS) && !ours_below
            }),
        }
    };
    let is_resolved = data
        || response.rcode != 0 && response.authority.is_empty()
        || response.authority.iter().any(is_conclusive);
    (end != case.name && !is_resolved).then_some(end)
}

/// Queries the same server for the unresolved end of the chain, as a resolver does, and merges the results
/// into `response`.
fn follow_chain(
    case: &ComparisonCase<'_>,
    response: &mut ParsedMessage,
    send_query: &dyn Fn(&TestQuery) -> ParsedMessage,
) {
    for _ in 0..MAX_CHAIN_QUERIES {
        let Some(next) = unresolved_chain_end(case, response) else { break };
        if case.model.find_zone(&next).is_none() {
            break;
        }
        let question =
            TestQuery { name: next.to_string(), transport: Transport::Tcp, ..case.question.clone() };
        let next_response = send_query(&question);
        let previous_len = response.answer.len();
        response.answer.extend(next_response.answer);
        response.rcode = next_response.rcode;
        response.authority = next_response.authority;
        response.additional = next_response.additional;
        if response.answer.len() == previous_len {
            break;
        }
    }
}

/// Returns the query name and all CNAME targets in both answers.
pub fn chain_names(case: &ComparisonCase<'_>, ours: &ParsedMessage, theirs: &ParsedMessage) -> Vec<Name> {
    let aliases = ours.answer.iter().chain(&theirs.answer).filter(|rr| rr.rtype == rtype::CNAME);
    let targets = aliases.filter_map(|rr| Name::from_wire(&rr.rdata));
    targets.chain([case.name.clone()]).collect()
}
