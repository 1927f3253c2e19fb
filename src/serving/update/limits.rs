//! Why a dynamic zone refuses an UPDATE: its limits, and the records of other writers.

use std::sync::Arc;

use crate::dns::dynamic::rrset_write::{RRSET_BYTES_MAX, RRSET_RECORDS_MAX, RrsetWrite};
use crate::dns::wire::edns::{
    EDE_NOT_AUTHORITATIVE, EDE_NOT_SUPPORTED, EDE_OTHER, EDE_PROHIBITED, ExtendedError,
};
use crate::dns::wire::name::Name;
use crate::dns::wire::query::rcode;
use crate::dns::wire::rdata::is_same_rdata;
use crate::dns::wire::rdata_rules::is_singleton;
use crate::dns::wire::rdata_rules::svcb::{is_service_binding, target_name};
use crate::dns::wire::update::{UpdateRecord, class};
use crate::dns::zone::record::rtype;
use crate::places::cluster::{FAMILY_ADDRESSES_MAX, IpFamily};
use crate::serving::answer::worker::Updated;
use crate::serving::dynamic::holding::{Holding, JOINED_OCTETS_MAX, Unserved, octets_in_message};
use crate::serving::dynamic::zone::DynamicZone;
use crate::serving::plan::dynamic::Dynamic;

/// The most types of one writer at a name.
const TYPES_MAX: usize = 32;
/// The most octets of RDATA that one writer has in a zone.
const WRITER_OCTETS_MAX: usize = 64 << 20;
/// The most names of a zone, empty non-terminals included. A writer that has less than an equal share of them may still add names.
const NAMES_MAX: usize = 2_000_000;
/// A writer may have one parent name for this many records of `max_records`. Ordinary names share most of their parents, and each parent
/// takes up to 1 KiB of memory.
const RECORDS_PER_PARENT: usize = 2;
/// The parent names that a writer may have in addition, so that a low `max_records` does not restrict the depth of names.
const PARENTS_EXTRA: usize = 20_000;

/// Declares answers to an UPDATE, each with its RCODE and its extended error.
macro_rules! answers {
    ($($name:ident = $rcode:ident, $code:ident, $text:literal;)*) => {$(
        pub(super) const $name: Updated =
            Updated { rcode: rcode::$rcode, error: Some(&ExtendedError { code: $code, text: $text }) };
    )*};
}

answers! {
    NOT_WRITTEN = REFUSED, EDE_PROHIBITED, "this key does not write this zone: see `[dynamic]` of the zone";
    OUTSIDE = NOTZONE, EDE_NOT_AUTHORITATIVE, "a name is outside the zone";
    CATCHING_UP = SERVFAIL, EDE_OTHER, "the server has just started, and still gets the records of its fleet: try again";
    MALFORMED = FORMERR, EDE_OTHER, "a record is malformed";
    OF_FILES = REFUSED, EDE_NOT_SUPPORTED, "UPDATE changes no SOA, NS, DNAME or DNSSEC record";
    NETWORK = REFUSED, EDE_PROHIBITED, "an address is outside `networks` of `[dynamic]`";
    SHARED_ALIAS = REFUSED, EDE_PROHIBITED, "another key wrote this name, and a CNAME cannot be steered: it must stand alone, or have the same target";
    SHARED_BINDING = REFUSED, EDE_PROHIBITED, "another key wrote addresses at this name: the target of a cluster's HTTPS or SVCB record must be `.`";
    SINGLETON = REFUSED, EDE_PROHIBITED, "a name has at most one record of this type";
    UNDER_ALIAS = REFUSED, EDE_PROHIBITED, "another key wrote a CNAME at this name, which must stand alone";
    STEERED = REFUSED, EDE_PROHIBITED, "clusters wrote addresses at this name: ordinary ones cannot stand beside them";
    ORDINARY = REFUSED, EDE_PROHIBITED, "an ordinary key wrote addresses at this name: steered ones cannot stand beside them";
    LARGE_SET = REFUSED, EDE_PROHIBITED, "an RRset has at most 256 records and 16 KiB, and 32 KiB with those of other keys";
    MANY_TYPES = REFUSED, EDE_PROHIBITED, "a name has at most 32 types";
    MANY_RECORDS = REFUSED, EDE_PROHIBITED, "this key has as many records as `max_records` of `[dynamic]` allows, or 64 MiB";
    MANY_PARENTS = REFUSED, EDE_PROHIBITED, "the names of this key are nested too deeply: use fewer labels, or raise `max_records` of `[dynamic]`";
    MANY_NAMES = REFUSED, EDE_PROHIBITED, "a zone has at most 2,000,000 names";
    MANY_ADDRESSES = REFUSED, EDE_PROHIBITED, "the names of a cluster lead to at most 128 addresses of a family; under a pattern with a `check`, each name counts separately";
}

