//! A zone's records for zone transfers: uncompressed wire format, in canonical order, without duplicates.

use std::cmp::Ordering;
use std::collections::HashSet;

use super::record::{CLASS_IN, Record, rtype};
use crate::dns::wire::name::{NAME_LEN_MAX, wire_len};

/// A zone's records, excluding the SOA, which changes with each serial.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WireRecordList {
    /// Concatenated records: owner, type, class, TTL, RDLENGTH, RDATA, uncompressed.
    bytes: Box<[u8]>,
    /// The offset of each record, and the end of the last one.
    offsets: Box<[u32]>,
}

/// Length in bytes of a record's fields between the owner and the RDATA.
const FIXED_FIELDS_LEN: usize = 10;

/// One record in a [`WireRecordList`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WireRecord<'c> {
    /// The record in uncompressed wire format.
    pub bytes: &'c [u8],
    owner_len: usize,
}

impl<'c> WireRecord<'c> {
    /// Wraps a record in uncompressed wire format.
    pub(crate) fn from_wire(bytes: &'c [u8]) -> WireRecord<'c> {
        let owner_len = wire_len(bytes).expect("a record starts with a valid owner name");
        WireRecord { bytes, owner_len }
    }

    /// Returns the owner in wire format.
    pub(crate) fn owner(self) -> &'c [u8] {
        &self.bytes[..self.owner_len]
    }

    pub(crate) fn rtype(self) -> u16 {
        u16::from_be_bytes([self.bytes[self.owner_len], self.bytes[self.owner_len + 1]])
    }

    /// Returns the record's type, class and TTL in wire format.
    pub(crate) fn type_class_ttl(self) -> &'c [u8] {
        &self.bytes[self.owner_len..self.owner_len + FIXED_FIELDS_LEN - 2]
    }

    pub(crate) fn rdata(self) -> &'c [u8] {
        &self.bytes[self.owner_len + FIXED_FIELDS_LEN..]
    }
}

/// Encodes a record in uncompressed wire format.
pub(crate) fn encode_record(record: &Record) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(record.owner.as_wire().len() + FIXED_FIELDS_LEN + record.rdata.len());
    bytes.extend(record.owner.as_wire());
    bytes.extend(record.rtype.to_be_bytes());
    bytes.extend(CLASS_IN.to_be_bytes());
    bytes.extend(record.ttl_secs.to_be_bytes());
    bytes.extend((record.rdata.len() as u16).to_be_bytes());
    bytes.extend(&record.rdata);
    bytes
}

impl WireRecordList {
    /// Creates a list of `records` in wire format and canonical order, without duplicates or SOA records.
    pub(crate) fn new(records: impl IntoIterator<Item = Record>) -> WireRecordList {
        let rows = records.into_iter().filter(|record| record.rtype != rtype::SOA);
        let mut rows: Vec<Vec<u8>> = rows.map(|record| encode_record(&record)).collect();
        rows.sort_by(|a, b| cmp_canonical(WireRecord::from_wire(a), WireRecord::from_wire(b)));
        rows.dedup();
        WireRecordList::from_sorted(rows.iter().map(|row| &row[..]))
    }

    /// Encodes `records` in wire format and keeps them in the given order instead of sorting them. Use it
    /// only for a zone transfer that is never [diffed](WireRecordList::diff) for IXFR.
    pub(crate) fn from_unsorted(records: impl IntoIterator<Item = Record>) -> WireRecordList {
        let rows: Vec<Vec<u8>> = records.into_iter().map(|record| encode_record(&record)).collect();
        WireRecordList::from_sorted(rows.iter().map(|row| &row[..]))
    }

    /// Returns a copy with all records of `owners` replaced by `replacements`. The other records are copied
    /// without sorting them again.
    pub(crate) fn replace_owners(
        &self,
        owners: &HashSet<&[u8]>,
        replacements: &WireRecordList,
    ) -> WireRecordList {
        let unchanged: Vec<WireRecord<'_>> =
            self.records().filter(|row| !owners.contains(row.owner())).collect();
        let mut rows = Vec::with_capacity(unchanged.len() + replacements.len());
        let mut rest = &unchanged[..];
        for row in replacements.records() {
            let (before, after) =
                rest.split_at(rest.partition_point(|existing| cmp_canonical(*existing, row).is_lt()));
            rows.extend(before.iter().chain([&row]).map(|row| row.bytes));
            rest = after;
        }
        WireRecordList::from_sorted(rows.into_iter().chain(rest.iter().map(|row| row.bytes)))
    }

