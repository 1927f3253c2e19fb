//! Maps client addresses to countries and grid cells.

use std::net::IpAddr;

use hashbrown::HashMap;

use super::client_weights::ClientShare;
use crate::steering::address_weights::{count_clients, located_ranges, location_starts};
use crate::steering::compile::PolicyMap;
use crate::steering::shares::bucket_fraction;
use crate::topology::cluster::IpFamily;
use crate::topology::geo::codec::{BinaryReader, BinaryWriter, ByteSink};
use crate::topology::geo::grid::WorldGridCell;
use crate::topology::geo::location::{Country, GeoLocation};
use crate::topology::geo::location_table::LocationTable;
use crate::topology::geo::prefix_map::runs::overlay_runs;
use crate::topology::geo::prefix_map::{PrefixMap, PrefixMapBuilder};

/// Maximum prefix length per family. IPv4 client subnets are at most /24, and IPv6 clients are counted by
/// /48.
const PREFIX_LEN_MAX: [u8; 2] = [24, 48];

/// An area whose clients are counted together: one grid cell within one country.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ClientArea {
    /// The country, or `None` if unknown.
    pub country: Option<Country>,
    /// The grid cell, or `None` if unknown or outside the grid.
    pub cell: Option<WorldGridCell>,
}

impl ClientArea {
    fn from_location(location: &GeoLocation) -> ClientArea {
        ClientArea { country: location.country, cell: location.point.and_then(WorldGridCell::from_point) }
    }
}

/// The country and grid cell of each address. The [address weights](crate::steering::address_weights)
/// determine which addresses count as clients.
#[derive(Clone, Debug)]
pub struct ClientLocations {
    /// All distinct areas.
    areas: Vec<ClientArea>,
    /// For each family, maps an address to its index in `areas` plus one, or to 0 if it is not a client.
    area_maps: [PrefixMap; 2],
}

/// The clients of one area that share a ranked list.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct AreaPopulation {
    /// The area, as an index into [`ClientLocations::areas`].
    pub area: u32,
    /// The ranked list, as an index into [`PolicyMap::lists`].
    pub list: u32,
    /// The share of all clients, 0..=1: the mean of both families' shares.
    pub share: f64,
}

impl ClientLocations {
    pub fn new(locations: &LocationTable) -> ClientLocations {
        let mut areas = Vec::new();
        let mut ids = HashMap::new();
        let mut area_id = |location: &GeoLocation| -> u32 {
            let area = ClientArea::from_location(location);
            *ids.entry(area).or_insert_with(|| {
                areas.push(area);
                areas.len() as u32
            })
        };
        let area_ids: Vec<u32> = locations.locations.iter().map(&mut area_id).collect();
        let area_maps = IpFamily::ALL.map(|family| {
            let area_ids = location_starts(family, locations)
                .map(|(start, location_id)| (start, area_ids[location_id as usize]));
            build_area_map(area_ids, &located_ranges(family, locations), PREFIX_LEN_MAX[family as usize])
        });
        ClientLocations { areas, area_maps }
    }

    /// Serializes the locations for [`ClientLocations::decode`].
    pub fn encode(&self, sink: ByteSink<'_>) {
        BinaryWriter::stream(sink, |out| {
            out.write_u32(self.areas.len() as u32);
            for ClientArea { country, cell } in &self.areas {
                // An unknown country or cell is written as an invalid one.
                out.write_bytes(country.as_ref().map_or("--", Country::code).as_bytes());
                out.write_bytes(&cell.map_or([u8::MAX; 2], |cell| [cell.column() as u8, cell.row() as u8]));
            }
            self.area_maps.iter().for_each(|map| map.encode(out));
        });
    }

    /// Deserializes the locations. Returns `None` if the input is truncated or has trailing bytes.
    pub fn decode(bytes: &[u8]) -> Option<ClientLocations> {
        let reader = &mut BinaryReader(bytes);
        let areas = (0..reader.read_u32()?).map(|_| {
            let [code @ .., column, row] = reader.read_array::<4>()?;
            let country = Country::parse(std::str::from_utf8(&code).ok()?);
            Some(ClientArea { country, cell: WorldGridCell::new(column.into(), row.into()) })
        });
        let areas = areas.collect::<Option<_>>()?;
        let area_maps = [PrefixMap::decode(reader)?, PrefixMap::decode(reader)?];
        reader.0.is_empty().then_some(ClientLocations { areas, area_maps })
    }

