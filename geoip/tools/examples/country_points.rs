//! Generates `src/core/topology/geo/country_data.rs`: each country's continent and the centroid of its largest polygon.
//!
//! ```text
//! npm pack world-atlas@2 i18n-iso-countries@7 countries-list@3        (and unpack them)
//! cargo run -p steerdns-geoip --example country_points -- world-atlas/countries-50m.json i18n-iso-countries/codes.json \
//!     countries-list/countries.min.json > src/core/topology/geo/country_data.rs
//! ```
//!
//! Shapes: world-atlas (ISC), derived from Natural Earth (public domain). Codes: i18n-iso-countries (MIT).
//! Continents: countries-list (MIT). Only facts are taken from these sources, no text.

#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // A developer tool may read files and panic.

mod shapes;

use std::collections::BTreeMap;

use serde_json::Value;
use shapes::{PolygonRing, codes_by_number, country_polygons};

/// Fixed points for territories without a shape (too small, or drawn as part of another country), for
/// Antarctica, which surrounds the pole, and for Kiribati, whose largest island is 3,000 km from its
/// population.
const POINT_OVERRIDES: [(&str, f64, f64); 16] = [
    ("AQ", -77.85, 166.67),
    ("KI", 1.42, 173.0),
    ("BQ", 12.18, -68.26),
    ("BV", -54.42, 3.36),
    ("CC", -12.17, 96.83),
    ("CX", -10.49, 105.63),
    ("GF", 4.0, -53.0),
    ("GI", 36.14, -5.35),
    ("GP", 16.25, -61.55),
    ("MQ", 14.64, -61.02),
    ("RE", -21.12, 55.53),
    ("SJ", 78.7, 16.0),
    ("TK", -9.17, -171.83),
    ("TV", -8.52, 179.2),
    ("UM", 19.28, 166.65),
    ("YT", -12.83, 45.15),
];

/// Countries whose population lives far from the centroid, with a point near most of it, accurate to one
/// degree. Otherwise a client in Kuala Lumpur would be located on Borneo, and one in Algiers in the Sahara.
const POPULATION_CENTERS: [(&str, f64, f64); 34] = [
    ("AO", -9.5, 14.0),
    ("AR", -33.6, -60.5),
    ("BO", -17.0, -66.0),
    ("CD", -4.8, 19.0),
    ("CG", -4.3, 14.5),
    ("CL", -33.8, -71.0),
    ("CM", 4.5, 10.5),
    ("CO", 5.0, -74.5),
    ("DZ", 36.0, 3.0),
    ("EG", 30.3, 31.2),
    ("FI", 61.2, 24.8),
    ("GA", 0.4, 9.8),
    ("GL", 64.2, -51.7),
    ("ID", -6.9, 109.0),
    ("JP", 35.5, 137.5),
    ("LY", 32.4, 15.0),
    ("ML", 12.8, -7.5),
    ("MN", 47.8, 106.0),
    ("MR", 18.1, -15.9),
    ("MY", 3.5, 101.9),
    ("NE", 13.5, 4.0),
    ("NO", 60.3, 9.5),
    ("NZ", -38.5, 175.5),
    ("OM", 23.2, 57.8),
    ("PE", -11.5, -76.8),
    ("PK", 31.0, 72.5),
    ("PY", -25.4, -57.2),
    ("SA", 23.8, 44.5),
    ("SD", 15.0, 32.5),
    ("SE", 58.9, 16.0),
    ("TD", 11.8, 15.8),
    ("UY", -34.5, -56.0),
    ("VE", 9.8, -67.5),
    ("YE", 14.8, 44.8),
];

/// Countries for which GeoIP databases report a different continent than countries-list.
const CONTINENT_OVERRIDES: [(&str, &str); 1] = [("RU", "EU")];

/// Returns the code, latitude and longitude of each country whose point is not computed from its shape.
fn fixed_points() -> impl Iterator<Item = (&'static str, f64, f64)> {
    POINT_OVERRIDES.into_iter().chain(POPULATION_CENTERS)
}

fn main() {
    let mut files = std::env::args()
        .skip(1)
        .map(|path| -> Value { serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap() });
    let (atlas, codes, country_list) = (files.next().unwrap(), files.next().unwrap(), files.next().unwrap());
    let mut countries: BTreeMap<String, (f64, f64)> =
        fixed_points().map(|(code, lat, lon)| (code.into(), (lat, lon))).collect();
    let numbers = codes_by_number(&codes);
    let mut areas = BTreeMap::new();
    for (code, polygon) in country_polygons(&atlas, &numbers) {
        let (area, lat, lon) = area_and_centroid(&polygon[0]);
        let has_fixed_point = fixed_points().any(|(country, ..)| country == code);
        if !has_fixed_point && area > *areas.get(code).unwrap_or(&0.0) {
            areas.insert(code, area);
            countries.insert(code.into(), (lat, lon));
        }
    }

    println!(
        "//! Countries (ISO 3166-1, and XK): continent, and a point in degrees: the centroid of the largest polygon, or about where most people live."
    );
    println!("//!");
    println!(
        "//! Made by `geoip/tools/examples/country_points.rs` from world-atlas 2 (ISC; Natural Earth, public domain); do not edit."
    );
    println!(
        "\nuse super::location::Continent::{{self, Africa, Antarctica, Asia, Europe, NorthAmerica, Oceania, SouthAmerica}};"
    );
    println!("\n/// Code, continent, latitude, longitude; sorted by code.");
    println!(
        "#[rustfmt::skip]\npub(super) const COUNTRIES: [(&str, Continent, f64, f64); {}] = [",
        numbers.len()
    );
    let mut sorted: Vec<&str> = numbers.values().copied().collect();
    sorted.sort_unstable();
    for code in sorted {
        let (lat, lon) = countries[code];
        let continent_override =
            CONTINENT_OVERRIDES.iter().find(|(country, _)| *country == code).map(|(_, continent)| *continent);
        let continent =
            match continent_override.unwrap_or_else(|| country_list[code]["continent"].as_str().unwrap()) {
                "AF" => "Africa",
                "AN" => "Antarctica",
                "AS" => "Asia",
                "EU" => "Europe",
                "NA" => "NorthAmerica",
                "OC" => "Oceania",
                "SA" => "SouthAmerica",
                other => panic!("no continent `{other}`"),
            };
        println!("    (\"{code}\", {continent}, {lat:.2}, {lon:.2}),");
    }
    println!("];");
}

/// Returns the relative area, latitude and longitude of a ring's centroid, computed in a cylindrical
/// equal-area projection (lon, sin lat).
fn area_and_centroid(ring: &PolygonRing) -> (f64, f64, f64) {
    // Across the antimeridian, let longitudes continue past 180.
    let mut prev_lon = ring[0].0;
    let unwrapped = ring.iter().map(|(lon, lat)| {
        prev_lon = lon + 360.0 * ((prev_lon - lon) / 360.0).round();
        (prev_lon, lat.to_radians().sin())
    });
    let projected: PolygonRing = unwrapped.collect();
    let (mut area, mut x, mut y) = (0.0, 0.0, 0.0);
    for (from, to) in projected.iter().zip(projected.iter().cycle().skip(1)) {
        let cross = from.0 * to.1 - to.0 * from.1;
        area += cross;
        x += (from.0 + to.0) * cross;
        y += (from.1 + to.1) * cross;
    }
    let lon = x / (3.0 * area);
    (area.abs(), (y / (3.0 * area)).asin().to_degrees(), lon - 360.0 * (lon / 360.0).round())
}
