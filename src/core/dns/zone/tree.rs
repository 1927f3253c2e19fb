//! The names of all zones at load time: which exist, which are occluded, and where CNAMEs lead.

use hashbrown::HashMap;

use super::denial::DenialMethod;
use super::record::{Record, negative_ttl_secs, rtype};
use crate::dns::wire::name::Name;

/// An index into the plan's routes. A route answers one service in one address family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RouteId(pub u32);

/// An index into the plan's bindings. A binding answers HTTPS, SVCB or SRV queries for one service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BindingId(pub u32);

/// A zone as loaded from the configuration.
#[derive(Clone, Debug, Default)]
pub struct ZoneRecords {
    /// The zone's records. Configuration validation ensures exactly one SOA, at the apex.
    pub records: Vec<Record>,
    /// A limit on the TTL of negative answers, in addition to those in the SOA record.
    pub max_negative_ttl_secs: Option<u32>,
    /// The zone's steered names.
    pub steered: Vec<SteeredName>,
    /// Whether answers use the current zone version's serial instead of the zone file's.
    pub uses_managed_serial: bool,
    /// The denial of existence method; `None` if the zone is unsigned.
    pub denial_method: Option<DenialMethod>,
    /// The binding that answers everything except the apex's own records; `None` if the zone is not dynamic.
    pub dynamic: Option<BindingId>,
}

/// A name with steered types.
#[derive(Clone, Debug)]
pub struct SteeredName {
    /// The owner.
    pub owner: Name,
    /// The TTL of the answers, which may be lowered while health is uncertain.
    pub ttl_secs: u32,
    /// How each steered type is answered.
    pub types: Vec<(u16, SteeredKind)>,
    /// Set if all types are answered with a CNAME whose target depends on the client. The name then has no
    /// other types.
    pub alias: Option<SteeredKind>,
}

impl SteeredName {
    /// Returns the owner name, the TTL in seconds, and the record types of this steered name (one whose
    /// answers of those types are chosen per client at query time).
    pub(crate) fn owner_ttl_and_types(&self) -> (Name, u32, Vec<u16>) {
        let types = self.types.iter().map(|(rtype, _)| *rtype).chain(self.alias.map(|_| rtype::CNAME));
        (self.owner.clone(), self.ttl_secs, types.collect())
    }
}

/// How a steered type is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SteeredKind {
    /// With node addresses: A and AAAA.
    Addresses(RouteId),
    /// With records built by a binding: HTTPS, SVCB, SRV, CNAME, or addresses from several clusters.
    Binding(BindingId),
}

/// All names of all zones.
#[derive(Debug, Default)]
pub(crate) struct NameTree {
    /// The names.
    pub nodes: Vec<TreeNode>,
    /// The zones.
    pub zones: Vec<TreeZone>,
    /// Addresses that a zone has below the apex of another zone that we serve. They are usable only as glue.
    glue: HashMap<Name, Vec<RrSet>>,
    by_name: HashMap<Name, u32>,
    apexes: HashMap<Name, u32>,
}

/// A zone, with the data that its negative answers need.
#[derive(Debug)]
pub(crate) struct TreeZone {
    /// The apex.
    pub origin: Name,
    /// The SOA's RDATA.
    pub soa: Box<[u8]>,
    /// The SOA record's own TTL.
    pub soa_ttl_secs: u32,
    /// The TTL of negative answers.
    pub negative_ttl_secs: u32,
    /// Whether answers use the current zone version's serial instead of the zone file's.
    pub uses_managed_serial: bool,
    /// The denial of existence method; `None` if the zone is unsigned.
    pub denial_method: Option<DenialMethod>,
    /// The binding that answers everything except the apex's own records; `None` if the zone is not dynamic.
    pub dynamic: Option<BindingId>,
}

/// A name that exists, possibly as an empty non-terminal (RFC 4592 §2.2.2).
#[derive(Debug)]
pub(crate) struct TreeNode {
    /// The name.
    pub name: Name,
    /// The index of the zone that is authoritative for the name.
    pub zone: u32,
    /// The name's RRsets, one for each type.
    pub rrsets: Vec<RrSet>,
    /// The name's steered types.
    pub steered: Option<SteeredName>,
    /// For the apex of a zone whose parent we also serve: the parent's zone index, and its DS RRset for this
    /// zone.
    pub parent_ds: Option<(u32, Option<RrSet>)>,
    /// The wildcard directly below the name.
    pub wildcard: Option<u32>,
    /// The delegation or DNAME above the name that occludes it.
    pub occlusion: NameOcclusion,
}

/// The delegation or DNAME that occludes a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NameOcclusion {
    /// The name is not occluded.
    None,
    /// The delegation at this node occludes the name.
    Delegation(u32),
    /// The DNAME at this node occludes the name.
    Dname(u32),
}

