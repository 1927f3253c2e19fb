//! The location table, which maps every IPv4 and IPv6 address to a location.

use std::hash::{BuildHasher, Hash};
use std::net::IpAddr;
use std::sync::Arc;

use hashbrown::{DefaultHashBuilder, HashTable};

use super::location::{GeoLocation, Prefix};
use super::merge::merge_locations;

/// Number of combinations of two locations whose result a merge remembers.
const MERGE_CACHE_LEN_MAX: usize = 1 << 18;

/// Consecutive addresses with the same location, from `start` to the start of the next range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C, packed(4))] // A City database has millions of IPv6 ranges, of which a quarter would be padding.
pub struct LocationRange<A> {
    /// The first address: all 32 bits for IPv4, the upper 64 bits for IPv6.
    pub start: A,
    /// The range's location, as an index into [`LocationTable::locations`].
    pub location_id: u32,
}

/// The location of every address, merged from databases and geofeeds.
///
/// The ranges of each family are sorted, the first starts at 0, and adjacent ranges have different locations.
#[derive(Clone, Debug)]
pub struct LocationTable {
    /// All distinct locations. The first is the unknown location, [`GeoLocation::default`].
    pub locations: Vec<GeoLocation>,
    pub v4: Arc<Vec<LocationRange<u32>>>,
    /// IPv6 ranges, keyed by the upper 64 bits. A /64 with several locations gets the one that covers most of
    /// its addresses.
    pub v6: Arc<Vec<LocationRange<u64>>>,
}

impl LocationTable {
    /// Creates a table in which every address has an unknown location.
    pub fn new_empty() -> LocationTable {
        LocationTable {
            locations: vec![GeoLocation::default()],
            v4: vec![LocationRange { start: 0, location_id: 0 }].into(),
            v6: vec![LocationRange { start: 0, location_id: 0 }].into(),
        }
    }

    pub fn lookup(&self, address: IpAddr) -> &GeoLocation {
        &self.locations[self.lookup_id(address) as usize]
    }

    pub fn lookup_id(&self, address: IpAddr) -> u32 {
        match address {
            IpAddr::V4(v4) => self.v4[find_range_index(&self.v4, u32::from(v4))].location_id,
            IpAddr::V6(v6) => self.v6[find_range_index(&self.v6, upper_half(v6.into()))].location_id,
        }
    }

    /// Returns the widest prefix around `address` that has a single location. For IPv6, it is never longer
    /// than /64.
    pub(crate) fn uniform_prefix(&self, address: IpAddr) -> Prefix {
        let prefix_len = match address {
            IpAddr::V4(v4) => {
                let address = u32::from(v4);
                let (first, end) = range_bounds(&self.v4, address);
                uniform_prefix_len(address.into(), first.into(), end.map(u64::from), 32)
            }
            IpAddr::V6(v6) => {
                let address = upper_half(v6.into());
                let (first, end) = range_bounds(&self.v6, address);
                uniform_prefix_len(address, first, end, 64)
            }
        };
        Prefix::new_masked(address, prefix_len)
    }

    /// Applies [`merge_locations`] to every address.
    pub(super) fn merge_with_fallback(self, lower: LocationTable) -> LocationTable {
        let (v4, v6) = (Arc::unwrap_or_clone(lower.v4), Arc::unwrap_or_clone(lower.v6));
        self.overlay_ranges(v4, v6, |location, lower_id| {
            merge_locations(location, lower.locations[lower_id as usize])
        })
    }

    /// Applies the ranges `v4` and `v6`, such as those of a geofeed, on top of this table, in place. `combine`
    /// computes each new location from the old one and the ID of the overlaid range. ID 0 changes nothing.
    /// Unused and duplicate locations remain until [`LocationTable::map_locations`].
    pub(super) fn overlay_ranges(
        self,
        v4: Vec<LocationRange<u32>>,
        v6: Vec<LocationRange<u64>>,
        combine: impl Fn(GeoLocation, u32) -> GeoLocation,
    ) -> LocationTable {
        let cache_len = (self.locations.len() + v4.len() + v6.len()).next_power_of_two();
        let mut cache = vec![((0, 0), 0); cache_len.min(MERGE_CACHE_LEN_MAX)];
        let mut interner = LocationInterner::appending_to(self.locations);
        let mut combined_id = |base_id: u32, overlay_id: u32| {
            if overlay_id == 0 {
                return base_id;
            }
            let slot = (base_id ^ overlay_id.wrapping_mul(0x9e37_79b1)) as usize & (cache.len() - 1);
            if cache[slot].0 != (base_id, overlay_id) {
                let base = interner.locations[base_id as usize];
                let combined = combine(base, overlay_id);
                let id = if combined == base { base_id } else { interner.intern(combined) };
                cache[slot] = ((base_id, overlay_id), id);
            }
            cache[slot].1
        };
        let v4 = merge_ranges(Arc::unwrap_or_clone(self.v4), v4, &mut combined_id).into();
        let v6 = merge_ranges(Arc::unwrap_or_clone(self.v6), v6, &mut combined_id).into();
        LocationTable { locations: interner.locations, v4, v6 }
    }

