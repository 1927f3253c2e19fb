//! Processes UPDATEs of a dynamic zone (RFC 2136 §3). Prerequisites and changes apply only to the records of
//! the key's writer, so each client sees a zone of its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::limits::{self, KEY_NOT_AUTHORIZED, UpdateRejection};
use super::{is_well_formed, rcode_response};
use crate::authority::dynamic::zone::DynamicZone;
use crate::authority::snapshot::Snapshot;
use crate::dns::dynamic::draft::RrSetEdit;
use crate::dns::dynamic::rrset_write::{ChangeAuthor, RrsetKey, RrsetWrite, RrsetWriter};
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::rcode;
use crate::dns::wire::rdata::{canonicalize_rdata, is_same_rdata};
use crate::dns::wire::update::{UpdateMessage, UpdateRecord, class};
use crate::dns::zone::record::{Record, rtype};
use crate::dns::zone::version::with_serial;

/// An UPDATE of a dynamic zone, with its sender.
#[derive(Clone, Copy)]
pub struct SignedUpdate<'u> {
    pub update: &'u UpdateMessage,
    /// The name of the TSIG key that signed the message.
    pub key: &'u Name,
    /// The author that the resulting writes record.
    pub author: &'u Arc<ChangeAuthor>,
    /// Checks whether bytes are valid RDATA for a type.
    pub is_valid_rdata: fn(u16, &[u8]) -> bool,
}

/// One writer's RRsets at a name, by type: the TTL, and the RDATA of each record.
type RrsetsByType = BTreeMap<u16, (u32, Vec<Box<[u8]>>)>;

/// The zone as one writer sees it, with the changes of an UPDATE so far.
struct WriterZoneView<'z> {
    zone: &'z DynamicZone,
    writer: RrsetWriter,
    /// The SOA and NS records of the master file.
    apex_records: Vec<Record>,
    /// The names that the UPDATE has accessed.
    names: BTreeMap<Name, RrsetsByType>,
}

/// Validates an UPDATE and returns the resulting content of each RRset that it mentions, without applying
/// anything. Unchanged RRsets are included, because adding a record again protects it from a concurrent
/// deletion.
pub fn evaluate_update(
    snapshot: &Snapshot,
    zone_index: u32,
    request: SignedUpdate<'_>,
) -> Result<Vec<RrsetWrite>, UpdateRejection> {
    let plan = &*snapshot.plan;
    let SignedUpdate { update, key, author, is_valid_rdata } = request;
    let writer =
        plan.dynamic_config(zone_index).and_then(|config| Some((config, config.writer_for_key(key)?)));
    let ((config, writer), zone) =
        writer.zip(snapshot.dynamic_zone(zone_index)).ok_or(UpdateRejection::from(KEY_NOT_AUTHORIZED))?;
    if snapshot.dynamic.is_catching_up {
        return Err(limits::CATCHING_UP.into());
    }

    let apex_records = config
        .apex_records
        .iter()
        .map(|record| with_serial(record.clone(), snapshot.serial(zone_index)))
        .collect();
    let mut view = WriterZoneView { zone, writer, apex_records, names: BTreeMap::new() };
    let is_outside_zone = |entry: &UpdateRecord| {
        plan.find_enclosing_zone(&QueryName::from_wire(entry.owner.as_wire()), 0) != Some(zone_index)
    };
    if let Some(entry) =
        update.prerequisites.iter().chain(&update.changes).find(|entry| is_outside_zone(entry))
    {
        return Err(UpdateRejection::for_record(limits::OUTSIDE_ZONE, entry));
    }
    view.check_prerequisites(&update.prerequisites)?;

    let has_invalid_rdata = |entry: &UpdateRecord| {
        entry.class != class::ANY
            && !is_valid_rdata(entry.rtype, &entry.rdata)
            && !limits::deletes_stored_record(zone, entry)
    };
    if let Some(entry) =
        update.changes.iter().find(|entry| !is_well_formed(entry) || has_invalid_rdata(entry))
    {
        return Err(UpdateRejection::for_record(limits::MALFORMED, entry));
    }

    view.names.clear();
    let mut affected: Vec<(&Name, u16)> = Vec::new();
    for entry in &update.changes {
        // Partitioned nameservers may have accepted both a CNAME and other records. The others take
        // precedence, and the CNAME must not block changes to them.
        let rrsets = view.rrsets_mut(&entry.owner);
        affected.extend(
            (rrsets.len() > 1 && rrsets.remove(&rtype::CNAME).is_some())
                .then_some((&entry.owner, rtype::CNAME)),
        );
        affected.extend(view.apply_change(entry)?.into_iter().map(|rtype| (&entry.owner, rtype)));
    }
    affected.sort_unstable();
    affected.dedup();

    let write = |(owner, rtype): (&Name, u16)| {
        let (ttl_secs, rdatas) = view.names[owner].get(&rtype).cloned().unwrap_or_default();
        let subject =
            RrsetKey { zone: update.zone.clone(), owner: owner.clone(), rtype, writer: view.writer.clone() };
        RrsetWrite { key: subject, ttl_secs, rdatas, lease: None, author: Arc::clone(author) }
    };
    let writes: Vec<RrsetWrite> = affected.into_iter().map(write).collect();
    limits::check_writes(zone, config, &writes)?;
    Ok(writes)
}