/// Why an UPDATE changes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The answer to the client.
    pub updated: Updated,
    /// The owner and the type of the record that is the cause, for the log; `None`: no single record is.
    pub record: Option<(Name, u16)>,
}

impl Rejection {
    pub(super) fn of(updated: Updated, entry: &UpdateRecord) -> Rejection {
        Rejection { updated, record: Some((entry.owner.clone(), entry.rtype)) }
    }
}

impl From<Updated> for Rejection {
    fn from(updated: Updated) -> Rejection {
        Rejection { updated, record: None }
    }
}

/// Whether machines write records of a type. Delegations and DNAMEs would hide the names of other writers, and steerdns makes the records
/// of DNSSEC itself.
pub(super) fn is_writable(rtype: u16) -> bool {
    use rtype::{CDNSKEY, CDS, DNAME, DNSKEY, DS, NS, NSEC, NSEC3, NSEC3PARAM, NXT, OPT, RRSIG, SIG, SOA};
    let of_dnssec =
        matches!(rtype, SIG | NXT | DS | RRSIG | NSEC | DNSKEY | NSEC3 | NSEC3PARAM | CDS | CDNSKEY);
    !of_dnssec && !matches!(rtype, 0 | SOA | NS | DNAME | OPT | 128..=255)
}

/// Whether an entry deletes a record that the zone has. An earlier release may have accepted a record that counts as malformed now.
pub(super) fn deletes_stored_record(zone: &DynamicZone, entry: &UpdateRecord) -> bool {
    let has_record =
        |write: &Arc<RrsetWrite>| write.key.rtype == entry.rtype && write.rdatas.contains(&entry.rdata);
    entry.class == class::NONE
        && zone.holding(entry.owner.as_wire()).is_some_and(|holding| holding.written.iter().any(has_record))
}

/// Checks the zone that would result from the writes of one writer. Writes that only take away always pass, so that a client can clean up
/// after limits were lowered, or after nameservers that were apart accepted too much.
pub(super) fn check(zone: &DynamicZone, dynamic: &Dynamic, writes: &[RrsetWrite]) -> Result<(), Rejection> {
    let mut after = zone.clone();
    writes.iter().for_each(|write| _ = after.take(&Arc::new(write.clone()), 0));
    let adds = |write: &&RrsetWrite| {
        let written = zone.holding(write.key.owner.as_wire()).map_or(&[][..], |holding| &holding.written);
        let before = written.iter().find(|before| before.key == write.key);
        write.rdatas.iter().any(|rdata| before.is_none_or(|before| !before.rdatas.contains(rdata)))
    };
    let mut adding = writes.iter().filter(adds).peekable();
    let Some(writer) = adding.peek().map(|first| &first.key.writer) else { return Ok(()) };
    for write in adding {
        let holding = after.holding(write.key.owner.as_wire());
        if let Some(updated) = holding.and_then(|holding| fault(write, holding, dynamic)) {
            return Err(Rejection { updated, record: Some((write.key.owner.clone(), write.key.rtype)) });
        }
    }
    let exceeds = |most: usize, count: &dyn Fn(&DynamicZone) -> usize| count(&after) > most.max(count(zone));
    let used = |zone: &DynamicZone| zone.used().get(writer).copied().unwrap_or_default();
    let parents = |zone: &DynamicZone| zone.parents().count(writer);
    let parents_max = dynamic.records_max / RECORDS_PER_PARENT + PARENTS_EXTRA;
    let share_of_names = NAMES_MAX / (dynamic.clusters.len() + usize::from(!dynamic.keys.is_empty())).max(1);
    let is_over_share = used(&after).records + parents(&after) > share_of_names;
    let has_many = |family: IpFamily| {
        let of = |zone: &DynamicZone, key: &str| zone.index().largest_pool(dynamic, key, family);
        writer.cluster().is_some_and(|key| exceeds(FAMILY_ADDRESSES_MAX, &|zone| of(zone, key)))
    };
    Err(Rejection::from(match () {
        () if exceeds(dynamic.records_max, &|zone| used(zone).records) => MANY_RECORDS,
        () if exceeds(WRITER_OCTETS_MAX, &|zone| used(zone).octets) => MANY_RECORDS,
        () if exceeds(parents_max, &parents) => MANY_PARENTS,
        () if is_over_share && exceeds(NAMES_MAX, &DynamicZone::name_count) => MANY_NAMES,
        () if IpFamily::ALL.into_iter().any(has_many) => MANY_ADDRESSES,
        () => return Ok(()),
    }))
}

