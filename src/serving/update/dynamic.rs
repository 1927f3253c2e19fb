//! Processes UPDATEs of a dynamic zone (RFC 2136 §3). Prerequisites and changes concern the records of the key's writer alone, so that
//! each client finds a zone of its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::limits::{self, NOT_WRITTEN, Rejection};
use super::{bare, is_well_formed};
use crate::dns::dynamic::draft::RrSetEdit;
use crate::dns::dynamic::rrset_write::{ChangeAuthor, RrsetKey, RrsetWrite, RrsetWriter};
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::rcode;
use crate::dns::wire::rdata::{canonicalize_rdata, is_same_rdata};
use crate::dns::wire::update::{UpdateMessage, UpdateRecord, class};
use crate::dns::zone::record::{Record, rtype};
use crate::dns::zone::version::with_serial;
use crate::serving::dynamic::zone::DynamicZone;
use crate::serving::snapshot::Snapshot;

/// An UPDATE of a dynamic zone, with its sender.
#[derive(Clone, Copy)]
pub struct SignedUpdate<'u> {
    /// The message.
    pub update: &'u UpdateMessage,
    /// The name of the TSIG key that signed the message.
    pub key: &'u Name,
    /// Who the writes name as their author.
    pub by: &'u Arc<ChangeAuthor>,
    /// Whether octets are valid RDATA of a type.
    pub is_sound: fn(u16, &[u8]) -> bool,
}

/// One writer's RRsets at a name, by type: the TTL, and the RDATA of each record.
type Sets = BTreeMap<u16, (u32, Vec<Box<[u8]>>)>;

/// The zone as one writer sees it, with the changes of an UPDATE so far.
struct Own<'z> {
    zone: &'z DynamicZone,
    writer: RrsetWriter,
    /// The SOA and NS records of the master file.
    of_file: Vec<Record>,
    /// The names that the UPDATE has looked at.
    names: BTreeMap<Name, Sets>,
}

/// The writes that an UPDATE of the dynamic zone with this number makes: one for each RRset that it names, even if that stays as it is:
/// adding a record again protects it from a concurrent deletion.
///
/// # Errors
/// Why the UPDATE changes nothing.
pub fn judge(
    snapshot: &Snapshot,
    number: u32,
    signed: SignedUpdate<'_>,
) -> Result<Vec<RrsetWrite>, Rejection> {
    let (plan, SignedUpdate { update, key, by, is_sound }) = (&*snapshot.plan, signed);
    let writer = plan.dynamic(number).and_then(|dynamic| Some((dynamic, dynamic.writer(key)?)));
    let ((dynamic, writer), zone) =
        writer.zip(snapshot.written(number)).ok_or(Rejection::from(NOT_WRITTEN))?;
    if snapshot.dynamic.is_catching_up {
        return Err(limits::CATCHING_UP.into());
    }
    let of_file =
        dynamic.of_file.iter().map(|record| with_serial(record.clone(), snapshot.serial(number))).collect();
    let mut own = Own { zone, writer, of_file, names: BTreeMap::new() };
    let outside =
        |entry: &UpdateRecord| plan.zone_of(&QueryName::from_wire(entry.owner.as_wire()), 0) != Some(number);
    if let Some(entry) = update.prerequisites.iter().chain(&update.changes).find(|entry| outside(entry)) {
        return Err(Rejection::of(limits::OUTSIDE, entry));
    }
    own.hold(&update.prerequisites)?;
    let is_unsound = |entry: &UpdateRecord| {
        entry.class != class::ANY
            && !is_sound(entry.rtype, &entry.rdata)
            && !limits::deletes_stored_record(zone, entry)
    };
    if let Some(entry) = update.changes.iter().find(|entry| !is_well_formed(entry) || is_unsound(entry)) {
        return Err(Rejection::of(limits::MALFORMED, entry));
    }
    own.names.clear();
    let mut named: Vec<(&Name, u16)> = Vec::new();
    for entry in &update.changes {
        // Nameservers that were apart may have accepted a CNAME and other records. These outrank it, and it must not block their changes.
        let sets = own.sets(&entry.owner);
        named.extend(
            (sets.len() > 1 && sets.remove(&rtype::CNAME).is_some()).then_some((&entry.owner, rtype::CNAME)),
        );
        named.extend(own.change(entry)?.into_iter().map(|rtype| (&entry.owner, rtype)));
    }
    named.sort_unstable();
    named.dedup();
    let write = |(owner, rtype): (&Name, u16)| {
        let (ttl_s, rdatas) = own.names[owner].get(&rtype).cloned().unwrap_or_default();
        let subject =
            RrsetKey { zone: update.zone.clone(), owner: owner.clone(), rtype, writer: own.writer.clone() };
        RrsetWrite { key: subject, ttl_secs: ttl_s, rdatas, lease: None, author: Arc::clone(by) }
    };
    let writes: Vec<RrsetWrite> = named.into_iter().map(write).collect();
    limits::check(zone, dynamic, &writes)?;
    Ok(writes)
}

/// Combines the writes that [`judge`] made of an UPDATE with what the client asked for, which decides how they merge with concurrent changes.
pub fn edits(update: &UpdateMessage, writes: Vec<RrsetWrite>) -> Vec<RrSetEdit> {
    let mut changes: BTreeMap<&Name, Vec<&UpdateRecord>> = BTreeMap::new();
    update.changes.iter().for_each(|entry| changes.entry(&entry.owner).or_default().push(entry));
    let edit = |result: RrsetWrite| {
        let at_name = changes.get(&result.key.owner).into_iter().flatten().copied();
        let (whole, single): (Vec<&UpdateRecord>, Vec<&UpdateRecord>) = at_name
            .filter(|entry| [rtype::ANY, result.key.rtype].contains(&entry.rtype))
            .partition(|entry| entry.class == class::ANY);
        let named = single.into_iter().map(|entry| entry.rdata.clone()).collect();
        RrSetEdit { result, explicit_rdatas: named, is_replacement: !whole.is_empty() }
    };
    writes.into_iter().map(edit).collect()
}