    /// Packs encoded records, which must already be sorted, into one buffer with an offset table.
    fn from_sorted<'r>(rows: impl Iterator<Item = &'r [u8]>) -> WireRecordList {
        let mut bytes = Vec::new();
        let mut offsets = vec![0];
        for row in rows {
            bytes.extend(row);
            offsets.push(bytes.len() as u32);
        }
        WireRecordList { bytes: bytes.into(), offsets: offsets.into() }
    }

    pub(crate) fn len(&self) -> usize {
        self.offsets.len().saturating_sub(1)
    }

    /// Returns the record at `index`, which must be less than [`WireRecordList::len`].
    pub(crate) fn record_at(&self, index: usize) -> WireRecord<'_> {
        WireRecord::from_wire(&self.bytes[self.offsets[index] as usize..self.offsets[index + 1] as usize])
    }

    /// Returns all records, in canonical order.
    pub(crate) fn records(&self) -> impl Iterator<Item = WireRecord<'_>> {
        (0..self.len()).map(|index| self.record_at(index))
    }

    /// Returns all records, concatenated in wire format.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the total size of the records in bytes.
    pub(crate) fn byte_len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the records that are only in `self` (removed) and those only in `next` (added).
    pub(crate) fn diff(&self, next: &WireRecordList) -> (WireRecordList, WireRecordList) {
        let mut removed = Vec::new();
        let mut added = Vec::new();
        let mut old = 0;
        let mut new = 0;
        while old < self.len() || new < next.len() {
            let ordering = match (old < self.len(), new < next.len()) {
                (true, true) => cmp_canonical(self.record_at(old), next.record_at(new)),
                (true, false) => Ordering::Less,
                _ => Ordering::Greater,
            };
            if ordering.is_lt() {
                removed.push(self.record_at(old).bytes);
            } else if ordering.is_gt() {
                added.push(next.record_at(new).bytes);
            }
            old += usize::from(ordering.is_le());
            new += usize::from(ordering.is_ge());
        }
        (WireRecordList::from_sorted(removed.into_iter()), WireRecordList::from_sorted(added.into_iter()))
    }
}

/// Compares records in canonical order (RFC 4034 §6.1): by the owner's labels from right to left, then by
/// type, length and bytes.
fn cmp_canonical(a: WireRecord<'_>, b: WireRecord<'_>) -> Ordering {
    let owners = if a.owner() == b.owner() {
        Ordering::Equal
    } else {
        reversed_labels(a.owner()).cmp(reversed_labels(b.owner()))
    };
    let rest = |row: WireRecord<'_>| (row.rtype(), row.bytes.len());
    owners.then_with(|| rest(a).cmp(&rest(b))).then_with(|| a.bytes.cmp(b.bytes))
}

/// Returns the labels of a wire-format name from right to left.
fn reversed_labels(owner: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut starts = [0; NAME_LEN_MAX / 2];
    let mut count = 0;
    let mut offset = 0;
    while owner[offset] != 0 {
        starts[count] = offset as u8;
        count += 1;
        offset += 1 + usize::from(owner[offset]);
    }
    (0..count).rev().map(move |label| {
        let start = usize::from(starts[label]);
        &owner[start + 1..][..usize::from(owner[start])]
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::wire::name::Name;
    use proptest::prelude::*;

    fn build_record(owner: &str, rtype: u16, rdata: &[u8]) -> Record {
        Record { owner: Name::parse(owner, None).unwrap(), rtype, ttl_secs: 60, rdata: rdata.into() }
    }

    #[test]
    fn records_are_sorted_and_deduplicated_without_the_soa() {
        let content = WireRecordList::new([
            build_record("b.example.", 16, b"\x01x"),
            build_record("example.", 6, b"\0"),
            build_record("a.b.example.", 1, &[192, 0, 2, 1]),
            build_record("example.", 2, b"\x02ns\0"),
            build_record("b.example.", 1, &[192, 0, 2, 2]),
            build_record("b.example.", 1, &[192, 0, 2, 1]),
            build_record("b.example.", 1, &[192, 0, 2, 2]),
        ]);
        let rows: Vec<_> = content
            .records()
            .map(|row| (Name::from_wire(row.owner()).unwrap().to_string(), row.rtype(), row.rdata().to_vec()))
            .collect();
        let entry = |name: &str, rtype, rdata: &[u8]| (name.to_owned(), rtype, rdata.to_vec());
        let expected = [
            entry("example.", 2, b"\x02ns\0"),
            entry("b.example.", 1, &[192, 0, 2, 1]),
            entry("b.example.", 1, &[192, 0, 2, 2]),
            entry("b.example.", 16, b"\x01x"),
            entry("a.b.example.", 1, &[192, 0, 2, 1]),
        ];
        assert_eq!(rows, expected);
    }

    fn any_content() -> impl Strategy<Value = WireRecordList> {
        let record = ("[a-c]{1,2}(\\.[a-c])?", 1u16..4, 0u8..4)
            .prop_map(|(owner, rtype, data)| build_record(&format!("{owner}.example."), rtype, &[data]));
        prop::collection::vec(record, 0..20).prop_map(WireRecordList::new)
    }

    proptest! {
        /// Applying the diff to the old records gives the new records.
        #[test]
        fn applying_diff_to_old_gives_new(old in any_content(), new in any_content()) {
            let (removed, added) = old.diff(&new);
            let mut rows: Vec<_> = old.records().filter(|row| removed.records().all(|removed_row| removed_row != *row)).collect();
            rows.extend(added.records());
            rows.sort_by(|a, b| cmp_canonical(*a, *b));
            prop_assert_eq!(WireRecordList::from_sorted(rows.into_iter().map(|row| row.bytes)), new);
            prop_assert!(removed.records().all(|removed_row| added.records().all(|row| row != removed_row)));
        }
    }
}
