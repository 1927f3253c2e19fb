//! Groups networks by country, grid cell and carrier, and finds the grid cells that contain clients.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use crate::steering::address_weights::{count_clients, location_starts};
use crate::topology::cluster::{ClusterId, IpFamily};
use crate::topology::geo::location::{Country, GeoLocation, GeoPoint};
use crate::topology::geo::location_table::LocationTable;

/// The side length of a grid cell, in degrees.
const CELL_DEGREES: f64 = 5.0;

/// A cell in a global latitude/longitude grid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RegionCell(i8, i8);

impl RegionCell {
    fn from_point(point: GeoPoint) -> RegionCell {
        let step = |degrees: f64| (degrees / CELL_DEGREES).floor() as i8;
        RegionCell(step(point.lat()), step(point.lon()))
    }
}

/// An autonomous system number; `None` if no source has one. AS 0 is reserved (RFC 7607).
pub(super) type CarrierAsn = Option<NonZeroU32>;

/// The country, grid cell and carrier of a network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NetworkRegion {
    pub(super) country: Country,
    pub(super) cell: RegionCell,
    pub(super) carrier: CarrierAsn,
}

impl NetworkRegion {
    /// Returns `None` if `location` lacks a country or coordinates.
    pub(super) fn from_location(location: &GeoLocation) -> Option<(NetworkRegion, GeoPoint)> {
        let (country, point) = location.country.zip(location.point)?;
        Some((
            NetworkRegion {
                country,
                cell: RegionCell::from_point(point),
                carrier: location.asn.and_then(NonZeroU32::new),
            },
            point,
        ))
    }

    pub(super) fn country_group(self) -> NetworkGroup {
        NetworkGroup::Country(self.country)
    }

    pub(super) fn cell_group(self) -> NetworkGroup {
        NetworkGroup::Cell(self.country, self.cell)
    }

    /// The group includes the country, because one AS may have different paths in each country.
    pub(super) fn carrier_group(self) -> NetworkGroup {
        NetworkGroup::Carrier(self.country, self.carrier)
    }
}

/// A group of networks that probably share their paths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NetworkGroup {
    Country(Country),
    Cell(Country, RegionCell),
    Carrier(Country, CarrierAsn),
}

impl NetworkGroup {
    /// Returns the country of the group's networks. No group spans countries.
    pub(super) fn country(self) -> Country {
        let (NetworkGroup::Country(country)
        | NetworkGroup::Cell(country, _)
        | NetworkGroup::Carrier(country, _)) = self;
        country
    }
}

/// How much slower than estimated a group's path to a cluster is.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RttCorrection {
    pub(super) ms: f32,
    /// The number of networks that measured the path.
    pub(super) networks: u32,
}

/// Corrections by group and cluster. A grid cell's correction replaces its country's; a carrier's is added on
/// top.
#[derive(Debug, Default)]
pub(super) struct RttCorrections(pub(super) BTreeMap<(NetworkGroup, ClusterId), RttCorrection>);

impl RttCorrections {
    /// Returns the correction of the region's grid cell, or else that of its country. It does not depend on
    /// the carrier.
    pub(super) fn regional_correction(
        &self,
        region: NetworkRegion,
        cluster: ClusterId,
    ) -> Option<RttCorrection> {
        self.0
            .get(&(region.cell_group(), cluster))
            .or_else(|| self.0.get(&(region.country_group(), cluster)))
            .copied()
    }

    /// Returns what the region's carrier adds to the regional correction.
    pub(super) fn carrier_correction(
        &self,
        region: NetworkRegion,
        cluster: ClusterId,
    ) -> Option<RttCorrection> {
        self.0.get(&(region.carrier_group(), cluster)).copied()
    }

    pub(super) fn iter_group(&self, group: NetworkGroup) -> impl Iterator<Item = (ClusterId, RttCorrection)> {
        let all = self.0.range((group, ClusterId(0))..=(group, ClusterId(u16::MAX)));
        all.map(|((_, cluster), correction)| (*cluster, *correction))
    }
}

/// The clients in a grid cell.
#[derive(Clone, Debug, Default)]
struct CellClients {
    count: f64,
    /// The sums of the clients' latitudes and longitudes.
    lat_sum: f64,
    lon_sum: f64,
    /// The carriers with clients in the cell, ascending.
    carriers: Vec<NonZeroU32>,
}

/// The grid cells that contain clients, by country.
#[derive(Debug)]
pub(super) struct ClientGrid(BTreeMap<Country, BTreeMap<RegionCell, CellClients>>);

/// A grid cell with the centroid and the carriers of its clients.
#[derive(Clone, Copy, Debug)]
pub(super) struct PopulatedCell<'g> {
    pub(super) cell: RegionCell,
    pub(super) centroid: GeoPoint,
    pub(super) carriers: &'g [NonZeroU32],
}

impl ClientGrid {
    /// Counts each country's client addresses in each cell. This determines the locations that a learned RTT
    /// table has rows for.
    pub(super) fn new(locations: &LocationTable) -> ClientGrid {
        let mut counts = vec![0.0; locations.locations.len()];
        for family in IpFamily::ALL {
            let mut starts = location_starts(family, locations).peekable();
            while let Some((first, location)) = starts.next() {
                let last = starts.peek().map_or(u64::MAX, |next| next.0 - 1);
                counts[location as usize] += count_clients(family, first, last);
            }
        }
        let mut countries: BTreeMap<Country, BTreeMap<RegionCell, CellClients>> = BTreeMap::new();
        for (location, count) in locations.locations.iter().zip(counts) {
            let Some((region, point)) = NetworkRegion::from_location(location) else { continue };
            let cell = countries.entry(region.country).or_default().entry(region.cell).or_default();
            cell.count += count;
            cell.lat_sum += count * point.lat();
            cell.lon_sum += count * point.lon();
            cell.carriers.extend(region.carrier);
        }
        for cell in countries.values_mut().flat_map(BTreeMap::values_mut) {
            cell.carriers.sort_unstable();
            cell.carriers.dedup();
            cell.carriers.shrink_to_fit();
        }
        ClientGrid(countries)
    }

    pub(super) fn populated_cells(&self, country: Country) -> impl Iterator<Item = PopulatedCell<'_>> {
        self.0.get(&country).into_iter().flatten().filter_map(summarize_cell)
    }
}

/// Returns `None` if the centroid is not a valid point.
fn summarize_cell<'g>((cell, clients): (&RegionCell, &'g CellClients)) -> Option<PopulatedCell<'g>> {
    // Round to 0.01 degrees (about 1 km), so that a database update does not change every row.
    let mean = |sum: f64| (sum / clients.count * 100.0).round() / 100.0;
    let centroid = GeoPoint::new(mean(clients.lat_sum), mean(clients.lon_sum))?;
    Some(PopulatedCell { cell: *cell, centroid, carriers: &clients.carriers })
}
