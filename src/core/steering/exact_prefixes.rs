//! Exact ranked lists for addresses in subnets that contain a policy prefix longer than /24 or /56.

use std::net::IpAddr;

use crate::topology::geo::codec::{BinaryReader, BinaryWriter};

/// Marks addresses whose list comes from the prefix map.
const USE_PREFIX_MAP: u32 = u32::MAX;

/// Ranked lists around policy prefixes that are longer than the maximum scope (/24 or /56).
///
/// A resolver's own address is looked up here before the prefix map. The whole /24 (or /56) around each such
/// prefix is covered, so its other addresses also get exact answers.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExactLists {
    v4: ExactRuns,
    v6: ExactRuns,
}

/// Sorted `(start, list or USE_PREFIX_MAP)` pairs. Before the first start and from the last start on, the
/// prefix map determines the list.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ExactRuns(Vec<(u128, u32)>);

impl ExactLists {
    pub(super) fn new(v4: ExactRuns, v6: ExactRuns) -> ExactLists {
        ExactLists { v4, v6 }
    }

    pub(crate) fn encode(&self, out: &mut BinaryWriter) {
        self.v4.encode(out);
        self.v6.encode(out);
    }

    pub(crate) fn decode(reader: &mut BinaryReader<'_>) -> Option<ExactLists> {
        Some(ExactLists { v4: ExactRuns::decode(reader)?, v6: ExactRuns::decode(reader)? })
    }

    /// Returns the index of the cluster preference list for an address whose /24 or /56 contains a longer
    /// policy prefix. Returns `None` for other addresses, whose list the per-subnet prefix map determines.
    #[inline]
    pub(crate) fn lookup(&self, address: IpAddr) -> Option<u32> {
        match address {
            IpAddr::V4(v4) => self.v4.lookup(u32::from(v4).into()),
            IpAddr::V6(v6) => self.v6.lookup(v6.into()),
        }
    }

    pub fn len(&self) -> usize {
        [&self.v4, &self.v6].iter().flat_map(|runs| &runs.0).filter(|run| run.1 != USE_PREFIX_MAP).count()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.v4.0.is_empty() && self.v6.0.is_empty()
    }
}

impl ExactRuns {
    fn encode(&self, out: &mut BinaryWriter) {
        out.write_u32(self.0.len() as u32);
        for &(start, list) in &self.0 {
            out.write_u128(start);
            out.write_u32(list);
        }
    }

    fn decode(reader: &mut BinaryReader<'_>) -> Option<ExactRuns> {
        let count = reader.read_u32()?;
        (0..count)
            .map(|_| Some((reader.read_u128()?, reader.read_u32()?)))
            .collect::<Option<_>>()
            .map(ExactRuns)
    }

    /// Returns the index of the cluster preference list for an address whose /24 or /56 contains a longer
    /// policy prefix. Returns `None` for other addresses, whose list the per-subnet prefix map determines.
    #[inline]
    fn lookup(&self, address: u128) -> Option<u32> {
        let end = self.0.partition_point(|run| run.0 <= address);
        let (_, list) = self.0[..end].last()?;
        (*list != USE_PREFIX_MAP).then_some(*list)
    }

    /// `start..=last` must come after all earlier ranges.
    pub(super) fn add_range(&mut self, start: u128, last: u128, list: u32) {
        let gap = self.0.pop_if(|run| run.0 == start);
        debug_assert!(gap.is_none_or(|gap| gap.1 == USE_PREFIX_MAP));
        if self.0.last().is_none_or(|run| run.1 != list) || gap.is_none() {
            self.0.push((start, list));
        }
        if let Some(next) = last.checked_add(1) {
            self.0.push((next, USE_PREFIX_MAP));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_added_ranges_have_a_list() {
        let mut v4 = ExactRuns::default();
        v4.add_range(10, 19, 1);
        v4.add_range(20, 29, 2);
        v4.add_range(30, 39, 2);
        v4.add_range(50, 59, 2);
        let mut v6 = ExactRuns::default();
        v6.add_range(u128::MAX - 9, u128::MAX, 3);
        let exact = ExactLists::new(v4, v6);
        let list = |last: u8| exact.lookup([0, 0, 0, last].into());
        assert_eq!(
            [9, 10, 19, 20, 39, 40, 49, 50, 60].map(list),
            [None, Some(1), Some(1), Some(2), Some(2), None, None, Some(2), None]
        );
        assert_eq!(exact.lookup(IpAddr::V6(u128::MAX.into())), Some(3));
        assert_eq!(exact.lookup(IpAddr::V6((u128::MAX - 10).into())), None);
        assert_eq!((exact.len(), exact.is_empty(), ExactLists::default().is_empty()), (4, false, true));
    }
}
