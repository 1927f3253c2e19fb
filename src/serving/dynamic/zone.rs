//! The names of one dynamic zone, the addresses of its clusters, and its NSEC or NSEC3 chain.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use rpds::{HashTrieMapSync, RedBlackTreeMapSync};

use super::holding::Holding;
use super::index::NameIndex;
use super::nodes::{Endpoint, NodeSet};
use super::parents::ParentNames;
use crate::dns::dynamic::rrset_write::{RrsetWrite, RrsetWriter};
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::NameBuffer;
use crate::dns::zone::denial::DenialMethod;
use crate::dns::zone::record::{Record, rtype};
use crate::serving::plan::dynamic::Dynamic;
use crate::serving::plan::served::ServedZone;

/// How many changed names a zone remembers for the next edition of its secondaries. After more, that is made from all names.
const TOUCHED_MAX: usize = 20_000;

/// The written records of one zone.
#[derive(Clone, Debug)]
pub struct DynamicZone {
    origin: Name,
    /// `None`: the files do not serve the zone.
    dynamic: Option<Arc<Dynamic>>,
    /// `None`: the zone is not signed.
    proof: Option<DenialMethod>,
    names: HashTrieMapSync<Name, Arc<Holding>>,
    /// The names that have an NSEC or NSEC3 record, by their [position](DenialMethod::sort_key).
    chain: RedBlackTreeMapSync<Box<[u8]>, Name>,
    index: NameIndex,
    used: BTreeMap<RrsetWriter, Used>,
    parents: ParentNames,
    /// The last names whose records or links changed, by the version that they made.
    touched: RedBlackTreeMapSync<u64, Name>,
    version: u64,
    head: u64,
}

/// How much a writer has in a zone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Used {
    /// The number of records.
    pub records: usize,
    /// The octets of their RDATA.
    pub octets: usize,
}

/// Where the search for a name ends (RFC 1034 §4.3.2, RFC 4592 §3.3.1).
#[derive(Clone, Copy, Debug)]
pub struct Matched<'z> {
    /// The name itself, or the wildcard that matches it; `None`: neither exists.
    pub holding: Option<&'z Holding>,
    /// The offset in the name of its closest encloser; 0: the name exists.
    pub encloser: usize,
    /// The offset in the name of the next closer name (RFC 5155 §1.3), which has one label more than the closest encloser.
    pub closer: usize,
}

impl DynamicZone {
    /// A zone without records that the files do not serve.
    pub(super) fn new(origin: Name) -> DynamicZone {
        let mut names = HashTrieMapSync::new_sync();
        // The SOA and NS records of the master file make the apex exist.
        names.insert_mut(origin.clone(), Arc::new(Holding { below: 1, ..Holding::default() }));
        DynamicZone {
            origin,
            dynamic: None,
            proof: None,
            names,
            chain: RedBlackTreeMapSync::new_sync(),
            index: NameIndex::default(),
            used: BTreeMap::new(),
            parents: ParentNames::default(),
            touched: RedBlackTreeMapSync::new_sync(),
            version: 0,
            head: 0,
        }
    }

    /// The apex.
    pub fn origin(&self) -> &Name {
        &self.origin
    }

    /// The journal's head at the zone's last change, or at the start: it rises with each change, and never falls.
    pub fn head(&self) -> u64 {
        self.head
    }

    pub(super) fn begin_at(&mut self, head: u64) {
        self.head = head;
    }

    /// What a name has, whether clients get it or not.
    #[inline]
    pub fn holding(&self, name: &[u8]) -> Option<&Holding> {
        self.names.get(name).map(|holding| &**holding)
    }

    /// All names, empty non-terminals included, in no order.
    pub fn names(&self) -> impl Iterator<Item = (&Name, &Holding)> {
        self.names.iter().map(|(name, holding)| (name, &**holding))
    }

    /// How many names there are, empty non-terminals included.
    pub fn name_count(&self) -> usize {
        self.names.size()
    }

    /// The names between the apex and the records of each writer.
    pub fn parents(&self) -> &ParentNames {
        &self.parents
    }

    /// How much each writer has.
    pub fn used(&self) -> &BTreeMap<RrsetWriter, Used> {
        &self.used
    }

    /// The steered names by their nodes.
    pub fn index(&self) -> &NameIndex {
        &self.index
    }

