//! The names of one dynamic zone, the addresses of its clusters, and its NSEC or NSEC3 chain.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use rpds::{HashTrieMapSync, RedBlackTreeMapSync};

use super::index::NameIndex;
use super::name_entry::NameEntry;
use super::nodes::{NodeEndpoint, NodeSet};
use super::parents::ParentNames;
use crate::authority::plan::dynamic::DynamicZoneConfig;
use crate::authority::plan::zones::ServedZone;
use crate::dns::dynamic::rrset_write::{RrsetWrite, RrsetWriter};
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::NameBuffer;
use crate::dns::zone::denial::DenialMethod;
use crate::dns::zone::record::{Record, rtype};

/// Number of changed names that a zone tracks for the next version sent to secondaries. Beyond that, the
/// version is rebuilt from all names.
const CHANGED_NAMES_MAX: usize = 20_000;

/// The dynamic records of one zone.
#[derive(Clone, Debug)]
pub struct DynamicZone {
    origin: Name,
    /// `None` if the configuration does not serve the zone.
    config: Option<Arc<DynamicZoneConfig>>,
    /// NSEC or NSEC3; `None` if the zone is not signed.
    denial_method: Option<DenialMethod>,
    names: HashTrieMapSync<Name, Arc<NameEntry>>,
    /// The names that have an NSEC or NSEC3 record, by their [position](DenialMethod::sort_key).
    chain: RedBlackTreeMapSync<Box<[u8]>, Name>,
    index: NameIndex,
    usage: BTreeMap<RrsetWriter, WriterUsage>,
    parents: ParentNames,
    /// The most recent names whose records or NSEC/NSEC3 records changed, keyed by the resulting version.
    changed_names: RedBlackTreeMapSync<u64, Name>,
    version: u64,
    journal_head: u64,
}

/// How much a writer stores in a zone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriterUsage {
    /// The number of records.
    pub records: usize,
    /// The total size of their RDATA, in bytes.
    pub bytes: usize,
}

/// The result of looking up a name in a dynamic zone (RFC 1034 §4.3.2, RFC 4592 §3.3.1).
#[derive(Clone, Copy, Debug)]
pub(crate) struct DynamicMatch<'z> {
    /// The entry of the name itself or of the matching wildcard; `None` if neither exists.
    pub entry: Option<&'z NameEntry>,
    /// The offset of the closest encloser within the name; 0 if the name exists.
    pub encloser_offset: usize,
    /// The offset of the next closer name (RFC 5155 §1.3), which has one more label than the closest
    /// encloser.
    pub next_closer_offset: usize,
}

impl DynamicZone {
    /// The zone has no configuration yet, so it is not served.
    pub(super) fn new(origin: Name) -> DynamicZone {
        let mut names = HashTrieMapSync::new_sync();
        // The SOA and NS records of the master file make the apex exist.
        names.insert_mut(origin.clone(), Arc::new(NameEntry { child_count: 1, ..NameEntry::default() }));
        DynamicZone {
            origin,
            config: None,
            denial_method: None,
            names,
            chain: RedBlackTreeMapSync::new_sync(),
            index: NameIndex::default(),
            usage: BTreeMap::new(),
            parents: ParentNames::default(),
            changed_names: RedBlackTreeMapSync::new_sync(),
            version: 0,
            journal_head: 0,
        }
    }

    pub fn origin(&self) -> &Name {
        &self.origin
    }

    /// Returns the journal's position at the zone's last change, or at startup. It increases with each
    /// change.
    pub(crate) fn journal_head(&self) -> u64 {
        self.journal_head
    }

    /// The zone's SOA serial is based on this position.
    pub(super) fn set_journal_head(&mut self, journal_head: u64) {
        self.journal_head = journal_head;
    }

    /// Returns the entry at exactly `name` (wire format; wildcards do not match), whether or not its records
    /// are served.
    #[inline]
    pub fn entry(&self, name: &[u8]) -> Option<&NameEntry> {
        self.names.get(name).map(|entry| &**entry)
    }

    /// Iterates over all names, including empty non-terminals, in arbitrary order.
    pub fn entries(&self) -> impl Iterator<Item = (&Name, &NameEntry)> {
        self.names.iter().map(|(name, entry)| (name, &**entry))
    }

    /// Returns the number of names, including empty non-terminals.
    pub(crate) fn name_count(&self) -> usize {
        self.names.size()
    }

    pub fn parents(&self) -> &ParentNames {
        &self.parents
    }

    pub fn usage(&self) -> &BTreeMap<RrsetWriter, WriterUsage> {
        &self.usage
    }

    pub(crate) fn index(&self) -> &NameIndex {
        &self.index
    }

