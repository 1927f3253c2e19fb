//! Proofs that names and types do not exist (RFC 4035 §3.1.3, RFC 5155 §7.2), from records that a signed zone has for them.
//!
//! Names and their types depend on no client and no health, so these records are made at load, for steered names too. The one
//! exception is an address family that is down: see [`without_type`].

use std::collections::BTreeSet;
use std::ops::Range;

use arc_swap::ArcSwapOption;
use hashbrown::HashMap;

use super::compile::DYNAMIC_TTL_S_MAX;
use super::nsec::{self, Chain};
use super::nsec3::{self, HashedChain};
use super::record::{Record, rtype};
use super::tree::{Cover, RrSet, Tree, TreeNode};
use crate::dns::wire::name::Name;

/// The records by which a signed zone proves that a name or a type does not exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Proof {
    /// NSEC: small and fast; whoever wants to can list all names of the zone.
    #[default]
    Nsec,
    /// NSEC3 without salt and iterations (RFC 9276): names are hashed.
    Nsec3,
}

impl Proof {
    /// All kinds, with their names in files.
    pub const ALL: [(&str, Proof); 2] = [("nsec", Proof::Nsec), ("nsec3", Proof::Nsec3)];

    /// Octets that sort a name, given by its wire octets in lower case, as the chain does: its canonical order, or its hash.
    pub fn position(self, name: &[u8]) -> Box<[u8]> {
        match self {
            Proof::Nsec => nsec::position(name),
            Proof::Nsec3 => nsec3::hash(name).into(),
        }
    }

    /// The owner of a name's NSEC or NSEC3 record in the zone with this apex.
    pub fn owner(self, origin: &Name, name: &Name) -> Name {
        match self {
            Proof::Nsec => name.clone(),
            Proof::Nsec3 => nsec3::owner(origin, &nsec3::hash(name.octets())),
        }
    }

    /// The NSEC or NSEC3 record of a name that has data of these types, and is followed by `next` in the chain.
    pub fn record(self, origin: &Name, name: &Name, next: &Name, types: BTreeSet<u16>, ttl_s: u32) -> Record {
        let types = bitmap(with_signatures(types, self));
        let (rtype, rdata) = match self {
            Proof::Nsec => (rtype::NSEC, [next.octets(), &types].concat()),
            Proof::Nsec3 => (rtype::NSEC3, nsec3::rdata(&nsec3::hash(next.octets()), &types)),
        };
        Record { owner: self.owner(origin, name), rtype, ttl_s, rdata: rdata.into() }
    }
}

/// A link: an NSEC or NSEC3 record of a zone, by its index in the zone's chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u32);

/// The links (NSEC or NSEC3 records) that an answer needs: at most three, each once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Proofs {
    links: [u32; 3],
    count: usize,
}

impl Proofs {
    pub(super) fn of(links: impl IntoIterator<Item = LinkId>) -> Proofs {
        links.into_iter().fold(Proofs::default(), Proofs::with)
    }

    fn with(mut self, LinkId(link): LinkId) -> Proofs {
        if self.count < self.links.len() && !self.links[..self.count].contains(&link) {
            self.links[self.count] = link;
            self.count += 1;
        }
        self
    }

    /// The links.
    pub fn links(self) -> impl Iterator<Item = LinkId> {
        self.links.into_iter().take(self.count).map(LinkId)
    }
}

/// The NSEC or NSEC3 records of a zone. Names are given by their wire octets in lower case.
#[derive(Debug)]
pub struct Denial {
    /// The TTL of the NSEC or NSEC3 records: that of negative answers (RFC 9077).
    pub ttl_s: u32,
    /// The TTL of the SOA record itself, which its signature covers.
    pub soa_ttl_s: u32,
    /// The greatest TTL of the zone: for so long, caches may keep answers from before a change.
    pub greatest_ttl_s: u32,
    kind: Kind,
    /// Each link's record with its signatures, ready for answers; empty until one needs it.
    pieces: Box<[ArcSwapOption<Piece>]>,
    /// The signatures of the SOA record.
    soa: ArcSwapOption<Piece>,
}

