//! Authenticated denial of existence with NSEC and NSEC3 records (RFC 4035 §3.1.3, RFC 5155 §7.2).
//!
//! Names and their types depend on neither the client nor health, so these records are built at load time,
//! even for steered names. The exceptions are an address family that is down, and the CDS records of a newly signed zone;
//! see [`remove_type`].

use std::collections::BTreeSet;
use std::ops::Range;

use arc_swap::ArcSwapOption;
use hashbrown::HashMap;

use super::compile::DYNAMIC_TTL_S_MAX;
use super::nsec::{self, NsecChain};
use super::nsec3::{self, Nsec3Chain};
use super::record::{Record, rtype};
use super::rrset_store::RrSet;
use super::tree::{NameOcclusion, NameTree, TreeNode};
use crate::dns::wire::name::Name;

/// The record type with which a signed zone proves that a name or type does not exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DenialMethod {
    /// NSEC: small and fast, but anyone can enumerate the zone.
    #[default]
    Nsec,
    /// NSEC3 without salt or extra iterations (RFC 9276): names are hashed.
    Nsec3,
}

impl DenialMethod {
    pub const ALL: [(&str, DenialMethod); 2] = [("nsec", DenialMethod::Nsec), ("nsec3", DenialMethod::Nsec3)];

    /// Returns the key that orders a lowercase wire-format name in the chain: canonical order for NSEC, and
    /// the hash for NSEC3.
    pub(crate) fn sort_key(self, name: &[u8]) -> Box<[u8]> {
        match self {
            DenialMethod::Nsec => nsec::canonical_sort_key(name),
            DenialMethod::Nsec3 => nsec3::hash_name(name).into(),
        }
    }

    /// Returns the owner of the NSEC or NSEC3 record for `name` in the zone `origin`.
    pub fn record_owner(self, origin: &Name, name: &Name) -> Name {
        match self {
            DenialMethod::Nsec => name.clone(),
            DenialMethod::Nsec3 => nsec3::hashed_owner(origin, &nsec3::hash_name(name.as_wire())),
        }
    }

    /// Builds the NSEC or NSEC3 record for `name`, which has data of the given `types` and is followed by
    /// `next` in the chain.
    pub(crate) fn build_record(
        self,
        origin: &Name,
        name: &Name,
        next: &Name,
        types: BTreeSet<u16>,
        ttl_secs: u32,
    ) -> Record {
        let types = encode_bitmap(add_dnssec_types(types, self));
        let (rtype, rdata) = match self {
            DenialMethod::Nsec => (rtype::NSEC, [next.as_wire(), &types].concat()),
            DenialMethod::Nsec3 => {
                (rtype::NSEC3, nsec3::build_rdata(&nsec3::hash_name(next.as_wire()), &types))
            }
        };
        Record { owner: self.record_owner(origin, name), rtype, ttl_secs, rdata: rdata.into() }
    }
}

/// The index of an NSEC or NSEC3 record in a zone's chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NsecId(pub u32);

/// The NSEC or NSEC3 records that an answer needs: at most three, without duplicates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DenialProof {
    ids: [u32; 3],
    count: usize,
}

impl DenialProof {
    pub(super) fn from_ids(ids: impl IntoIterator<Item = NsecId>) -> DenialProof {
        ids.into_iter().fold(DenialProof::default(), DenialProof::with_id)
    }

    /// Adds `id`, unless it is already present or the proof is full.
    fn with_id(mut self, NsecId(id): NsecId) -> DenialProof {
        if self.count < self.ids.len() && !self.ids[..self.count].contains(&id) {
            self.ids[self.count] = id;
            self.count += 1;
        }
        self
    }

    pub(crate) fn ids(self) -> impl Iterator<Item = NsecId> {
        self.ids.into_iter().take(self.count).map(NsecId)
    }
}

