//! All names of all zones at load: which exist, what hides them, and where CNAMEs lead.

use hashbrown::HashMap;

use super::denial::Proof;
use super::record::{Record, rtype};
use crate::dns::wire::name::Name;

/// An index into the Plan's routes. A route answers one service in one family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RouteId(pub u32);

/// An index into the Plan's bindings. A binding answers one service in HTTPS, SVCB or SRV.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BindingId(pub u32);

/// A zone as it is loaded.
#[derive(Clone, Debug, Default)]
pub struct ZoneRecords {
    /// The zone's records, with exactly one SOA, at the apex, as the files' checks ensure.
    pub records: Vec<Record>,
    /// The zone's steered names.
    pub steered: Vec<SteeredName>,
    /// Whether answers have the serial of the zone's edition instead of the file's.
    pub own_serial: bool,
    /// Whether NSEC or NSEC3 records prove what does not exist; `None`: the zone is not signed.
    pub proof: Option<Proof>,
    /// What answers all other names and types than those of the apex; `None`: the zone is not dynamic.
    pub dynamic: Option<BindingId>,
}

/// A name with steered types.
#[derive(Clone, Debug)]
pub struct SteeredName {
    /// The owner.
    pub owner: Name,
    /// The TTL of the answers, which may be lowered while health is in doubt.
    pub ttl_s: u32,
    /// How each steered type is answered.
    pub types: Vec<(u16, Way)>,
    /// How every type is answered, where that is a CNAME whose target depends on the client; the name then has no other
    /// types.
    pub alias: Option<Way>,
}

impl SteeredName {
    /// The owner, the TTL, and the types that are steered.
    pub fn of_types(&self) -> (Name, u32, Vec<u16>) {
        let types = self.types.iter().map(|(rtype, _)| *rtype).chain(self.alias.map(|_| rtype::CNAME));
        (self.owner.clone(), self.ttl_s, types.collect())
    }
}

/// How a steered type is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// With the addresses of nodes: A and AAAA.
    Addresses(RouteId),
    /// With records that are made in another way: HTTPS, SVCB, SRV, CNAME, addresses of several clusters.
    Binding(BindingId),
}

/// All names of all zones.
#[derive(Debug, Default)]
pub struct Tree {
    /// The names.
    pub nodes: Vec<TreeNode>,
    /// The zones.
    pub zones: Vec<TreeZone>,
    /// Addresses that a zone has below the apex of another one of ours: usable only as glue.
    glue: HashMap<Name, Vec<RrSet>>,
    by_name: HashMap<Name, u32>,
    apexes: HashMap<Name, u32>,
}

/// A zone, with what its negative answers need.
#[derive(Debug)]
pub struct TreeZone {
    /// The apex.
    pub origin: Name,
    /// The SOA's RDATA.
    pub soa: Box<[u8]>,
    /// The SOA record's own TTL.
    pub soa_ttl_s: u32,
    /// Whether answers have the serial of the zone's edition instead of the file's.
    pub own_serial: bool,
    /// Whether NSEC or NSEC3 records prove what does not exist; `None`: the zone is not signed.
    pub proof: Option<Proof>,
    /// What answers all other names and types than those of the apex; `None`: the zone is not dynamic.
    pub dynamic: Option<BindingId>,
}

impl TreeZone {
    /// TTL of a negative answer in this zone.
    pub fn negative_ttl_s(&self) -> u32 {
        super::record::negative_ttl_s(self.soa_ttl_s, &self.soa)
    }
}

/// A name that exists, even if only because of names below it (RFC 4592 §2.2.2).
#[derive(Debug)]
pub struct TreeNode {
    /// The name.
    pub name: Name,
    /// The zone that answers for the name, by its number.
    pub zone: u32,
    /// The name's RRsets, one for each type.
    pub sets: Vec<RrSet>,
    /// The name's steered types.
    pub steered: Option<SteeredName>,
    /// For the apex of a zone whose parent zone is ours too: the parent's number, and the DS RRset that the parent has.
    pub parent_ds: Option<(u32, Option<RrSet>)>,
    /// The wildcard directly below the name.
    pub wildcard: Option<u32>,
    /// The delegation or DNAME above the name that hides it.
    pub cover: Cover,
}

