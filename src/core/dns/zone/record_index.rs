//! Groups a zone's records by owner, by RRset or by content, for the checks of a configuration.
//!
//! A group is identified by the position of its first record. The indexes store only positions, so they take
//! about 14 bytes per record. They are in `core` because release builds optimize it for speed.

use std::borrow::Cow;
use std::hash::{BuildHasher, Hash};

use hashbrown::{DefaultHashBuilder, HashTable};

use super::record::{Record, rtype};
use crate::dns::wire::name::wire_len;

/// Groups records by owner.
#[derive(Debug)]
pub struct OwnerIndex<'r>(RecordGroups<'r>);

/// Groups records by owner and type.
#[derive(Debug)]
pub struct RrSetIndex<'r>(RecordGroups<'r>);

impl<'r> OwnerIndex<'r> {
    /// Indexes `records`.
    pub fn new(records: &'r [Record]) -> OwnerIndex<'r> {
        OwnerIndex(RecordGroups::new(records, |record| record.owner.as_wire()))
    }

    /// Returns the group of the record at `index`.
    pub fn group_of(&self, index: usize) -> usize {
        self.0.groups[index] as usize
    }

    /// Returns the group of the records at the lowercase wire-format name `owner`.
    pub fn find(&self, owner: &[u8]) -> Option<usize> {
        self.0.find(owner, |record| record.owner.as_wire() == owner)
    }
}

impl<'r> RrSetIndex<'r> {
    /// Indexes `records`.
    pub fn new(records: &'r [Record]) -> RrSetIndex<'r> {
        RrSetIndex(RecordGroups::new(records, |record| (record.owner.as_wire(), record.rtype)))
    }

    /// Returns the group of the records of type `rtype` at the lowercase wire-format name `owner`.
    pub fn find(&self, owner: &[u8], rtype: u16) -> Option<usize> {
        self.0.find((owner, rtype), |record| record.rtype == rtype && record.owner.as_wire() == owner)
    }

    /// Returns the group of each record.
    pub fn into_groups(self) -> Vec<u32> {
        self.0.groups
    }
}

/// Returns the position of each record that repeats an earlier one apart from its TTL, together with the
/// position of the first.
pub fn find_duplicates(records: &[Record]) -> Vec<(usize, usize)> {
    let RecordGroups { groups, .. } =
        RecordGroups::new(records, |record| (record.owner.as_wire(), record.rtype, canonical_rdata(record)));
    let pairs = groups.into_iter().map(|first| first as usize).enumerate();
    pairs.filter(|(index, first)| index != first).collect()
}

#[derive(Debug)]
struct RecordGroups<'r> {
    records: &'r [Record],
    hasher: DefaultHashBuilder,
    by_key: HashTable<u32>,
    /// The group of each record.
    groups: Vec<u32>,
}

impl<'r> RecordGroups<'r> {
    fn new<K: Hash + Eq>(records: &'r [Record], key_of: impl Fn(&'r Record) -> K) -> RecordGroups<'r> {
        let (hasher, mut by_key) = (DefaultHashBuilder::default(), HashTable::with_capacity(records.len()));
        let key_at = |index: &u32| key_of(&records[*index as usize]);
        let groups = (0..records.len() as u32).map(|index| {
            let key = key_at(&index);
            let rehash = |first: &u32| hasher.hash_one(key_at(first));
            *by_key.entry(hasher.hash_one(&key), |first| key_at(first) == key, rehash).or_insert(index).get()
        });
        let groups = groups.collect();
        RecordGroups { records, hasher, by_key, groups }
    }

    fn find(&self, key: impl Hash, has_key: impl Fn(&Record) -> bool) -> Option<usize> {
        let found =
            self.by_key.find(self.hasher.hash_one(key), |first| has_key(&self.records[*first as usize]));
        found.map(|first| *first as usize)
    }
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
