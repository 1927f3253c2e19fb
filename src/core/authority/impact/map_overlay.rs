//! Overlays the old and the new version of maps, in one pass for all that share their tries.

use hashbrown::HashMap;

use crate::steering::address_weights::{
    count_clients, count_clients_in_ranges, for_each_run_range, located_ranges,
};
use crate::steering::compile::PolicyMap;
use crate::steering::shares::bucket_fraction;
use crate::topology::cluster::IpFamily;
use crate::topology::geo::location_table::LocationTable;
use crate::topology::geo::prefix_map::PrefixMap;
use crate::topology::geo::prefix_map::runs::overlay_runs;

/// Keeps the overlays of one comparison, which take tens of megabytes, for its steps to share.
pub struct MapOverlays<'l> {
    pub(super) locations: &'l LocationTable,
    families: Option<[MapOverlay; 2]>,
}

impl<'l> MapOverlays<'l> {
    /// `locations` are those of the new version.
    pub fn new(locations: &'l LocationTable) -> MapOverlays<'l> {
        MapOverlays { locations, families: None }
    }

    pub(super) fn by_family(&mut self) -> &mut [MapOverlay; 2] {
        self.families
            .get_or_insert_with(|| IpFamily::ALL.map(|family| MapOverlay::new(family, self.locations)))
    }
}

pub(super) struct MapOverlay {
    pub(super) family: IpFamily,
    /// The number of the family's clients.
    pub(super) total: f64,
    located_ranges: Vec<(u64, u64)>,
    /// Each pair of [tries](PrefixMap::trie) that was overlaid so far.
    tries: Vec<([PrefixMap; 2], Vec<Overlap>)>,
}

/// The clients that have one class in the old trie and one in the new.
pub(super) struct Overlap {
    classes: [u32; 2],
    pub(super) count: f64,
    /// Inclusive ranges of keys.
    pub(super) ranges: Vec<(u64, u64)>,
}

impl MapOverlay {
    fn new(family: IpFamily, locations: &LocationTable) -> MapOverlay {
        let located_ranges = located_ranges(family, locations);
        let total = count_clients_in_ranges(family, &located_ranges);
        MapOverlay { family, total, located_ranges, tries: Vec::new() }
    }

    /// Calls `visit` with the indexes of an old and a new ranked list, clients that have both, and the fraction of these
    /// clients that traffic shares give those lists. A pair of lists can occur repeatedly.
    pub(super) fn for_each_overlap(
        &mut self,
        [old, new]: [&PolicyMap; 2],
        mut visit: impl FnMut([u32; 2], &Overlap, f64),
    ) {
        let old_prefixes = old.prefix_map(self.family);
        let new_prefixes = new.prefix_map(self.family);
        for overlap in self.get_or_overlay(old_prefixes, new_prefixes) {
            for (old_buckets, from) in old.bucket_lists(old_prefixes.translate(overlap.classes[0])) {
                for (new_buckets, to) in new.bucket_lists(new_prefixes.translate(overlap.classes[1])) {
                    let buckets =
                        old_buckets.start.max(new_buckets.start)..old_buckets.end.min(new_buckets.end);
                    if !buckets.is_empty() {
                        visit([from, to], overlap, bucket_fraction(&buckets));
                    }
                }
            }
        }
    }

    fn get_or_overlay(&mut self, old: &PrefixMap, new: &PrefixMap) -> &[Overlap] {
        let cached = self.tries.iter().position(|([a, b], _)| a.has_same_trie(old) && b.has_same_trie(new));
        let index = cached.unwrap_or_else(|| {
            let tries = [old.trie(), new.trie()];
            let overlaps = self.overlay_tries(&tries);
            self.tries.push((tries, overlaps));
            self.tries.len() - 1
        });
        &self.tries[index].1
    }

    fn overlay_tries(&self, [old, new]: &[PrefixMap; 2]) -> Vec<Overlap> {
        let mut overlaps = Vec::new();
        let mut indexes: HashMap<u64, usize> = HashMap::new();
        let runs = overlay_runs(old, new).map(|(start, _, classes)| (start, classes));
        for_each_run_range(runs, &self.located_ranges, |classes, first, last| {
            let key = u64::from(classes[0]) << 32 | u64::from(classes[1]);
            let index = *indexes.entry(key).or_insert_with(|| {
                overlaps.push(Overlap { classes, count: 0.0, ranges: Vec::new() });
                overlaps.len() - 1
            });

            overlaps[index].count += count_clients(self.family, first, last);
            overlaps[index].ranges.push((first, last));
        });
        overlaps
    }
}