/// Why a name cannot have a write beside its other records.
fn fault(write: &RrsetWrite, holding: &Holding, dynamic: &Dynamic) -> Option<Updated> {
    let (writer, rtype) = (&write.key.writer, write.key.rtype);
    // The records of a cluster that no longer writes here are in nobody's way.
    let others = || {
        let others = holding.written.iter().filter(|other| other.key.writer != *writer);
        others.filter(|other| Unserved::by_files(other, Some(dynamic)) != Some(Unserved::Cluster))
    };
    let alike = || others().filter(|other| other.key.rtype == rtype);
    let joined = || alike().map(|other| octets_in_message(other)).sum::<usize>() + octets_in_message(write);
    let has = |write: &RrsetWrite, rdata: &[u8]| {
        write.rdatas.iter().any(|known| is_same_rdata(rtype, known, rdata))
    };
    let is_identical = |other: &Arc<RrsetWrite>| {
        other.key.rtype == rtype && other.rdatas.iter().all(|rdata| has(write, rdata))
    };
    // Like a CNAME, another target would take the viewers of all writers elsewhere.
    let redirects = |rdata: &[u8]| {
        target_name(rdata).is_some_and(|target| target != Name::root() && target != write.key.owner)
            && others().any(|other| matches!(other.key.rtype, rtype::A | rtype::AAAA))
            && !alike().any(|other| has(other, rdata))
    };
    let is_cluster_binding = writer.cluster().is_some() && is_service_binding(rtype);
    let unserved = Unserved::by_files(write, Some(dynamic));
    Some(match () {
        () if unserved == Some(Unserved::Malformed) => MALFORMED,
        () if unserved.is_some() => NETWORK,
        () if dynamic.is_load_balancer(write) && others().all(|of| dynamic.is_load_balancer(of)) => {
            return None;
        }
        () if rtype == rtype::CNAME && !others().all(is_identical) => SHARED_ALIAS,
        () if rtype != rtype::CNAME && others().any(|other| other.key.rtype == rtype::CNAME) => UNDER_ALIAS,
        () if is_cluster_binding && write.rdatas.iter().any(|rdata| redirects(rdata)) => SHARED_BINDING,
        () if is_singleton(rtype) && (write.rdatas.len() > 1 || !alike().all(is_identical)) => SINGLETON,
        () if write.is_steered() && alike().any(|other| !other.is_steered()) => ORDINARY,
        () if !write.is_steered() && alike().any(|other| other.is_steered()) => STEERED,
        () if write.rdatas.len() > RRSET_RECORDS_MAX || write.rdata_bytes() > RRSET_BYTES_MAX => LARGE_SET,
        () if !write.is_steered() && joined() > JOINED_OCTETS_MAX => LARGE_SET,
        () if holding.of_writer(writer).count() > TYPES_MAX => MANY_TYPES,
        () => return None,
    })
}
