//! Guesses the locations of clusters that have no coordinates in the source.

use std::sync::LazyLock;

use super::external_targets::provider_name;
use super::model::{ImportedRule, ImportedService, ImportedSite};
use steerdns_core::topology::geo::embedded::BuiltinTable;
use steerdns_core::topology::geo::location::{Continent, Country, GeoPoint};
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_core::topology::geo::places::PlaceMatch;
use steerdns_core::topology::geo::{countries, places};

/// Coordinates within this distance of a city are labeled with its name.
const SAME_CITY_KM: f64 = 200.0;

/// A cluster's location, and how it was determined.
pub(super) struct LocationGuess {
    /// `None` if the cluster is an external target and the source gives no location.
    pub(super) location: Option<GeoPoint>,
    /// The comment that follows the location in the output.
    pub(super) comment: String,
    /// The cluster's name if the source has none.
    pub(super) default_name: String,
    pub(super) is_guessed: bool,
}

/// Determines the geographic location of `service.sites[site_index]`, an imported address group, from the
/// first of these that is known:
///
/// 1. The coordinates in the imported configuration.
/// 2. The city or cloud region that the site's name identifies exactly.
/// 3. The first country or subdivision whose rule prefers the site.
/// 4. The country where its addresses are registered.
/// 5. The center of the first continent whose rule prefers the site.
///
/// For an external host name, such as a CDN's, only the imported coordinates are used.
pub(super) fn guess_site_location(service: &ImportedService, site_index: usize) -> LocationGuess {
    let site = &service.sites[site_index];
    let named = places::find_place(&site.name);
    if let Some(target) = site.target() {
        let comment = site.location.map(|location| name_of_nearby_city(&named, location)).unwrap_or_default();
        return LocationGuess {
            location: site.location,
            comment,
            default_name: provider_name(target),
            is_guessed: false,
        };
    }

    let prefers_site =
        |rule: &&ImportedRule| rule.tiers.first().is_some_and(|group| group[..] == [site_index]);
    let client_matches = || service.rules.iter().filter(prefers_site).map(|rule| &rule.clients);
    let preferred_area = client_matches().find_map(|clients| {
        match (clients.subdivisions.first(), clients.countries.first()) {
            (Some(subdivision), _) => {
                let point = countries::subdivision_point(*subdivision)
                    .or_else(|| countries::country_point(subdivision.country()));
                Some((subdivision.to_string(), point?))
            }
            (None, Some(country)) => Some((country.to_string(), countries::country_point(*country)?)),
            _ => None,
        }
    });
    let continent = client_matches().find_map(|clients| clients.continents.first().copied());
    let registered = registered_country(site);

    let code =
        preferred_area.as_ref().map(|(code, _)| code.clone()).or_else(|| Some(registered?.to_string()));
    let code = code.or_else(|| Some(continent?.code().to_owned()));
    let default_name =
        code.unwrap_or_else(|| service.owner.to_string().split('.').next().unwrap_or_default().into());

    let guess = |(location, comment), is_guessed| LocationGuess {
        location: Some(location),
        comment,
        default_name: default_name.clone(),
        is_guessed,
    };
    if let Some(location) = site.location {
        return guess((location, name_of_nearby_city(&named, location)), false);
    }
    if let Some(city) = named.city() {
        return guess((city.point(), format!("{}, inferred from the name", city.name)), true);
    }

    let candidate = preferred_area.map(|(code, point)| {
        (
            point,
            format!("assumed to be {code}, because clients in that area are routed to this cluster first"),
        )
    });
    let candidate = candidate.or_else(|| {
        let country = registered?;
        Some((
            countries::country_point(country)?,
            format!("assumed to be {country}, because the addresses are registered in that country"),
        ))
    });
    let candidate = candidate.or_else(|| {
        let continent = continent?;
        Some((
            population_center(continent),
            format!("assumed to be the population center of continent {}", continent.code()),
        ))
    });
    guess(
        candidate
            .unwrap_or_else(|| (point_from_degrees(0.0, 0.0), "UNKNOWN: set the cluster's location".into())),
        true,
    )
}

/// Returns the first country in which an address of the site is registered.
pub(super) fn registered_country(site: &ImportedSite) -> Option<Country> {
    static COUNTRIES: LazyLock<LocationTable> = LazyLock::new(|| BuiltinTable::Countries.load_locations());
    let mut addresses = site.nodes.iter().flat_map(|node| &node.addresses);
    addresses.find_map(|address| COUNTRIES.lookup(*address).country)
}

/// Returns the name of the first city in `named` that is near `location`, or an empty string.
fn name_of_nearby_city(named: &PlaceMatch, location: GeoPoint) -> String {
    let nearby =
        named.candidates().into_iter().find(|city| city.point().distance_km(location) <= SAME_CITY_KM);
    nearby.map(|city| city.name.to_owned()).unwrap_or_default()
}

/// Returns a point that is close to most of a continent's population.
fn population_center(continent: Continent) -> GeoPoint {
    match continent {
        Continent::Africa => point_from_degrees(2.0, 21.0),
        Continent::Antarctica => point_from_degrees(-80.0, 0.0),
        Continent::Asia => point_from_degrees(25.0, 95.0),
        Continent::Europe => point_from_degrees(50.1, 10.0),
        Continent::NorthAmerica => point_from_degrees(39.0, -95.0),
        Continent::Oceania => point_from_degrees(-30.0, 145.0),
        Continent::SouthAmerica => point_from_degrees(-18.0, -55.0),
    }
}

/// Panics if a coordinate is out of range.
fn point_from_degrees(lat: f64, lon: f64) -> GeoPoint {
    GeoPoint::new(lat, lon).expect("hard-coded coordinates should be a valid latitude and longitude")
}
