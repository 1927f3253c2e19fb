//! Groups the cities of a database into regions. A region lies within one country, and within one subdivision where steerdns knows all
//! subdivisions of the country. Regions are small where there are many networks.

use std::collections::BTreeMap;

use steerdns::places::geo::countries::subdivision_point;
use steerdns::places::geo::location::{Country, EARTH_RADIUS_KM, GeoLocation, GeoPoint, Subdivision};

/// A region is split while its cities are farther than this from its center (root mean square)...
const RADIUS_KM: f64 = 130.0;
/// ...and its share of all weight times the square of that radius exceeds this. Sparse areas thus get larger regions.
const SPLIT_THRESHOLD_KM2: f64 = 3.0;
/// The table numbers the regions of a country in one byte.
const REGIONS_PER_COUNTRY_MAX: usize = 255;
/// Iterations of k-means for each split.
const SPLIT_ROUNDS: usize = 12;

/// A point in space, in km from the center of the earth.
#[derive(Clone, Copy, Debug, Default)]
pub struct Position([f64; 3]);

/// A country, and the subdivision if the table keeps those of that country.
pub type Area = (Country, Option<Subdivision>);

/// A location in the table.
#[derive(Clone, Copy, Debug)]
pub struct Region {
    pub area: Area,
    pub center: Position,
}

/// The result of [`cluster`].
pub struct Regions {
    /// All regions, sorted by country.
    pub all: Vec<Region>,
    /// For each location of the source, its index in `all`; `None` if it has no country.
    pub of_place: Vec<Option<u16>>,
}

#[derive(Clone, Copy)]
struct City {
    place: usize,
    position: Position,
    weight: f64,
}

/// Cities that form one region.
struct Group {
    area: Area,
    cities: Vec<City>,
    center: Position,
    /// The sum of weight times squared distance to the center; 0 if the group is too compact to split.
    spread: f64,
}

impl Position {
    pub fn of(point: GeoPoint) -> Position {
        let (lat, lon) = (point.lat().to_radians(), point.lon().to_radians());
        Position([lat.cos() * lon.cos(), lat.cos() * lon.sin(), lat.sin()].map(|axis| axis * EARTH_RADIUS_KM))
    }

    /// Latitude and longitude in degrees.
    pub fn degrees(self) -> [f64; 2] {
        let [x, y, z] = self.0;
        [z.atan2(x.hypot(y)).to_degrees(), y.atan2(x).to_degrees()]
    }

    /// The square of the straight-line distance.
    pub fn squared_km(self, other: Position) -> f64 {
        self.0.iter().zip(other.0).map(|(a, b)| (a - b) * (a - b)).sum()
    }
}

/// Groups `places` by bisecting k-means. `weights` are their shares of all networks.
pub fn cluster(places: &[GeoLocation], weights: &[f64]) -> Regions {
    let mut countries: BTreeMap<Country, BTreeMap<Area, Vec<City>>> = BTreeMap::new();
    for (at, (place, &weight)) in
        places.iter().zip(weights).enumerate().filter(|(_, (_, weight))| **weight > 0.0)
    {
        if let (Some(country), Some(point)) = (place.country, place.point) {
            let subdivision = place.subdivision.filter(|code| subdivision_point(*code).is_some());
            let city = City { place: at, position: Position::of(point), weight };
            countries.entry(country).or_default().entry((country, subdivision)).or_default().push(city);
        }
    }
    let mut regions = Regions { all: Vec::new(), of_place: vec![None; places.len()] };
    for areas in countries.into_values() {
        for group in split_country(areas.into_iter().map(|(area, cities)| Group::new(area, cities)).collect())
        {
            let id = u16::try_from(regions.all.len()).expect("at most 255 regions in each of 250 countries");
            group.cities.iter().for_each(|city| regions.of_place[city.place] = Some(id));
            regions.all.push(Region { area: group.area, center: group.center });
        }
    }
    regions
}

/// Splits the group with the largest spread until all are compact.
fn split_country(mut groups: Vec<Group>) -> Vec<Group> {
    while groups.len() < REGIONS_PER_COUNTRY_MAX {
        let widest = (0..groups.len()).max_by(|a, b| groups[*a].spread.total_cmp(&groups[*b].spread));
        let Some(widest) = widest.filter(|at| groups[*at].spread > SPLIT_THRESHOLD_KM2) else { break };
        let halves = groups.remove(widest).split();
        groups.splice(widest..widest, halves);
    }
    groups
}

impl Group {
    fn new(area: Area, cities: Vec<City>) -> Group {
        let weight: f64 = cities.iter().map(|city| city.weight).sum();
        let sum = |axis: usize| cities.iter().map(|city| city.weight * city.position.0[axis]).sum::<f64>();
        let center = Position([0, 1, 2].map(|axis| sum(axis) / weight));
        let spread: f64 = cities.iter().map(|city| city.weight * city.position.squared_km(center)).sum();
        let spread = if spread > weight * RADIUS_KM * RADIUS_KM { spread } else { 0.0 };
        Group { area, cities, center, spread }
    }

    /// Two non-empty halves. The cities must not all be at one position.
    fn split(&self) -> [Group; 2] {
        let farthest = |from: Position| {
            let pull = |city: &&City| city.weight * city.position.squared_km(from);
            self.cities.iter().max_by(|a, b| pull(a).total_cmp(&pull(b))).map_or(from, |city| city.position)
        };
        let around = |[a, b]: [Position; 2]| {
            let is_nearer = |city: &&City| city.position.squared_km(a) < city.position.squared_km(b);
            let (near, far) = self.cities.iter().partition(is_nearer);
            [near, far].map(|cities| Group::new(self.area, cities))
        };
        let seed = farthest(self.center);
        (0..SPLIT_ROUNDS).fold(around([seed, farthest(seed)]), |[a, b], _| around([a.center, b.center]))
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
        let places = [
            city("US-CA", 37.8, -122.4),
            city("US-CA", 37.3, -121.9),
            city("US-CA", 34.1, -118.2),
            city("US-NY", 40.7, -74.0),
            city("US-NJ", 40.7, -74.2),
            city("DE-BE", 52.5, 13.4),
            city("DE-BB", 52.4, 13.1),
            GeoLocation::default(),
        ];
        let Regions { all, of_place } = cluster(&places, &[0.125; 8]);
        assert_eq!(all.len(), 5);
        assert_eq!((of_place[0], of_place[5], None), (of_place[1], of_place[6], of_place[7]));
    }
}