impl Own<'_> {
    /// The writer's RRsets at a name; at the apex those of the master file, too.
    fn sets(&mut self, name: &Name) -> &mut Sets {
        self.names.entry(name.clone()).or_insert_with(|| {
            let written =
                self.zone.holding(name.as_wire()).into_iter().flat_map(|of| of.of_writer(&self.writer));
            let mut sets: Sets = written.map(|of| (of.key.rtype, (of.ttl_secs, of.rdatas.clone()))).collect();
            for record in self.of_file.iter().filter(|record| record.owner == *name) {
                sets.entry(record.rtype)
                    .or_insert((record.ttl_secs, Vec::new()))
                    .1
                    .push(record.rdata.clone());
            }
            sets
        })
    }

    /// Checks the prerequisites (RFC 2136 §3.2.5).
    fn hold(&mut self, prerequisites: &[UpdateRecord]) -> Result<(), Rejection> {
        let mut wanted = BTreeMap::new();
        for entry in prerequisites {
            let UpdateRecord { owner, rtype, class, ttl_secs: ttl_s, rdata } = entry;
            let (sets, of_name) = (self.sets(owner), *rtype == rtype::ANY);
            let is_there = if of_name { !sets.is_empty() } else { sets.contains_key(rtype) };
            let failed = match *class {
                _ if *ttl_s != 0 || *class != class::IN && !rdata.is_empty() => rcode::FORMERR,
                class::ANY if !is_there => {
                    if of_name {
                        rcode::NXDOMAIN
                    } else {
                        rcode::NXRRSET
                    }
                }
                class::NONE if is_there => {
                    if of_name {
                        rcode::YXDOMAIN
                    } else {
                        rcode::YXRRSET
                    }
                }
                class::ANY | class::NONE => continue,
                class::IN if !entry.is_meta() => {
                    wanted
                        .entry((owner, *rtype))
                        .or_insert((entry, Vec::new()))
                        .1
                        .push(canonicalize_rdata(*rtype, rdata));
                    continue;
                }
                _ => rcode::FORMERR,
            };
            return Err(Rejection::of(bare(failed), entry));
        }
        for ((owner, rtype), (entry, mut wanted)) in wanted {
            let held = self.sets(owner).get(&rtype).map_or(&[][..], |(_, rdatas)| rdatas);
            let mut held: Vec<Vec<u8>> = held.iter().map(|rdata| canonicalize_rdata(rtype, rdata)).collect();
            held.sort_unstable();
            wanted.sort_unstable();
            wanted.dedup();
            if held != wanted {
                return Err(Rejection::of(bare(rcode::NXRRSET), entry));
            }
        }
        Ok(())
    }

    /// Applies a record of the update section (RFC 2136 §3.4.2). Returns the types of the RRsets that it concerns.
    fn change(&mut self, entry: &UpdateRecord) -> Result<Vec<u16>, Rejection> {
        let UpdateRecord { owner, rtype, class, ttl_secs: ttl_s, rdata } = entry;
        let (sets, rtype) = (self.sets(owner), *rtype);
        let is_it = |known: &[u8]| is_same_rdata(rtype, known, rdata);
        if rtype != rtype::ANY && !limits::is_writable(rtype) {
            let is_there =
                sets.get(&rtype).is_some_and(|(_, rdatas)| rdatas.iter().any(|known| is_it(known)));
            // RFC 2136 §3.4.2.3, §3.4.2.4: the deletion of the SOA, or of all NS records, is ignored.
            let changes = if *class == class::IN { !is_there } else { is_there && rtype == rtype::NS };
            return if changes { Err(Rejection::of(limits::OF_FILES, entry)) } else { Ok(Vec::new()) };
        }
        match *class {
            class::ANY if rtype == rtype::ANY => {
                let types: Vec<u16> =
                    sets.keys().copied().filter(|rtype| limits::is_writable(*rtype)).collect();
                sets.retain(|rtype, _| !types.contains(rtype));
                return Ok(types);
            }
            class::ANY => _ = sets.remove(&rtype),
            class::NONE => {
                sets.entry(rtype).or_default().1.retain(|known| !is_it(known));
                sets.retain(|_, (_, rdatas)| !rdatas.is_empty());
            }
            // RFC 2136 §3.4.2.2: a CNAME beside other records is ignored, as are other records beside a CNAME.
            _ if sets.keys().any(|known| (*known == rtype::CNAME) != (rtype == rtype::CNAME)) => {
                return Ok(Vec::new());
            }
            _ => {
                let (set_ttl_s, rdatas) = sets.entry(rtype).or_default();
                // RFC 2181 §5.2, §8: an RRset has one TTL, and one with the highest bit counts as 0.
                *set_ttl_s = if ttl_s >> 31 == 0 { *ttl_s } else { 0 };
                rdatas.retain(|known| rtype != rtype::CNAME && !is_it(known));
                let at = rdatas.partition_point(|known| known < rdata);
                rdatas.insert(at, rdata.clone());
            }
        }
        Ok(vec![rtype])
    }
}
