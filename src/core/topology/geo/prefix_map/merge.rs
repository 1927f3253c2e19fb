//! Makes prefix maps share one trie, without changing the result of any lookup. [`view`](super::view) explains
//! how a map reads a shared trie.

use std::sync::Arc;

use hashbrown::HashMap;

use super::PrefixMap;
use super::partition::AddressPartition;
use super::runs::RunList;
use super::view::{SharedTrie, TrieView};
use crate::topology::geo::codec::{BinaryReader, BinaryWriter};

/// The longest prefix of any map.
const PREFIX_LEN_MAX: u8 = 56;

/// Reads each map once and drops it, so that their tries are never all in memory, and builds the shared trie last.
#[derive(Default)]
pub(crate) struct PrefixMapMerger {
    groups: Vec<MapGroup>,
    open: Option<OpenGroup>,
    /// The runs of the first map, until it is known whether it needs a trie of its own.
    first_runs: Option<RunList>,
    /// The maps that already share a trie, with their indexes. Those of one trie are merged in one step.
    views: Vec<(usize, PrefixMap)>,
    map_count: usize,
}

impl PrefixMapMerger {
    pub(crate) fn add(&mut self, map: PrefixMap) {
        self.open_first_group();

        let index = self.map_count;
        self.map_count += 1;
        match map.view {
            Some(_) => self.views.push((index, map)),
            None => self.add_group(MapGroup::new(vec![(index, map)])),
        }
    }

    /// Builds a trie for `runs` only if they cannot join an open group.
    pub(crate) fn add_runs(&mut self, runs: RunList) {
        self.open_first_group();
        if self.map_count == 0 {
            self.first_runs = Some(runs);
        } else {
            self.merge_runs(runs);
        }
    }

    fn open_first_group(&mut self) {
        if let Some(runs) = self.first_runs.take() {
            self.open = Some(OpenGroup { partition: AddressPartition::new(), members: Vec::new() });
            self.merge_runs(runs);
        }
    }

    fn merge_runs(&mut self, runs: RunList) {
        let member = GroupMember { index: self.map_count, values: Box::default() };
        if self.open.as_mut().is_some_and(|open| open.try_add(runs.iter(), &[member])) {
            self.map_count += 1;
        } else {
            self.add(PrefixMap::new(runs.iter(), PREFIX_LEN_MAX));
        }
    }

    /// Returns the maps in the order in which they were added. A single map gets a trie of its own.
    pub(crate) fn finish(mut self) -> Vec<PrefixMap> {
        if let Some(runs) = self.first_runs {
            return vec![PrefixMap::new(runs.iter(), PREFIX_LEN_MAX)];
        }

        let batches = group_by_trie(std::mem::take(&mut self.views));
        if let [batch] = &batches[..]
            && batch.len() == self.map_count
            && batch[0].1.view.as_ref().is_some_and(|view| view.shared.map_count == batch.len())
        {
            return batch.iter().map(|(_, map)| map.clone()).collect();
        }
        for batch in batches {
            self.add_group(MapGroup::new(batch).without_redundant_classes());
        }
        self.groups.extend(self.open.map(OpenGroup::finish));
        ungroup(self.groups)
    }

    fn add_group(&mut self, group: MapGroup) {
        // A group is only opened when a second one arrives, so that a single map keeps its trie.
        if self.open.is_none() {
            let mut open = OpenGroup { partition: AddressPartition::new(), members: Vec::new() };
            self.open =
                self.groups.pop_if(|last| open.try_add(last.trie.runs(), &last.members)).map(|_| open);
        }
        if !self.open.as_mut().is_some_and(|open| open.try_add(group.trie.runs(), &group.members)) {
            self.groups.extend(self.open.take().map(OpenGroup::finish));
            self.groups.push(group);
        }
    }
}

/// Serializes maps, and each of their tries once.
pub(crate) fn encode_maps(maps: impl Iterator<Item = PrefixMap>, writer: &mut BinaryWriter) {
    let batches = group_by_trie(maps.enumerate());
    writer.write_u32(batches.len() as u32);
    for MapGroup { trie, members } in batches.into_iter().map(MapGroup::new) {
        trie.encode(writer);
        writer.write_u32(members.len() as u32);
        for GroupMember { index, values } in members {
            writer.write_u32(index as u32);
            writer.write_u32(values.len() as u32);
            values.iter().for_each(|value| writer.write_u32(*value));
        }
    }
}

/// Deserializes the output of [`encode_maps`]. Returns `None` if it is truncated.
pub(crate) fn decode_maps(reader: &mut BinaryReader<'_>) -> Option<Vec<PrefixMap>> {
    let decode_member = |reader: &mut BinaryReader<'_>| {
        let index = reader.read_u32()? as usize;
        let values = (0..reader.read_u32()?).map(|_| reader.read_u32()).collect::<Option<_>>()?;
        Some(GroupMember { index, values })
    };
    let groups = (0..reader.read_u32()?).map(|_| {
        let trie = PrefixMap::decode(reader)?;
        let members = (0..reader.read_u32()?).map(|_| decode_member(reader)).collect::<Option<_>>()?;
        Some(MapGroup { trie, members })
    });
    groups.collect::<Option<_>>().map(ungroup)
}

