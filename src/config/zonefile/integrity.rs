//! Enforces the rules that apply to a zone's records as a whole, regardless of steering (RFC 1034, 2181,
//! 6672).

use std::sync::Arc;

use hashbrown::{HashMap, HashSet};

use crate::diagnostic::{Diagnostic, SourceFile, SourceSpan};
use crate::zonefile::diagnostics::{DiagnosticCollector, SharedCause};
use crate::zonefile::file::ZoneFile;
use crate::zonefile::rdata::type_mnemonic;
use steerdns_core::dns::wire::name::{Name, name_and_ancestors};
use steerdns_core::dns::zone::precompiled::BODY_LEN_MAX;
use steerdns_core::dns::zone::record::{Record, rtype};
use steerdns_core::dns::zone::record_index::{RecordGroups, RrSetIndex, find_duplicates};

/// Removes duplicates, gives each RRset a single TTL, and reports and removes records that are invalid in any
/// zone.
///
/// After earlier errors, a missing SOA or NS record is not reported, because it may be on a line that failed
/// to parse. An invalid record is removed even if its diagnostic is over the reporting limit.
pub(super) fn check_zone_integrity(
    zone: &mut ZoneFile,
    source: &Arc<SourceFile>,
    collector: &mut DiagnosticCollector<'_>,
) {
    let is_complete = !collector.has_errors();
    let RecordGroups { owners: owner_groups, rrsets } = remove_duplicates(zone, collector);
    check_rrset_sizes(zone, &rrsets, collector);
    unify_rrset_ttls(zone, &rrsets, collector);
    lint_cloudflare_ttls(zone, collector);
    let mut invalid = InvalidRecords { collector, indices: HashSet::new() };
    check_apex(zone, source, is_complete, &mut invalid);
    let owners = index_and_check_owners(zone, &owner_groups, &mut invalid);
    check_occluded_records(zone, &owners, &mut invalid);
    drop(owners);
    let InvalidRecords { indices, .. } = invalid;
    if !indices.is_empty() {
        remove_indices(&mut zone.records, &indices);
        remove_indices(&mut zone.spans, &indices);
    }
}

/// Collects the records that must be removed from the zone, and reports their diagnostics.
struct InvalidRecords<'f, 'i> {
    collector: &'f mut DiagnosticCollector<'i>,
    /// The indices of these records in `ZoneFile::records`.
    indices: HashSet<usize>,
}

impl InvalidRecords<'_, '_> {
    fn reject(&mut self, index: usize, diagnostic: Diagnostic) {
        self.indices.insert(index);
        self.collector.report(diagnostic);
    }
}

/// The records of one owner that restrict what may exist at or below it, as indices in `ZoneFile::records`.
#[derive(Default)]
struct OwnerRecords {
    cname: Option<usize>,
    dname: Option<usize>,
    ns: Option<usize>,
    /// The first record that is not a CNAME.
    other: Option<usize>,
}

/// Removes duplicate records with a warning. The remaining record gets the lowest TTL. Returns the groups of
/// the remaining records.
fn remove_duplicates(zone: &mut ZoneFile, collector: &mut DiagnosticCollector<'_>) -> RecordGroups {
    let groups = RrSetIndex::new(&zone.records).into_groups();
    let duplicates = find_duplicates(&zone.records, &groups.rrsets);
    for &(index, original) in &duplicates {
        let record = &zone.records[index];
        let message = format!("duplicate {} record for `{}`", type_mnemonic(record.rtype), record.owner);
        let diagnostic = Diagnostic::warning(zone.spans[index].clone(), message)
            .with_hint("remove the duplicate; the record is served only once")
            .advisory();
        collector.report(diagnostic.with_related(zone.spans[original].clone(), "first defined here"));
    }
    if duplicates.is_empty() {
        return groups;
    }
    for &(index, original) in &duplicates {
        zone.records[original].ttl_secs = zone.records[original].ttl_secs.min(zone.records[index].ttl_secs);
    }
    let duplicates: HashSet<usize> = duplicates.into_iter().map(|(index, _)| index).collect();
    remove_indices(&mut zone.records, &duplicates);
    remove_indices(&mut zone.spans, &duplicates);
    RrSetIndex::new(&zone.records).into_groups()
}

