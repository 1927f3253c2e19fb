//! Groups a zone's records by owner and by RRset, for the checks of a configuration.
//!
//! A group is identified by the position of its first record. The indexes are in `core` because release builds
//! optimize that crate for speed.

use std::borrow::Cow;
use std::hash::BuildHasher;

use hashbrown::{DefaultHashBuilder, HashTable};

use super::record::{Record, rtype};
use crate::dns::wire::name::wire_len;

/// Groups records by owner.
#[derive(Debug)]
pub struct OwnerIndex<'r> {
    records: &'r [Record],
    hasher: DefaultHashBuilder,
    by_name: HashTable<u32>,
    /// The group of each record.
    groups: Vec<u32>,
}

/// Groups records by owner and type.
#[derive(Debug)]
pub struct RrSetIndex<'r> {
    owners: OwnerIndex<'r>,
    /// The group of each record.
    groups: Vec<u32>,
    /// Links the RRsets of an owner, starting at the owner's group. The last one has 0.
    next_groups: Vec<u32>,
}

/// The two groups of each record.
#[derive(Debug)]
pub struct RecordGroups {
    pub owners: Vec<u32>,
    pub rrsets: Vec<u32>,
}

impl<'r> OwnerIndex<'r> {
    pub fn new(records: &'r [Record]) -> OwnerIndex<'r> {
        // A lookup in a large table is a cache miss, so adjacent records with the same owner share one.
        let runs = || records.chunk_by(|a, b| a.owner == b.owner);
        let hasher = DefaultHashBuilder::default();
        let mut by_name = HashTable::with_capacity(runs().count());
        let owner_at = |index: &u32| records[*index as usize].owner.as_wire();
        let mut groups = Vec::with_capacity(records.len());
        for run in runs() {
            let owner = run[0].owner.as_wire();
            let rehash = |first: &u32| hasher.hash_one(owner_at(first));
            let entry = by_name.entry(hasher.hash_one(owner), |first| owner_at(first) == owner, rehash);
            let first = *entry.or_insert(groups.len() as u32).get();
            groups.resize(groups.len() + run.len(), first);
        }
        OwnerIndex { records, hasher, by_name, groups }
    }

    /// Returns the group of the record at `index`.
    pub fn group_of(&self, index: usize) -> usize {
        self.groups[index] as usize
    }

    /// Returns the group of the records at the lowercase wire-format name `owner`.
    pub fn find(&self, owner: &[u8]) -> Option<usize> {
        let has_owner = |first: &u32| self.records[*first as usize].owner.as_wire() == owner;
        self.by_name.find(self.hasher.hash_one(owner), has_owner).map(|first| *first as usize)
    }
}

impl<'r> RrSetIndex<'r> {
    pub fn new(records: &'r [Record]) -> RrSetIndex<'r> {
        let owners = OwnerIndex::new(records);
        let mut next_groups = vec![0; records.len()];
        let find_or_add_group = |index: usize| {
            let mut group = owners.group_of(index);
            while records[group].rtype != records[index].rtype {
                if next_groups[group] == 0 {
                    next_groups[group] = index as u32;
                }
                group = next_groups[group] as usize;
            }
            group as u32
        };
        let groups = (0..records.len()).map(find_or_add_group).collect();
        RrSetIndex { owners, groups, next_groups }
    }

    /// Returns the group of the records of type `rtype` at the lowercase wire-format name `owner`.
    pub fn find(&self, owner: &[u8], rtype: u16) -> Option<usize> {
        let next = |group: &usize| Some(self.next_groups[*group] as usize).filter(|next| *next != 0);
        std::iter::successors(self.owners.find(owner), next)
            .find(|group| self.owners.records[*group].rtype == rtype)
    }

    pub fn into_groups(self) -> RecordGroups {
        RecordGroups { owners: self.owners.groups, rrsets: self.groups }
    }
}

/// Returns the position of each record that repeats an earlier one apart from its TTL, together with the
/// position of the first. `rrsets` is [`RecordGroups::rrsets`].
pub fn find_duplicates(records: &[Record], rrsets: &[u32]) -> Vec<(usize, usize)> {
    // Most RRsets have one record, so the first of each is compared directly instead of being hashed.
    let later = (0..records.len() as u32).filter(|index| rrsets[*index as usize] != *index);
    let hasher = DefaultHashBuilder::default();
    let mut by_key = HashTable::with_capacity(later.clone().count());
    let key_at = |index: &u32| (rrsets[*index as usize], canonical_rdata(&records[*index as usize]));
    let find_original = |index: u32| {
        let key = key_at(&index);
        if key_at(&key.0) == key {
            return key.0;
        }
        let rehash = |first: &u32| hasher.hash_one(key_at(first));
        *by_key.entry(hasher.hash_one(&key), |first| key_at(first) == key, rehash).or_insert(index).get()
    };
    let pairs = later.clone().zip(later.map(find_original)).filter(|(index, original)| index != original);
    pairs.map(|(index, original)| (index as usize, original as usize)).collect()
}

/// Returns a record's RDATA for comparison, with the embedded names of the older types in lowercase
/// (RFC 4034 §6.2).
fn canonical_rdata(record: &Record) -> Cow<'_, [u8]> {
    let name_offset = match record.rtype {
        rtype::NS | rtype::CNAME | rtype::PTR | rtype::DNAME | rtype::SOA => 0,
        rtype::MX => 2,
        rtype::SRV => 6,
        _ => return Cow::Borrowed(&record.rdata),
    };
    let mut rdata = record.rdata.to_vec();
    let mut end = name_offset + rdata.get(name_offset..).and_then(wire_len).unwrap_or(0);
    if record.rtype == rtype::SOA {
        end += rdata.get(end..).and_then(wire_len).unwrap_or(0);
    }
    rdata[name_offset..end].make_ascii_lowercase();
    Cow::Owned(rdata)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::dns::wire::name::Name;

    proptest! {
        #[test]
        fn groups_and_duplicates_agree_with_a_linear_search(
            fields in prop::collection::vec((0..4u8, 0..3usize, 0..4usize), 0..40),
        ) {
            let types = [rtype::TXT, rtype::NS, rtype::PTR];
            let record = |&(owner, rtype, rdata): &(u8, usize, usize)| Record {
                owner: Name::parse(&format!("n{owner}."), None).unwrap(),
                rtype: types[rtype],
                ttl_secs: 0,
                rdata: [1, b"aAbc"[rdata], 0].into(),
            };
            let records: Vec<Record> = fields.iter().map(record).collect();
            let index = RrSetIndex::new(&records);
            let mut duplicates = Vec::new();
            for (position, record) in records.iter().enumerate() {
                let owner = records.iter().position(|other| other.owner == record.owner);
                prop_assert_eq!(Some(index.owners.group_of(position)), owner);
                prop_assert_eq!(index.owners.find(record.owner.as_wire()), owner);
                let is_in_rrset = |other: &Record, rtype| other.owner == record.owner && other.rtype == rtype;
                let rrset = |rtype| records.iter().position(|other| is_in_rrset(other, rtype));
                prop_assert_eq!(Some(index.groups[position] as usize), rrset(record.rtype));
                prop_assert_eq!(types.map(|rtype| index.find(record.owner.as_wire(), rtype)), types.map(rrset));
                let is_equal = |other| is_in_rrset(other, record.rtype) && canonical_rdata(other) == canonical_rdata(record);
                let original = records.iter().position(is_equal).filter(|original| *original != position);
                duplicates.extend(original.map(|original| (position, original)));
            }
            prop_assert_eq!(find_duplicates(&records, &index.groups), duplicates);
        }
    }
}