/// The delegation or DNAME that hides a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cover {
    /// No delegation or DNAME hides the name.
    None,
    /// The delegation at this node hides the name.
    Cut(u32),
    /// The DNAME at this node hides the name.
    Dname(u32),
}

/// Records of one owner and type.
#[derive(Clone, Debug, PartialEq)]
pub struct RrSet {
    /// The type.
    pub rtype: u16,
    /// The least TTL of the records.
    pub ttl_s: u32,
    /// The RDATA of each record.
    pub rdatas: Vec<Box<[u8]>>,
}

impl TreeNode {
    /// The RRset of a type.
    pub fn set(&self, rtype: u16) -> Option<&RrSet> {
        self.sets.iter().find(|set| set.rtype == rtype)
    }

    /// Whether the name is an empty non-terminal.
    pub fn is_empty(&self) -> bool {
        self.sets.is_empty() && self.steered.is_none()
    }

    /// The target of the name's CNAME.
    pub fn alias(&self) -> Option<Name> {
        Name::from_wire(self.set(rtype::CNAME)?.rdatas.first()?)
    }
}

/// The node that answers for a name, whatever the type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reached {
    /// The name itself, or the wildcard that matches it.
    Node(u32),
    /// The name is at or below the delegation at this node.
    Cut(u32),
    /// The name is below the DNAME at this node.
    Dname(u32),
    /// The name does not exist in the zone with this number.
    Missing(u32),
    /// The name is in no zone of ours, or in a dynamic one, whose names no load knows.
    Outside,
}

impl Tree {
    /// Collects the names of `zones`. A name belongs to the deepest zone that contains it.
    pub fn new(zones: Vec<ZoneRecords>) -> Tree {
        let mut tree = Tree::default();
        for zone in &zones {
            let soa = zone.records.iter().find(|record| record.rtype == rtype::SOA);
            let soa = soa.expect("a zone without SOA is refused by the files' checks");
            tree.apexes.insert(soa.owner.clone(), tree.zones.len() as u32);
            tree.zones.push(TreeZone {
                origin: soa.owner.clone(),
                soa: soa.rdata.clone(),
                soa_ttl_s: soa.ttl_s,
                own_serial: zone.own_serial,
                proof: zone.proof,
                dynamic: zone.dynamic,
            });
        }
        for (at, zone) in zones.into_iter().enumerate() {
            tree.fill(at as u32, zone);
        }
        tree.link();
        tree
    }

    /// The node of exactly this name.
    pub fn node(&self, name: &Name) -> Option<u32> {
        self.by_name.get(name).copied()
    }

    /// Finds the node that answers for a name (RFC 1034 §4.3.2 step 3, RFC 4592 §3.3).
    pub fn reach(&self, name: &Name) -> Reached {
        let mut exact = true;
        let mut at = Some(name.clone());
        while let Some(candidate) = at {
            if let Some(node) = self.node(&candidate) {
                return self.reach_from(node, exact);
            }
            exact = false;
            at = candidate.parent();
        }
        Reached::Outside
    }

    /// The addresses of a nameserver or another host: its own, a matching wildcard's, or glue (RFC 1034 §4.3.2 step 3b).
    pub fn addresses(&self, host: &Name) -> impl Iterator<Item = &RrSet> {
        let known = self.host(host).map_or(&[][..], |node| &node.sets);
        let is_address = |set: &&RrSet| matches!(set.rtype, rtype::A | rtype::AAAA);
        let glue = || self.glue.get(host).map_or(&[][..], |sets| sets);
        let sets = if known.iter().any(|set| is_address(&set)) { known } else { glue() };
        sets.iter().filter(is_address)
    }

    fn host(&self, name: &Name) -> Option<&TreeNode> {
        if let Some(node) = self.node(name) {
            return Some(&self.nodes[node as usize]);
        }
        let mut at = name.parent();
        while let Some(above) = at {
            if let Some(node) = self.node(&above) {
                return self.nodes[node as usize].wildcard.map(|wildcard| &self.nodes[wildcard as usize]);
            }
            at = above.parent();
        }
        None
    }