/// Signed records, ready to be copied into an answer.
#[derive(Debug)]
pub struct Piece {
    /// The salt of the `ZoneSigner` whose keys signed the records.
    pub salt: u64,
    /// When answers may have these signatures, in seconds since 1970. At the end, they must be renewed.
    pub holds: Range<u64>,
    /// The serial of the SOA record that is signed; 0 for other records.
    pub serial: u32,
    /// The labels of the owner in front of the apex.
    pub labels: Box<[u8]>,
    /// The record from its type on; none for a SOA, which the answer has.
    pub record: Box<[u8]>,
    /// The RRSIG records, each from its type on.
    pub rrsigs: Vec<Box<[u8]>>,
}

#[derive(Debug)]
enum Kind {
    Nsec(Chain),
    Nsec3(HashedChain),
}

/// A name of a zone: its types, and the DS records of a delegation.
pub(super) struct Denied<'t> {
    pub(super) name: &'t Name,
    pub(super) types: BTreeSet<u16>,
    pub(super) ds: Option<&'t RrSet>,
}

/// The types at each link, and the DS records of delegations.
#[derive(Debug, Default)]
pub(super) struct Links {
    bitmaps: Vec<u8>,
    ends: Vec<u32>,
    ds: HashMap<u32, RrSet>,
}

impl Links {
    pub(super) fn push(&mut self, types: BTreeSet<u16>, ds: Option<&RrSet>) {
        if let Some(set) = ds {
            self.ds.insert(self.ends.len() as u32, set.clone());
        }
        self.bitmaps.extend(bitmap(types));
        self.ends.push(self.bitmaps.len() as u32);
    }

    pub(super) fn types(&self, at: usize) -> &[u8] {
        let start = at.checked_sub(1).map_or(0, |last| self.ends[last]);
        &self.bitmaps[start as usize..self.ends[at] as usize]
    }
}

impl Denial {
    /// The NSEC or NSEC3 records of the zone with this number.
    pub(super) fn new(tree: &Tree, number: u32, proof: Proof, members: &[u32]) -> Denial {
        let zone = &tree.zones[number as usize];
        let nodes = || members.iter().map(|id| (&tree.nodes[*id as usize], *id));
        let names = nodes().filter_map(|(node, id)| match node.zone == number {
            true => own(tree, node, id, proof),
            false => delegated(tree, node, number, proof),
        });
        let names: Vec<Denied<'_>> = names.collect();
        let kind = match proof {
            Proof::Nsec => Kind::Nsec(Chain::new(names)),
            Proof::Nsec3 => Kind::Nsec3(HashedChain::new(zone.origin.clone(), names)),
        };
        let own_ttls = nodes().filter(|(node, _)| node.zone == number).flat_map(|(node, _)| {
            let steered = node.steered.as_ref().map(|steered| steered.ttl_s);
            node.sets.iter().map(|set| set.ttl_s).chain(steered)
        });
        // The DS records of zones that are ours, too, belong to the zone above them.
        let delegated = nodes().filter_map(|(node, _)| match &node.parent_ds {
            Some((parent, Some(ds))) if *parent == number => Some(ds.ttl_s),
            _ => None,
        });
        let ttls = own_ttls.chain(delegated).chain(zone.dynamic.map(|_| DYNAMIC_TTL_S_MAX));
        let greatest_ttl_s = ttls.max().unwrap_or_default();
        let mut denial = Denial {
            ttl_s: zone.negative_ttl_s(),
            soa_ttl_s: zone.soa_ttl_s,
            greatest_ttl_s,
            kind,
            pieces: Box::default(),
            soa: ArcSwapOption::empty(),
        };
        denial.pieces = denial.links().map(|_| ArcSwapOption::empty()).collect();
        denial
    }

    /// Where the signed records of a link are kept for answers; `None`: the signatures of the SOA record.
    #[inline]
    pub fn piece(&self, link: Option<LinkId>) -> &ArcSwapOption<Piece> {
        link.map_or(&self.soa, |LinkId(link)| &self.pieces[link as usize])
    }

    /// The type of the zone's proofs: NSEC or NSEC3.
    pub fn rtype(&self) -> u16 {
        match self.kind {
            Kind::Nsec(_) => rtype::NSEC,
            Kind::Nsec3(_) => rtype::NSEC3,
        }
    }

    /// The owner of a link's record.
    pub fn owner(&self, link: LinkId) -> Name {
        match &self.kind {
            Kind::Nsec(chain) => chain.owner(link),
            Kind::Nsec3(chain) => chain.owner(link),
        }
    }

