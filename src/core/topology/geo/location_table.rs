//! The location table, which maps every IPv4 and IPv6 address to a location.

use std::hash::{BuildHasher, Hash};
use std::net::IpAddr;
use std::sync::Arc;

use hashbrown::hash_table::Entry;
use hashbrown::{DefaultHashBuilder, HashMap, HashTable};

use super::location::{GeoLocation, Prefix};
use super::subnet_locations::enclosing_subnet;
use crate::base::parallel::join;

/// Consecutive addresses with the same location, from `start` to the start of the next range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
    /// IPv4 ranges.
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

    /// Returns the location of `address`.
    pub fn lookup(&self, address: IpAddr) -> &GeoLocation {
        &self.locations[self.lookup_id(address) as usize]
    }

    /// Returns the location of `address` as an index into [`LocationTable::locations`].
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

    /// Returns a table with only the ranges that overlap the /24 or /56 of `address`. All other addresses are
    /// unknown.
    pub(super) fn extract_subnet(&self, address: IpAddr) -> LocationTable {
        let (mut table, mut interner) = (LocationTable::new_empty(), LocationInterner::default());
        let remap_id = |location_id: u32| interner.intern(self.locations[location_id as usize]);
        match enclosing_subnet(address).address() {
            IpAddr::V4(v4) => {
                table.v4 = extract_ranges(&self.v4, u32::from(v4), u32::from(v4) | 0xff, remap_id).into()
            }
            IpAddr::V6(v6) => {
                table.v6 =
                    extract_ranges(&self.v6, upper_half(v6.into()), upper_half(v6.into()) | 0xff, remap_id)
                        .into()
            }
        }
        LocationTable { locations: interner.locations, ..table }
    }

    /// Merges this address-to-location table with the lower-priority table `lower`, which only fills in the
    /// fields that an address's location lacks here. See [`merge_locations`].
    pub(super) fn merge_with_fallback(&self, lower: &LocationTable) -> LocationTable {
        self.overlay_ranges(&lower.v4, &lower.v6, |location, lower_id| {
            merge_locations(location, lower.locations[lower_id as usize])
        })
    }

    /// Returns a copy of this address-to-location table with the address ranges `v4` and `v6`, such as those
    /// of a geofeed, applied on top. `combine` computes each new location from the old one and the ID of the
    /// overlaid range at those addresses. For ID 0 (no overlay), it must leave an unknown location unknown.
    pub(super) fn overlay_ranges(
        &self,
        v4: &[LocationRange<u32>],
        v6: &[LocationRange<u64>],
        combine: impl Fn(GeoLocation, u32) -> GeoLocation,
    ) -> LocationTable {
        let mut interner = LocationInterner::default();
        let mut cache: HashMap<(u32, u32), u32> = HashMap::default();
        // A geofeed covers few ranges, so the uncovered ones bypass the hash map.
        let uncovered: &mut [Option<u32>] = &mut vec![None; self.locations.len()];
        let mut combined_id = |base_id: u32, overlay_id: u32| {
            let mut compute = || interner.intern(combine(self.locations[base_id as usize], overlay_id));
            match (overlay_id, &mut uncovered[base_id as usize]) {
                (0, Some(id)) => *id,
                (0, unset) => *unset.insert(compute()),
                _ => *cache.entry((base_id, overlay_id)).or_insert_with(compute),
            }
        };
        let v4 = merge_ranges(&self.v4, v4, &mut combined_id).into();
        let v6 = merge_ranges(&self.v6, v6, &mut combined_id).into();
        LocationTable { locations: interner.locations, v4, v6 }
    }

    /// Applies `transform` to every location. It must leave an unknown location unknown.
    pub(super) fn map_locations(&self, transform: impl Fn(GeoLocation) -> GeoLocation) -> LocationTable {
        let mut interner = LocationInterner::with_capacity(self.locations.len());
        let ids: Vec<u32> =
            self.locations.iter().map(|location| interner.intern(transform(*location))).collect();
        let locations = interner.locations;
        if locations.len() == ids.len() {
            // All locations are still distinct, so the ranges stay valid.
            return LocationTable { locations, v4: Arc::clone(&self.v4), v6: Arc::clone(&self.v6) };
        }
        let (v4, v6) = join(|| remap_ranges(&self.v4, &ids), || remap_ranges(&self.v6, &ids));
        LocationTable { locations, v4: v4.into(), v6: v6.into() }
    }
}

/// Returns the upper 64 bits of an IPv6 address, the key of [`LocationTable::v6`].
fn upper_half(address: u128) -> u64 {
    (address >> 64) as u64
}

/// Merges two locations field by field, preferring `upper`. Geographic fields of `lower` that conflict with
/// `upper` are ignored, so one source's country is never paired with another's coordinates.
pub(super) fn merge_locations(upper: GeoLocation, lower: GeoLocation) -> GeoLocation {
    /// Returns whether two values of a location field, such as the country, do not contradict each other:
    /// they are equal, or at least one is unknown.
    fn is_compatible<T: PartialEq>(a: Option<T>, b: Option<T>) -> bool {
        a.is_none() || b.is_none() || a == b
    }
    let same_country =
        is_compatible(upper.country, lower.country) && is_compatible(upper.continent, lower.continent);
    let same_subdivision = same_country && is_compatible(upper.subdivision, lower.subdivision);
    GeoLocation {
        continent: upper.continent.or(lower.continent.filter(|_| same_country)),
        country: upper.country.or(lower.country.filter(|_| same_country)),
        subdivision: upper.subdivision.or(lower.subdivision.filter(|_| same_country)),
        point: upper.point.or(lower.point.filter(|_| same_subdivision)),
        asn: upper.asn.or(lower.asn),
    }
}