/// Pairs each write with the records that `update` named, and whether it deleted the entire RRset. That
/// determines how it merges with concurrent changes.
pub fn build_rrset_edits(update: &UpdateMessage, writes: Vec<RrsetWrite>) -> Vec<RrSetEdit> {
    let mut changes: BTreeMap<&Name, Vec<&UpdateRecord>> = BTreeMap::new();
    update.changes.iter().for_each(|entry| changes.entry(&entry.owner).or_default().push(entry));
    let edit = |result: RrsetWrite| {
        let at_name = changes.get(&result.key.owner).into_iter().flatten().copied();
        let (rrset_deletions, record_changes): (Vec<&UpdateRecord>, Vec<&UpdateRecord>) = at_name
            .filter(|entry| [rtype::ANY, result.key.rtype].contains(&entry.rtype))
            .partition(|entry| entry.class == class::ANY);
        let named = record_changes.into_iter().map(|entry| entry.rdata.clone()).collect();
        RrSetEdit { result, explicit_rdatas: named, is_replacement: !rrset_deletions.is_empty() }
    };
    writes.into_iter().map(edit).collect()
}

impl WriterZoneView<'_> {
    /// Returns the writer's working copy at `name`, loading it on first use. At the apex, includes the zone
    /// file's RRsets.
    fn rrsets_mut(&mut self, name: &Name) -> &mut RrsetsByType {
        self.names.entry(name.clone()).or_insert_with(|| {
            let writes =
                self.zone.entry(name.as_wire()).into_iter().flat_map(|entry| entry.writes_by(&self.writer));
            let mut rrsets: RrsetsByType =
                writes.map(|write| (write.key.rtype, (write.ttl_secs, write.rdatas.clone()))).collect();
            for record in self.apex_records.iter().filter(|record| record.owner == *name) {
                rrsets
                    .entry(record.rtype)
                    .or_insert((record.ttl_secs, Vec::new()))
                    .1
                    .push(record.rdata.clone());
            }
            rrsets
        })
    }

    /// Checks the prerequisites (RFC 2136 §3.2.5) against the writer's records.
    fn check_prerequisites(&mut self, prerequisites: &[UpdateRecord]) -> Result<(), UpdateRejection> {
        let mut expected = BTreeMap::new();
        for entry in prerequisites {
            let UpdateRecord { owner, rtype, class, ttl_secs, rdata } = entry;
            let rrsets = self.rrsets_mut(owner);
            let is_name_check = *rtype == rtype::ANY;
            let exists = if is_name_check { !rrsets.is_empty() } else { rrsets.contains_key(rtype) };
            let error_code = match *class {
                _ if *ttl_secs != 0 || *class != class::IN && !rdata.is_empty() => rcode::FORMERR,
                class::ANY if !exists => {
                    if is_name_check {
                        rcode::NXDOMAIN
                    } else {
                        rcode::NXRRSET
                    }
                }
                class::NONE if exists => {
                    if is_name_check {
                        rcode::YXDOMAIN
                    } else {
                        rcode::YXRRSET
                    }
                }
                class::ANY | class::NONE => continue,
                class::IN if !entry.is_meta() => {
                    expected
                        .entry((owner, *rtype))
                        .or_insert((entry, Vec::new()))
                        .1
                        .push(canonicalize_rdata(*rtype, rdata));
                    continue;
                }
                _ => rcode::FORMERR,
            };
            return Err(UpdateRejection::for_record(rcode_response(error_code), entry));
        }

        for ((owner, rtype), (entry, mut expected)) in expected {
            let actual = self.rrsets_mut(owner).get(&rtype).map_or(&[][..], |(_, rdatas)| rdatas);
            let mut actual: Vec<Vec<u8>> =
                actual.iter().map(|rdata| canonicalize_rdata(rtype, rdata)).collect();
            actual.sort_unstable();
            expected.sort_unstable();
            expected.dedup();
            if actual != expected {
                return Err(UpdateRejection::for_record(rcode_response(rcode::NXRRSET), entry));
            }
        }
        Ok(())
    }

    /// Applies one record of the update section (RFC 2136 §3.4.2). Returns the types of the affected RRsets.
    fn apply_change(&mut self, entry: &UpdateRecord) -> Result<Vec<u16>, UpdateRejection> {
        let UpdateRecord { owner, rtype, class, ttl_secs, rdata } = entry;
        let rrsets = self.rrsets_mut(owner);
        let rtype = *rtype;
        let is_same_record = |existing: &[u8]| is_same_rdata(rtype, existing, rdata);

        if rtype != rtype::ANY && !limits::is_writable_type(rtype) {
            let exists = rrsets
                .get(&rtype)
                .is_some_and(|(_, rdatas)| rdatas.iter().any(|existing| is_same_record(existing)));
            // RFC 2136 §3.4.2.3, §3.4.2.4: deleting the SOA, or all NS records, is ignored.
            let would_change = if *class == class::IN { !exists } else { exists && rtype == rtype::NS };
            return if would_change {
                Err(UpdateRejection::for_record(limits::READ_ONLY_TYPE, entry))
            } else {
                Ok(Vec::new())
            };
        }

        match *class {
            class::ANY if rtype == rtype::ANY => {
                let types: Vec<u16> =
                    rrsets.keys().copied().filter(|rtype| limits::is_writable_type(*rtype)).collect();
                rrsets.retain(|rtype, _| !types.contains(rtype));
                return Ok(types);
            }
            class::ANY => _ = rrsets.remove(&rtype),
            class::NONE => {
                rrsets.entry(rtype).or_default().1.retain(|existing| !is_same_record(existing));
                rrsets.retain(|_, (_, rdatas)| !rdatas.is_empty());
            }
            // RFC 2136 §3.4.2.2: a CNAME added to other records is ignored, as are other records added to a
            // CNAME.
            _ if rrsets.keys().any(|existing| (*existing == rtype::CNAME) != (rtype == rtype::CNAME)) => {
                return Ok(Vec::new());
            }
            _ => {
                let (set_ttl_secs, rdatas) = rrsets.entry(rtype).or_default();
                // RFC 2181 §5.2, §8: an RRset has one TTL, and a TTL with the highest bit set counts as 0.
                *set_ttl_secs = if ttl_secs >> 31 == 0 { *ttl_secs } else { 0 };
                rdatas.retain(|existing| rtype != rtype::CNAME && !is_same_record(existing));
                let index = rdatas.partition_point(|existing| existing < rdata);
                rdatas.insert(index, rdata.clone());
            }
        }
        Ok(vec![rtype])
    }
}