    /// The NSEC or NSEC3 record of a link.
    pub fn record(&self, link: LinkId) -> Record {
        Record {
            owner: self.owner(link),
            rtype: self.rtype(),
            ttl_s: self.ttl_s,
            rdata: self.rdata(link).into(),
        }
    }

    /// The RDATA of a link's record.
    pub fn rdata(&self, link: LinkId) -> Vec<u8> {
        match &self.kind {
            Kind::Nsec(chain) => chain.rdata(link),
            Kind::Nsec3(chain) => chain.rdata(link),
        }
    }

    fn named(&self) -> &Links {
        match &self.kind {
            Kind::Nsec(chain) => &chain.links,
            Kind::Nsec3(chain) => &chain.links,
        }
    }

    /// The DS records of the delegation at a link.
    pub fn ds(&self, LinkId(link): LinkId) -> Option<&RrSet> {
        self.named().ds.get(&link)
    }

    /// The link that says which types a name has.
    pub fn link(&self, name: &[u8]) -> Option<LinkId> {
        match &self.kind {
            Kind::Nsec(chain) => chain.link(name),
            Kind::Nsec3(chain) => chain.link(name),
        }
    }

    /// For a name that does not exist, but matches a wildcard: how many of its octets the `*` stands for, and the link
    /// that proves that the name does not exist (RFC 4035 §3.1.3.3, RFC 5155 §7.2.6).
    pub fn wildcard(&self, name: &[u8]) -> Option<(usize, LinkId)> {
        let found = match &self.kind {
            Kind::Nsec(chain) => chain.wildcard(name),
            Kind::Nsec3(chain) => chain.wildcard(name),
        };
        // The name above a wildcard exists, though without records.
        found.filter(|(replaced, _)| *replaced > 0)
    }

    /// The wildcard that a nonexistent name matches, and the link that proves that the name does not exist.
    pub fn source(&self, name: &Name) -> Option<(Name, LinkId)> {
        let (replaced, link) = self.wildcard(name.octets())?;
        Some((Name::from_wire(&[b"\x01*", &name.octets()[replaced..]].concat())?, link))
    }

    /// Whether the name of a link has a type.
    pub fn has(&self, LinkId(link): LinkId, rtype: u16) -> bool {
        has(self.named().types(link as usize), rtype)
    }

    /// The links that prove that a name does not exist, nor a wildcard for it (RFC 4035 §3.1.3.2, RFC 5155 §7.2.2).
    pub fn denies(&self, name: &[u8]) -> Proofs {
        match &self.kind {
            Kind::Nsec(chain) => chain.denies(name),
            Kind::Nsec3(chain) => chain.denies(name),
        }
    }

    /// The links that prove that a name, or the wildcard for it, has no records of the type asked for (RFC 4035 §3.1.3.1, §3.1.3.4; RFC 5155
    /// §7.2.3 to §7.2.5).
    pub fn lacks(&self, name: &[u8]) -> Proofs {
        match &self.kind {
            Kind::Nsec(chain) => chain.lacks(name),
            Kind::Nsec3(chain) => chain.lacks(name),
        }
    }

    /// All links.
    pub fn links(&self) -> impl Iterator<Item = LinkId> + use<> {
        (0..self.named().ends.len() as u32).map(LinkId)
    }
}

/// For each zone, the nodes that its proofs may need: its own, and the apexes of zones of ours that it delegates.
pub(super) fn members(tree: &Tree) -> Vec<Vec<u32>> {
    let mut members = vec![Vec::new(); tree.zones.len()];
    for (node, id) in tree.nodes.iter().zip(0u32..) {
        members[node.zone as usize].push(id);
        if let Some((parent, _)) = &node.parent_ds {
            members[*parent as usize].push(id);
        }
    }
    members
}

/// A name of the zone itself; `None` where a delegation or DNAME hides it, and for an empty non-terminal with NSEC.
fn own<'t>(tree: &'t Tree, node: &'t TreeNode, id: u32, proof: Proof) -> Option<Denied<'t>> {
    if node.cover != Cover::None || node.is_empty() && proof == Proof::Nsec {
        return None;
    }
    if tree.is_cut(id) {
        return Some(of_cut(&node.name, node.set(rtype::DS), proof));
    }
    let is_own = |rtype: &u16| *rtype != rtype::DS || node.parent_ds.is_none();
    let mut types: BTreeSet<u16> = node.sets.iter().map(|set| set.rtype).filter(is_own).collect();
    match &node.steered {
        Some(steered) if steered.alias.is_some() => _ = types.insert(rtype::CNAME),
        Some(steered) => types.extend(steered.types.iter().map(|(rtype, _)| *rtype)),
        None => {}
    }
    Some(Denied { name: &node.name, types: with_signatures(types, proof), ds: None })
}

