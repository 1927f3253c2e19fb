//! Generates `src/core/topology/geo/land_data.rs`: a world grid with the country of each cell.
//!
//! ```text
//! npm pack world-atlas@2 i18n-iso-countries@7        (and unpack them)
//! cargo run -p steerdns-geoip --example world_grid -- world-atlas/countries-50m.json i18n-iso-countries/codes.json > src/core/topology/geo/land_data.rs
//! ```
//!
//! Shapes: world-atlas (ISC), derived from Natural Earth (public domain). Codes: i18n-iso-countries (MIT).

#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // A developer tool may read files and panic.

mod shapes;

use std::collections::BTreeMap;

use serde_json::Value;
use shapes::{PolygonRing, codes_by_number, country_polygons};
use steerdns_core::topology::geo::grid::{COLUMNS, ROWS, WorldGridCell};

/// The number of sample points along each side of a cell.
const SAMPLES_PER_SIDE: usize = 5;
/// The number of land samples that make a cell land. Less than half, so that narrow countries have no gaps.
const MIN_LAND_SAMPLES: usize = 9;

fn main() {
    let mut files = std::env::args()
        .skip(1)
        .map(|path| -> Value { serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap() });
    let (atlas, codes) = (files.next().unwrap(), files.next().unwrap());
    let shapes = country_polygons(&atlas, &codes_by_number(&codes));
    println!("//! The world as a grid of cells, and whose land each of them is.");
    println!("//!");
    println!(
        "//! Made by `geoip/tools/examples/world_grid.rs` from world-atlas 2 (ISC; Natural Earth, public domain); do not edit."
    );
    println!(
        "\n/// From north to south, each from west to east: so many cells of a country, or of `--`, the sea."
    );
    println!("#[rustfmt::skip]\npub(super) const ROWS: [&str; {ROWS}] = [");
    for row in 0..ROWS {
        let mut runs: Vec<(usize, &str)> = Vec::new();
        for country in row_countries(&shapes, row) {
            match runs.last_mut() {
                Some((count, previous)) if *previous == country => *count += 1,
                _ => runs.push((1, country)),
            }
        }
        let runs: Vec<String> = runs.iter().map(|(count, country)| format!("{count}{country}")).collect();
        println!("    \"{}\",", runs.join(" "));
    }
    println!("];");
}

/// Returns, for each cell in a row, the country that covers most of it, or `--` for sea.
fn row_countries<'a>(shapes: &[(&'a str, Vec<PolygonRing>)], row: usize) -> Vec<&'a str> {
    let [_, north, _, south] = WorldGridCell::new(0, row).unwrap().bounds();
    let mut counts: Vec<BTreeMap<&str, usize>> = vec![BTreeMap::new(); COLUMNS];
    let step = 360.0 / (COLUMNS * SAMPLES_PER_SIDE) as f64;
    for line in 0..SAMPLES_PER_SIDE {
        let lat = north + (south - north) * (line as f64 + 0.5) / SAMPLES_PER_SIDE as f64;
        for (code, rings) in shapes {
            let mut longitudes: Vec<f64> = rings.iter().flat_map(|ring| ring_crossings(ring, lat)).collect();
            longitudes.sort_by(f64::total_cmp);
            // The row is inside the ring from the first crossing to the second, from the third to the fourth,
            // and so on.
            for inside in longitudes.chunks_exact(2) {
                let [first, end] =
                    [inside[0], inside[1]].map(|lon| ((lon + 180.0) / step - 0.5).ceil() as i64);
                for point in first..end {
                    let point = point.rem_euclid((COLUMNS * SAMPLES_PER_SIDE) as i64) as usize;
                    *counts[point / SAMPLES_PER_SIDE].entry(code).or_default() += 1;
                }
            }
        }
    }
    let main_country = |samples: BTreeMap<&'a str, usize>| {
        let land: usize = samples.values().sum();
        let largest = samples.into_iter().max_by_key(|(_, count)| *count);
        largest.filter(|_| land >= MIN_LAND_SAMPLES).map_or("--", |(code, _)| code)
    };
    counts.into_iter().map(main_country).collect()
}

/// Returns the longitudes at which a ring crosses a latitude. Across the antimeridian, they continue past
/// 180.
fn ring_crossings(ring: &PolygonRing, lat: f64) -> Vec<f64> {
    let (mut longitudes, mut from) = (Vec::new(), ring[0]);
    for to in ring.iter().skip(1).chain([&ring[0]]) {
        let to = (to.0 + 360.0 * ((from.0 - to.0) / 360.0).round(), to.1);
        if (from.1 > lat) != (to.1 > lat) {
            longitudes.push(from.0 + (to.0 - from.0) * (lat - from.1) / (to.1 - from.1));
        }
        from = to;
    }
    longitudes
}
