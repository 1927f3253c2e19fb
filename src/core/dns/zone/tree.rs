//! The names of all zones at load time: which exist, which are occluded, and where CNAMEs lead.

use std::hash::BuildHasher;

use hashbrown::{DefaultHashBuilder, HashMap, HashTable};

use super::denial::DenialMethod;
use super::record::{Record, negative_ttl_secs, rtype};
use super::rrset_store::{RrSet, RrSetList, RrSetListId, RrSetStore};
use crate::dns::wire::name::{Name, is_wildcard, name_and_ancestors};

/// An index into the plan's routes. A route answers one service in one address family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RouteId(pub u32);

/// An index into the plan's computed answers: those that are built for each query, such as a service's HTTPS records,
/// its CNAME to a CDN, or an ACME challenge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BindingId(pub u32);

/// A zone as loaded from the configuration.
#[derive(Clone, Debug, Default)]
pub struct ZoneRecords {
    /// The zone's records. Configuration validation ensures exactly one SOA, at the apex.
    pub records: Vec<Record>,
    /// A limit on the TTL of negative answers, in addition to those in the SOA record.
    pub max_negative_ttl_secs: Option<u32>,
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

/// An RRset does not fit in a DNS message.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("a response for `{owner}` exceeds the maximum DNS message size of 65,535 bytes")]
pub struct RrsetTooLargeError {
    pub owner: Name,
}

impl RrsetTooLargeError {
    pub(super) fn at(owner: &[u8]) -> RrsetTooLargeError {
        RrsetTooLargeError { owner: Name::from_wire(owner).unwrap_or_else(Name::root) }
    }
}

/// All names of all zones, in flat arrays. Names are passed in lowercase wire format.
#[derive(Debug, Default)]
pub(crate) struct NameTree {
    pub zones: Vec<TreeZone>,
    nodes: Vec<StoredNode>,
    names: NameList,
    rrsets: RrSetStore,
    extras: Vec<NodeExtras>,
    /// Addresses that a zone has below the apex of another zone that we serve. They are usable only as glue.
    glue: HashMap<Name, RrSetListId>,
    by_name: HashTable<u32>,
    hasher: DefaultHashBuilder,
    apexes: HashMap<Name, u32>,
}

/// The names of a tree's nodes.
#[derive(Debug, Default)]
pub(super) struct NameList {
    bytes: Vec<u8>,
    ends: Vec<u32>,
}

impl NameList {
    fn get(&self, id: u32) -> &[u8] {
        let start = id.checked_sub(1).map_or(0, |previous| self.ends[previous as usize]);
        &self.bytes[start as usize..self.ends[id as usize] as usize]
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.ends.len() as u32).map(|id| self.get(id))
    }
}

#[derive(Debug)]
struct StoredNode {
    zone: u32,
    rrsets: RrSetListId,
    /// An index into [`NameTree::extras`], or [`NO_EXTRAS`].
    extras: u32,
}

const NO_EXTRAS: u32 = u32::MAX;

/// The fields of a [`TreeNode`] that few names use.
#[derive(Debug, Default)]
struct NodeExtras {
    steered: Option<SteeredName>,
    parent_ds: Option<(u32, RrSetListId)>,
    wildcard: Option<u32>,
    occlusion: NameOcclusion,
}

/// Records whose owner belongs to a deeper zone that we also serve.
#[derive(Default)]
struct ChildZoneRecords {
    /// The DS records of each apex node.
    ds: HashMap<u32, Vec<Record>>,
    glue: HashMap<Name, Vec<Record>>,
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
#[derive(Clone, Copy, Debug)]
pub(crate) struct TreeNode<'t> {
    /// The node's index in the tree.
    pub id: u32,
    pub name: &'t [u8],
    /// The index of the zone that is authoritative for the name.
    pub zone: u32,
    /// The name's RRsets, one for each type.
    pub rrsets: RrSetList<'t>,
    /// The name's steered types.
    pub steered: Option<&'t SteeredName>,
    /// For the apex of a zone whose parent we also serve: the parent's zone index, and its DS RRset for this
    /// zone.
    pub parent_ds: Option<(u32, Option<RrSet<'t>>)>,
    /// The wildcard directly below the name.
    pub wildcard: Option<u32>,
    /// The delegation or DNAME above the name that occludes it.
    pub occlusion: NameOcclusion,
}

/// The delegation or DNAME that occludes a name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum NameOcclusion {
    /// The name is not occluded.
    #[default]
    None,
    /// The delegation at this node occludes the name.
    Delegation(u32),
    /// The DNAME at this node occludes the name.
    Dname(u32),
}