/// The records with one owner and type.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RrSet {
    /// The type.
    pub rtype: u16,
    /// The lowest TTL among the records.
    pub ttl_secs: u32,
    /// The RDATA of each record.
    pub rdatas: Vec<Box<[u8]>>,
}

impl TreeNode {
    /// Returns the RRset of type `rtype`.
    pub(crate) fn rrset(&self, rtype: u16) -> Option<&RrSet> {
        self.rrsets.iter().find(|set| set.rtype == rtype)
    }

    /// Returns whether the name is an empty non-terminal.
    pub(crate) fn is_empty(&self) -> bool {
        self.rrsets.is_empty() && self.steered.is_none()
    }

    /// Returns the target of the name's CNAME, if it has one.
    pub(crate) fn cname_target(&self) -> Option<Name> {
        Name::from_wire(self.rrset(rtype::CNAME)?.rdatas.first()?)
    }
}

/// The node that answers for a name, regardless of type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TreeMatch {
    /// The name itself, or the wildcard that matches it.
    Node(u32),
    /// The name is at or below the delegation at this node.
    Delegation(u32),
    /// The name is below the DNAME at this node.
    Dname(u32),
    /// The name does not exist in the zone with this index.
    NxDomain(u32),
    /// The name is outside our zones, or in a dynamic zone, whose names are unknown at load time.
    OutOfZone,
}

impl NameTree {
    /// Builds the tree of all names and records in `zones`, from which answers are precompiled. A name
    /// belongs to the deepest zone that contains it.
    pub(crate) fn new(zones: Vec<ZoneRecords>) -> NameTree {
        let mut tree = NameTree::default();
        for zone in &zones {
            let soa = zone.records.iter().find(|record| record.rtype == rtype::SOA);
            let soa = soa.expect("configuration validation rejects zones without an SOA record");
            tree.apexes.insert(soa.owner.clone(), tree.zones.len() as u32);
            tree.zones.push(TreeZone {
                origin: soa.owner.clone(),
                soa: soa.rdata.clone(),
                soa_ttl_secs: soa.ttl_secs,
                negative_ttl_secs: negative_ttl_secs(soa.ttl_secs, &soa.rdata)
                    .min(zone.max_negative_ttl_secs.unwrap_or(u32::MAX)),
                uses_managed_serial: zone.uses_managed_serial,
                denial_method: zone.denial_method,
                dynamic: zone.dynamic,
            });
        }
        for (index, zone) in zones.into_iter().enumerate() {
            tree.insert_zone(index as u32, zone);
        }
        tree.compute_occlusion();
        tree
    }

    /// Returns the index of the node with exactly this name.
    pub(crate) fn find_node(&self, name: &Name) -> Option<u32> {
        self.by_name.get(name).copied()
    }

    /// Finds the node that answers for a name (RFC 1034 §4.3.2 step 3, RFC 4592 §3.3).
    pub(crate) fn resolve_name(&self, name: &Name) -> TreeMatch {
        let mut is_exact = true;
        let mut current = Some(name.clone());
        while let Some(candidate) = current {
            if let Some(node) = self.find_node(&candidate) {
                return self.resolve_at_node(node, is_exact);
            }
            is_exact = false;
            current = candidate.parent();
        }
        TreeMatch::OutOfZone
    }

    /// Returns the addresses of a nameserver or other host: its own, a matching wildcard's, or glue
    /// (RFC 1034 §4.3.2 step 3b).
    pub(crate) fn host_addresses(&self, host: &Name) -> impl Iterator<Item = &RrSet> {
        let own_sets = self.find_node_or_wildcard(host).map_or(&[][..], |node| &node.rrsets);
        let is_address = |set: &&RrSet| matches!(set.rtype, rtype::A | rtype::AAAA);
        let glue = || self.glue.get(host).map_or(&[][..], |sets| sets);
        let sets = if own_sets.iter().any(|set| is_address(&set)) { own_sets } else { glue() };
        sets.iter().filter(is_address)
    }

    /// Returns the node for `name` or the wildcard that matches it, ignoring occlusion.
    fn find_node_or_wildcard(&self, name: &Name) -> Option<&TreeNode> {
        if let Some(node) = self.find_node(name) {
            return Some(&self.nodes[node as usize]);
        }
        let mut current = name.parent();
        while let Some(ancestor) = current {
            if let Some(node) = self.find_node(&ancestor) {
                return self.nodes[node as usize].wildcard.map(|wildcard| &self.nodes[wildcard as usize]);
            }
            current = ancestor.parent();
        }
        None
    }