/// The NSEC or NSEC3 records of a zone. Names passed as bytes must be in lowercase wire format.
#[derive(Debug)]
pub struct DenialChain {
    /// The TTL of the NSEC or NSEC3 records, which equals that of negative answers (RFC 9077).
    pub ttl_secs: u32,
    /// The TTL of the SOA record itself, which its signature covers.
    pub soa_ttl_secs: u32,
    /// The zone's maximum TTL: how long caches may keep answers from before a change.
    pub max_ttl_secs: u32,
    kind: ChainKind,
    /// Each record with its signatures, ready to serve; empty until first needed.
    signed_records: Box<[ArcSwapOption<PresignedRecord>]>,
    /// The signatures of the SOA record.
    signed_soa: ArcSwapOption<PresignedRecord>,
}

/// A record and its signatures, ready to be copied into a response.
#[derive(Debug)]
pub(crate) struct PresignedRecord {
    /// The salt of the `ZoneSigner` whose keys signed the records.
    pub salt: u64,
    /// When these signatures may be served, as Unix times in seconds. They must be renewed afterward.
    pub usable_period: Range<u64>,
    /// The serial of the signed SOA record; 0 for other records.
    pub serial: u32,
    /// The labels of the owner that precede the apex.
    pub owner_prefix: Box<[u8]>,
    /// The record, starting at its type field. Empty for a SOA, which the response already contains.
    pub record: Box<[u8]>,
    /// The RRSIG records, each starting at its type field.
    pub rrsigs: Vec<Box<[u8]>>,
}

#[derive(Debug)]
enum ChainKind {
    Nsec(NsecChain),
    Nsec3(Nsec3Chain),
}

/// A name in a zone's chain, with its types and, for a delegation, its DS records.
pub(super) struct ChainName<'t> {
    pub(super) name: &'t [u8],
    pub(super) types: BTreeSet<u16>,
    pub(super) ds: Option<RrSet<'t>>,
}

/// The DS records of a delegation.
#[derive(Debug)]
pub(crate) struct DsRrSet {
    pub ttl_secs: u32,
    pub rdatas: Vec<Box<[u8]>>,
}

/// The type bitmap of each record in a chain, and the DS records of delegations.
#[derive(Debug, Default)]
pub(super) struct TypeBitmaps {
    bitmaps: Vec<u8>,
    ends: Vec<u32>,
    ds: HashMap<u32, DsRrSet>,
}

impl TypeBitmaps {
    /// Appends the next name's type bitmap, and its DS RRset if it has one.
    pub(super) fn push(&mut self, types: BTreeSet<u16>, ds: Option<RrSet<'_>>) {
        if let Some(set) = ds {
            let rdatas = set.rdatas().map(Box::from).collect();
            self.ds.insert(self.ends.len() as u32, DsRrSet { ttl_secs: set.ttl_secs, rdatas });
        }
        self.bitmaps.extend(encode_bitmap(types));
        self.ends.push(self.bitmaps.len() as u32);
    }

    pub(super) fn bitmap_at(&self, index: usize) -> &[u8] {
        let start = index.checked_sub(1).map_or(0, |last| self.ends[last]);
        &self.bitmaps[start as usize..self.ends[index] as usize]
    }
}

impl DenialChain {
    /// Builds the NSEC or NSEC3 chain for the zone at `zone_index`. `members` holds the tree indexes of the
    /// zone's own names and of the apexes of child zones that we also serve.
    pub(super) fn new(
        tree: &NameTree,
        zone_index: u32,
        method: DenialMethod,
        members: &[u32],
    ) -> DenialChain {
        let zone = &tree.zones[zone_index as usize];
        let nodes = || members.iter().map(|id| tree.node(*id));
        let names = nodes().filter_map(|node| match node.zone == zone_index {
            true => chain_name_for_node(tree, node, method),
            false => chain_name_for_child_zone(tree, node, zone_index, method),
        });
        let names: Vec<ChainName<'_>> = names.collect();
        let kind = match method {
            DenialMethod::Nsec => ChainKind::Nsec(NsecChain::new(names)),
            DenialMethod::Nsec3 => ChainKind::Nsec3(Nsec3Chain::new(zone.origin.clone(), names)),
        };

        let own_ttls = nodes().filter(|node| node.zone == zone_index).flat_map(|node| {
            let steered = node.steered.map(|steered| steered.ttl_secs);
            node.rrsets.iter().map(|set| set.ttl_secs).chain(steered)
        });
        // The DS records of child zones that we also serve belong to the parent zone.
        let ds_ttls = nodes().filter_map(|node| match &node.parent_ds {
            Some((parent, Some(ds))) if *parent == zone_index => Some(ds.ttl_secs),
            _ => None,
        });
        let ttls = own_ttls.chain(ds_ttls).chain(zone.dynamic.map(|_| DYNAMIC_TTL_S_MAX));
        let max_ttl_secs = ttls.max().unwrap_or_default();

        let mut denial = DenialChain {
            ttl_secs: zone.negative_ttl_secs,
            soa_ttl_secs: zone.soa_ttl_secs,
            max_ttl_secs,
            kind,
            signed_records: Box::default(),
            signed_soa: ArcSwapOption::empty(),
        };
        denial.signed_records = denial.ids().map(|_| ArcSwapOption::empty()).collect();
        denial
    }

