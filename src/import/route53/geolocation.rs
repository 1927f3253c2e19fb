//! Parses Route 53 locations, and orders them the way Route 53 matches them.

use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::text::wording::format_value;
use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::geo::cities;
use steerdns_core::topology::geo::countries;
use steerdns_core::topology::geo::location::{Continent, Country, GeoPoint, Subdivision};

/// Ranks networks first, then locations from most to least specific.
pub(super) fn area_rank(clients: &ClientMatch) -> usize {
    let is_set = [
        clients.prefixes.is_some(),
        !clients.subdivisions.is_empty(),
        !clients.countries.is_empty(),
        !clients.continents.is_empty(),
    ];
    is_set.iter().position(|is_set| *is_set).unwrap_or(is_set.len())
}

/// Returns whether `wider` is a larger location that contains the location `clients`, and is thus its fallback. Only
/// the default contains a network.
pub(super) fn encloses(wider: &ClientMatch, clients: &ClientMatch) -> bool {
    if area_rank(wider) <= area_rank(clients) {
        return false;
    }

    let country =
        clients.subdivisions.first().map(Subdivision::country).or(clients.countries.first().copied());
    let continent = country.and_then(countries::continent);
    *wider == ClientMatch::default()
        || country.is_some_and(|country| wider.countries.contains(&country))
        || continent.is_some_and(|continent| wider.continents.contains(&continent))
}

/// Returns the coordinates of a `GeoProximityLocation`, or of its AWS region. Warns about a `Bias`, which is
/// not imported.
pub(super) fn parse_geoproximity(
    location: &SourceValue,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<GeoPoint> {
    if location.get_number::<i32>("Bias").is_some_and(|bias| bias != 0) {
        let message = "geoproximity bias is not supported";
        diagnostics.push(location.warning(
            message,
            "clients are routed to the nearest cluster; add a rule to route some clients elsewhere",
        ));
    }
    let coordinates = location.get("Coordinates");
    let degrees = |key: &str| coordinates?.get_number::<f64>(key);
    let point = degrees("Latitude").zip(degrees("Longitude")).and_then(|(lat, lon)| GeoPoint::new(lat, lon));
    let region_point = || {
        cities::find_hub_in_name(
            location.get_str("AWSRegion").or_else(|| location.get_str("LocalZoneGroup"))?,
        )
        .map(cities::DataCenterCity::point)
    };
    point.or_else(region_point)
}

/// `*` matches all clients. Returns `None`, with a warning, if the location is unknown.
pub(super) fn parse_geolocation(
    location: &SourceValue,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<ClientMatch> {
    let mut clients = ClientMatch::default();
    let code = location.get_str("CountryCode").unwrap_or("*");
    let continent = location.get_str("ContinentCode");
    if let Some(continent) = continent {
        clients.continents.extend(Continent::parse(continent));
    } else if code != "*" {
        let country = Country::parse(code).filter(countries::is_known_country);
        match location.get_str("SubdivisionCode") {
            Some(part) => {
                clients.subdivisions.extend(country.and_then(|country| Subdivision::new(country, part)))
            }
            None => clients.countries.extend(country),
        }
    }
    if clients == ClientMatch::default() && (continent.is_some() || code != "*") {
        let message = format!("unknown location `{}`", format_value(continent.unwrap_or(code)));
        diagnostics
            .push(location.reject(message, "the location is not imported because it matches no clients"));
        return None;
    }
    Some(clients)
}