    /// Applies `transform` to every location in place, and removes unused and duplicate locations. `transform`
    /// must leave an unknown location unknown.
    pub(super) fn map_locations(mut self, transform: impl Fn(GeoLocation) -> GeoLocation) -> LocationTable {
        let mut is_used = vec![false; self.locations.len()];
        is_used[0] = true;
        self.v4.iter().for_each(|range| is_used[range.location_id as usize] = true);
        self.v6.iter().for_each(|range| is_used[range.location_id as usize] = true);
        let mut index = LocationIndex::with_capacity(is_used.len());
        let mut ids = vec![0; is_used.len()];
        for old_id in (0..ids.len()).filter(|id| is_used[*id]) {
            let location = transform(self.locations[old_id]);
            ids[old_id] = index.find_or_add(&location, &self.locations);
            self.locations[ids[old_id] as usize] = location;
        }
        if index.ids.len() < ids.len() {
            self.locations.truncate(index.ids.len());
            remap_ranges(Arc::make_mut(&mut self.v4), &ids);
            remap_ranges(Arc::make_mut(&mut self.v6), &ids);
        }
        self.locations.shrink_to_fit();
        self
    }
}

/// Returns the upper 64 bits of an IPv6 address, the key of [`LocationTable::v6`].
fn upper_half(address: u128) -> u64 {
    (address >> 64) as u64
}

/// Deduplicates locations and assigns them IDs. ID 0 is the unknown location.
pub(super) struct LocationInterner {
    pub(super) locations: Vec<GeoLocation>,
    /// The number of leading `locations` that `index` omits.
    unindexed_len: usize,
    index: LocationIndex,
}

impl Default for LocationInterner {
    fn default() -> LocationInterner {
        let mut interner = LocationInterner::appending_to(Vec::new());
        interner.intern(GeoLocation::default());
        interner
    }
}

impl LocationInterner {
    /// Creates an interner that keeps `locations`, but does not search them. A merge changes few of a City
    /// database's locations, so indexing them all would take most of its time.
    fn appending_to(locations: Vec<GeoLocation>) -> LocationInterner {
        LocationInterner { unindexed_len: locations.len(), locations, index: LocationIndex::with_capacity(0) }
    }

    pub(super) fn intern(&mut self, location: GeoLocation) -> u32 {
        let indexed = &self.locations[self.unindexed_len..];
        let id = self.unindexed_len + self.index.find_or_add(&location, indexed) as usize;
        if id == self.locations.len() {
            self.locations.push(location);
        }
        u32::try_from(id).expect("there are fewer than 2^32 locations")
    }
}

/// Finds the IDs of locations that are stored elsewhere.
struct LocationIndex {
    ids: HashTable<u32>,
    hasher: DefaultHashBuilder,
}

impl LocationIndex {
    fn with_capacity(capacity: usize) -> LocationIndex {
        LocationIndex { ids: HashTable::with_capacity(capacity), hasher: DefaultHashBuilder::default() }
    }

    /// Returns the ID of `location`. A new location gets the next ID, and the caller must store it at that
    /// index of `locations`.
    fn find_or_add(&mut self, location: &GeoLocation, locations: &[GeoLocation]) -> u32 {
        let LocationIndex { ids, hasher } = self;
        let next_id = u32::try_from(ids.len()).expect("there are fewer than 2^32 distinct locations");
        let hash = |location: &GeoLocation| hasher.hash_one(hash_key(location));
        let is_match = |id: &u32| hash_key(&locations[*id as usize]) == hash_key(location);
        *ids.entry(hash(location), is_match, |id| hash(&locations[*id as usize])).or_insert(next_id).get()
    }
}