    fn reach_from(&self, id: u32, exact: bool) -> Reached {
        let node = &self.nodes[id as usize];
        if self.zones[node.zone as usize].dynamic.is_some() {
            return Reached::Outside;
        }
        match node.cover {
            Cover::Cut(cut) => return Reached::Cut(cut),
            Cover::Dname(dname) => return Reached::Dname(dname),
            Cover::None => {}
        }
        if self.is_cut(id) {
            return Reached::Cut(id);
        }
        match (exact, node.set(rtype::DNAME), node.wildcard) {
            (true, _, _) => Reached::Node(id),
            (false, Some(_), _) => Reached::Dname(id),
            // RFC 4592 §4.2: names that match a delegated wildcard are not delegated.
            (false, None, Some(wildcard)) => Reached::Node(wildcard),
            (false, None, None) => Reached::Missing(node.zone),
        }
    }

    /// Whether a delegation begins at this node.
    pub fn is_cut(&self, id: u32) -> bool {
        let node = &self.nodes[id as usize];
        node.set(rtype::NS).is_some() && node.name != self.zones[node.zone as usize].origin
    }

    /// The deepest zone of ours that contains a name.
    fn zone_of(&self, name: &Name) -> Option<u32> {
        let mut at = Some(name.clone());
        while let Some(candidate) = at {
            if let Some(zone) = self.apexes.get(&candidate) {
                return Some(*zone);
            }
            at = candidate.parent();
        }
        None
    }

    fn fill(&mut self, zone: u32, from: ZoneRecords) {
        let origin = self.zones[zone as usize].origin.clone();
        self.exist(&origin, zone);
        if let Some(parent) = origin.parent().and_then(|parent| self.zone_of(&parent)) {
            let apex = self.exist(&origin, zone);
            self.nodes[apex as usize].parent_ds.get_or_insert((parent, None));
        }
        for record in from.records {
            match self.zone_of(&record.owner) {
                Some(holder) if holder == zone => {
                    let node = self.exist(&record.owner, zone);
                    add(&mut self.nodes[node as usize].sets, record);
                }
                // RFC 4035 §3.1.4.1: the parent answers DS queries for a child zone, even where both are ours.
                Some(child) if record.rtype == rtype::DS && self.is_parent(zone, child, &record.owner) => {
                    let apex = self.exist(&record.owner, child);
                    let (_, ds) = self.nodes[apex as usize].parent_ds.get_or_insert((zone, None));
                    let mut sets: Vec<RrSet> = ds.take().into_iter().collect();
                    let owner = record.owner.clone();
                    add(&mut sets, record);
                    *ds = sets.pop();
                    self.exist_above(&owner, zone);
                }
                // A deeper zone of ours hides the record. The names above that zone's apex exist here all the same.
                _ => {
                    self.exist_above(&record.owner, zone);
                    if matches!(record.rtype, rtype::A | rtype::AAAA) {
                        add(self.glue.entry(record.owner.clone()).or_default(), record);
                    }
                }
            }
        }
        for steered in from.steered {
            if self.zone_of(&steered.owner) == Some(zone) {
                let node = self.exist(&steered.owner, zone);
                let own = &mut self.nodes[node as usize].steered;
                match own {
                    Some(own) => own.types.extend(steered.types),
                    None => *own = Some(steered),
                }
            } else {
                self.exist_above(&steered.owner, zone);
            }
        }
    }

    /// Whether `apex` is that of `child`, and `zone` is the closest of our zones above it.
    fn is_parent(&self, zone: u32, child: u32, apex: &Name) -> bool {
        let above = || apex.parent().and_then(|parent| self.zone_of(&parent));
        self.zones[child as usize].origin == *apex && above() == Some(zone)
    }

    /// Creates this zone's node above a name that a deeper zone contains (RFC 4592 §2.2.2).
    fn exist_above(&mut self, name: &Name, zone: u32) {
        let mut at = name.parent();
        while let Some(above) = at {
            if self.zone_of(&above) == Some(zone) {
                self.exist(&above, zone);
                return;
            }
            at = above.parent();
        }
    }

