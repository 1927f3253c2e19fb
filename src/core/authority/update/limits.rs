//! Checks an UPDATE of a dynamic zone against the zone's limits and the records of other writers.

use std::sync::Arc;

use crate::authority::answer::worker::UpdateResponse;
use crate::authority::dynamic::name_entry::{
    MERGED_RRSET_BYTES_MAX, NameEntry, UnservedReason, rrset_wire_len,
};
use crate::authority::dynamic::zone::DynamicZone;
use crate::authority::plan::dynamic::DynamicZoneConfig;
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
use crate::topology::cluster::{FAMILY_ADDRESSES_MAX, IpFamily};

/// Maximum number of types per writer at one name.
const TYPES_MAX: usize = 32;
/// Maximum bytes of RDATA per writer in a zone.
const WRITER_BYTES_MAX: usize = 64 << 20;
/// Maximum number of names in a zone, including empty non-terminals. A writer with less than an equal share
/// may still add names.
const NAMES_MAX: usize = 2_000_000;
/// A writer may have one parent name for this many records of `max_records`. Ordinary names share most of
/// their parents, and each parent takes up to 1 KiB of memory.
const RECORDS_PER_PARENT: usize = 2;
/// Additional parent names that a writer may have, so that a low `max_records` does not restrict the depth of
/// names.
const PARENTS_EXTRA: usize = 20_000;

/// Declares UPDATE responses, each with its RCODE and extended error.
macro_rules! update_responses {
    ($($name:ident = $rcode:ident, $code:ident, $text:literal;)*) => {$(
        pub(super) const $name: UpdateResponse =
            UpdateResponse { rcode: rcode::$rcode, error: Some(&ExtendedError { code: $code, text: $text }) };
    )*};
}

update_responses! {
    KEY_NOT_AUTHORIZED = REFUSED, EDE_PROHIBITED, "key is not authorized to update this zone; see the zone's `[dynamic]` settings";
    OUTSIDE_ZONE = NOTZONE, EDE_NOT_AUTHORITATIVE, "name is outside the zone";
    CATCHING_UP = SERVFAIL, EDE_OTHER, "server is starting and still syncing records from the fleet; try again later";
    MALFORMED = FORMERR, EDE_OTHER, "malformed record";
    READ_ONLY_TYPE = REFUSED, EDE_NOT_SUPPORTED, "SOA, NS, DNAME and DNSSEC records cannot be updated";
    OUTSIDE_NETWORKS = REFUSED, EDE_PROHIBITED, "address is outside the `networks` allowed in `[dynamic]`";
    CNAME_CONFLICT = REFUSED, EDE_PROHIBITED, "CNAME conflicts with another key's records at this name; CNAMEs are not steered, so all keys must use the same target";
    SVCB_TARGET_CONFLICT = REFUSED, EDE_PROHIBITED, "HTTPS or SVCB target must be `.` because another update key has added addresses at this name";
    SINGLETON = REFUSED, EDE_PROHIBITED, "only one record of this type is allowed per name";
    NAME_HAS_CNAME = REFUSED, EDE_PROHIBITED, "record conflicts with another key's CNAME at this name";
    NAME_HAS_STEERED_ADDRESSES = REFUSED, EDE_PROHIBITED, "cannot add unsteered addresses: clusters have already added steered addresses at this name";
    NAME_HAS_ORDINARY_ADDRESSES = REFUSED, EDE_PROHIBITED, "cannot add steered addresses: another update key has already added unsteered addresses at this name";
    RRSET_TOO_LARGE = REFUSED, EDE_PROHIBITED, "RRset is too large; the limit is 256 records and 16 KiB per update key, and 32 KiB for all keys combined";
    TOO_MANY_TYPES = REFUSED, EDE_PROHIBITED, "too many record types at this name (limit: 32)";
    TOO_MANY_RECORDS = REFUSED, EDE_PROHIBITED, "record quota exceeded; this key has reached either `max_records` in `[dynamic]` or the 64 MiB limit on record data";
    TOO_MANY_PARENTS = REFUSED, EDE_PROHIBITED, "the names added with this key are nested too deeply; use fewer labels, or increase `max_records` in `[dynamic]`";
    TOO_MANY_NAMES = REFUSED, EDE_PROHIBITED, "too many names in the zone (limit: 2,000,000)";
    TOO_MANY_ADDRESSES = REFUSED, EDE_PROHIBITED, "too many addresses for this cluster (limit: 128 per address family); if a name pattern sets `check`, addresses are counted separately for each matching name";
}