    /// Returns the signature cache entry of the record `id`, or of the SOA if `id` is `None`. It is empty
    /// until the record has been signed.
    #[inline]
    pub(crate) fn cache_slot(&self, id: Option<NsecId>) -> &ArcSwapOption<PresignedRecord> {
        id.map_or(&self.signed_soa, |NsecId(id)| &self.signed_records[id as usize])
    }

    /// Returns the type of the chain's records: NSEC or NSEC3.
    pub fn rtype(&self) -> u16 {
        match self.kind {
            ChainKind::Nsec(_) => rtype::NSEC,
            ChainKind::Nsec3(_) => rtype::NSEC3,
        }
    }

    pub fn owner(&self, id: NsecId) -> Name {
        match &self.kind {
            ChainKind::Nsec(chain) => chain.owner(id),
            ChainKind::Nsec3(chain) => chain.owner(id),
        }
    }

    pub(crate) fn record(&self, id: NsecId) -> Record {
        Record {
            owner: self.owner(id),
            rtype: self.rtype(),
            ttl_secs: self.ttl_secs,
            rdata: self.rdata(id).into(),
        }
    }

    pub fn rdata(&self, id: NsecId) -> Vec<u8> {
        match &self.kind {
            ChainKind::Nsec(chain) => chain.rdata(id),
            ChainKind::Nsec3(chain) => chain.rdata(id),
        }
    }

    fn type_bitmaps(&self) -> &TypeBitmaps {
        match &self.kind {
            ChainKind::Nsec(chain) => &chain.bitmaps,
            ChainKind::Nsec3(chain) => &chain.bitmaps,
        }
    }

    /// Returns `None` unless the name of `id` is a delegation with DS records.
    pub(crate) fn ds_rrset(&self, NsecId(id): NsecId) -> Option<&DsRrSet> {
        self.type_bitmaps().ds.get(&id)
    }

    /// Returns the NSEC or NSEC3 record that lists the types at the wire-format `name`, if there is one.
    pub(crate) fn find_matching(&self, name: &[u8]) -> Option<NsecId> {
        match &self.kind {
            ChainKind::Nsec(chain) => chain.find_matching(name),
            ChainKind::Nsec3(chain) => chain.find_matching(name),
        }
    }

    /// Matches a nonexistent name against the zone's wildcards. Returns the number of leading bytes that the
    /// `*` replaces, and the record that proves that the name does not exist (RFC 4035 §3.1.3.3,
    /// RFC 5155 §7.2.6).
    pub(crate) fn match_wildcard(&self, name: &[u8]) -> Option<(usize, NsecId)> {
        let found = match &self.kind {
            ChainKind::Nsec(chain) => chain.match_wildcard(name),
            ChainKind::Nsec3(chain) => chain.match_wildcard(name),
        };
        // A wildcard's parent exists, even if it has no records.
        found.filter(|(replaced, _)| *replaced > 0)
    }

    /// Returns the wildcard that a nonexistent name matches, and the record that proves that the name does
    /// not exist.
    pub(crate) fn find_wildcard_source(&self, name: &Name) -> Option<(Name, NsecId)> {
        let (replaced, id) = self.match_wildcard(name.as_wire())?;
        Some((Name::from_wire(&[b"\x01*", &name.as_wire()[replaced..]].concat())?, id))
    }

