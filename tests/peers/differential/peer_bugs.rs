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
        reason: "RFC 1034 §4.3.2 step 2: the nearest zone alone is looked at; NSD has one table of names for all zones, so what \
              another zone holds below this one's apex exists",
        applies: |case, ours, theirs| {
            chain_names(case, ours, theirs).iter().any(|name| case.model.is_occluded(name))
        },
    },
    PeerBug {
        program: PeerKind::Nsd,
        name: "RRSIG and NSEC are asked of an alias's target",
        reason: "RFC 4035 §2.5, RFC 2181 §10.1: the two stand beside a CNAME, so a query for them is not led on",
        applies: |case, _, theirs| {
            let is_dnssec_type = matches!(case.question.qtype, rtype::RRSIG | rtype::NSEC);
            is_dnssec_type && theirs.answer.iter().any(|rr| rr.rtype == rtype::CNAME)
        },
    },
    PeerBug {
        program: PeerKind::Bind,
        name: "an alias that leads back to itself is SERVFAIL",
        reason: "RFC 1034 §3.6.2: loops are signalled as an error, and BIND takes that to be the RCODE; the aliases are true all the \
              same, NSD, Knot and we give them",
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
        reason: "RFC 1034 §5.2.2: a chain is no error; NSD, Knot and we give as much of it as each of us follows",
        applies: |_, ours, theirs| {
            let aliases = ours.answer.iter().filter(|rr| rr.rtype == rtype::CNAME).count();
            theirs.rcode == 2 && aliases >= CNAME_CHAIN_MAX
        },
    },
    PeerBug {
        program: PeerKind::Bind,
        name: "ANY at a name that holds types of DNSSEC alone is empty",
        reason: "RFC 8482 §4: it is a type as others; BIND hides them in a zone that is not signed",
        applies: |case, ours, theirs| {
            case.question.qtype == rtype::ANY
                && theirs.answer.is_empty()
                && ours.answer.iter().any(|rr| rr.rtype == rtype::HINFO)
        },
    },
    PeerBug {
        program: PeerKind::Knot,
        name: "an alias is followed in the zone above the one that holds the target",
        reason: "RFC 1034 §4.3.2 step 3a goes back to step 1: the nearest zone is looked for again; Knot stays in its zone, and answers \
              what that one holds below the other's apex",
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
        reason: "RFC 4035 §3.1.4.1: the zone above answers",
        applies: |case, ours, _| {
            let end = chain_end(&case.name, ours);
            case.question.qtype == rtype::DS && end != case.name && case.model.is_apex(&end)
        },
    },
    PeerBug {
        program: PeerKind::Bind,
        name: "DS of an apex to which an alias leads",
        reason: "RFC 4035 §3.1.4.1: the zone above answers",
        applies: |case, ours, _| {
            let end = chain_end(&case.name, ours);
            case.question.qtype == rtype::DS && end != case.name && case.model.is_apex(&end)
        },
    },
    PeerBug {
        program: PeerKind::Knot,
        name: "a wildcard makes glue",
        reason: "RFC 1034 §4.2.1: glue is what the zone holds for the nameserver's own name; a wildcard below the cut is not ours to \
              apply",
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
        reason: "RFC 1034 §4.3.2 step 3b: what is below a cut is referred to, whatever led there",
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
        reason: "RFC 6672 §2.3: it is for the names below it",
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
        reason: "RFC 2308 §3: the SOA must be there; RFC 2181 §9: what must be there and is not, is told by TC",
        applies: |case, _, theirs| {
            let tcp_query = TestQuery { transport: Transport::Tcp, ..case.question.clone() };
            let negative = theirs.authority.is_empty() && !theirs.has_flag("tc");
            negative && (case.query_theirs)(&tcp_query).authority.iter().any(|rr| rr.rtype == rtype::SOA)
        },
    },
    PeerBug {
        program: PeerKind::Knot,
        name: "a payload size of a few octets is FORMERR",
        reason: "RFC 6891 §6.2.3: less than 512 means 512",
        applies: |case, _, theirs| {
            theirs.rcode == 1 && case.question.edns.is_some_and(|payload| payload < 512)
        },
    },
    PeerBug {
        program: PeerKind::Knot,
        name: "the search goes on after YXDOMAIN",
        reason: "RFC 6672 §2.2: a name that gets too long ends it",
        applies: |_, ours, _| ours.rcode == 6,
    },
    PeerBug {
        program: PeerKind::Knot,
        name: "the DNAME of a name that begins with an asterisk gets the question's name",
        reason: "RFC 4592 §2.3: asked for as it stands, it is a name as others",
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