/// Why an UPDATE of a dynamic zone was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateRejection {
    pub response: UpdateResponse,
    /// The owner and type of the offending record, for the log; `None` if no single record is the cause.
    pub record: Option<(Name, u16)>,
}

impl UpdateRejection {
    pub(super) fn for_record(response: UpdateResponse, entry: &UpdateRecord) -> UpdateRejection {
        UpdateRejection { response, record: Some((entry.owner.clone(), entry.rtype)) }
    }
}

impl From<UpdateResponse> for UpdateRejection {
    fn from(response: UpdateResponse) -> UpdateRejection {
        UpdateRejection { response, record: None }
    }
}

/// Delegations and DNAMEs would hide names that other writers own, and steerdns generates DNSSEC records
/// itself.
pub(super) fn is_writable_type(rtype: u16) -> bool {
    use rtype::{CDNSKEY, CDS, DNAME, DNSKEY, DS, NS, NSEC, NSEC3, NSEC3PARAM, NXT, OPT, RRSIG, SIG, SOA};
    let is_dnssec_type =
        matches!(rtype, SIG | NXT | DS | RRSIG | NSEC | DNSKEY | NSEC3 | NSEC3PARAM | CDS | CDNSKEY);
    !is_dnssec_type && !matches!(rtype, 0 | SOA | NS | DNAME | OPT | 128..=255)
}

/// Deleting a stored record must be allowed even if its RDATA now counts as malformed, since an earlier
/// release may have accepted it.
pub(super) fn deletes_stored_record(zone: &DynamicZone, entry: &UpdateRecord) -> bool {
    let has_record =
        |write: &Arc<RrsetWrite>| write.key.rtype == entry.rtype && write.rdatas.contains(&entry.rdata);
    entry.class == class::NONE
        && zone
            .entry(entry.owner.as_wire())
            .is_some_and(|name_entry| name_entry.writes.iter().any(has_record))
}

/// Checks that the zone stays valid and within its quotas. Changes that only remove records always pass, so
/// that a client can clean up after limits were lowered, or after partitioned nameservers accepted too much.
pub(super) fn check_writes(
    zone: &DynamicZone,
    config: &DynamicZoneConfig,
    writes: &[RrsetWrite],
) -> Result<(), UpdateRejection> {
    let mut after = zone.clone();
    writes.iter().for_each(|write| _ = after.apply_write(&Arc::new(write.clone()), 0));

    let adds_records = |write: &&RrsetWrite| {
        let existing = zone.entry(write.key.owner.as_wire()).map_or(&[][..], |name_entry| &name_entry.writes);
        let before = existing.iter().find(|before| before.key == write.key);
        write.rdatas.iter().any(|rdata| before.is_none_or(|before| !before.rdatas.contains(rdata)))
    };
    let mut adding = writes.iter().filter(adds_records).peekable();
    let Some(writer) = adding.peek().map(|first| &first.key.writer) else { return Ok(()) };

    for write in adding {
        let name_entry = after.entry(write.key.owner.as_wire());
        if let Some(response) = name_entry.and_then(|name_entry| find_violation(write, name_entry, config)) {
            return Err(UpdateRejection {
                response,
                record: Some((write.key.owner.clone(), write.key.rtype)),
            });
        }
    }

    let exceeds =
        |limit: usize, count: &dyn Fn(&DynamicZone) -> usize| count(&after) > limit.max(count(zone));
    let usage = |zone: &DynamicZone| zone.usage().get(writer).copied().unwrap_or_default();
    let parents = |zone: &DynamicZone| zone.parents().count(writer);
    let parents_max = config.records_max / RECORDS_PER_PARENT + PARENTS_EXTRA;
    let name_quota = NAMES_MAX / (config.clusters.len() + usize::from(!config.keys.is_empty())).max(1);
    let is_over_share = usage(&after).records + parents(&after) > name_quota;
    let has_too_many_addresses = |family: IpFamily| {
        let pool_size = |zone: &DynamicZone, key: &str| zone.index().largest_pool_size(config, key, family);
        writer.cluster().is_some_and(|key| exceeds(FAMILY_ADDRESSES_MAX, &|zone| pool_size(zone, key)))
    };

    Err(UpdateRejection::from(match () {
        () if exceeds(config.records_max, &|zone| usage(zone).records) => TOO_MANY_RECORDS,
        () if exceeds(WRITER_BYTES_MAX, &|zone| usage(zone).bytes) => TOO_MANY_RECORDS,
        () if exceeds(parents_max, &parents) => TOO_MANY_PARENTS,
        () if is_over_share && exceeds(NAMES_MAX, &DynamicZone::name_count) => TOO_MANY_NAMES,
        () if IpFamily::ALL.into_iter().any(has_too_many_addresses) => TOO_MANY_ADDRESSES,
        () => return Ok(()),
    }))
}

