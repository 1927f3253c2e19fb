//! Plausibility checks for coordinates: proximity to land or to a country, and likely typos.

use super::country_data::COUNTRIES;
use super::location::{Country, GeoPoint};
use super::{cities, grid};

/// Length of one degree of latitude, rounded down.
const DEGREE_KM: f64 = 111.0;

/// Sample points on land, with their countries: the land cells of the grid, plus country and city points to
/// cover islands smaller than a cell. Nearly every inhabited location is within 200 km of one.
#[derive(Debug)]
pub struct LandPoints(Vec<(GeoPoint, Country)>);

impl LandPoints {
    /// Uses the built-in world grid, country and city data.
    pub fn from_builtin_data() -> LandPoints {
        let cells = grid::land_cells().into_iter().filter_map(|(cell, country)| {
            let [west, north, east, south] = cell.bounds();
            Some((GeoPoint::new(north.midpoint(south), west.midpoint(east))?, country))
        });
        let countries = COUNTRIES
            .iter()
            .filter_map(|(code, _, lat, lon)| GeoPoint::new(*lat, *lon).zip(Country::parse(code)));
        let cities = cities::all_cities().map(|city| (city.point(), city.country()));
        LandPoints(cities.chain(countries).chain(cells).collect())
    }

    pub(super) fn into_points(self) -> impl Iterator<Item = (GeoPoint, Country)> {
        self.0.into_iter()
    }

    /// Returns the countries that have land within `radius_km` of `point`. May contain duplicates.
    pub fn countries_near(&self, point: GeoPoint, radius_km: f64) -> impl Iterator<Item = Country> {
        self.0
            .iter()
            .filter(move |(land, _)| is_within_km(*land, point, radius_km))
            .map(|(_, country)| *country)
    }
}

/// Returns whether two points are at most `max_km` apart. Compares latitudes first, which avoids trigonometry
/// in most cases.
pub fn is_within_km(a: GeoPoint, b: GeoPoint, max_km: f64) -> bool {
    (a.lat() - b.lat()).abs() * DEGREE_KM <= max_km && a.distance_km(b) <= max_km
}

/// Returns the points that the user may have meant instead of `point` (swapped coordinates or wrong signs),
/// each with a hint that explains the typo.
pub fn typo_corrections(point: GeoPoint) -> impl Iterator<Item = (GeoPoint, &'static str)> {
    let (lat, lon) = (point.lat(), point.lon());
    let candidates = [
        (lon, lat, "latitude must come before longitude"),
        (lat, -lon, "west longitudes are negative and east longitudes are positive"),
        (-lat, lon, "south latitudes are negative and north latitudes are positive"),
        (-lat, -lon, "south latitudes and west longitudes are negative"),
    ];
    candidates.into_iter().filter_map(|(lat, lon, hint)| Some((GeoPoint::new(lat, lon)?, hint)))
}