/// The types at a name of a signed zone whose data has these.
fn with_signatures(mut types: BTreeSet<u16>, proof: Proof) -> BTreeSet<u16> {
    if !types.is_empty() {
        types.insert(rtype::RRSIG);
    }
    types.extend((proof == Proof::Nsec).then_some(rtype::NSEC));
    types
}

/// The delegation to a zone that is ours too, in the zone above it.
fn delegated<'t>(tree: &Tree, node: &'t TreeNode, zone: u32, proof: Proof) -> Option<Denied<'t>> {
    let (parent, ds) = node.parent_ds.as_ref()?;
    (*parent == zone && tree.between(&node.name).is_none()).then(|| of_cut(&node.name, ds.as_ref(), proof))
}

fn of_cut<'t>(name: &'t Name, ds: Option<&'t RrSet>, proof: Proof) -> Denied<'t> {
    let mut types = BTreeSet::from([rtype::NS]);
    types.extend(ds.map(|_| rtype::DS));
    // Only NSEC and DS records are signed here: NSEC3 records have names of their own.
    types.extend((ds.is_some() || proof == Proof::Nsec).then_some(rtype::RRSIG));
    types.extend((proof == Proof::Nsec).then_some(rtype::NSEC));
    Denied { name, types, ds }
}

/// An NSEC or NSEC3 record without one of its types: the proof that a name lacks an address family while that is down.
pub fn without_type(proof: Record, removed: u16) -> Record {
    let bitmaps_at = match proof.rtype {
        rtype::NSEC3 => nsec3::BITMAPS_AT,
        _ => Name::read(&proof.rdata, &mut 0).map_or(0, |next| next.octets().len()),
    };
    let (fixed, bitmaps) = proof.rdata.split_at(bitmaps_at.min(proof.rdata.len()));
    let rest = bitmap(types(bitmaps).filter(|rtype| *rtype != removed).collect());
    Record { rdata: [fixed, &rest].concat().into(), ..proof }
}

/// The types in type bitmaps.
fn types(mut bitmaps: &[u8]) -> impl Iterator<Item = u16> {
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

/// Whether type bitmaps have a type.
fn has(mut bitmaps: &[u8], rtype: u16) -> bool {
    let [high, low] = rtype.to_be_bytes();
    while let [window, len, rest @ ..] = bitmaps {
        let (bits, behind) = rest.split_at(usize::from(*len).min(rest.len()));
        if *window == high {
            return bits.get(usize::from(low / 8)).is_some_and(|octet| octet & 0x80 >> (low % 8) != 0);
        }
        bitmaps = behind;
    }
    false
}

/// Type bitmaps (RFC 4034 §4.1.2).
fn bitmap(types: BTreeSet<u16>) -> Vec<u8> {
    let mut octets: Vec<u8> = Vec::new();
    let mut window: Option<(u8, usize)> = None;
    for rtype in types {
        let [high, low] = rtype.to_be_bytes();
        let start = match window {
            Some((of, start)) if of == high => start,
            _ => {
                octets.extend([high, 0]);
                octets.len()
            }
        };
        window = Some((high, start));
        octets.resize(start + usize::from(low / 8) + 1, 0);
        octets[start + usize::from(low / 8)] |= 0x80 >> (low % 8);
        octets[start - 1] = low / 8 + 1;
    }
    octets
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 4034 §4.3: A, MX, RRSIG, NSEC, TYPE1234.
    #[test]
    fn a_bitmap_is_that_of_the_standard() {
        let mut wanted = vec![0, 6, 0x40, 1, 0, 0, 0, 3, 4, 0x1b];
        wanted.extend([0; 26]);
        wanted.push(0x20);
        let types = [1, 15, 46, 47, 1234];
        assert_eq!(bitmap(types.into()), wanted);
        assert_eq!((0..2000).filter(|rtype| has(&wanted, *rtype)).collect::<Vec<_>>(), types);
        assert_eq!(super::types(&wanted).collect::<Vec<_>>(), types);
    }
}