    /// Looks up a name within the zone, including wildcard matches. `name` is in lowercase wire format.
    pub(crate) fn lookup(&self, name: &[u8]) -> DynamicMatch<'_> {
        let existing = |name: &[u8]| self.entry(name).filter(|entry| entry.exists());
        if let Some(entry) = existing(name) {
            return DynamicMatch { entry: Some(entry), encloser_offset: 0, next_closer_offset: 0 };
        }
        let mut next_closer_offset = 0;
        let mut encloser_offset = 1 + usize::from(name[0]);
        while name.len() - encloser_offset > self.origin.as_wire().len()
            && existing(&name[encloser_offset..]).is_none()
        {
            (next_closer_offset, encloser_offset) =
                (encloser_offset, encloser_offset + 1 + usize::from(name[encloser_offset]));
        }
        let mut wildcard = [0_u8; size_of::<NameBuffer>()];
        let len = 2 + name.len() - encloser_offset;
        wildcard[..2].copy_from_slice(b"\x01*");
        wildcard[2..len].copy_from_slice(&name[encloser_offset..]);
        DynamicMatch { entry: existing(&wildcard[..len]), encloser_offset, next_closer_offset }
    }

    /// Returns the NSEC or NSEC3 record that matches or covers a name, or `None` if the zone is not signed.
    pub(crate) fn nsec_record(&self, name: &[u8], ttl_secs: u32) -> Option<Record> {
        let denial_method = self.denial_method?;
        let (position, name) = self.find_chain_predecessor(&denial_method.sort_key(name))?;
        let next =
            self.chain.range::<[u8], _>((Excluded(position), Unbounded)).next().or(self.chain.first())?;
        let entry = self.entry(name.as_wire())?;
        let mut types: BTreeSet<u16> =
            entry.unsteered.iter().chain(&entry.steered).map(|write| write.key.rtype).collect();
        if *name == self.origin {
            types.extend([rtype::SOA, rtype::NS, rtype::DNSKEY, rtype::CDS, rtype::CDNSKEY]);
            types.extend((denial_method == DenialMethod::Nsec3).then_some(rtype::NSEC3PARAM));
        }
        Some(denial_method.build_record(&self.origin, name, next.1, types, ttl_secs))
    }

    /// Returns whether a name has its own NSEC or NSEC3 record.
    pub(crate) fn has_nsec(&self, name: &Name) -> bool {
        let needs_nsec = |entry: &NameEntry| match self.denial_method {
            Some(DenialMethod::Nsec) => entry.has_records() || *name == self.origin,
            Some(DenialMethod::Nsec3) => entry.exists(),
            None => false,
        };
        self.entry(name.as_wire()).is_some_and(needs_nsec)
    }

    /// Returns the position and owner name of the NSEC/NSEC3 chain entry at or before `position`, wrapping
    /// around to the last entry.
    fn find_chain_predecessor(&self, position: &[u8]) -> Option<(&[u8], &Name)> {
        let before = self.chain.range::<[u8], _>((Unbounded, Included(position))).next_back();
        before.or(self.chain.last()).map(|(position, name)| (&**position, name))
    }

    /// Returns a number that increases with each change to the records or the NSEC/NSEC3 chain.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Returns the names whose records or NSEC/NSEC3 records changed since `version`, or `None` if the
    /// history no longer reaches back that far.
    pub(crate) fn names_changed_since(&self, version: u64) -> Option<BTreeSet<&Name>> {
        let is_known = version == self.version || self.changed_names.contains_key(&(version + 1));
        is_known.then(|| self.changed_names.range(version + 1..).map(|(_, name)| name).collect())
    }

    /// Applies the zone's configuration, and rebuilds the zone if that changes which stored records are
    /// served, their nodes, or the NSEC/NSEC3 method. `served` is `None` if the zone is no longer configured.
    pub(super) fn apply_config(&mut self, served: Option<&ServedZone>) {
        let config = served.and_then(|served| served.dynamic.clone());
        let denial_method = served
            .filter(|_| config.is_some())
            .and_then(|served| Some(served.dnssec.as_ref()?.denial_method));
        let is_unchanged = match (&config, &self.config) {
            (Some(new), Some(old)) => new.serves_same_records(old),
            (new, old) => new.is_none() && old.is_none(),
        };
        if is_unchanged && denial_method == self.denial_method {
            return;
        }
        let mut rebuilt = DynamicZone { config, denial_method, ..DynamicZone::new(self.origin.clone()) };
        if let Some(denial_method) = denial_method {
            rebuilt.chain.insert_mut(denial_method.sort_key(self.origin.as_wire()), self.origin.clone());
        }
        for (name, entry) in self.entries().filter(|(_, entry)| !entry.writes.is_empty()) {
            rebuilt.set_rrsets(name, entry.writes.clone());
        }
        rebuilt.parents = std::mem::take(&mut self.parents);
        let usage = std::mem::take(&mut self.usage);
        let changed_names = RedBlackTreeMapSync::new_sync();
        *self = DynamicZone {
            usage,
            changed_names,
            version: self.version + 1,
            journal_head: self.journal_head,
            ..rebuilt
        };
    }

    /// Deletes the RRset if `write` has no records. `journal_head` is a journal position that includes
    /// `write`. Returns whether any cluster's addresses changed.
    pub(crate) fn apply_write(&mut self, write: &Arc<RrsetWrite>, journal_head: u64) -> bool {
        let RrsetWrite { key: subject, rdatas, .. } = &**write;
        let mut writes =
            self.entry(subject.owner.as_wire()).map(|entry| entry.writes.clone()).unwrap_or_default();
        let position = writes.binary_search_by(|other| other.key.cmp(subject));
        let before = position.ok().map(|index| writes.remove(index));
        if before.is_none() && rdatas.is_empty() {
            return false;
        }
        if !rdatas.is_empty() {
            writes.insert(position.unwrap_or_else(|index| index), Arc::clone(write));
        }
        if before.is_none() {
            self.parents.add_rrset(subject);
        } else if rdatas.is_empty() {
            self.parents.remove_rrset(subject);
        }
        let usage = self.usage.entry(subject.writer.clone()).or_default();
        usage.records =
            usage.records + rdatas.len() - before.as_ref().map_or(0, |before| before.rdatas.len());
        usage.bytes =
            usage.bytes + write.rdata_bytes() - before.as_ref().map_or(0, |before| before.rdata_bytes());
        // A repeated CNAME may now take precedence over another writer's.
        if write.differs_from(before.as_deref()) || subject.rtype == rtype::CNAME && writes.len() > 1 {
            self.journal_head = journal_head;
            self.mark_changed(subject.owner.clone());
        }
        self.set_rrsets(&subject.owner, writes)
    }

    /// Replaces the RRsets of `name` with `writes`, and adds or removes the empty non-terminals above it.
    /// Returns whether the addresses registered for any cluster changed.
    fn set_rrsets(&mut self, name: &Name, writes: Vec<Arc<RrsetWrite>>) -> bool {
        let before = self.names.get(name).cloned().unwrap_or_default();
        let mut entry = NameEntry::new(name, writes, before.child_count, self.config.as_deref());
        let nodes = self.config.as_ref().and_then(|config| NodeSet::new(name, &entry.steered, config));
        let (nodes, addresses_changed) = self.index.replace_nodes(name, before.nodes.as_ref(), nodes);
        entry.nodes = nodes;
        let (mut name, mut existed, mut entry) = (name.clone(), before.exists(), entry);
        loop {
            let exists = entry.exists();
            self.store_entry(&name, entry);
            let Some(parent) = name.parent().filter(|_| exists != existed) else { return addresses_changed };
            entry = self.entry(parent.as_wire()).cloned().unwrap_or_default();
            name = parent;
            existed = entry.exists();
            entry.child_count = if exists { entry.child_count + 1 } else { entry.child_count - 1 };
        }
    }

    /// Deletes the name if `entry` is empty, and updates the NSEC/NSEC3 chain.
    fn store_entry(&mut self, name: &Name, entry: NameEntry) {
        let had_nsec = self.has_nsec(name);
        if entry.exists() || !entry.writes.is_empty() {
            self.names.insert_mut(name.clone(), Arc::new(entry));
        } else {
            self.names.remove_mut(name);
        }
        let Some(denial_method) = self.denial_method.filter(|_| had_nsec != self.has_nsec(name)) else {
            return;
        };
        let position = denial_method.sort_key(name.as_wire());
        self.chain.remove_mut(&position);
        // The previous record in the chain names the next one, so it changes too.
        if let Some(before) = self.find_chain_predecessor(&position).map(|(_, before)| before.clone()) {
            self.mark_changed(before);
        }
        self.mark_changed(name.clone());
        if !had_nsec {
            self.chain.insert_mut(position, name.clone());
        }
    }

    /// Keeps serving the `replaced` nodes with the new ones, until the name's next write or
    /// [`DynamicZone::remove_replaced_nodes`].
    pub(crate) fn retain_replaced_nodes(&mut self, name: &Name, replaced: &[(Arc<str>, NodeEndpoint)]) {
        let Some(mut entry) = self.entry(name.as_wire()).cloned() else { return };
        let nodes = entry.nodes.as_ref().map(|nodes| nodes.with_endpoints(replaced));
        entry.nodes = self.index.replace_nodes(name, entry.nodes.as_ref(), nodes).0;
        self.store_entry(name, entry);
    }

    /// Stops serving the nodes that `successors` replaced, unless a later update has also replaced those.
    /// Returns whether any cluster's addresses changed.
    pub(crate) fn remove_replaced_nodes(&mut self, name: &Name, successors: &NodeSet) -> bool {
        let (Some(entry), Some(config)) = (self.entry(name.as_wire()), &self.config) else {
            return false;
        };
        if NodeSet::new(name, &entry.steered, config).as_ref() != Some(successors) {
            return false;
        }
        let writes = entry.writes.clone();
        self.mark_changed(name.clone());
        self.set_rrsets(name, writes)
    }

    /// Increments the version and records `name`, dropping the oldest entry if the history is full.
    fn mark_changed(&mut self, name: Name) {
        self.version += 1;
        self.changed_names.insert_mut(self.version, name);
        if self.changed_names.size() > CHANGED_NAMES_MAX {
            self.changed_names.remove_mut(&(self.version - CHANGED_NAMES_MAX as u64));
        }
    }
}
