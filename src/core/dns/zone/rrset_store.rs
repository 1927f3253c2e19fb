//! The RRsets of all names during a load, packed into one array.
//!
//! ```text
//! list    number of RRsets (2 bytes), RRsets
//! RRset   type (2), TTL (4), length of its records (4), records
//! record  length (2), RDATA
//! ```

use super::precompiled::AnswerTooLargeError;
use super::record::Record;

/// The position of one name's RRsets in an [`RrSetStore`]. The default is the empty list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RrSetListId(u32);

/// Lists of RRsets.
#[derive(Debug)]
pub(super) struct RrSetStore {
    bytes: Vec<u8>,
    /// The types of the list being added. It is a field so that its memory is reused.
    types: Vec<u16>,
}

/// The records with one owner and type.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RrSet<'t> {
    pub rtype: u16,
    /// The lowest TTL among the records.
    pub ttl_secs: u32,
    records: &'t [u8],
}

/// One name's RRsets.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RrSetList<'t> {
    count: u16,
    bytes: &'t [u8],
}

impl Default for RrSetStore {
    fn default() -> RrSetStore {
        RrSetStore { bytes: vec![0, 0], types: Vec::new() }
    }
}

impl RrSetStore {
    /// Groups the records of one owner into RRsets without duplicates. Types and records keep the order in
    /// which they first appear.
    pub(super) fn add_list<'r>(
        &mut self,
        records: impl Iterator<Item = &'r Record> + Clone,
    ) -> Result<RrSetListId, AnswerTooLargeError> {
        let RrSetStore { bytes, types } = self;
        let id = RrSetListId(u32::try_from(bytes.len())?);
        types.clear();
        for record in records.clone() {
            if !types.contains(&record.rtype) {
                types.push(record.rtype);
            }
        }
        bytes.extend(u16::try_from(types.len())?.to_ne_bytes());
        for &rtype in &*types {
            let members = records.clone().filter(|record| record.rtype == rtype);
            let ttl_secs = members.clone().map(|record| record.ttl_secs).min().unwrap_or_default();
            bytes.extend(rtype.to_ne_bytes());
            bytes.extend(ttl_secs.to_ne_bytes());
            bytes.extend([0; 4]);
            let start = bytes.len();
            for Record { rdata, .. } in members {
                if !split_records(&bytes[start..]).any(|earlier| *earlier == **rdata) {
                    bytes.extend(u16::try_from(rdata.len())?.to_ne_bytes());
                    bytes.extend_from_slice(rdata);
                }
            }
            let len = u32::try_from(bytes.len() - start)?;
            bytes[start - 4..start].copy_from_slice(&len.to_ne_bytes());
        }
        Ok(id)
    }

    pub(super) fn list(&self, RrSetListId(start): RrSetListId) -> RrSetList<'_> {
        let (count, bytes) = self.bytes[start as usize..].split_at(2);
        RrSetList { count: u16::from_ne_bytes([count[0], count[1]]), bytes }
    }
}

impl<'t> RrSetList<'t> {
    pub(crate) fn is_empty(self) -> bool {
        self.count == 0
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = RrSet<'t>> {
        let mut bytes = self.bytes;
        (0..self.count).map_while(move |_| {
            let (rtype, rest) = bytes.split_first_chunk()?;
            let (ttl_secs, rest) = rest.split_first_chunk()?;
            let (len, rest) = rest.split_first_chunk()?;
            let records;
            (records, bytes) = rest.split_at(u32::from_ne_bytes(*len) as usize);
            Some(RrSet {
                rtype: u16::from_ne_bytes(*rtype),
                ttl_secs: u32::from_ne_bytes(*ttl_secs),
                records,
            })
        })
    }
}

impl<'t> RrSet<'t> {
    /// Iterates over the RDATA of the records. There is at least one.
    pub(crate) fn rdatas(self) -> impl Iterator<Item = &'t [u8]> {
        split_records(self.records)
    }

    pub(crate) fn first_rdata(self) -> &'t [u8] {
        self.rdatas().next().unwrap_or_default()
    }
}

fn split_records(mut records: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (len, rest) = records.split_first_chunk()?;
        let rdata;
        (rdata, records) = rest.split_at(usize::from(u16::from_ne_bytes(*len)));
        Some(rdata)
    })
}