    /// Determines what answers a name: a node or wildcard, a delegation, a DNAME, or NXDOMAIN. Node `id` is
    /// the name itself if `is_exact`, and otherwise its closest encloser. Names in dynamic zones count as out
    /// of zone.
    fn resolve_at_node(&self, id: u32, is_exact: bool) -> TreeMatch {
        let node = &self.nodes[id as usize];
        if self.zones[node.zone as usize].dynamic.is_some() {
            return TreeMatch::OutOfZone;
        }
        match node.occlusion {
            NameOcclusion::Delegation(cut) => return TreeMatch::Delegation(cut),
            NameOcclusion::Dname(dname) => return TreeMatch::Dname(dname),
            NameOcclusion::None => {}
        }
        if self.is_delegation(id) {
            return TreeMatch::Delegation(id);
        }
        match (is_exact, node.rrset(rtype::DNAME), node.wildcard) {
            (true, _, _) => TreeMatch::Node(id),
            (false, Some(_), _) => TreeMatch::Dname(id),
            // RFC 4592 §4.2: names that match a delegated wildcard are not delegated.
            (false, None, Some(wildcard)) => TreeMatch::Node(wildcard),
            (false, None, None) => TreeMatch::NxDomain(node.zone),
        }
    }

    /// Returns whether this node is a delegation point.
    pub(crate) fn is_delegation(&self, id: u32) -> bool {
        let node = &self.nodes[id as usize];
        node.rrset(rtype::NS).is_some() && node.name != self.zones[node.zone as usize].origin
    }

    /// Returns the index of the deepest zone that contains `name`.
    fn find_zone(&self, name: &Name) -> Option<u32> {
        let mut current = Some(name.clone());
        while let Some(candidate) = current {
            if let Some(zone) = self.apexes.get(&candidate) {
                return Some(*zone);
            }
            current = candidate.parent();
        }
        None
    }

    /// Inserts the records of the zone with index `zone` into the tree, along with its steered names (those
    /// whose answers are chosen per client at query time).
    fn insert_zone(&mut self, zone: u32, data: ZoneRecords) {
        let origin = self.zones[zone as usize].origin.clone();
        self.ensure_node(&origin, zone);
        if let Some(parent) = origin.parent().and_then(|parent| self.find_zone(&parent)) {
            let apex = self.ensure_node(&origin, zone);
            self.nodes[apex as usize].parent_ds.get_or_insert((parent, None));
        }
        for record in data.records {
            match self.find_zone(&record.owner) {
                Some(owning_zone) if owning_zone == zone => {
                    let node = self.ensure_node(&record.owner, zone);
                    add_to_rrsets(&mut self.nodes[node as usize].rrsets, record);
                }
                // RFC 4035 §3.1.4.1: the parent answers DS queries for a child zone, even if we serve both.
                Some(child)
                    if record.rtype == rtype::DS && self.is_parent_zone(zone, child, &record.owner) =>
                {
                    let apex = self.ensure_node(&record.owner, child);
                    let (_, ds) = self.nodes[apex as usize].parent_ds.get_or_insert((zone, None));
                    let mut sets: Vec<RrSet> = ds.take().into_iter().collect();
                    let owner = record.owner.clone();
                    add_to_rrsets(&mut sets, record);
                    *ds = sets.pop();
                    self.ensure_ancestor(&owner, zone);
                }
                // A deeper zone that we serve occludes the record. The names above that zone's apex still
                // exist here.
                _ => {
                    self.ensure_ancestor(&record.owner, zone);
                    if matches!(record.rtype, rtype::A | rtype::AAAA) {
                        add_to_rrsets(self.glue.entry(record.owner.clone()).or_default(), record);
                    }
                }
            }
        }
        for steered in data.steered {
            if self.find_zone(&steered.owner) == Some(zone) {
                let node = self.ensure_node(&steered.owner, zone);
                let existing = &mut self.nodes[node as usize].steered;
                match existing {
                    Some(existing) => existing.types.extend(steered.types),
                    None => *existing = Some(steered),
                }
            } else {
                self.ensure_ancestor(&steered.owner, zone);
            }
        }
    }

    /// Returns whether `apex` is the apex of `child`, and `zone` is the closest served zone above it.
    fn is_parent_zone(&self, zone: u32, child: u32, apex: &Name) -> bool {
        let parent_zone = || apex.parent().and_then(|parent| self.find_zone(&parent));
        self.zones[child as usize].origin == *apex && parent_zone() == Some(zone)
    }

    /// Makes sure that the closest ancestor of `name` within `zone` exists, as an empty non-terminal if
    /// necessary (RFC 4592 §2.2.2). Used when `name` itself belongs to a deeper zone that we also serve.
    fn ensure_ancestor(&mut self, name: &Name, zone: u32) {
        let mut current = name.parent();
        while let Some(ancestor) = current {
            if self.find_zone(&ancestor) == Some(zone) {
                self.ensure_node(&ancestor, zone);
                return;
            }
            current = ancestor.parent();
        }
    }