impl<'t> TreeNode<'t> {
    pub(crate) fn rrset(&self, rtype: u16) -> Option<RrSet<'t>> {
        self.rrsets.iter().find(|set| set.rtype == rtype)
    }

    /// Returns whether the name is an empty non-terminal.
    pub(crate) fn is_empty(&self) -> bool {
        self.rrsets.is_empty() && self.steered.is_none()
    }

    pub(crate) fn cname_target(&self) -> Option<Name> {
        Name::from_wire(self.rrset(rtype::CNAME)?.first_rdata())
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
    /// A name belongs to the deepest zone that contains it.
    pub(crate) fn new(zones: Vec<ZoneRecords>) -> Result<NameTree, RrsetTooLargeError> {
        // Count runs of the same owner, which is close to the number of names in most zones.
        let owner_runs = zones.iter().flat_map(|zone| zone.records.chunk_by(|a, b| a.owner == b.owner));
        let mut tree =
            NameTree { by_name: HashTable::with_capacity(owner_runs.count()), ..NameTree::default() };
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

        let mut child_records = ChildZoneRecords::default();
        for (zone, index) in zones.into_iter().zip(0..) {
            tree.insert_zone(index, zone, &mut child_records)?;
        }
        for (apex, records) in child_records.ds {
            let list = tree.add_rrsets(records.iter())?;
            if let Some((_, ds)) = &mut tree.extras_mut(apex).parent_ds {
                *ds = list;
            }
        }
        for (host, records) in child_records.glue {
            let list = tree.add_rrsets(records.iter())?;
            tree.glue.insert(host, list);
        }

        tree.compute_occlusion();
        Ok(tree)
    }

    /// Returns the node with index `id`.
    pub(crate) fn node(&self, id: u32) -> TreeNode<'_> {
        let StoredNode { zone, rrsets, extras } = self.nodes[id as usize];
        let extras = self.extras.get(extras as usize);
        let parent_ds = extras.and_then(|extras| extras.parent_ds);
        TreeNode {
            id,
            name: self.names.get(id),
            zone,
            rrsets: self.rrsets.list(rrsets),
            steered: extras.and_then(|extras| extras.steered.as_ref()),
            parent_ds: parent_ds.map(|(parent, ds)| (parent, self.rrsets.list(ds).iter().next())),
            wildcard: extras.and_then(|extras| extras.wildcard),
            occlusion: extras.map_or(NameOcclusion::None, |extras| extras.occlusion),
        }
    }

    /// Iterates over all nodes in index order.
    pub(crate) fn nodes(&self) -> impl ExactSizeIterator<Item = TreeNode<'_>> {
        (0..self.nodes.len() as u32).map(|id| self.node(id))
    }

    /// Frees everything but the names.
    pub(super) fn into_names(self) -> NameList {
        self.names
    }

    /// Returns the index of the node with exactly this name.
    fn find_node(&self, name: &[u8]) -> Option<u32> {
        self.by_name.find(self.hasher.hash_one(name), |id| self.names.get(*id) == name).copied()
    }

    /// Returns the node for `name`, or else for its closest encloser.
    fn find_closest_node(&self, name: &[u8]) -> Option<TreeNode<'_>> {
        name_and_ancestors(name).find_map(|name| self.find_node(name)).map(|id| self.node(id))
    }

    /// Finds the node that answers for a name (RFC 1034 §4.3.2 step 3, RFC 4592 §3.3). Names in dynamic zones
    /// count as out of zone.
    pub(crate) fn resolve_name(&self, name: &[u8]) -> TreeMatch {
        let Some(node) = self.find_closest_node(name) else { return TreeMatch::OutOfZone };
        if self.zones[node.zone as usize].dynamic.is_some() {
            return TreeMatch::OutOfZone;
        }
        match node.occlusion {
            NameOcclusion::Delegation(cut) => return TreeMatch::Delegation(cut),
            NameOcclusion::Dname(dname) => return TreeMatch::Dname(dname),
            NameOcclusion::None => {}
        }
        if self.is_delegation(node) {
            return TreeMatch::Delegation(node.id);
        }
        match (node.name == name, node.rrset(rtype::DNAME), node.wildcard) {
            (true, _, _) => TreeMatch::Node(node.id),
            (false, Some(_), _) => TreeMatch::Dname(node.id),
            // RFC 4592 §4.2: names that match a delegated wildcard are not delegated.
            (false, None, Some(wildcard)) => TreeMatch::Node(wildcard),
            (false, None, None) => TreeMatch::NxDomain(node.zone),
        }
    }

    /// Returns the addresses of a nameserver or other host: its own, a matching wildcard's, or glue
    /// (RFC 1034 §4.3.2 step 3b).
    pub(crate) fn host_addresses(&self, host: &[u8]) -> impl Iterator<Item = RrSet<'_>> + use<'_> {
        let is_address = |set: &RrSet<'_>| matches!(set.rtype, rtype::A | rtype::AAAA);
        let own_sets = self.find_node_or_wildcard(host).map(|node| node.rrsets);
        let own_sets = own_sets.filter(|sets| sets.iter().any(|set| is_address(&set)));
        let glue = || self.rrsets.list(self.glue.get(host).copied().unwrap_or_default());
        own_sets.unwrap_or_else(glue).iter().filter(is_address)
    }

    /// Returns the node for `name` or the wildcard that matches it, ignoring occlusion.
    fn find_node_or_wildcard(&self, name: &[u8]) -> Option<TreeNode<'_>> {
        let closest = self.find_closest_node(name)?;
        if closest.name == name { Some(closest) } else { closest.wildcard.map(|id| self.node(id)) }
    }

    pub(crate) fn is_delegation(&self, node: TreeNode<'_>) -> bool {
        node.rrset(rtype::NS).is_some() && node.name != self.origin(node.zone)
    }

    fn origin(&self, zone: u32) -> &[u8] {
        self.zones[zone as usize].origin.as_wire()
    }

    /// Returns the index of the deepest zone that contains `name`.
    fn find_zone(&self, name: &[u8]) -> Option<u32> {
        name_and_ancestors(name).find_map(|name| self.apexes.get(name).copied())
    }

    /// Returns the index of the deepest zone that contains the parent of `name`.
    fn find_parent_zone(&self, name: &[u8]) -> Option<u32> {
        self.find_zone(name_and_ancestors(name).nth(1)?)
    }

    /// Inserts the records and steered names of the zone with index `zone`, except for the records that it
    /// adds to `child_records`.
    fn insert_zone(
        &mut self,
        zone: u32,
        data: ZoneRecords,
        child_records: &mut ChildZoneRecords,
    ) -> Result<(), RrsetTooLargeError> {
        let origin = self.origin(zone).to_vec();
        let apex = self.ensure_node(&origin, zone)?;
        if let Some(parent) = self.find_parent_zone(&origin) {
            self.extras_mut(apex).parent_ds = Some((parent, RrSetListId::default()));
        }

        // The node and position of each of the zone's own records.
        let mut own: Vec<(u32, u32)> = Vec::with_capacity(data.records.len());
        for (record, position) in data.records.iter().zip(0..) {
            let owner = record.owner.as_wire();
            // Records of one owner are usually adjacent, which saves the lookups.
            if let Some(&(previous, _)) = own.last().filter(|(node, _)| self.names.get(*node) == owner) {
                own.push((previous, position));
                continue;
            }
            match self.find_zone(owner) {
                Some(owning_zone) if owning_zone == zone => {
                    own.push((self.ensure_node(owner, zone)?, position))
                }
                // RFC 4035 §3.1.4.1: the parent answers DS queries for a child zone, even if we serve both.
                Some(child)
                    if record.rtype == rtype::DS
                        && self.origin(child) == owner
                        && self.find_parent_zone(owner) == Some(zone) =>
                {
                    child_records.ds.entry(self.ensure_node(owner, child)?).or_default().push(record.clone());
                    self.ensure_ancestor(owner, zone)?;
                }
                // A deeper zone that we serve occludes the record. The names above that zone's apex still
                // exist here.
                _ => {
                    self.ensure_ancestor(owner, zone)?;
                    if matches!(record.rtype, rtype::A | rtype::AAAA) {
                        child_records.glue.entry(record.owner.clone()).or_default().push(record.clone());
                    }
                }
            }
        }

        own.sort_unstable();
        for same_owner in own.chunk_by(|a, b| a.0 == b.0) {
            let records = same_owner.iter().map(|(_, position)| &data.records[*position as usize]);
            self.nodes[same_owner[0].0 as usize].rrsets = self.add_rrsets(records)?;
        }

        for steered in data.steered {
            let owner = steered.owner.as_wire();
            if self.find_zone(owner) == Some(zone) {
                let node = self.ensure_node(owner, zone)?;
                let existing = &mut self.extras_mut(node).steered;
                match existing {
                    Some(existing) => existing.types.extend(steered.types),
                    None => *existing = Some(steered),
                }
            } else {
                self.ensure_ancestor(owner, zone)?;
            }
        }
        Ok(())
    }

    /// Stores the records of one owner.
    fn add_rrsets<'r>(
        &mut self,
        mut records: impl Iterator<Item = &'r Record> + Clone,
    ) -> Result<RrSetListId, RrsetTooLargeError> {
        let list = self.rrsets.add_list(records.clone());
        list.map_err(|_| RrsetTooLargeError::at(records.next().map_or(&[], |record| record.owner.as_wire())))
    }

    fn extras_mut(&mut self, id: u32) -> &mut NodeExtras {
        let index = &mut self.nodes[id as usize].extras;
        if *index == NO_EXTRAS {
            *index = self.extras.len() as u32;
            self.extras.push(NodeExtras::default());
        }
        &mut self.extras[*index as usize]
    }

    /// Makes sure that the closest ancestor of `name` within `zone` exists, as an empty non-terminal if
    /// necessary (RFC 4592 §2.2.2). Used when `name` itself belongs to a deeper zone that we also serve.
    fn ensure_ancestor(&mut self, name: &[u8], zone: u32) -> Result<(), RrsetTooLargeError> {
        let ancestor = name_and_ancestors(name).skip(1).find(|name| self.find_zone(name) == Some(zone));
        ancestor.map_or(Ok(()), |ancestor| self.ensure_node(ancestor, zone).map(drop))
    }

    /// Returns the delegation or DNAME, if any, between `apex` and the apex of the served zone above it.
    pub(crate) fn find_occlusion_above(&self, apex: &[u8]) -> Option<NameOcclusion> {
        let parent = name_and_ancestors(apex).nth(1)?;
        match self.resolve_name(parent) {
            TreeMatch::Delegation(cut) => Some(NameOcclusion::Delegation(cut)),
            TreeMatch::Dname(dname) => Some(NameOcclusion::Dname(dname)),
            TreeMatch::Node(id) => {
                let node = self.node(id);
                let has_dname = node.name == parent && node.rrset(rtype::DNAME).is_some();
                has_dname.then_some(NameOcclusion::Dname(id))
            }
            TreeMatch::NxDomain(_) | TreeMatch::OutOfZone => None,
        }
    }

    /// Returns the index of `name`, creating it and any missing ancestors up to the apex of `zone`.
    fn ensure_node(&mut self, name: &[u8], zone: u32) -> Result<u32, RrsetTooLargeError> {
        if let Some(node) = self.find_node(name) {
            return Ok(node);
        }
        let NameTree { nodes, names, by_name, hasher, .. } = self;
        let id = nodes.len() as u32;
        nodes.push(StoredNode { zone, rrsets: RrSetListId::default(), extras: NO_EXTRAS });
        names.bytes.extend_from_slice(name);
        names.ends.push(u32::try_from(names.bytes.len()).map_err(|_| RrsetTooLargeError::at(name))?);
        by_name.insert_unique(hasher.hash_one(name), id, |id| hasher.hash_one(names.get(*id)));
        if name != self.origin(zone) {
            let parent = name_and_ancestors(name).nth(1).expect("a name below the apex has a parent");
            let parent_id = self.ensure_node(parent, zone)?;
            if is_wildcard(name) {
                self.extras_mut(parent_id).wildcard = Some(id);
            }
        }
        Ok(id)
    }

    /// Records for each name the highest delegation or DNAME above it in its zone, if any.
    fn compute_occlusion(&mut self) {
        let occluding = self.nodes().filter_map(|node| match self.is_delegation(node) {
            true => Some((node.name, NameOcclusion::Delegation(node.id))),
            false => node.rrset(rtype::DNAME).map(|_| (node.name, NameOcclusion::Dname(node.id))),
        });
        let occluding: HashMap<&[u8], NameOcclusion> = occluding.collect();
        let occluded = self.nodes().filter_map(|node| {
            let apex_len = self.origin(node.zone).len();
            let ancestors = name_and_ancestors(node.name).skip(1).take_while(|name| name.len() >= apex_len);
            Some((node.id, *ancestors.filter_map(|name| occluding.get(name)).last()?))
        });
        let occluded: Vec<(u32, NameOcclusion)> = occluded.collect();
        drop(occluding);
        for (id, occlusion) in occluded {
            self.extras_mut(id).occlusion = occlusion;
        }
    }
}

/// Returns the host that an NS, MX or SRV record names, which must not be an alias (RFC 2181 §10.3,
/// RFC 2782).
pub fn non_alias_target(record: &Record) -> Option<Name> {
    let names_host = matches!(record.rtype, rtype::NS | rtype::MX | rtype::SRV);
    if names_host { additional_target(record.owner.as_wire(), record.rtype, &record.rdata) } else { None }
}

/// Returns the host that the RDATA points to, if its addresses belong in the additional section
/// (RFC 1034 §3.7, RFC 2782, RFC 9460 §4.1). `owner` is the record's owner.
pub(crate) fn additional_target(owner: &[u8], rtype: u16, rdata: &[u8]) -> Option<Name> {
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
    if means_owner { Name::from_wire(owner) } else { Some(target) }
}