    /// Returns whether the type bitmap of the NSEC or NSEC3 record `id` includes `rtype`.
    pub(crate) fn has_type(&self, NsecId(id): NsecId, rtype: u16) -> bool {
        bitmap_has_type(self.type_bitmaps().bitmap_at(id as usize), rtype)
    }

    /// Returns the records that prove that neither `name` nor a matching wildcard exists (RFC 4035 §3.1.3.2,
    /// RFC 5155 §7.2.2).
    pub(crate) fn prove_nxdomain(&self, name: &[u8]) -> DenialProof {
        match &self.kind {
            ChainKind::Nsec(chain) => chain.prove_nxdomain(name),
            ChainKind::Nsec3(chain) => chain.prove_nxdomain(name),
        }
    }

    /// Returns the records that prove that `name`, or the wildcard that it matches, has no records of the
    /// query type (RFC 4035 §3.1.3.1, §3.1.3.4; RFC 5155 §7.2.3 to §7.2.5).
    pub(crate) fn prove_nodata(&self, name: &[u8]) -> DenialProof {
        match &self.kind {
            ChainKind::Nsec(chain) => chain.prove_nodata(name),
            ChainKind::Nsec3(chain) => chain.prove_nodata(name),
        }
    }

    pub fn ids(&self) -> impl Iterator<Item = NsecId> + use<> {
        (0..self.type_bitmaps().ends.len() as u32).map(NsecId)
    }
}

/// Returns, for each zone, the indexes of the tree nodes that its NSEC or NSEC3 chain may need: its own, and
/// the apexes of child zones that we also serve.
pub(super) fn chain_members_by_zone(tree: &NameTree) -> Vec<Vec<u32>> {
    let mut members = vec![Vec::new(); tree.zones.len()];
    for node in tree.nodes() {
        members[node.zone as usize].push(node.id);
        if let Some((parent, _)) = &node.parent_ds {
            members[*parent as usize].push(node.id);
        }
    }
    members
}

/// Returns the name and types that represent `node`, one of the zone's own names, in the
/// NSEC or NSEC3 chain. Returns `None` if a delegation or DNAME occludes it, or for an empty non-terminal
/// with NSEC.
fn chain_name_for_node<'t>(
    tree: &'t NameTree,
    node: TreeNode<'t>,
    method: DenialMethod,
) -> Option<ChainName<'t>> {
    if node.occlusion != NameOcclusion::None || node.is_empty() && method == DenialMethod::Nsec {
        return None;
    }
    if tree.is_delegation(node) {
        return Some(chain_name_for_delegation(node.name, node.rrset(rtype::DS), method));
    }
    let is_own = |rtype: &u16| *rtype != rtype::DS || node.parent_ds.is_none();
    let mut types: BTreeSet<u16> = node.rrsets.iter().map(|set| set.rtype).filter(is_own).collect();
    match &node.steered {
        Some(steered) if steered.alias.is_some() => _ = types.insert(rtype::CNAME),
        Some(steered) => types.extend(steered.types.iter().map(|(rtype, _)| *rtype)),
        None => {}
    }
    Some(ChainName { name: node.name, types: add_dnssec_types(types, method), ds: None })
}

/// Adds RRSIG and NSEC, where they apply, to the data types at a name in a signed zone.
fn add_dnssec_types(mut types: BTreeSet<u16>, method: DenialMethod) -> BTreeSet<u16> {
    if !types.is_empty() {
        types.insert(rtype::RRSIG);
    }
    if method == DenialMethod::Nsec {
        types.insert(rtype::NSEC);
    }
    types
}

/// Returns the entry in the NSEC or NSEC3 chain of `zone` for the delegation to `node`, the apex of a child
/// zone that we also serve. Returns `None` if `zone` is not its parent, or if the delegation is occluded.
fn chain_name_for_child_zone<'t>(
    tree: &NameTree,
    node: TreeNode<'t>,
    zone: u32,
    method: DenialMethod,
) -> Option<ChainName<'t>> {
    let (parent, ds) = node.parent_ds?;
    (parent == zone && tree.find_occlusion_above(node.name).is_none())
        .then(|| chain_name_for_delegation(node.name, ds, method))
}

