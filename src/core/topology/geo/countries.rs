//! Country and subdivision lookups: valid codes, continents and representative coordinates.

use super::country_data::COUNTRIES;
use super::location::{Continent, Country, GeoPoint, Subdivision};
use super::subdivisions;

/// Returns whether the country is in ISO 3166-1 or is `XK` (Kosovo), which databases and registries use.
pub fn is_known_country(country: &Country) -> bool {
    find_row(*country).is_some()
}

/// Returns the continent that GeoIP databases assign to a country.
pub fn continent(country: Country) -> Option<Continent> {
    find_row(country).map(|(_, continent, _, _)| *continent)
}

/// Returns the coordinates to assume for clients that are located only by country.
///
/// This is the population-weighted mean of the subdivision points, if the table has them. Otherwise it is the
/// centroid of the largest polygon, or the approximate population center if that is far from the centroid.
pub fn country_point(country: Country) -> Option<GeoPoint> {
    let centroid = || find_row(country).and_then(|(_, _, lat, lon)| GeoPoint::new(*lat, *lon));
    subdivisions::population_center(country).or_else(centroid)
}

/// Returns the coordinates to assume for clients that are located only by subdivision. Covers AU, BR, CA, CN,
/// IN, RU and US.
pub fn subdivision_point(subdivision: Subdivision) -> Option<GeoPoint> {
    subdivisions::find_point(subdivision)
}

/// Returns `true` only if the built-in ISO 3166-2 table lists all subdivisions of the country, and this is
/// not one of them.
pub fn is_invalid_subdivision(subdivision: Subdivision) -> bool {
    subdivisions::COVERED_COUNTRIES.contains(&subdivision.country().code())
        && subdivisions::find_point(subdivision).is_none()
}

fn find_row(country: Country) -> Option<&'static (&'static str, Continent, f64, f64)> {
    let index = COUNTRIES.binary_search_by(|(code, ..)| (*code).cmp(country.code())).ok()?;
    Some(&COUNTRIES[index])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn country(code: &str) -> Country {
        Country::parse(code).unwrap()
    }

    #[test]
    fn all_249_countries_and_kosovo_have_a_continent_and_a_point() {
        assert_eq!(COUNTRIES.len(), 250);
        assert!(COUNTRIES.is_sorted_by(|a, b| a.0 < b.0));
        for (code, ..) in COUNTRIES {
            assert!(is_known_country(&country(code)) && country_point(country(code)).is_some(), "{code}");
        }
        assert!(!is_known_country(&country("ZZ")) && !is_known_country(&country("EU")));
    }

    #[test]
    fn country_point_follows_population_when_far_from_centroid() {
        for (code, lat, lon) in [("MY", 3.15, 101.7), ("DZ", 36.75, 3.06), ("CL", -33.45, -70.67)] {
            let capital = GeoPoint::new(lat, lon).unwrap();
            assert!(country_point(country(code)).unwrap().distance_km(capital) < 150.0, "{code}");
        }
    }

    #[test]
    fn country_point_ignores_overseas_territories() {
        for (code, lat, lon) in
            [("FR", 46.6, 2.5), ("NL", 52.2, 5.5), ("PT", 39.6, -8.0), ("EC", -1.4, -78.4)]
        {
            let near = GeoPoint::new(lat, lon).unwrap();
            assert!(country_point(country(code)).unwrap().distance_km(near) < 300.0, "{code}");
        }
        assert_eq!(continent(country("MX")), Some(Continent::NorthAmerica));
        assert_eq!(continent(country("RU")), Some(Continent::Europe));
    }
}