/// Returns the error response if an RRset is invalid, exceeds a per-name limit, or conflicts with the other
/// records in `name_entry`.
fn find_violation(
    write: &RrsetWrite,
    name_entry: &NameEntry,
    config: &DynamicZoneConfig,
) -> Option<UpdateResponse> {
    let writer = &write.key.writer;
    let rtype = write.key.rtype;
    // The records of a cluster that no longer writes here cause no conflicts.
    let others = || {
        let others = name_entry.writes.iter().filter(|other| other.key.writer != *writer);
        others.filter(|other| {
            UnservedReason::from_config(other, Some(config)) != Some(UnservedReason::UnknownCluster)
        })
    };
    let same_type = || others().filter(|other| other.key.rtype == rtype);
    let merged_len = || same_type().map(|other| rrset_wire_len(other)).sum::<usize>() + rrset_wire_len(write);

    let contains_rdata = |write: &RrsetWrite, rdata: &[u8]| {
        write.rdatas.iter().any(|existing| is_same_rdata(rtype, existing, rdata))
    };
    let is_identical = |other: &Arc<RrsetWrite>| {
        other.key.rtype == rtype && other.rdatas.iter().all(|rdata| contains_rdata(write, rdata))
    };
    // Like a CNAME, a different target would redirect the clients of all writers.
    let redirects = |rdata: &[u8]| {
        target_name(rdata).is_some_and(|target| target != Name::root() && target != write.key.owner)
            && others().any(|other| matches!(other.key.rtype, rtype::A | rtype::AAAA))
            && !same_type().any(|other| contains_rdata(other, rdata))
    };
    let is_cluster_binding = writer.cluster().is_some() && is_service_binding(rtype);
    let unserved = UnservedReason::from_config(write, Some(config));

    Some(match () {
        () if unserved == Some(UnservedReason::Malformed) => MALFORMED,
        () if unserved.is_some() => OUTSIDE_NETWORKS,
        () if config.is_load_balancer(write) && others().all(|other| config.is_load_balancer(other)) => {
            return None;
        }
        () if rtype == rtype::CNAME && !others().all(is_identical) => CNAME_CONFLICT,
        () if rtype != rtype::CNAME && others().any(|other| other.key.rtype == rtype::CNAME) => {
            NAME_HAS_CNAME
        }
        () if is_cluster_binding && write.rdatas.iter().any(|rdata| redirects(rdata)) => SVCB_TARGET_CONFLICT,
        () if is_singleton(rtype) && (write.rdatas.len() > 1 || !same_type().all(is_identical)) => SINGLETON,
        () if write.is_steered() && same_type().any(|other| !other.is_steered()) => {
            NAME_HAS_ORDINARY_ADDRESSES
        }
        () if !write.is_steered() && same_type().any(|other| other.is_steered()) => {
            NAME_HAS_STEERED_ADDRESSES
        }
        () if write.rdatas.len() > RRSET_RECORDS_MAX || write.rdata_bytes() > RRSET_BYTES_MAX => {
            RRSET_TOO_LARGE
        }
        () if !write.is_steered() && merged_len() > MERGED_RRSET_BYTES_MAX => RRSET_TOO_LARGE,
        () if name_entry.writes_by(writer).count() > TYPES_MAX => TOO_MANY_TYPES,
        () => return None,
    })
}