    pub fn areas(&self) -> &[ClientArea] {
        &self.areas
    }

    pub fn find_country(&self, address: IpAddr) -> Option<Country> {
        self.areas[self.find_area(address)? as usize].country
    }

    /// Returns an index into [`areas`](ClientLocations::areas), or `None` if `address` is not a client.
    pub(crate) fn find_area(&self, address: IpAddr) -> Option<u32> {
        let (area_id, _) = match address {
            IpAddr::V4(v4) => self.area_maps[0].get_v4(v4.into()),
            IpAddr::V6(v6) => self.area_maps[1].get_v6((u128::from(v6) >> 64) as u64),
        };
        area_id.checked_sub(1)
    }

    pub fn compute_populations(&self, policy_map: &PolicyMap) -> Vec<AreaPopulation> {
        // By area in the upper half of the key, and list in the lower. One integer hashes faster than a pair.
        let mut counts: HashMap<u64, ClientShare> = HashMap::new();
        let mut totals = ClientShare::default();
        for (family, lists) in IpFamily::ALL.into_iter().zip([&policy_map.v4, &policy_map.v6]) {
            for (first, last, [area_id, list]) in overlay_runs(&self.area_maps[family as usize], lists) {
                let Some(area) = area_id.checked_sub(1) else { continue };
                let count = count_clients(family, first, last);
                *counts.entry(u64::from(area) << 32 | u64::from(list)).or_default().family_mut(family) +=
                    count;
                *totals.family_mut(family) += count;
            }
        }
        let has_clients = [totals.v4 > 0.0, totals.v6 > 0.0];
        let ratio = |count: f64, total: f64| if total > 0.0 { count / total } else { 0.0 };
        let populations = counts.into_iter().flat_map(|(key, count)| {
            let area = (key >> 32) as u32;
            let share = ClientShare { v4: ratio(count.v4, totals.v4), v6: ratio(count.v6, totals.v6) };
            let share = share.combined_share(has_clients);
            let bucket_lists = policy_map.bucket_lists(key as u32);
            bucket_lists.map(move |(parts, list)| AreaPopulation {
                area,
                list,
                share: share * bucket_fraction(&parts),
            })
        });
        let mut populations: Vec<AreaPopulation> = populations.collect();
        populations.sort_by_key(|population| (population.area, population.list));
        populations
    }
}

/// Builds the map from `(start key, area ID)` runs; a key is the leading 64 bits of an address. Addresses
/// outside `ranges` get 0. Starts are rounded down to `prefix_len`, and if two fall in the same prefix, the
/// later one wins.
fn build_area_map(
    area_ids: impl Iterator<Item = (u64, u32)>,
    ranges: &[(u64, u64)],
    prefix_len: u8,
) -> PrefixMap {
    let mut builder = PrefixMapBuilder::new(prefix_len);
    let mut pending = (0, 0);
    let mut put = |start: u64, area_id: u32| {
        let start = start >> (64 - prefix_len) << (64 - prefix_len);
        if pending.0 != start {
            builder.push(pending.0, pending.1);
        }
        pending = (start, area_id);
    };
    let mut ranges = ranges.iter().copied().peekable();
    let mut area_ids = area_ids.peekable();
    while let Some((start, area_id)) = area_ids.next() {
        let last = area_ids.peek().map_or(u64::MAX, |next| next.0 - 1);
        while let Some(&(first, end)) = ranges.peek().filter(|range| range.0 <= last) {
            put(first.max(start), area_id);
            if end > last {
                break; // The range continues in the next run.
            }
            if let Some(next_start) = end.checked_add(1) {
                put(next_start, 0);
            }
            ranges.next();
        }
    }
    builder.push(pending.0, pending.1);
    builder.finish()
}