/// Deduplicates locations and assigns them IDs. ID 0 is the unknown location.
pub(super) struct LocationInterner {
    pub(super) locations: Vec<GeoLocation>,
    ids: HashTable<u32>,
    hasher: DefaultHashBuilder,
}

impl Default for LocationInterner {
    /// Creates an interner that assigns IDs to distinct locations, with minimal initial capacity.
    fn default() -> LocationInterner {
        LocationInterner::with_capacity(1)
    }
}

impl LocationInterner {
    /// Creates an interner, which assigns an ID to each distinct location, with space for `capacity`
    /// locations. ID 0 is the unknown location.
    pub(super) fn with_capacity(capacity: usize) -> LocationInterner {
        let (ids, hasher) = (HashTable::with_capacity(capacity), DefaultHashBuilder::default());
        let mut interner = LocationInterner { locations: Vec::with_capacity(capacity), ids, hasher };
        interner.intern(GeoLocation::default());
        interner
    }

    /// Returns the ID of `location`, assigning one if it is new.
    pub(super) fn intern(&mut self, location: GeoLocation) -> u32 {
        let LocationInterner { locations, ids, hasher } = self;
        let hash = |location: &GeoLocation| hasher.hash_one(hash_key(location));
        let is_match = |id: &u32| hash_key(&locations[*id as usize]) == hash_key(&location);
        match ids.entry(hash(&location), is_match, |id| hash(&locations[*id as usize])) {
            Entry::Occupied(occupied) => *occupied.get(),
            Entry::Vacant(vacant) => {
                let id =
                    u32::try_from(locations.len()).expect("there are fewer than 2^32 distinct locations");
                vacant.insert(id);
                locations.push(location);
                id
            }
        }
    }
}

/// Returns a key that makes a location hashable and comparable despite its floating-point coordinates.
fn hash_key(location: &GeoLocation) -> impl Eq + Hash {
    let point = location.point.map(|point| (point.lat().to_bits(), point.lon().to_bits()));
    (location.continent, location.country, location.subdivision, point, location.asn)
}

/// Appends an address range that begins at `start` and has the location `location_id`, unless the last range
/// has the same location and so simply continues.
pub(super) fn push_range<A>(ranges: &mut Vec<LocationRange<A>>, start: A, location_id: u32) {
    if !matches!(ranges.as_slice(), [.., last] if last.location_id == location_id) {
        ranges.push(LocationRange { start, location_id });
    }
}

/// Merges two sorted lists of address ranges into one, splitting at every boundary of either list. `combine`
/// computes each piece's location ID from its IDs in `base` and `overlays`.
fn merge_ranges<A: Copy + Ord>(
    base: &[LocationRange<A>],
    overlays: &[LocationRange<A>],
    mut combine: impl FnMut(u32, u32) -> u32,
) -> Vec<LocationRange<A>> {
    let mut merged = Vec::with_capacity(base.len().max(overlays.len()));
    // `current` is the location ID in `base` at this position. `rest` holds the ranges of `base` that start
    // later.
    let (mut current, mut rest) = (0, base);
    for (index, overlay) in overlays.iter().enumerate() {
        if let [first, later @ ..] = rest
            && first.start == overlay.start
        {
            (current, rest) = (first.location_id, later);
        }
        push_range(&mut merged, overlay.start, combine(current, overlay.location_id));
        let next = overlays.get(index + 1);
        while let [first, later @ ..] = rest
            && !matches!(next, Some(next) if next.start <= first.start)
        {
            (current, rest) = (first.location_id, later);
            push_range(&mut merged, first.start, combine(current, overlay.location_id));
        }
    }
    merged.shrink_to_fit();
    merged
}

/// Translates the location IDs of `ranges` through `ids`, and merges adjacent ranges that become equal.
fn remap_ranges<A: Copy>(ranges: &[LocationRange<A>], ids: &[u32]) -> Vec<LocationRange<A>> {
    let mut remapped = Vec::with_capacity(ranges.len());
    for range in ranges {
        push_range(&mut remapped, range.start, ids[range.location_id as usize]);
    }
    remapped.shrink_to_fit();
    remapped
}

/// Returns the index of the address range that contains `address`. `ranges` must be sorted, and each extends
/// to the start of the next.
fn find_range_index<A: Ord>(ranges: &[LocationRange<A>], address: A) -> usize {
    ranges.partition_point(|range| range.start <= address) - 1
}

/// Returns the start of the range that contains `address`, and the start of the next range, if any.
fn range_bounds<A: Copy + Ord>(ranges: &[LocationRange<A>], address: A) -> (A, Option<A>) {
    let index = find_range_index(ranges, address);
    (ranges[index].start, ranges.get(index + 1).map(|next| next.start))
}

/// Keeps only the ranges that overlap `first..=last`, translating their location IDs with `remap_id`. All
/// other addresses become unknown.
fn extract_ranges<A: Copy + Default + Ord>(
    ranges: &[LocationRange<A>],
    first: A,
    last: A,
    mut remap_id: impl FnMut(u32) -> u32,
) -> Vec<LocationRange<A>> {
    let (from, to) = (find_range_index(ranges, first), find_range_index(ranges, last));
    let mut extracted =
        Vec::from_iter((from > 0).then(|| LocationRange { start: A::default(), location_id: 0 }));
    ranges[from..=to]
        .iter()
        .for_each(|range| push_range(&mut extracted, range.start, remap_id(range.location_id)));
    ranges.get(to + 1).into_iter().for_each(|next| push_range(&mut extracted, next.start, 0));
    extracted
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
