//! An independent model of the contents of all zone files, used to evaluate differences between responses.

use std::collections::{BTreeMap, BTreeSet};

use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::rtype;

use super::generator::ZoneSet;

/// The lowercased RDATA and the TTL of each record in an RRset.
type RdataSet = BTreeSet<(Vec<u8>, u32)>;

/// The records of all zones.
#[derive(Default)]
pub struct ZoneModel {
    apexes: BTreeSet<Name>,
    /// The RRsets by owner and type, from the zone that is authoritative for the owner.
    rrsets: BTreeMap<(Name, u16), RdataSet>,
    /// The owner, type and RDATA of all records, including those occluded by a child zone.
    all_records: BTreeSet<(Name, u16, Vec<u8>)>,
    /// Owners and all names between them and their apex, in the zone that is authoritative for them.
    existing: BTreeSet<Name>,
    /// Such names in ancestor zones, which are not authoritative for them.
    occluded: BTreeSet<Name>,
    /// Owners of NS records in the closest of our zones above them.
    delegated: BTreeSet<Name>,
    mixed_ttls: BTreeSet<(Name, u16)>,
}

impl ZoneModel {
    /// Builds the model of `zone_sets`.
    pub fn new(zone_sets: &[ZoneSet]) -> ZoneModel {
        let mut model = ZoneModel::default();
        let parts = || zone_sets.iter().flat_map(|zone_set| &zone_set.parts);
        model.apexes = parts().map(|part| part.origin.clone()).collect();
        for zone_set in zone_sets {
            model.mixed_ttls.extend(zone_set.mixed_ttls.iter().cloned());
        }
        for part in parts() {
            for record in &part.records {
                let rdata = record.rdata.to_ascii_lowercase();
                let parent_zone = record.owner.parent().and_then(|parent| model.find_zone(&parent));
                if record.rtype == rtype::NS && parent_zone.as_ref() == Some(&part.origin) {
                    model.delegated.insert(record.owner.clone());
                }
                model.all_records.insert((record.owner.clone(), record.rtype, rdata.clone()));
                for name in ancestors(&record.owner).filter(|name| name.is_within(&part.origin)) {
                    let is_authoritative = model.find_zone(&name).as_ref() == Some(&part.origin);
                    let names = if is_authoritative { &mut model.existing } else { &mut model.occluded };
                    names.insert(name);
                }
                if model.find_zone(&record.owner).as_ref() == Some(&part.origin) {
                    let set = model.rrsets.entry((record.owner.clone(), record.rtype)).or_default();
                    set.insert((rdata, record.ttl_secs));
                }
            }
        }
        model
    }

    /// Returns the TTL of an RRset in seconds.
    pub fn ttl_secs(&self, owner: &Name, rtype: u16) -> Option<u32> {
        self.rrsets.get(&(owner.clone(), rtype)).and_then(|set| set.first()).map(|(_, ttl_secs)| *ttl_secs)
    }

    /// Returns the apex of the deepest zone that contains `name`.
    pub fn find_zone(&self, name: &Name) -> Option<Name> {
        ancestors(name).find(|name| self.apexes.contains(name))
    }

    /// Returns whether `name` is the apex of one of our zones.
    pub fn is_apex(&self, name: &Name) -> bool {
        self.apexes.contains(name)
    }

    /// Returns whether a parent zone delegates `apex`.
    pub fn is_delegated(&self, apex: &Name) -> bool {
        self.delegated.contains(apex)
    }

    /// Returns whether `name` has an RRset of type `rtype`.
    pub fn has_rrset(&self, name: &Name, rtype: u16) -> bool {
        self.rrsets.contains_key(&(name.clone(), rtype))
    }

    /// Returns whether `name` owns any records.
    pub fn has_records(&self, name: &Name) -> bool {
        self.rrsets.range((name.clone(), 0)..=(name.clone(), u16::MAX)).next().is_some()
    }

    /// Returns whether `name` is an empty non-terminal.
    pub fn is_empty_non_terminal(&self, name: &Name) -> bool {
        self.existing.contains(name) && !self.has_records(name)
    }

    /// Returns the delegation point at or above `name` within its zone, if any.
    pub fn find_delegation(&self, name: &Name) -> Option<Name> {
        let zone = self.find_zone(name)?;
        let inside = |ancestor: &Name| ancestor.is_within(&zone) && *ancestor != zone;
        ancestors(name).filter(inside).filter(|ancestor| self.has_rrset(ancestor, rtype::NS)).last()
    }

    /// Returns whether `name` is below a DNAME.
    pub fn is_below_dname(&self, name: &Name) -> bool {
        ancestors(name).skip(1).any(|ancestor| self.has_rrset(&ancestor, rtype::DNAME))
    }

    /// Returns the wildcard that matches `name`, if any.
    pub fn find_wildcard(&self, name: &Name) -> Option<Name> {
        let encloser = ancestors(name).find(|ancestor| self.existing.contains(ancestor))?;
        let wildcard = encloser.prepend_label(b"*")?;
        (encloser != *name && self.existing.contains(&wildcard)).then_some(wildcard)
    }

    /// Returns whether the records of an RRset have different TTLs in the zone file. `owner` is in wire
    /// format and may be synthesized from a wildcard.
    pub fn has_mixed_ttls(&self, owner: &[u8], rtype: u16) -> bool {
        let Some(owner) = Name::from_wire(owner) else { return false };
        let is_mixed = |owner: Name| self.mixed_ttls.contains(&(owner, rtype));
        is_mixed(owner.clone()) || self.find_wildcard(&owner).is_some_and(is_mixed)
    }

    /// Returns whether `name`, an ancestor, or a wildcard directly below one of them exists only in an
    /// ancestor zone's file, occluded by the authoritative zone.
    pub fn is_occluded(&self, name: &Name) -> bool {
        let only_occluded = |name: &Name| self.occluded.contains(name) && !self.existing.contains(name);
        ancestors(name).any(|name| {
            only_occluded(&name) || name.prepend_label(b"*").is_some_and(|wildcard| only_occluded(&wildcard))
        })
    }

    /// Returns whether any zone file has this record, at `owner` or at a matching wildcard.
    pub fn contains_record(&self, owner: &Name, rtype: u16, rdata: &[u8]) -> bool {
        let rdata = rdata.to_ascii_lowercase();
        let wildcards = ancestors(owner).skip(1).filter_map(|ancestor| ancestor.prepend_label(b"*"));
        wildcards.chain([owner.clone()]).any(|name| self.all_records.contains(&(name, rtype, rdata.clone())))
    }
}

/// Iterates over `name` and all its ancestors.
pub fn ancestors(name: &Name) -> impl Iterator<Item = Name> + use<> {
    std::iter::successors(Some(name.clone()), Name::parent)
}
