//! Known bugs in the peers. Where one applies, only the other peers count.

use steerdns_core::authority::answer::worker::Transport;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::cname_chain::CNAME_CHAIN_MAX;
use steerdns_core::dns::zone::record::rtype;

use super::chain::{chain_end, chain_names};
use super::compare::ComparisonCase;
use crate::support::dns_client::TestQuery;
use crate::support::message::{ParsedMessage, ParsedRecord};
use crate::support::peers::PeerKind;

/// A known bug in a peer. Its answer proves nothing, so another peer's answer must equal ours.
pub struct PeerBug {
    /// The affected program.
    pub program: PeerKind,
    /// A description of the incorrect behavior.
    pub name: &'static str,
    /// The correct behavior and where it is specified.
    pub reason: &'static str,
    /// Returns whether this bug explains the difference between our response and the peer's.
    pub applies: fn(&ComparisonCase<'_>, &ParsedMessage, &ParsedMessage) -> bool,
}

/// All known peer bugs.
pub const PEER_BUGS: &[PeerBug] = &[
    PeerBug {
        program: PeerKind::Nsd,
        name: "names of the zone above exist in the zone below",
        reason: "RFC 1034 §4.3.2 step 2: only the closest zone is searched; NSD has one name table for all \
              zones, so it treats occluded names in a parent zone as existing",
        applies: |case, ours, theirs| {
            chain_names(case, ours, theirs).iter().any(|name| case.model.is_occluded(name))
        },
    },
    PeerBug {
        program: PeerKind::Nsd,
        name: "RRSIG and NSEC are asked of an alias's target",
        reason: "RFC 4035 §2.5, RFC 2181 §10.1: both types can coexist with a CNAME, so queries for them do \
              not follow it",
        applies: |case, _, theirs| {
            let is_dnssec_type = matches!(case.question.qtype, rtype::RRSIG | rtype::NSEC);
            is_dnssec_type && theirs.answer.iter().any(|rr| rr.rtype == rtype::CNAME)
        },
    },
    PeerBug {
        program: PeerKind::Bind,
        name: "an alias that leads back to itself is SERVFAIL",
        reason: "RFC 1034 §3.6.2: loops are signaled as an error, which BIND interprets as the RCODE; the \
              aliases are still valid, and NSD, Knot and steerdns return them",
        applies: |case, ours, theirs| {
            let is_alias = |rr: &ParsedRecord| rr.rtype == rtype::CNAME || rr.rtype == rtype::DNAME;
            let loops = ours
                .answer
                .iter()
                .any(|rr| rr.rtype == rtype::CNAME && rr.owner == chain_end(&case.name, ours).as_wire());
            theirs.rcode == 2 && loops && ours.answer.iter().all(is_alias)
        },
    },
    PeerBug {
        program: PeerKind::Bind,
        name: "a chain of more than eleven aliases is SERVFAIL",
        reason: "RFC 1034 §5.2.2: a chain is not an error; NSD, Knot and steerdns return the part they follow",
        applies: |_, ours, theirs| {
            let aliases = ours.answer.iter().filter(|rr| rr.rtype == rtype::CNAME).count();
            theirs.rcode == 2 && aliases >= CNAME_CHAIN_MAX
        },
    },
    PeerBug {
        program: PeerKind::Bind,
        name: "ANY at a name that holds types of DNSSEC alone is empty",
        reason: "RFC 8482 §4: DNSSEC types are ordinary types; BIND hides them in an unsigned zone",
        applies: |case, ours, theirs| {
            case.question.qtype == rtype::ANY
                && theirs.answer.is_empty()
                && ours.answer.iter().any(|rr| rr.rtype == rtype::HINFO)
        },
    },
    PeerBug {
        program: PeerKind::Knot,
        name: "an alias is followed in the zone above the one that holds the target",
        reason: "RFC 1034 §4.3.2 step 3a returns to step 1, which selects the closest zone again; Knot stays \
              in the parent zone and returns its occluded records",
        applies: |case, _, theirs| {
            let zones = [&case.name, &chain_end(&case.name, theirs)].map(|name| case.model.find_zone(name));
            let is_occluded = |rr: &ParsedRecord| {
                let Some(owner) = Name::from_wire(&rr.owner) else { return false };
                // A wildcard in that zone may have synthesized the record.
                let is_unknown =
                    !case.model.has_rrset(&owner, rr.rtype) && case.model.find_wildcard(&owner).is_none();
                let is_synthesized =
                    rr.rtype == rtype::CNAME && is_unknown && !case.model.is_below_dname(&owner);
                is_synthesized || case.model.is_occluded(&owner)
            };
            let below = matches!(zones, [Some(from), Some(to)] if to != from && to.is_within(&from));
            below || theirs.answer.iter().any(is_occluded)
        },
    },
    PeerBug {
        program: PeerKind::Knot,
        name: "DS of an apex to which an alias of its own zone leads",
        reason: "RFC 4035 §3.1.4.1: the parent zone answers",
        applies: |case, ours, _| {
            let end = chain_end(&case.name, ours);
            case.question.qtype == rtype::DS && end != case.name && case.model.is_apex(&end)
        },
    },
    PeerBug {
        program: PeerKind::Bind,
        name: "DS of an apex to which an alias leads",
        reason: "RFC 4035 §3.1.4.1: the parent zone answers",
        applies: |case, ours, _| {
            let end = chain_end(&case.name, ours);
            case.question.qtype == rtype::DS && end != case.name && case.model.is_apex(&end)
        },
    },
    PeerBug {
        program: PeerKind::Knot,
        name: "a wildcard makes glue",
        reason: "RFC 1034 §4.2.1: glue is the zone's data for the nameserver's exact name; a wildcard below \
              the zone cut does not apply",
        applies: |case, _, theirs| {
            let is_synthesized = |rr: &ParsedRecord| {
                Name::from_wire(&rr.owner).is_some_and(|owner| !case.model.has_rrset(&owner, rr.rtype))
            };
            let is_delegation = |rr: &ParsedRecord| {
                let owner = Name::from_wire(&rr.owner);
                rr.rtype == rtype::NS && owner.is_some_and(|owner| !case.model.is_apex(&owner))
            };
            theirs.authority.iter().any(is_delegation) && theirs.additional.iter().any(is_synthesized)
        },
    },
    PeerBug {
        program: PeerKind::Knot,
        name: "an alias is followed beyond a delegation",
        reason: "RFC 1034 §4.3.2 step 3b: a name below a zone cut gets a referral, even after an alias",
        applies: |case, ours, theirs| {
            let is_below_cut = |rr: &ParsedRecord| {
                Name::from_wire(&rr.owner).is_some_and(|owner| case.model.find_delegation(&owner).is_some())
            };
            let referral = ours.authority.iter().any(|rr| rr.rtype == rtype::NS);
            referral && theirs.answer.iter().any(is_below_cut)
        },
    },
    PeerBug {
        program: PeerKind::Knot,
        name: "a DNAME that leads below itself is applied to its own name",
        reason: "RFC 6672 §2.3: a DNAME applies only to names below its owner",
        applies: |_, ours, _| {
            let below = |rr: &ParsedRecord| {
                let names = (Name::from_wire(&rr.rdata), Name::from_wire(&rr.owner));
                rr.rtype == rtype::DNAME
                    && matches!(names, (Some(target), Some(owner)) if target.is_within(&owner))
            };
            ours.answer.iter().any(below)
        },
    },
    PeerBug {
        program: PeerKind::Knot,
        name: "a negative answer loses its SOA where it does not fit, without TC",
        reason: "RFC 2308 §3: the SOA is required; RFC 2181 §9: TC must be set if required data is omitted",
        applies: |case, _, theirs| {
            let tcp_query = TestQuery { transport: Transport::Tcp, ..case.question.clone() };
            let negative = theirs.authority.is_empty() && !theirs.has_flag("tc");
            negative && (case.query_theirs)(&tcp_query).authority.iter().any(|rr| rr.rtype == rtype::SOA)
        },
    },
    PeerBug {
        program: PeerKind::Knot,
        name: "a payload size of a few octets is FORMERR",
        reason: "RFC 6891 §6.2.3: values below 512 are treated as 512",
        applies: |case, _, theirs| {
            theirs.rcode == 1 && case.question.edns.is_some_and(|payload| payload < 512)
        },
    },
    PeerBug {
        program: PeerKind::Knot,
        name: "the search goes on after YXDOMAIN",
        reason: "RFC 6672 §2.2: the lookup ends when a name becomes too long",
        applies: |_, ours, _| ours.rcode == 6,
    },
    PeerBug {
        program: PeerKind::Knot,
        name: "the DNAME of a name that begins with an asterisk gets the question's name",
        reason: "RFC 4592 §2.3: in a query, an asterisk label is an ordinary label",
        applies: |case, _, theirs| {
            let is_synthesized = |rr: &ParsedRecord| {
                let owner = Name::from_wire(&rr.owner);
                rr.rtype == rtype::DNAME
                    && owner.is_some_and(|owner| !case.model.has_rrset(&owner, rtype::DNAME))
            };
            theirs.answer.iter().any(is_synthesized)
        },
    },
];