/// Removes the items at `indices`, which are positions before any removal. Preserves the order of the rest.
fn remove_indices<T>(items: &mut Vec<T>, indices: &HashSet<usize>) {
    let mut index = 0;
    items.retain(|_| {
        index += 1;
        !indices.contains(&(index - 1))
    });
}

/// The size of a record in a response without its RDATA: owner pointer, type, class, TTL and length.
const RECORD_OVERHEAD_BYTES: usize = 12;

/// Reports RRsets that cannot fit in any message. One that is only slightly too large is reported later, when
/// its answer is compiled. `rrsets` has the index of the first record in each record's RRset.
fn check_rrset_sizes(zone: &ZoneFile, rrsets: &[u32], collector: &mut DiagnosticCollector<'_>) {
    let mut sizes = vec![0; zone.records.len()];
    for (index, record) in zone.records.iter().enumerate() {
        // A compressible name takes at least two bytes (RFC 1035 §4.1.4).
        let rdata_len = match record.rtype {
            rtype::NS | rtype::CNAME | rtype::PTR => 2,
            rtype::MX => 4,
            _ => record.rdata.len(),
        };
        let first = rrsets[index] as usize;
        let size = &mut sizes[first];
        let before = std::mem::replace(size, *size + RECORD_OVERHEAD_BYTES + rdata_len);
        if before <= BODY_LEN_MAX && *size > BODY_LEN_MAX {
            let type_name = type_mnemonic(record.rtype);
            let owner = &record.owner;
            let message = format!(
                "{type_name} records for `{owner}` exceed the maximum DNS message size of 65,535 bytes"
            );
            let diagnostic = Diagnostic::error(zone.spans[index].clone(), message)
                .with_hint("split the records across several names");
            collector.report(diagnostic.with_related(zone.spans[first].clone(), "first record defined here"));
        }
    }
}

/// Gives all records of an RRset its lowest TTL (RFC 2181 §5.2).
fn unify_rrset_ttls(zone: &mut ZoneFile, rrsets: &[u32], collector: &mut DiagnosticCollector<'_>) {
    let mut lowest: Vec<u32> = zone.records.iter().map(|record| record.ttl_secs).collect();
    let mut mismatches = Vec::new();
    for (index, record) in zone.records.iter().enumerate() {
        let first = rrsets[index] as usize;
        if lowest[first] != record.ttl_secs {
            mismatches.push((index, first));
            lowest[first] = lowest[first].min(record.ttl_secs);
        }
    }
    for (index, first) in mismatches {
        let record = &zone.records[index];
        let ttl_secs = lowest[first];
        if record.ttl_secs == zone.records[first].ttl_secs {
            continue;
        }
        let type_name = type_mnemonic(record.rtype);
        let owner = &record.owner;
        let message = format!(
            "{type_name} records for `{owner}` have different TTLs ({} and {}); using the lowest TTL \
             ({ttl_secs})",
            zone.records[first].ttl_secs, record.ttl_secs
        );
        let diagnostic = Diagnostic::warning(zone.spans[index].clone(), message)
            .with_hint("use the same TTL for all records in an RRset");
        collector.report(diagnostic.with_related(zone.spans[first].clone(), "first record defined here"));
    }
    for (record, first) in zone.records.iter_mut().zip(rrsets) {
        record.ttl_secs = lowest[*first as usize];
    }
}

/// Warns about TTLs of 1 in a Cloudflare export, where 1 means "automatic".
fn lint_cloudflare_ttls(zone: &ZoneFile, collector: &mut DiagnosticCollector<'_>) {
    const CLOUDFLARE_MARKER: &str = "cf_tags=";
    let short = zone.records.iter().zip(&zone.spans).filter(|(record, _)| record.ttl_secs == 1);
    let mut short = short.map(|(_, span)| span).peekable();
    if !short.peek().is_some_and(|span| span.source.text.contains(CLOUDFLARE_MARKER)) {
        return;
    }
    for span in short {
        let diagnostic = Diagnostic::warning(
            span.clone(),
            "TTL is 1 second, which means \"automatic\" in Cloudflare exports",
        );
        collector.report_once(
            SharedCause::AutomaticTtl,
            diagnostic.with_hint("set an explicit TTL, such as `300`"),
        );
    }
}

