//! Looks up the answer for a query name and type. Takes one hash probe, plus one for each label that does not
//! exist.

use std::iter;

use super::denial::DenialChain;
use super::precompiled::{OwnerPointer, ResponseTemplate, TemplateId, TemplateStore};
use super::tree::{BindingId, NameList, RouteId, SteeredKind};
use crate::dns::wire::qname::QueryName;
use crate::dns::zone::record::rtype;

/// The result of looking up a name and type.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum LookupResult {
    /// A precompiled answer: data, NODATA, NXDOMAIN, a referral, or a CNAME chain that ends at static data.
    Template(TemplateId),
    /// Addresses of a steered service.
    Steered(RouteId),
    /// Other records of a steered service: HTTPS, SVCB, SRV, CNAME, or addresses from several clusters.
    Binding(BindingId),
    /// A CNAME chain whose end is resolved at query time.
    Alias(AliasId),
    /// A name below a DNAME.
    Dname(DnameId),
    /// The name is not in any of our zones.
    OutOfZone,
}

/// An early guess at a query's answer, used for prefetching. The name has not been compared yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PrefetchHint {
    node: u32,
    name_offset: u32,
    /// The likely answer.
    pub result: LookupResult,
}

impl Default for PrefetchHint {
    fn default() -> PrefetchHint {
        PrefetchHint { node: EMPTY_SLOT, name_offset: u32::MAX, result: LookupResult::OutOfZone }
    }
}

/// The zone index of an answer that belongs to no zone.
pub(crate) const NO_ZONE: u32 = u32::MAX;

/// An index for [`CompiledZones::alias`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AliasId(pub u32);

/// An index for [`CompiledZones::dname`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DnameId(pub u32);

/// A CNAME chain whose end is resolved at query time.
#[derive(Clone, Copy, Debug)]
pub struct PartialChain {
    /// All CNAMEs in the chain.
    pub chain: TemplateId,
    /// Only the first CNAME, which is the answer to a query with ECS (RFC 7871 §7.2.1).
    pub first: TemplateId,
    /// The compression pointer to the last target, for the records that are added at query time.
    pub target_pointer: OwnerPointer,
    /// How the last target is answered.
    pub end: AliasEnd,
}

/// The end of a CNAME chain that is resolved at query time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AliasEnd {
    /// A steered service.
    Steered(SteeredKind),
    /// A name below a DNAME.
    Dname(DnameId),
}

/// A DNAME, which redirects all names below its owner (RFC 6672).
#[derive(Clone, Debug)]
pub struct DnameRecord {
    /// The index of the zone that contains the DNAME.
    pub zone: u32,
    /// The owner in wire format.
    pub owner: Box<[u8]>,
    /// The target in wire format.
    pub target: Box<[u8]>,
    /// The TTL of the synthesized CNAME, which is that of the DNAME (RFC 6672 §3.1).
    pub ttl_secs: u32,
}

/// How a node answers a type, or the names below it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum NodeAnswer {
    Template(TemplateId),
    Steered(RouteId),
    Binding(BindingId),
    Alias(AliasId),
    Dname(DnameId),
    /// Use the answers of the wildcard node with this index.
    Wildcard(u32),
}

impl NodeAnswer {
    pub(super) fn from_steered(kind: SteeredKind) -> NodeAnswer {
        match kind {
            SteeredKind::Addresses(route) => NodeAnswer::Steered(route),
            SteeredKind::Binding(binding) => NodeAnswer::Binding(binding),
        }
    }
}

/// A name and its answers, in the compact form used at query time.
#[derive(Clone, Copy, Debug)]
pub(super) struct CompiledNode {
    pub(super) name_offset: u32,
    /// 0 for a nameless node, which is reachable only through another node's `below`.
    pub(super) name_len: u8,
    /// The answer to ANY (RFC 8482).
    pub(super) any: AnyAnswer,
    /// The number of RRsets in addition to `first`.
    pub(super) extra_set_count: u16,
    pub(super) sets_start: u32,
    /// The node's first RRset, which for most names is the only one. Type 0 means that there is none, and its
    /// answer is `fallback`.
    pub(super) first: TypeAnswer,
    /// The answer for types without an RRset.
    pub(super) fallback: NodeAnswer,
    /// The answer for nonexistent names whose closest encloser is this node.
    pub(super) below: NodeAnswer,
}

/// How a node answers a query for type ANY.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AnyAnswer {
    /// HINFO, since the name has records (RFC 8482 §4.2).
    Hinfo,
    Cname,
    /// The answer for types without an RRset, because the name has no records here or has a client-dependent
    /// CNAME.
    Fallback,
}

/// A node's answer for one record type.
#[derive(Clone, Copy, Debug)]
pub(super) struct TypeAnswer {
    pub(super) rtype: u16,
    pub(super) answer: NodeAnswer,
}