/// Maps that share a trie.
struct MapGroup {
    /// Maps addresses to classes. Has no view.
    trie: PrefixMap,
    members: Vec<GroupMember>,
}

struct GroupMember {
    /// The map's position among all maps.
    index: usize,
    /// The value of each class. Empty if the classes are the values.
    values: Box<[u32]>,
}

impl GroupMember {
    fn value(&self, class: u32) -> u32 {
        if self.values.is_empty() { class } else { self.values[class as usize] }
    }

    /// Returns this member for a trie whose classes correspond to `old_classes`.
    fn reindex(&self, old_classes: impl Iterator<Item = u32>) -> GroupMember {
        GroupMember { values: old_classes.map(|class| self.value(class)).collect(), ..*self }
    }
}

impl MapGroup {
    /// Creates a group from at least one map. All must have the same trie.
    fn new(maps: Vec<(usize, PrefixMap)>) -> MapGroup {
        let member = |(index, map): &(usize, PrefixMap)| GroupMember {
            index: *index,
            values: map.view.as_ref().map(|view| view.values.clone()).unwrap_or_default(),
        };
        MapGroup { trie: maps[0].1.trie(), members: maps.iter().map(member).collect() }
    }

    /// Unites the classes that only former members distinguished. Every member must have a table of values.
    fn without_redundant_classes(self) -> MapGroup {
        let mut ids = HashMap::<Vec<u32>, u32>::default();
        let mut old_classes = Vec::new();
        let new_class = |class: u32| {
            *ids.entry(self.members.iter().map(|member| member.value(class)).collect()).or_insert_with(|| {
                old_classes.push(class);
                old_classes.len() as u32 - 1
            })
        };
        let new_classes: Vec<u32> = (0..self.members[0].values.len() as u32).map(new_class).collect();
        if old_classes.len() == new_classes.len() {
            return self;
        }
        let runs = self.trie.runs().map(|(start, class)| (start, new_classes[class as usize]));
        let members = self.members.iter().map(|member| member.reindex(old_classes.iter().copied())).collect();
        MapGroup { trie: PrefixMap::new(runs, PREFIX_LEN_MAX), members }
    }
}

/// Maps whose shared trie has not been built yet.
struct OpenGroup {
    partition: AddressPartition,
    members: Vec<GroupMember>,
}

impl OpenGroup {
    /// Adds `members`, whose classes are in `runs`, unless that needs too many classes. Returns whether it did.
    fn try_add(&mut self, runs: impl Iterator<Item = (u64, u32)>, members: &[GroupMember]) -> bool {
        let Some(pairs) = self.partition.refine(runs) else { return false };
        for member in self.members.iter_mut().filter(|member| member.values.len() < pairs.len()) {
            *member = member.reindex(pairs.iter().map(|pair| pair[0]));
        }
        let added = members.iter().map(|member| member.reindex(pairs.iter().map(|pair| pair[1])));
        self.members.extend(added);
        true
    }

    fn finish(self) -> MapGroup {
        MapGroup { trie: PrefixMap::new(self.partition.into_runs(), PREFIX_LEN_MAX), members: self.members }
    }
}

/// Divides maps with their indexes into batches that have the same trie.
fn group_by_trie(maps: impl IntoIterator<Item = (usize, PrefixMap)>) -> Vec<Vec<(usize, PrefixMap)>> {
    let mut batches: Vec<Vec<(usize, PrefixMap)>> = Vec::new();
    for (index, map) in maps {
        match batches.iter_mut().find(|batch| batch[0].1.has_same_trie(&map)) {
            Some(batch) => batch.push((index, map)),
            None => batches.push(vec![(index, map)]),
        }
    }
    batches
}