    /// Searches for a name within the zone, given by its wire octets in lower case.
    pub fn find(&self, name: &[u8]) -> Matched<'_> {
        let existing = |name: &[u8]| self.holding(name).filter(|holding| holding.exists());
        if let Some(holding) = existing(name) {
            return Matched { holding: Some(holding), encloser: 0, closer: 0 };
        }
        let (mut closer, mut encloser) = (0, 1 + usize::from(name[0]));
        while name.len() - encloser > self.origin.as_wire().len() && existing(&name[encloser..]).is_none() {
            (closer, encloser) = (encloser, encloser + 1 + usize::from(name[encloser]));
        }
        let (mut wildcard, len): (NameBuffer, _) = ([0; _], 2 + name.len() - encloser);
        wildcard[..2].copy_from_slice(b"\x01*");
        wildcard[2..len].copy_from_slice(&name[encloser..]);
        Matched { holding: existing(&wildcard[..len]), encloser, closer }
    }

    /// The NSEC or NSEC3 record that matches a name, or else covers it; `None`: the zone is not signed.
    pub fn link(&self, name: &[u8], ttl_s: u32) -> Option<Record> {
        let proof = self.proof?;
        let (position, name) = self.at_or_before(&proof.sort_key(name))?;
        let next =
            self.chain.range::<[u8], _>((Excluded(position), Unbounded)).next().or(self.chain.first())?;
        let holding = self.holding(name.as_wire())?;
        let mut types: BTreeSet<u16> =
            holding.plain.iter().chain(&holding.steered).map(|of| of.key.rtype).collect();
        if *name == self.origin {
            types.extend([rtype::SOA, rtype::NS, rtype::DNSKEY, rtype::CDS, rtype::CDNSKEY]);
            types.extend((proof == DenialMethod::Nsec3).then_some(rtype::NSEC3PARAM));
        }
        Some(proof.build_record(&self.origin, name, next.1, types, ttl_s))
    }

    /// Whether a name has an NSEC or NSEC3 record of its own.
    pub fn has_link(&self, name: &Name) -> bool {
        let has = |holding: &Holding| match self.proof {
            Some(DenialMethod::Nsec) => holding.has_records() || *name == self.origin,
            Some(DenialMethod::Nsec3) => holding.exists(),
            None => false,
        };
        self.holding(name.as_wire()).is_some_and(has)
    }

    fn at_or_before(&self, position: &[u8]) -> Option<(&[u8], &Name)> {
        let before = self.chain.range::<[u8], _>((Unbounded, Included(position))).next_back();
        before.or(self.chain.last()).map(|(position, name)| (&**position, name))
    }

    /// A number that rises with each change of records or links.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The names whose records or links changed since a version; `None`: the zone does not remember them all.
    pub fn touched_since(&self, version: u64) -> Option<BTreeSet<&Name>> {
        let is_known = version == self.version || self.touched.contains_key(&(version + 1));
        is_known.then(|| self.touched.range(version + 1..).map(|(_, name)| name).collect())
    }

    /// Serves the records as the files say; `None`: they have no such zone.
    pub(super) fn follow(&mut self, served: Option<&ServedZone>) {
        let dynamic = served.and_then(|served| served.dynamic.clone());
        let proof = served
            .filter(|_| dynamic.is_some())
            .and_then(|served| Some(served.dnssec.as_ref()?.denial_method));
        let is_alike = match (&dynamic, &self.dynamic) {
            (Some(new), Some(old)) => new.serves_like(old),
            (new, old) => new.is_none() && old.is_none(),
        };
        if is_alike && proof == self.proof {
            return;
        }
        let mut fresh = DynamicZone { dynamic, proof, ..DynamicZone::new(self.origin.clone()) };
        if let Some(proof) = proof {
            fresh.chain.insert_mut(proof.sort_key(self.origin.as_wire()), self.origin.clone());
        }
        for (name, holding) in self.names().filter(|(_, holding)| !holding.written.is_empty()) {
            fresh.put(name, holding.written.clone());
        }
        fresh.parents = std::mem::take(&mut self.parents);
        let (used, touched) = (std::mem::take(&mut self.used), RedBlackTreeMapSync::new_sync());
        *self = DynamicZone { used, touched, version: self.version + 1, head: self.head, ..fresh };
    }

    /// Takes a write that counts, which is among the first `head` of the journal. Returns whether a cluster has other addresses now.
    pub fn take(&mut self, write: &Arc<RrsetWrite>, head: u64) -> bool {
        let RrsetWrite { key: subject, rdatas, .. } = &**write;
        let mut written =
            self.holding(subject.owner.as_wire()).map(|of| of.written.clone()).unwrap_or_default();
        let found = written.binary_search_by(|other| other.key.cmp(subject));
        let before = found.ok().map(|at| written.remove(at));
        if before.is_none() && rdatas.is_empty() {
            return false;
        }
        if !rdatas.is_empty() {
            written.insert(found.unwrap_or_else(|at| at), Arc::clone(write));
        }
        if before.is_none() {
            self.parents.add(subject);
        } else if rdatas.is_empty() {
            self.parents.remove(subject);
        }
        let used = self.used.entry(subject.writer.clone()).or_default();
        used.records = used.records + rdatas.len() - before.as_ref().map_or(0, |before| before.rdatas.len());
        used.octets =
            used.octets + write.rdata_bytes() - before.as_ref().map_or(0, |before| before.rdata_bytes());
        // A repeated CNAME may outrank another writer's.
        if write.differs_from(before.as_deref()) || subject.rtype == rtype::CNAME && written.len() > 1 {
            self.head = head;
            self.touch(subject.owner.clone());
        }
        self.put(&subject.owner, written)
    }

    /// Gives a name these RRsets. Returns whether a cluster has other addresses now.
    fn put(&mut self, name: &Name, written: Vec<Arc<RrsetWrite>>) -> bool {
        let before = self.names.get(name).cloned().unwrap_or_default();
        let mut holding = Holding::of(name, written, before.below, self.dynamic.as_deref());
        let nodes = self.dynamic.as_ref().and_then(|dynamic| NodeSet::new(name, &holding.steered, dynamic));
        let (nodes, are_other) = self.index.replace(name, before.nodes.as_ref(), nodes);
        holding.nodes = nodes;
        let (mut name, mut existed, mut holding) = (name.clone(), before.exists(), holding);
        loop {
            let exists = holding.exists();
            self.place(&name, holding);
            let Some(parent) = name.parent().filter(|_| exists != existed) else { return are_other };
            holding = self.holding(parent.as_wire()).cloned().unwrap_or_default();
            (name, existed) = (parent, holding.exists());
            holding.below = if exists { holding.below + 1 } else { holding.below - 1 };
        }
    }

    /// Stores what a name has, and adds its link to the chain or removes it.
    fn place(&mut self, name: &Name, holding: Holding) {
        let had_link = self.has_link(name);
        if holding.exists() || !holding.written.is_empty() {
            self.names.insert_mut(name.clone(), Arc::new(holding));
        } else {
            self.names.remove_mut(name);
        }
        let Some(proof) = self.proof.filter(|_| had_link != self.has_link(name)) else { return };
        let position = proof.sort_key(name.as_wire());
        self.chain.remove_mut(&position);
        // The link before this one names the next.
        if let Some(before) = self.at_or_before(&position).map(|(_, before)| before.clone()) {
            self.touch(before);
        }
        self.touch(name.clone());
        if !had_link {
            self.chain.insert_mut(position, name.clone());
        }
    }

    /// Adds to the nodes of a name some that an update has just replaced, until its next write or [`DynamicZone::remove_replaced`].
    pub fn keep_replaced(&mut self, name: &Name, replaced: &[(Arc<str>, Endpoint)]) {
        let Some(mut holding) = self.holding(name.as_wire()).cloned() else { return };
        let nodes = holding.nodes.as_ref().map(|nodes| nodes.with(replaced));
        holding.nodes = self.index.replace(name, holding.nodes.as_ref(), nodes).0;
        self.place(name, holding);
    }

    /// Removes the replaced nodes of a name, unless a later update has replaced their `successors` too. Returns whether a cluster has
    /// other addresses now.
    pub fn remove_replaced(&mut self, name: &Name, successors: &NodeSet) -> bool {
        let (Some(holding), Some(dynamic)) = (self.holding(name.as_wire()), &self.dynamic) else {
            return false;
        };
        if NodeSet::new(name, &holding.steered, dynamic).as_ref() != Some(successors) {
            return false;
        }
        let written = holding.written.clone();
        self.touch(name.clone());
        self.put(name, written)
    }

    fn touch(&mut self, name: Name) {
        self.version += 1;
        self.touched.insert_mut(self.version, name);
        if self.touched.size() > TOUCHED_MAX {
            self.touched.remove_mut(&(self.version - TOUCHED_MAX as u64));
        }
    }
}