#[derive(Clone, Copy, Debug)]
struct HashSlot {
    /// The upper half of the name's hash.
    tag: u32,
    /// The node, or [`EMPTY_SLOT`].
    node: u32,
}

const EMPTY_SLOT: u32 = u32::MAX;

/// All zones, compiled for answering queries.
#[derive(Debug, Default)]
pub struct CompiledZones {
    slots: Box<[HashSlot]>,
    pub(super) nodes: Vec<CompiledNode>,
    pub(super) name_words: Vec<u64>,
    pub(super) sets: Vec<TypeAnswer>,
    pub(super) templates: TemplateStore,
    pub(super) aliases: Vec<PartialChain>,
    pub(super) dnames: Vec<DnameRecord>,
    pub(super) any_template: TemplateId,
    pub(super) labels_max: usize,
    /// The NSEC or NSEC3 records of each zone by zone index; `None` for an unsigned zone.
    pub(super) denials: Vec<Option<DenialChain>>,
    /// The NODATA and NXDOMAIN answers of each zone.
    pub(super) negative: Vec<[TemplateId; 2]>,
}

impl CompiledZones {
    /// Builds the hash table that finds each of the nodes' `names` at query time.
    pub(super) fn build_index(mut self, names: &NameList) -> CompiledZones {
        let size = (self.nodes.len() * 2).next_power_of_two().max(2);
        let mut slots = vec![HashSlot { tag: 0, node: EMPTY_SLOT }; size].into_boxed_slice();
        for (name, id) in names.iter().zip(0u32..) {
            let hash = QueryName::from_wire(name).hash();
            let mut index = hash as usize & (size - 1);
            while slots[index].node != EMPTY_SLOT {
                index = (index + 1) & (size - 1);
            }
            slots[index] = HashSlot { tag: (hash >> 32) as u32, node: id };
        }
        self.slots = slots;
        self.templates.shrink_to_fit();
        self
    }

    /// Creates a table without names. `any_template` is the HINFO response to ANY queries.
    pub(super) fn empty(templates: TemplateStore, any_template: TemplateId) -> CompiledZones {
        CompiledZones {
            slots: Box::new([]),
            nodes: Vec::new(),
            name_words: Vec::new(),
            sets: Vec::new(),
            templates,
            aliases: Vec::new(),
            dnames: Vec::new(),
            any_template,
            labels_max: 0,
            denials: Vec::new(),
            negative: Vec::new(),
        }
    }

    /// Looks up the answer to a query (RFC 1034 §4.3.2). Overwrites `scratch`.
    #[inline(always)]
    pub fn lookup(&self, name: &QueryName, scratch: &mut QueryName, qtype: u16) -> LookupResult {
        match self.find_node(name) {
            Some(node) => self.answer_for_type(node, qtype),
            None => self.lookup_closest_encloser(name, scratch, qtype),
        }
    }

    /// Looks up the answer for a nonexistent name, which its closest encloser determines (RFC 4592 §3.3.1).
    /// `scratch` is overwritten with each ancestor that is tried.
    fn lookup_closest_encloser(&self, name: &QueryName, scratch: &mut QueryName, qtype: u16) -> LookupResult {
        let mut offset = 0;
        let mut labels = name.label_count();
        while labels > 0 {
            offset += 1 + usize::from(name.byte_at(offset));
            labels -= 1;
            if labels > self.labels_max {
                continue;
            }
            name.copy_suffix(offset, scratch);
            if let Some(node) = self.find_node(scratch) {
                return match node.below {
                    NodeAnswer::Wildcard(wildcard) => {
                        self.answer_for_type(&self.nodes[wildcard as usize], qtype)
                    }
                    answer => to_lookup_result(answer),
                };
            }
        }
        LookupResult::OutOfZone
    }

    /// Falls back to the node's answer for other types, such as NODATA. ANY may get a synthesized HINFO
    /// record or the CNAME instead.
    #[inline(always)]
    fn answer_for_type(&self, node: &CompiledNode, qtype: u16) -> LookupResult {
        if node.first.rtype == qtype {
            return to_lookup_result(node.first.answer);
        }
        let sets = &self.sets[node.sets_start as usize..][..usize::from(node.extra_set_count)];
        if let Some(set) = sets.iter().find(|set| set.rtype == qtype) {
            return to_lookup_result(set.answer);
        }
        match (qtype, node.any) {
            (rtype::ANY, AnyAnswer::Hinfo) => LookupResult::Template(self.any_template),
            (rtype::ANY, AnyAnswer::Cname) => self.answer_for_type(node, rtype::CNAME),
            _ => to_lookup_result(node.fallback),
        }
    }

    /// Does not match wildcards.
    #[inline(always)]
    fn find_node(&self, name: &QueryName) -> Option<&CompiledNode> {
        self.candidate_nodes(name.hash()).map(|node| &self.nodes[node as usize]).find(|node| {
            let stored = &self.name_words[node.name_offset as usize..];
            // A name has few words, so comparing them inline is cheaper than calling memcmp.
            let mut pairs = stored.iter().zip(name.words());
            usize::from(node.name_len) == name.wire_len() && pairs.all(|(a, b)| a == b)
        })
    }

