//! Groups the cities of a GeoIP database into regions. A region lies within one country, and within one
//! subdivision if steerdns knows all subdivisions of that country. Regions are smaller where networks are
//! dense.

use std::collections::BTreeMap;

use steerdns_core::topology::geo::countries::subdivision_point;
use steerdns_core::topology::geo::location::{Country, EARTH_RADIUS_KM, GeoLocation, GeoPoint, Subdivision};

/// A region is split while its cities are farther than this from its center (root mean square)...
const RADIUS_KM: f64 = 130.0;
/// ...and its share of all weight times the square of that radius exceeds this. Sparse areas thus get larger
/// regions.
const SPLIT_THRESHOLD_KM2: f64 = 3.0;
/// The table stores a region's number within its country in one byte.
const REGIONS_PER_COUNTRY_MAX: usize = 255;
/// Iterations of k-means for each split.
const SPLIT_ROUNDS: usize = 12;

/// A point in 3D space, in km from the center of the earth.
#[derive(Clone, Copy, Debug, Default)]
pub struct CartesianPoint([f64; 3]);

/// A country, and a subdivision if the table stores subdivisions for that country.
pub type AdminArea = (Country, Option<Subdivision>);

/// A location in the table.
#[derive(Clone, Copy, Debug)]
pub struct TableRegion {
    pub area: AdminArea,
    pub center: CartesianPoint,
}

/// The result of [`group_into_regions`].
pub struct RegionSet {
    /// All regions, sorted by country.
    pub all: Vec<TableRegion>,
    /// The index in `all` for each source location, or `None` if the location has no country.
    pub by_location: Vec<Option<u16>>,
}

#[derive(Clone, Copy)]
struct WeightedCity {
    location: usize,
    position: CartesianPoint,
    weight: f64,
}

/// Cities that form one region.
struct CityGroup {
    area: AdminArea,
    cities: Vec<WeightedCity>,
    center: CartesianPoint,
    /// The sum of weight times squared distance to the center; 0 if the group is too compact to split.
    spread: f64,
}

impl CartesianPoint {
    pub fn from_point(point: GeoPoint) -> CartesianPoint {
        let (lat, lon) = (point.lat().to_radians(), point.lon().to_radians());
        CartesianPoint(
            [lat.cos() * lon.cos(), lat.cos() * lon.sin(), lat.sin()].map(|axis| axis * EARTH_RADIUS_KM),
        )
    }

    /// Returns the latitude and longitude in degrees.
    pub fn to_degrees(self) -> [f64; 2] {
        let [x, y, z] = self.0;
        [z.atan2(x.hypot(y)).to_degrees(), y.atan2(x).to_degrees()]
    }

    /// Returns the square of the straight-line distance to `other`.
    pub fn distance_squared_km(self, other: CartesianPoint) -> f64 {
        self.0.iter().zip(other.0).map(|(a, b)| (a - b) * (a - b)).sum()
    }
}

/// Groups `locations` into regions by bisecting k-means. `weights` holds each location's share of all
/// networks.
pub fn group_into_regions(locations: &[GeoLocation], weights: &[f64]) -> RegionSet {
    let mut countries: BTreeMap<Country, BTreeMap<AdminArea, Vec<WeightedCity>>> = BTreeMap::new();
    for (index, (location, &weight)) in
        locations.iter().zip(weights).enumerate().filter(|(_, (_, weight))| **weight > 0.0)
    {
        if let (Some(country), Some(point)) = (location.country, location.point) {
            let subdivision = location.subdivision.filter(|code| subdivision_point(*code).is_some());
            let city = WeightedCity { location: index, position: CartesianPoint::from_point(point), weight };
            countries.entry(country).or_default().entry((country, subdivision)).or_default().push(city);
        }
    }
    let mut regions = RegionSet { all: Vec::new(), by_location: vec![None; locations.len()] };
    for areas in countries.into_values() {
        for group in
            split_country(areas.into_iter().map(|(area, cities)| CityGroup::new(area, cities)).collect())
        {
            let id = u16::try_from(regions.all.len()).expect("at most 255 regions in each of 250 countries");
            group.cities.iter().for_each(|city| regions.by_location[city.location] = Some(id));
            regions.all.push(TableRegion { area: group.area, center: group.center });
        }
    }
    regions
}

/// Splits the group with the largest spread until all are compact.
fn split_country(mut groups: Vec<CityGroup>) -> Vec<CityGroup> {
    while groups.len() < REGIONS_PER_COUNTRY_MAX {
        let widest = (0..groups.len()).max_by(|a, b| groups[*a].spread.total_cmp(&groups[*b].spread));
        let Some(widest) = widest.filter(|index| groups[*index].spread > SPLIT_THRESHOLD_KM2) else { break };
        let halves = groups.remove(widest).split();
        groups.splice(widest..widest, halves);
    }
    groups
}

impl CityGroup {
    fn new(area: AdminArea, cities: Vec<WeightedCity>) -> CityGroup {
        let weight: f64 = cities.iter().map(|city| city.weight).sum();
        let sum = |axis: usize| cities.iter().map(|city| city.weight * city.position.0[axis]).sum::<f64>();
        let center = CartesianPoint([0, 1, 2].map(|axis| sum(axis) / weight));
        let spread: f64 =
            cities.iter().map(|city| city.weight * city.position.distance_squared_km(center)).sum();
        let spread = if spread > weight * RADIUS_KM * RADIUS_KM { spread } else { 0.0 };
        CityGroup { area, cities, center, spread }
    }

    /// Splits the group into two non-empty groups with k-means. The cities must not all have the same
    /// position.
    fn split(&self) -> [CityGroup; 2] {
        let farthest = |from: CartesianPoint| {
            let weighted_distance =
                |city: &&WeightedCity| city.weight * city.position.distance_squared_km(from);
            self.cities
                .iter()
                .max_by(|a, b| weighted_distance(a).total_cmp(&weighted_distance(b)))
                .map_or(from, |city| city.position)
        };
        let partition_around = |[a, b]: [CartesianPoint; 2]| {
            let is_nearer = |city: &&WeightedCity| {
                city.position.distance_squared_km(a) < city.position.distance_squared_km(b)
            };
            let (near, far) = self.cities.iter().partition(is_nearer);
            [near, far].map(|cities| CityGroup::new(self.area, cities))
        };
        let seed = farthest(self.center);
        (0..SPLIT_ROUNDS).fold(partition_around([seed, farthest(seed)]), |[a, b], _| {
            partition_around([a.center, b.center])
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cities_share_a_region_only_if_they_are_near_and_in_one_subdivision() {
        let city = |code: &str, lat, lon| {
            let subdivision = Subdivision::parse(code);
            let country = subdivision.map(|subdivision| subdivision.country());
            GeoLocation { country, subdivision, point: GeoPoint::new(lat, lon), ..GeoLocation::default() }
        };
        let locations = [
            city("US-CA", 37.8, -122.4),
            city("US-CA", 37.3, -121.9),
            city("US-CA", 34.1, -118.2),
            city("US-NY", 40.7, -74.0),
            city("US-NJ", 40.7, -74.2),
            city("DE-BE", 52.5, 13.4),
            city("DE-BB", 52.4, 13.1),
            GeoLocation::default(),
        ];
        let RegionSet { all, by_location } = group_into_regions(&locations, &[0.125; 8]);
        assert_eq!(all.len(), 5);
        assert_eq!((by_location[0], by_location[5], None), (by_location[1], by_location[6], by_location[7]));
    }
}