/// Returns the maps of all groups, ordered by their indexes.
fn ungroup(groups: Vec<MapGroup>) -> Vec<PrefixMap> {
    let mut maps = Vec::new();
    for MapGroup { trie, members } in groups {
        let map_count = members.len();
        let mut shared = None;
        for GroupMember { index, values } in members {
            let map = if values.is_empty() {
                trie.clone()
            } else if map_count == 1 {
                PrefixMap::new(
                    trie.runs().map(|(start, class)| (start, values[class as usize])),
                    PREFIX_LEN_MAX,
                )
            } else {
                let shared = shared.get_or_insert_with(|| Arc::new(SharedTrie::new(&trie, map_count)));
                let view = TrieView::new(&trie, Arc::clone(shared), values);
                PrefixMap { view: Some(view.into()), ..trie.clone() }
            };
            maps.push((index, map));
        }
    }
    maps.sort_unstable_by_key(|(index, _)| *index);
    maps.into_iter().map(|(_, map)| map).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::topology::geo::codec::collect_bytes;
    use crate::topology::geo::prefix_map::last_key_in_prefix;
    use crate::topology::geo::prefix_map::tests::arb_runs;

    fn merge(maps: &[PrefixMap]) -> Vec<PrefixMap> {
        let mut merger = PrefixMapMerger::default();
        maps.iter().for_each(|map| merger.add(map.clone()));
        merger.finish()
    }

    fn merge_as_runs(maps: &[PrefixMap]) -> Vec<PrefixMap> {
        let mut merger = PrefixMapMerger::default();
        for map in maps {
            let mut runs = RunList::default();
            map.prefixes().for_each(|prefix| runs.push(prefix.key, prefix.value));
            assert_eq!(map.count_prefixes(), map.prefixes().count());
            merger.add_runs(runs);
        }
        merger.finish()
    }

    fn trie_count(maps: &[PrefixMap]) -> usize {
        group_by_trie(maps.iter().cloned().enumerate()).len()
    }

    /// Compares lookups at both ends of every prefix of every map, which covers every entry of a shared trie.
    fn assert_equivalent(merged: &[PrefixMap], separate: &[PrefixMap]) {
        let prefixes = separate.iter().flat_map(PrefixMap::prefixes);
        let keys: Vec<u64> = prefixes
            .flat_map(|prefix| [prefix.key, last_key_in_prefix(prefix.key, prefix.prefix_len)])
            .collect();
        assert_eq!(merged.len(), separate.len());
        for (merged, separate) in merged.iter().zip(separate) {
            for &key in &keys {
                let expected = separate.get(key);
                assert_eq!((merged.get(key), merged.get_value(key)), (expected, expected.0), "{key:#x}");
            }
            assert!(merged.runs().eq(separate.runs()));
            assert_eq!(merged.count_prefixes(), separate.count_prefixes());
        }
    }

    /// Generates a map with scattered runs, or with hundreds of short ones at one level of the trie.
    fn arb_map() -> impl Strategy<Value = PrefixMap> {
        let scattered = (16..=56_u8).prop_flat_map(arb_runs);
        let dense = (prop::collection::btree_map(0..600_u64, 0..3_u32, 0..400), 1..=6_u32).prop_map(
            |(mut runs, level)| {
                runs.entry(0).or_insert(0);
                runs.into_iter().map(|(start, value)| (start << (8 * level), value)).collect()
            },
        );
        prop_oneof![3 => scattered, 2 => dense, 1 => Just(Vec::new())]
            .prop_map(|runs| PrefixMap::new(runs, PREFIX_LEN_MAX))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn shared_trie_gives_the_same_values_and_prefixes_as_separate_tries(
            separate in prop::collection::vec(arb_map(), 1..5),
            added in prop::collection::vec(arb_map(), 0..2),
            removed_count in 0..3_usize,
        ) {
            let merged = merge(&separate);
            assert_equivalent(&merged, &separate);
            prop_assert_eq!(trie_count(&merged), 1);
            assert_equivalent(&merge_as_runs(&separate), &separate);

            let bytes = collect_bytes(|sink| {
                BinaryWriter::stream(sink, |writer| encode_maps(merged.iter().cloned(), writer));
            });
            let decoded = decode_maps(&mut BinaryReader(&bytes)).unwrap();
            assert_equivalent(&decoded, &separate);
            prop_assert_eq!(trie_count(&decoded), 1);

            // A reload removes some maps and adds others. It leaves nothing of the removed maps behind.
            let change = |maps: &[PrefixMap]| [&added, &maps[removed_count.min(maps.len())..]].concat();
            let reloaded = merge(&change(&decoded));
            let separate = change(&separate);
            assert_equivalent(&reloaded, &separate);
            for (reloaded, fresh) in reloaded.iter().zip(merge(&separate)) {
                prop_assert_eq!((reloaded.nodes.len(), reloaded.view.is_some()), (fresh.nodes.len(), separate.len() > 1));
            }
        }
    }

    #[test]
    fn unchanged_maps_keep_their_views() {
        let merged = merge(&[1, 2].map(|start| PrefixMap::new([(0, 0), (start << 40, 1)], 24)));
        for (old, new) in merged.iter().zip(merge(&merged)) {
            assert!(Arc::ptr_eq(old.view.as_ref().unwrap(), new.view.as_ref().unwrap()));
        }
    }

    #[test]
    fn map_that_needs_too_many_classes_starts_another_trie() {
        let map =
            |value: fn(u32) -> u32| PrefixMap::new((0..40_000).map(|n| (u64::from(n) << 40, value(n))), 24);
        let separate = [map(|n| n % 200), map(|n| n % 2), map(|n| n / 200), map(|n| n / 400)];
        for merged in [merge(&separate), merge_as_runs(&separate)] {
            assert_equivalent(&merged, &separate);
            assert_eq!(trie_count(&merged), 2);
        }

        let first_too_large = [map(|n| n), map(|n| n / 400)];
        assert_equivalent(&merge_as_runs(&first_too_large), &first_too_large);
    }
}
