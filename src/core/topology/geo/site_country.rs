//! Infers the country of a site, such as a cluster, from its coordinates. The country decides where the site's
//! traffic enters the [backbone](super::backbone).

use std::collections::BTreeSet;
use std::sync::LazyLock;

use super::cities::all_cities;
use super::location::{Country, GeoPoint};
use super::plausibility::LandPoints;
use super::vector::UnitVector;

/// Towns at borders that traffic rarely crosses directly, in addition to the cities that `place` accepts.
pub(crate) const BORDER_TOWNS: &str = include_str!("../../data/border_towns.txt");
/// A site within this distance of a known city is most likely in that city's country.
const CITY_RADIUS_KM: f64 = 50.0;
/// Within this distance, only a city across the border makes the country ambiguous.
const SUBURB_RADIUS_KM: f64 = 20.0;
/// How far a country may extend beyond its points on land, which are the centers of large grid cells.
const LAND_RADIUS_KM: f64 = 160.0;

type CountryPoints = Vec<(UnitVector, Country)>;

/// The cities that `place` accepts, and the border towns.
static CITIES: LazyLock<CountryPoints> = LazyLock::new(|| {
    let parse = |town: &str| {
        let mut fields = town.split(' ');
        let country = Country::parse(fields.next()?)?;
        Some((GeoPoint::new(fields.next()?.parse().ok()?, fields.next()?.parse().ok()?)?, country))
    };
    let lines = BORDER_TOWNS.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let towns = lines.map(|town| parse(town).expect("geoip/border_towns.txt is valid"));
    to_vectors(all_cities().map(|city| (city.point(), city.country())).chain(towns))
});
static LAND: LazyLock<CountryPoints> =
    LazyLock::new(|| to_vectors(LandPoints::from_builtin_data().into_points()));

pub fn likely_country(point: GeoPoint) -> Country {
    match find_nearest(&CITIES, point) {
        (..=CITY_RADIUS_KM, country) => country,
        _ => find_nearest(&LAND, point).1,
    }
}

/// Returns the countries that are near enough for other evidence to place the site there. The coordinates of a
/// known city leave no choice.
pub fn possible_countries(point: GeoPoint) -> BTreeSet<Country> {
    let radius_km = if is_known_city(point) { 0.0 } else { LAND_RADIUS_KM };
    countries_within(&LAND, point, radius_km)
        .chain(countries_within(&CITIES, point, radius_km))
        .chain([likely_country(point)])
        .collect()
}

/// Returns those of the [`possible_countries`] that are plausible without other evidence.
pub fn plausible_countries(point: GeoPoint) -> BTreeSet<Country> {
    match find_nearest(&CITIES, point) {
        (km @ ..=SUBURB_RADIUS_KM, country) => {
            countries_within(&CITIES, point, 2.0 * km).chain([country]).collect()
        }
        _ => possible_countries(point),
    }
}

/// Returns the countries of the towns and cities close to a site, unless the site is itself one of them.
pub fn neighboring_countries(point: GeoPoint) -> BTreeSet<Country> {
    let radius_km = if is_known_city(point) { 0.0 } else { SUBURB_RADIUS_KM };
    countries_within(&CITIES, point, radius_km).collect()
}

/// Returns whether a site at `point` can be in `country`.
pub fn is_near(point: GeoPoint, country: Country) -> bool {
    let mut nearby =
        [&LAND, &CITIES].into_iter().flat_map(|points| countries_within(points, point, LAND_RADIUS_KM));
    nearby.any(|other| other == country) || likely_country(point) == country
}

/// Border towns do not count, because `place` cannot name them.
fn is_known_city(point: GeoPoint) -> bool {
    let position = UnitVector::from_point(point);
    all_cities().any(|city| position.distance_km(UnitVector::from_point(city.point())) < 0.5)
}

fn to_vectors(points: impl Iterator<Item = (GeoPoint, Country)>) -> CountryPoints {
    points.map(|(point, country)| (UnitVector::from_point(point), country)).collect()
}

/// Also returns the distance in km.
fn find_nearest(points: &CountryPoints, point: GeoPoint) -> (f64, Country) {
    let position = UnitVector::from_point(point);
    let (nearest, country) = points
        .iter()
        .min_by_key(|(other, _)| position.proximity_key(*other))
        .expect("the built-in tables are not empty");
    (position.distance_km(*nearest), *country)
}

fn countries_within(points: &CountryPoints, point: GeoPoint, km: f64) -> impl Iterator<Item = Country> {
    let position = UnitVector::from_point(point);
    points.iter().filter(move |(other, _)| position.distance_km(*other) < km).map(|(_, country)| *country)
}