    /// Returns the delegation or DNAME, if any, between `apex` and the apex of the served zone above it.
    pub(crate) fn find_occlusion_above(&self, apex: &Name) -> Option<NameOcclusion> {
        let parent = apex.parent()?;
        match self.resolve_name(&parent) {
            TreeMatch::Delegation(cut) => Some(NameOcclusion::Delegation(cut)),
            TreeMatch::Dname(dname) => Some(NameOcclusion::Dname(dname)),
            TreeMatch::Node(id) => {
                let node = &self.nodes[id as usize];
                let has_dname = node.name == parent && node.rrset(rtype::DNAME).is_some();
                has_dname.then_some(NameOcclusion::Dname(id))
            }
            TreeMatch::NxDomain(_) | TreeMatch::OutOfZone => None,
        }
    }

    /// Returns the index of the tree node for `name`, creating it and any missing ancestors up to the apex of
    /// the zone with index `zone`.
    fn ensure_node(&mut self, name: &Name, zone: u32) -> u32 {
        if let Some(node) = self.find_node(name) {
            return node;
        }
        let id = self.nodes.len() as u32;
        self.nodes.push(TreeNode {
            name: name.clone(),
            zone,
            rrsets: Vec::new(),
            steered: None,
            parent_ds: None,
            wildcard: None,
            occlusion: NameOcclusion::None,
        });
        self.by_name.insert(name.clone(), id);
        if *name != self.zones[zone as usize].origin {
            let parent = name.parent().expect("a name below the apex has a parent");
            let parent_id = self.ensure_node(&parent, zone);
            if name.is_wildcard() {
                self.nodes[parent_id as usize].wildcard = Some(id);
            }
        }
        id
    }

    /// Records for each name the delegation or DNAME above it that occludes (hides) it, if any, working down
    /// from the zone apexes.
    fn compute_occlusion(&mut self) {
        let mut order: Vec<(usize, u32)> =
            self.nodes.iter().zip(0u32..).map(|(node, id)| (node.name.label_count(), id)).collect();
        order.sort_unstable();
        for (_, id) in order {
            let node = &self.nodes[id as usize];
            if node.name == self.zones[node.zone as usize].origin {
                continue;
            }
            let parent = node.name.parent().and_then(|parent| self.find_node(&parent));
            let parent = parent.expect("all ancestors up to the apex exist");
            let parent_node = &self.nodes[parent as usize];
            let occlusion = match parent_node.occlusion {
                NameOcclusion::None if self.is_delegation(parent) => NameOcclusion::Delegation(parent),
                NameOcclusion::None if parent_node.rrset(rtype::DNAME).is_some() => {
                    NameOcclusion::Dname(parent)
                }
                inherited => inherited,
            };
            self.nodes[id as usize].occlusion = occlusion;
        }
    }
}

/// Adds a record to the RRset of its type, skipping duplicates and keeping the lowest TTL.
fn add_to_rrsets(sets: &mut Vec<RrSet>, record: Record) {
    match sets.iter_mut().find(|set| set.rtype == record.rtype) {
        Some(set) => {
            set.ttl_secs = set.ttl_secs.min(record.ttl_secs);
            if !set.rdatas.contains(&record.rdata) {
                set.rdatas.push(record.rdata);
            }
        }
        None => {
            let set = RrSet { rtype: record.rtype, ttl_secs: record.ttl_secs, rdatas: vec![record.rdata] };
            sets.push(set);
        }
    }
}

/// Returns the host that an NS, MX or SRV record names, which must not be an alias (RFC 2181 §10.3,
/// RFC 2782).
pub fn non_alias_target(record: &Record) -> Option<Name> {
    let names_host = matches!(record.rtype, rtype::NS | rtype::MX | rtype::SRV);
    if names_host { additional_target(&record.owner, record.rtype, &record.rdata) } else { None }
}

/// Returns the host that the RDATA points to, if its addresses belong in the additional section
/// (RFC 1034 §3.7, RFC 2782, RFC 9460 §4.1). `owner` is the record's owner.
pub(crate) fn additional_target(owner: &Name, rtype: u16, rdata: &[u8]) -> Option<Name> {
    let offset = match rtype {
        rtype::NS => 0,
        rtype::MX | rtype::SVCB | rtype::HTTPS => 2,
        rtype::SRV => 6,
        _ => return None,
    };
    let target = Name::from_wire(rdata.get(offset..)?)?;
    // RFC 9460 §2.5: `.` means the owner itself in ServiceMode, and that the service does not exist in
    // AliasMode.
    let means_owner =
        matches!(rtype, rtype::SVCB | rtype::HTTPS) && target == Name::root() && rdata[..2] != [0, 0];
    Some(if means_owner { owner.clone() } else { target })
}