/// The entry's types are NS, DS if `ds` is present, and the DNSSEC types that `method` adds.
fn chain_name_for_delegation<'t>(
    name: &'t [u8],
    ds: Option<RrSet<'t>>,
    method: DenialMethod,
) -> ChainName<'t> {
    let mut types = BTreeSet::from([rtype::NS]);
    types.extend(ds.map(|_| rtype::DS));
    // Only NSEC and DS records are signed at a delegation; NSEC3 records have their own owner names.
    if ds.is_some() || method == DenialMethod::Nsec {
        types.insert(rtype::RRSIG);
    }
    if method == DenialMethod::Nsec {
        types.insert(rtype::NSEC);
    }
    ChainName { name, types, ds }
}

/// Removes one type from an NSEC or NSEC3 record, to prove that its records are absent for now.
pub(crate) fn remove_type(record: Record, removed: u16) -> Record {
    let bitmaps_offset = match record.rtype {
        rtype::NSEC3 => nsec3::BITMAPS_OFFSET,
        _ => Name::from_message(&record.rdata, &mut 0).map_or(0, |next| next.as_wire().len()),
    };
    let (fixed, bitmaps) = record.rdata.split_at(bitmaps_offset.min(record.rdata.len()));
    let rest = encode_bitmap(decode_bitmap(bitmaps).filter(|rtype| *rtype != removed).collect());
    Record { rdata: [fixed, &rest].concat().into(), ..record }
}

/// Returns the types that are set in type bitmaps.
fn decode_bitmap(mut bitmaps: &[u8]) -> impl Iterator<Item = u16> {
    let windows = std::iter::from_fn(move || {
        let [window, len, rest @ ..] = bitmaps else { return None };
        let bits;
        (bits, bitmaps) = rest.split_at_checked(usize::from(*len))?;
        Some((*window, bits))
    });
    windows.flat_map(|(window, bits)| {
        let is_set =
            move |low: &u8| bits.get(usize::from(low / 8)).is_some_and(|byte| byte & 0x80 >> (low % 8) != 0);
        (0..=u8::MAX).filter(is_set).map(move |low| u16::from_be_bytes([window, low]))
    })
}

fn bitmap_has_type(mut bitmaps: &[u8], rtype: u16) -> bool {
    let [high, low] = rtype.to_be_bytes();
    while let [window, len, rest @ ..] = bitmaps {
        let (bits, tail) = rest.split_at(usize::from(*len).min(rest.len()));
        if *window == high {
            return bits.get(usize::from(low / 8)).is_some_and(|byte| byte & 0x80 >> (low % 8) != 0);
        }
        bitmaps = tail;
    }
    false
}

/// Encodes types as type bitmaps (RFC 4034 §4.1.2).
fn encode_bitmap(types: BTreeSet<u16>) -> Vec<u8> {
    let mut bytes: Vec<u8> = Vec::new();
    let mut window: Option<(u8, usize)> = None;
    for rtype in types {
        let [high, low] = rtype.to_be_bytes();
        let start = match window {
            Some((current, start)) if current == high => start,
            _ => {
                bytes.extend([high, 0]);
                bytes.len()
            }
        };
        window = Some((high, start));
        bytes.resize(start + usize::from(low / 8) + 1, 0);
        bytes[start + usize::from(low / 8)] |= 0x80 >> (low % 8);
        bytes[start - 1] = low / 8 + 1;
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 4034 §4.3: A, MX, RRSIG, NSEC, TYPE1234.
    #[test]
    fn bitmap_matches_rfc_example() {
        let mut expected = vec![0, 6, 0x40, 1, 0, 0, 0, 3, 4, 0x1b];
        expected.extend([0; 26]);
        expected.push(0x20);
        let types = [1, 15, 46, 47, 1234];
        assert_eq!(encode_bitmap(types.into()), expected);
        assert_eq!((0..2000).filter(|rtype| bitmap_has_type(&expected, *rtype)).collect::<Vec<_>>(), types);
        assert_eq!(super::decode_bitmap(&expected).collect::<Vec<_>>(), types);
    }
}