/// Reports misplaced and duplicate SOA records. If the file parsed without errors (`is_complete`), also
/// reports a missing apex SOA or NS record.
fn check_apex(
    zone: &ZoneFile,
    source: &Arc<SourceFile>,
    is_complete: bool,
    invalid: &mut InvalidRecords<'_, '_>,
) {
    let origin = &zone.origin;
    let mut soa: Option<usize> = None;
    let mut has_ns = false;
    let mut has_misplaced_soa = false;

    for (index, record) in zone.records.iter().enumerate() {
        match record.rtype {
            rtype::SOA if record.owner != *origin => {
                has_misplaced_soa = true;
                let diagnostic = Diagnostic::error(
                    zone.spans[index].clone(),
                    format!("SOA record for `{}` is not at the apex of zone `{origin}`", record.owner),
                );
                let twice = format!("{origin}{origin}");
                invalid.reject(
                    index,
                    match record.owner.to_string() == twice {
                        true => diagnostic.with_hint(format!("add a trailing dot: `{origin}`")),
                        false => diagnostic.with_hint("use `@` as the owner of the SOA record"),
                    },
                );
            }
            rtype::SOA => match soa {
                None => soa = Some(index),
                Some(first) => {
                    let diagnostic =
                        Diagnostic::error(zone.spans[index].clone(), "zone has more than one SOA record");
                    invalid.reject(
                        index,
                        diagnostic.with_related(zone.spans[first].clone(), "first defined here"),
                    );
                }
            },
            rtype::NS if record.owner == *origin => has_ns = true,
            _ => {}
        }
    }

    // If the SOA has the wrong owner, the NS records probably do too.
    if !is_complete || (soa.is_none() && has_misplaced_soa) {
        return;
    }
    let start = || SourceSpan { source: source.clone(), range: 0..0 };
    if soa.is_none() {
        invalid.collector.report(
            Diagnostic::error(start(), format!("zone `{origin}` has no SOA record"))
                .with_hint("add `@ SOA ns1 hostmaster 1 1h 15m 2w 5m` as the first record"),
        );
    }
    if !has_ns {
        let span = soa.map_or_else(start, |soa| zone.spans[soa].clone());
        invalid.collector.report(
            Diagnostic::error(span, format!("zone `{origin}` has no NS records at its apex"))
                .with_hint("add an `@ NS` record for each of the zone's nameservers"),
        );
    }
}

/// Indexes the owners that restrict other records by their name in wire format, and reports CNAME and DNAME
/// records that conflict with other records.
fn index_and_check_owners<'a>(
    zone: &'a ZoneFile,
    owner_groups: &[u32],
    invalid: &mut InvalidRecords<'_, '_>,
) -> HashMap<&'a [u8], OwnerRecords> {
    let mut owners: HashMap<&[u8], OwnerRecords> = HashMap::new();
    for (index, record) in zone.records.iter().enumerate() {
        let first = owner_groups[index] as usize;
        // A CNAME restricts nothing if it is its owner's only record.
        let is_beside_cname =
            index != first && [record.rtype, zone.records[first].rtype].contains(&rtype::CNAME);
        if is_beside_cname || matches!(record.rtype, rtype::NS | rtype::DNAME) {
            owners.entry(record.owner.as_wire()).or_default();
        }
    }

    for (index, record) in zone.records.iter().enumerate() {
        let name = &record.owner;
        let Some(owner) = owners.get_mut(name.as_wire()) else { continue };
        let mut reject = |message: String, other: usize, label: &str, hint: &str| {
            let diagnostic = Diagnostic::error(zone.spans[index].clone(), message).with_hint(hint);
            invalid.reject(index, diagnostic.with_related(zone.spans[other].clone(), label));
        };
        let cname_hint = "remove one of the records; a CNAME cannot coexist with other data (RFC 2181 §10.1)";

        match (record.rtype, owner.cname, owner.other) {
            (rtype::CNAME, Some(first), _) => {
                reject(
                    format!("`{name}` has more than one CNAME record"),
                    first,
                    "first defined here",
                    "remove one of the records; an alias can have only one target",
                );
            }
            (rtype::CNAME, None, Some(other)) => {
                let message = format!(
                    "CNAME record for `{name}` conflicts with its {} record",
                    type_mnemonic(zone.records[other].rtype)
                );
                reject(message, other, "conflicting record defined here", cname_hint);
            }
            (rtype::CNAME, None, None) => owner.cname = Some(index),
            (_, Some(_), Some(_)) => _ = invalid.indices.insert(index), // Only the first record that conflicts with the CNAME is reported.
            (other, Some(cname), None) => {
                reject(
                    format!("{} record for `{name}` conflicts with its CNAME record", type_mnemonic(other)),
                    cname,
                    "CNAME defined here",
                    cname_hint,
                );
            }
            _ => {}
        }

        match record.rtype {
            rtype::DNAME => {
                if let Some(first) = owner.dname {
                    let diagnostic = Diagnostic::error(
                        zone.spans[index].clone(),
                        format!("`{name}` has more than one DNAME record"),
                    )
                    .with_hint("remove one of the records; a name can have only one DNAME (RFC 6672 §2.4)");
                    invalid.reject(
                        index,
                        diagnostic.with_related(zone.spans[first].clone(), "first defined here"),
                    );
                }
                owner.dname = owner.dname.or(Some(index));
            }
            rtype::NS => owner.ns = owner.ns.or(Some(index)),
            _ => {}
        }
        if record.rtype != rtype::CNAME {
            owner.other = owner.other.or(Some(index));
        }

        if let (Some(dname), Some(ns), false) = (owner.dname, owner.ns, *name == zone.origin)
            && index == dname.max(ns)
        {
            let message = format!("DNAME record for `{name}` is never served because the name is delegated");
            let diagnostic = Diagnostic::warning(zone.spans[index].clone(), message);
            let diagnostic =
                diagnostic.with_hint("remove either the DNAME or the NS records (RFC 6672 §2.3)").advisory();
            invalid.collector.report(
                diagnostic.with_related(zone.spans[dname.min(ns)].clone(), "conflicting record defined here"),
            );
        }
    }
    owners
}