    /// Returns the nodes whose entry matches the upper half of `hash`. There is almost always at most one.
    #[inline]
    fn candidate_nodes(&self, hash: u64) -> impl Iterator<Item = u32> {
        let tag = (hash >> 32) as u32;
        let mask = self.slots.len().wrapping_sub(1);
        let mut index = hash as usize & mask;
        iter::from_fn(move || {
            loop {
                let slot = self.slots.get(index).filter(|slot| slot.node != EMPTY_SLOT)?;
                index = (index + 1) & mask;
                if slot.tag == tag {
                    return Some(slot.node);
                }
            }
        })
    }

    /// The first of three prefetch steps: finds the entry that most likely holds the name with this `hash`.
    #[inline]
    pub(crate) fn prefetch_slot(&self, hash: u64) -> PrefetchHint {
        PrefetchHint {
            node: self.candidate_nodes(hash).next().unwrap_or(EMPTY_SLOT),
            ..PrefetchHint::default()
        }
    }

    /// The second prefetch step: reads the node, and stores its answer for `qtype` in `hint`.
    #[inline]
    pub(crate) fn prefetch_node(&self, hint: &mut PrefetchHint, qtype: u16) {
        if let Some(node) = self.nodes.get(hint.node as usize) {
            hint.name_offset = node.name_offset;
            hint.result = self.answer_for_type(node, qtype);
        }
    }

    /// The last prefetch step: reads the stored name and the template. The result only keeps the compiler
    /// from optimizing the reads away.
    #[inline]
    pub(crate) fn prefetch_answer(&self, hint: &PrefetchHint) -> u64 {
        let template = match hint.result {
            LookupResult::Template(template) => u64::from(self.template(template).body_len),
            _ => 0,
        };
        self.name_words.get(hint.name_offset as usize).map_or(0, |word| word ^ template)
    }

    /// Used for `_why.<name>` queries.
    pub(crate) fn lookup_without_first_label(&self, name: &QueryName, qtype: u16) -> LookupResult {
        if name.label_count() < 2 {
            return LookupResult::OutOfZone;
        }
        let parent = name.to_vec().split_off(1 + usize::from(name.byte_at(0)));
        self.lookup(&QueryName::from_wire(&parent), &mut QueryName::default(), qtype)
    }

    /// Returns whether the name exists, ignoring wildcard matches.
    pub(crate) fn has_exact_name(&self, name: &QueryName) -> bool {
        self.find_node(name).is_some()
    }

    #[inline]
    pub fn template(&self, id: TemplateId) -> &ResponseTemplate {
        self.templates.get(id)
    }

    /// Returns a zone's negative answer: NODATA if the name `exists`, otherwise NXDOMAIN.
    pub(crate) fn negative_template(&self, zone: u32, exists: bool) -> TemplateId {
        self.negative[zone as usize][usize::from(!exists)]
    }

    #[inline]
    pub fn templates(&self) -> &TemplateStore {
        &self.templates
    }

    #[inline]
    pub fn alias(&self, id: AliasId) -> &PartialChain {
        &self.aliases[id.0 as usize]
    }

    /// Returns a zone's NSEC or NSEC3 chain, or `None` if the zone is unsigned.
    pub fn denial_chain(&self, zone: u32) -> Option<&DenialChain> {
        self.denials.get(zone as usize)?.as_ref()
    }

    pub fn dname(&self, id: DnameId) -> &DnameRecord {
        &self.dnames[id.0 as usize]
    }

    /// Returns the number of names, including empty non-terminals.
    pub fn name_count(&self) -> usize {
        self.nodes.iter().filter(|node| node.name_len > 0).count()
    }

    /// Returns the bytes of memory used by the hash table, the names and their precompiled responses, which
    /// is the data that most answers need.
    pub fn memory_bytes(&self) -> usize {
        size_of_val(&*self.slots)
            + self.nodes.capacity() * size_of::<CompiledNode>()
            + self.name_words.capacity() * 8
            + self.sets.capacity() * size_of::<TypeAnswer>()
            + self.templates.memory_bytes()
    }
}

/// Panics on `Wildcard`, which callers resolve first.
#[inline]
fn to_lookup_result(answer: NodeAnswer) -> LookupResult {
    match answer {
        NodeAnswer::Template(template) => LookupResult::Template(template),
        NodeAnswer::Steered(route) => LookupResult::Steered(route),
        NodeAnswer::Binding(binding) => LookupResult::Binding(binding),
        NodeAnswer::Alias(alias) => LookupResult::Alias(alias),
        NodeAnswer::Dname(dname) => LookupResult::Dname(dname),
        NodeAnswer::Wildcard(_) => unreachable!("callers resolve wildcards first"),
    }
}
