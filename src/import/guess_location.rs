//! Guesses the locations of clusters that have no coordinates in the source.

use std::sync::LazyLock;

use super::external_targets::provider_name;
use super::model::{ImportedRule, ImportedService, ImportedSite};
use steerdns_core::topology::geo::embedded::BuiltinTable;
use steerdns_core::topology::geo::location::{Continent, GeoLocation, GeoPoint};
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
    pub(super) basis: LocationBasis,
}

/// What a location is derived from, least reliable first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LocationBasis {
    Unknown,
    /// The first continent whose rule prefers the site.
    Continent,
    /// The first country or subdivision whose rule prefers the site, or one of several names of the same machine.
    Area,
    /// The site's addresses in the built-in region table.
    Addresses,
    /// The city or cloud region that the site's name identifies exactly.
    Name,
    /// The imported configuration. Only this is not a guess.
    Source,
}

/// Locates `service.sites[site_index]` by the most reliable [`LocationBasis`] that is known. For an external host
/// name, such as a CDN's, only the imported coordinates are used.
pub(super) fn guess_site_location(service: &ImportedService, site_index: usize) -> LocationGuess {
    let site = &service.sites[site_index];
    let named = places::find_place(&site.name);
    if let Some(target) = site.target() {
        let comment = site.location.map(|location| name_of_nearby_city(&named, location)).unwrap_or_default();
        return LocationGuess {
            location: site.location,
            comment,
            default_name: provider_name(target),
            basis: LocationBasis::Source,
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
    let address_area = locate_addresses(site).and_then(|location| {
        let subdivision = location.subdivision.map(|subdivision| subdivision.to_string());
        Some((subdivision.or_else(|| Some(location.country?.to_string()))?, location.point?))
    });

    let code = preferred_area.as_ref().or(address_area.as_ref()).map(|(code, _)| code.clone());
    let code = code.or_else(|| Some(continent?.code().to_owned()));
    let default_name =
        code.unwrap_or_else(|| service.owner.to_string().split('.').next().unwrap_or_default().into());

    // The location of an anycast or misregistered address says nothing, so it can only refine what the source suggests.
    let suggested =
        named.city().map(|city| city.point()).or(preferred_area.as_ref().map(|(_, point)| *point));
    let address_area =
        address_area.filter(|(_, point)| suggested.is_none_or(|suggested| are_compatible(suggested, *point)));

    // If a machine has several names, they describe its clients, as in one Route 53 record for each country.
    let has_other_names = service
        .sites
        .iter()
        .any(|other| other.first_address() == site.first_address() && other.name != site.name);
    let named_city = if has_other_names && address_area.is_some() { None } else { named.city() };
    let name_basis = if has_other_names { LocationBasis::Area } else { LocationBasis::Name };

    let (basis, location, comment) = if let Some(location) = site.location {
        (LocationBasis::Source, location, name_of_nearby_city(&named, location))
    } else if let Some(city) = named_city {
        (name_basis, city.point(), format!("{}, inferred from the name", city.name))
    } else if let Some((code, point)) = address_area {
        (
            LocationBasis::Addresses,
            point,
            format!("assumed to be {code}, because the addresses geolocate there"),
        )
    } else if let Some((code, point)) = preferred_area {
        let comment =
            format!("assumed to be {code}, because clients in that area are routed to this cluster first");
        (LocationBasis::Area, point, comment)
    } else if let Some(continent) = continent {
        let comment = format!("assumed to be the population center of continent {}", continent.code());
        (LocationBasis::Continent, population_center(continent), comment)
    } else {
        (
            LocationBasis::Unknown,
            point_from_degrees(0.0, 0.0),
            "UNKNOWN: set the cluster's location".to_owned(),
        )
    };
    LocationGuess { location: Some(location), comment, default_name, basis }
}

/// Returns whether two estimates can be of the same site.
pub(super) fn are_compatible(first: GeoPoint, second: GeoPoint) -> bool {
    /// More than from the center of a large country to its coast, and less than across the Atlantic.
    const MAX_DISTANCE_KM: f64 = 4000.0;
    first.distance_km(second) <= MAX_DISTANCE_KM
}

/// Returns the location of the site's first address that the built-in region table knows.
pub(super) fn locate_addresses(site: &ImportedSite) -> Option<GeoLocation> {
    static REGIONS: LazyLock<LocationTable> = LazyLock::new(|| BuiltinTable::Regions.load_locations());
    let addresses = site.nodes.iter().flat_map(|node| &node.addresses);
    addresses.map(|address| *REGIONS.lookup(*address)).find(GeoLocation::is_located)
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