/// Reports records that no query can reach. A record below a DNAME is an error, as in NSD and Knot. A record
/// at or below a delegation is a warning, unless it is glue.
fn check_occluded_records(
    zone: &ZoneFile,
    owners: &HashMap<&[u8], OwnerRecords>,
    invalid: &mut InvalidRecords<'_, '_>,
) {
    if !owners.values().any(|owner| owner.dname.is_some() || owner.ns.is_some()) {
        return;
    }

    let is_ns = |record: &&Record| record.rtype == rtype::NS;
    let hosts: HashSet<Name> =
        zone.records.iter().filter(is_ns).filter_map(|record| Name::from_wire(&record.rdata)).collect();
    for (index, record) in zone.records.iter().enumerate() {
        let name = &record.owner;
        let subject = || format!("{} record", type_mnemonic(record.rtype));

        let mut cut = None;
        let mut dname = None;
        let apex_len = zone.origin.as_wire().len();
        for bytes in name_and_ancestors(name.as_wire()).take_while(|bytes| bytes.len() >= apex_len) {
            let Some(owner) = owners.get(bytes) else { continue };
            let is_self = bytes == name.as_wire();
            if bytes != zone.origin.as_wire() {
                cut = owner.ns.map(|ns| (ns, is_self)).or(cut);
            }
            if !is_self {
                dname = owner.dname.or(dname);
            }
        }

        if let Some(dname) = dname {
            let dname_owner = &zone.records[dname].owner;
            let message = format!("{} for `{name}` is below the DNAME at `{dname_owner}`", subject());
            let diagnostic = Diagnostic::error(zone.spans[index].clone(), message).with_hint(
                "a DNAME redirects all names below it, so they cannot have records (RFC 6672 §2.4)",
            );
            invalid.reject(index, diagnostic.with_related(zone.spans[dname].clone(), "DNAME defined here"));
            continue;
        }

        let Some((ns, is_self)) = cut else { continue };
        let is_glue = matches!(record.rtype, rtype::A | rtype::AAAA) && hosts.contains(name);
        if is_glue || (is_self && matches!(record.rtype, rtype::NS | rtype::DS | rtype::DNAME)) {
            continue;
        }

        let child = &zone.records[ns].owner;
        let message = format!("{} for `{name}` is never served because `{child}` is delegated", subject());
        let diagnostic = Diagnostic::warning(zone.spans[index].clone(), message).advisory().with_hint(
            "move the record to the child zone; only NS, DS and glue records belong in the parent",
        );
        invalid.collector.report(diagnostic.with_related(zone.spans[ns].clone(), "delegation defined here"));
    }
}