    /// The delegation or DNAME that stands between an apex of ours and the zone above it.
    pub fn between(&self, apex: &Name) -> Option<Cover> {
        let parent = apex.parent()?;
        match self.reach(&parent) {
            Reached::Cut(cut) => Some(Cover::Cut(cut)),
            Reached::Dname(dname) => Some(Cover::Dname(dname)),
            Reached::Node(id) => {
                let node = &self.nodes[id as usize];
                let renames = node.name == parent && node.set(rtype::DNAME).is_some();
                renames.then_some(Cover::Dname(id))
            }
            Reached::Missing(_) | Reached::Outside => None,
        }
    }

    /// The node of a name; creates it, and those between it and the apex, where missing.
    fn exist(&mut self, name: &Name, zone: u32) -> u32 {
        if let Some(node) = self.node(name) {
            return node;
        }
        let id = self.nodes.len() as u32;
        self.nodes.push(TreeNode {
            name: name.clone(),
            zone,
            sets: Vec::new(),
            steered: None,
            parent_ds: None,
            wildcard: None,
            cover: Cover::None,
        });
        self.by_name.insert(name.clone(), id);
        if *name != self.zones[zone as usize].origin {
            let parent = name.parent().expect("below its apex, so not the root");
            let above = self.exist(&parent, zone);
            if name.is_wildcard() {
                self.nodes[above as usize].wildcard = Some(id);
            }
        }
        id
    }

    /// Finds what hides each name, from the apexes downwards.
    fn link(&mut self) {
        let mut order: Vec<(usize, u32)> =
            self.nodes.iter().zip(0u32..).map(|(node, id)| (node.name.label_count(), id)).collect();
        order.sort_unstable();
        for (_, id) in order {
            let node = &self.nodes[id as usize];
            if node.name == self.zones[node.zone as usize].origin {
                continue;
            }
            let parent = node.name.parent().and_then(|parent| self.node(&parent));
            let parent = parent.expect("names between a name and its apex exist");
            let above = &self.nodes[parent as usize];
            let cover = match above.cover {
                Cover::None if self.is_cut(parent) => Cover::Cut(parent),
                Cover::None if above.set(rtype::DNAME).is_some() => Cover::Dname(parent),
                cover => cover,
            };
            self.nodes[id as usize].cover = cover;
        }
    }
}

fn add(sets: &mut Vec<RrSet>, record: Record) {
    match sets.iter_mut().find(|set| set.rtype == record.rtype) {
        Some(set) => {
            set.ttl_s = set.ttl_s.min(record.ttl_s);
            if !set.rdatas.contains(&record.rdata) {
                set.rdatas.push(record.rdata);
            }
        }
        None => {
            let set = RrSet { rtype: record.rtype, ttl_s: record.ttl_s, rdatas: vec![record.rdata] };
            sets.push(set);
        }
    }
}

/// The host that an NS, MX or SRV record names; it must not be an alias (RFC 2181 §10.3, RFC 2782).
pub fn named_host(record: &Record) -> Option<Name> {
    let names_host = matches!(record.rtype, rtype::NS | rtype::MX | rtype::SRV);
    if names_host { target(&record.owner, record.rtype, &record.rdata) } else { None }
}

/// The host that RDATA of this type points to, if its addresses belong into the additional section (RFC 1034 §3.7, RFC 2782,
/// RFC 9460 §4.1). `owner` is the record's owner.
pub fn target(owner: &Name, rtype: u16, rdata: &[u8]) -> Option<Name> {
    let at = match rtype {
        rtype::NS => 0,
        rtype::MX | rtype::SVCB | rtype::HTTPS => 2,
        rtype::SRV => 6,
        _ => return None,
    };
    let target = Name::from_wire(rdata.get(at..)?)?;
    // RFC 9460 §2.5: `.` means the owner itself in ServiceMode, and that the service does not exist in AliasMode.
    let own = matches!(rtype, rtype::SVCB | rtype::HTTPS) && target == Name::root() && rdata[..2] != [0, 0];
    Some(if own { owner.clone() } else { target })
}