/// Returns a key that makes a location hashable and comparable despite its floating-point coordinates.
fn hash_key(location: &GeoLocation) -> impl Eq + Hash {
    let GeoLocation { continent, country, subdivision, point, asn, precision } = *location;
    let point = point.map(|point| (point.lat().to_bits(), point.lon().to_bits()));
    (continent, country, subdivision, point, asn, precision)
}

/// Appends a range, unless the last one has the same location and so simply continues.
pub(super) fn push_range<A>(ranges: &mut Vec<LocationRange<A>>, start: A, location_id: u32) {
    if !matches!(ranges.as_slice(), [.., last] if last.location_id == location_id) {
        ranges.push(LocationRange { start, location_id });
    }
}

/// Merges two sorted lists of address ranges into one, splitting at every boundary of either list. `combine`
/// computes each piece's location ID from its IDs in `base` and `overlay`. Reuses the longer list's memory.
fn merge_ranges<A: Copy + Ord>(
    base: Vec<LocationRange<A>>,
    overlay: Vec<LocationRange<A>>,
    mut combine: impl FnMut(u32, u32) -> u32,
) -> Vec<LocationRange<A>> {
    let is_base_longer = base.len() >= overlay.len();
    let (mut long, short) = if is_base_longer { (base, overlay) } else { (overlay, base) };

    // The result is written from the front. With this much space there, it never overtakes the unread ranges.
    let long_len = long.len();
    long.reserve_exact(short.len());
    long.extend_from_slice(&short);
    long.copy_within(..long_len, short.len());

    let mut long_index = short.len();
    let mut short_index = 0;
    let mut len = 0;
    let mut long_id = 0;
    let mut short_id = 0;
    loop {
        let next = [long.get(long_index).copied(), short.get(short_index).copied()];
        let start = match next {
            [Some(a), Some(b)] => { a.start }.min(b.start),
            [Some(only), None] | [None, Some(only)] => only.start,
            [None, None] => break,
        };

        let [next_long, next_short] = next.map(|range| range.filter(|range| start == { range.start }));
        if let Some(range) = next_long {
            long_id = range.location_id;
            long_index += 1;
        }
        if let Some(range) = next_short {
            short_id = range.location_id;
            short_index += 1;
        }

        let location_id =
            if is_base_longer { combine(long_id, short_id) } else { combine(short_id, long_id) };
        if len == 0 || long[len - 1].location_id != location_id {
            long[len] = LocationRange { start, location_id };
            len += 1;
        }
    }

    long.truncate(len);
    long.shrink_to_fit();
    long
}

/// Translates the location IDs of `ranges` through `ids`, and merges adjacent ranges that become equal.
fn remap_ranges<A>(ranges: &mut Vec<LocationRange<A>>, ids: &[u32]) {
    ranges.iter_mut().for_each(|range| range.location_id = ids[range.location_id as usize]);
    ranges.dedup_by_key(|range| range.location_id);
    ranges.shrink_to_fit();
}

/// `ranges` must be sorted, and each extends to the start of the next.
fn find_range_index<A: Copy + Ord>(ranges: &[LocationRange<A>], address: A) -> usize {
    ranges.partition_point(|range| address >= { range.start }) - 1
}

/// Returns the start of the range that contains `address`, and the start of the next range, if any.
fn range_bounds<A: Copy + Ord>(ranges: &[LocationRange<A>], address: A) -> (A, Option<A>) {
    let index = find_range_index(ranges, address);
    (ranges[index].start, ranges.get(index + 1).map(|next| next.start))
}

/// Returns the length of the widest prefix around `address` that fits in the address range `first..end`. An
/// `end` of `None` means the end of the address space. `width` is the address size in bits.
fn uniform_prefix_len(address: u64, first: u64, end: Option<u64>, width: u32) -> u8 {
    // The prefix must exclude both neighbors, so it needs one more bit than `address` shares with either.
    let len_excluding = |outside: u64| (address ^ outside).leading_zeros() + 1 - (64 - width);
    let before = first.checked_sub(1).map_or(0, len_excluding);
    let after = end.map_or(0, len_excluding);
    u8::try_from(before.max(after)).expect("the prefix length is at most 64")
}
