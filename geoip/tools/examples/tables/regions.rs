//! Generates the region table, in the format that `src/places/geo/region_table.rs` reads.

use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use steerdns::places::geo::region_table::{self, SAME_AS_SECOND_LAST, SAME_COUNTRY, UNKNOWN};

use crate::clustering::{Region, Regions, cluster};
use crate::file::{compress, header, push_leb128};
use crate::smoothing::{Run, smooth};
use crate::source::{Range, Source};

/// The cost of a run to try first, as km of error for one /24.
const FIRST_RUN_COST: f64 = 300.0;
/// The factor by which the cost of a run rises while the table is too large, and how often.
const RUN_COST_STEP: f64 = 1.1;
const ATTEMPTS_MAX: usize = 50;

#[derive(clap::Args)]
pub struct Options {
    /// A City database (.mmdb), or one for each address family
    #[arg(required = true)]
    databases: Vec<PathBuf>,
    /// The table to write
    #[arg(long, default_value = "geoip/regions.table")]
    output: PathBuf,
    /// The size limit of the table
    #[arg(long, default_value_t = 1400)]
    max_kib: usize,
    /// The limit on ranges of both families together, which determine start time and memory
    #[arg(long, default_value_t = 1_200_000)]
    max_ranges: usize,
    /// The name of the database
    #[arg(long, default_value = "DB-IP IP to City Lite")]
    source: String,
    /// Its license, which must allow redistribution
    #[arg(long, default_value = "CC BY 4.0")]
    license: String,
    /// Its copyright holder
    #[arg(long, default_value = "DB-IP, db-ip.com")]
    copyright: String,
    /// The text of the attribution link on the dashboard
    #[arg(long, default_value = "IP Geolocation by DB-IP")]
    link_text: String,
    /// The target of that link
    #[arg(long, default_value = "https://db-ip.com")]
    link_url: String,
}

/// Writes the most accurate table that fits the limits.
pub fn generate(options: &Options) -> anyhow::Result<()> {
    let source = Source::read(&options.databases)?;
    let (places, ranges) = (&source.places.locations, source.ranges());
    for (family, ranges) in ["IPv4", "IPv6"].iter().zip(&ranges) {
        let is_located = ranges.iter().any(|range| places[range.place as usize].country.is_some());
        ensure!(is_located, "the databases locate no {family} address; pass a City database for each family");
    }
    let weights: [Vec<f64>; 2] =
        [ranges[0].iter().map(weight_v4).collect(), ranges[1].iter().map(weight_v6).collect()];
    let mut shares = vec![0.0; places.len()];
    let total: f64 = weights.iter().flatten().sum();
    for (range, weight) in ranges.iter().flatten().zip(weights.iter().flatten()) {
        shares[range.place as usize] += weight / total;
    }
    let regions = cluster(places, &shares);
    let attribution = [
        ("licence", &*options.license),
        ("copyright", &options.copyright),
        ("link-text", &options.link_text),
        ("link-url", &options.link_url),
    ];
    let header = header("region", &options.source, source.build_epoch, &attribution)?;
    for run_cost in
        std::iter::successors(Some(FIRST_RUN_COST), |cost| Some(cost * RUN_COST_STEP)).take(ATTEMPTS_MAX)
    {
        let runs = [0, 1].map(|family| smooth(&ranges[family], &weights[family], places, &regions, run_cost));
        if runs[0].len() + runs[1].len() > options.max_ranges {
            continue;
        }
        let table = [header.clone(), encode(&regions, &runs)?].concat();
        let (v4, v6, kib) = (runs[0].len(), runs[1].len(), table.len().div_ceil(1024));
        println!("{} regions, {v4} IPv4 ranges, {v6} IPv6 ranges: {kib} KiB", regions.all.len());
        if kib <= options.max_kib {
            let decoded =
                region_table::decode_table(&table).context("steerdns cannot decode the new table")?;
            ensure!(
                (decoded.v4.len(), decoded.v6.len()) == (v4, v6),
                "the new table decodes to other ranges"
            );
            print!("{}", String::from_utf8_lossy(&header));
            return std::fs::write(&options.output, table)
                .with_context(|| format!("cannot write `{}`", options.output.display()));
        }
    }
    bail!("the table does not fit the limits; increase --max-kib or --max-ranges")
}

/// How much a range counts; a /24 counts 1. Weight grows more slowly than size, because large blocks are used more sparsely.
fn weight_v4(range: &Range) -> f64 {
    (range.len as f64).powf(0.75)
}

/// The same for IPv6, where size says even less about use: a /40 counts as much as a /24 of IPv4, and anything wider than a /24 as a /24.
fn weight_v6(range: &Range) -> f64 {
    (range.len.min(1 << 32) as f64 / 65536.0).powf(0.2)
}

/// The compressed frames of the table.
fn encode(regions: &Regions, runs: &[Vec<Run>; 2]) -> anyhow::Result<Vec<u8>> {
    // The country's number and the region's number within it, for each region.
    let mut numbers: Vec<(u8, u8)> = Vec::new();
    let mut list = Vec::new();
    for (country, same) in (0..).zip(regions.all.chunk_by(|a, b| a.area.0 == b.area.0)) {
        numbers.extend((0..same.len()).map(|at| (country, at as u8)));
        same.iter().for_each(|region| push_region(&mut list, region));
    }
    let mut frames = compress(&list)?;
    for runs in runs {
        for column in columns(runs, &numbers) {
            frames.extend(compress(&column)?);
        }
    }
    Ok(frames)
}

fn push_region(list: &mut Vec<u8>, region: &Region) {
    let (country, subdivision) = region.area;
    let code = subdivision.map_or(country.to_string(), |subdivision| subdivision.to_string());
    list.extend(format!("{code:<6}").bytes());
    list.extend(
        region.center.degrees().iter().flat_map(|degrees| ((degrees * 100.0).round() as i16).to_be_bytes()),
    );
}

/// The starts, countries and regions of one family.
fn columns(runs: &[Run], numbers: &[(u8, u8)]) -> [Vec<u8>; 3] {
    let [mut starts, mut countries, mut regions] = [const { Vec::new() }; 3];
    for pair in runs.windows(2) {
        let zeros = pair[1].start.trailing_zeros();
        let steps = (pair[1].start >> zeros) - (pair[0].start >> zeros);
        // The start is odd after the shift, so the lowest bit of the distance follows from the previous start.
        let steps = (steps - 1) / 2;
        starts.push((zeros as u8) << 2 | steps.min(3) as u8);
        if steps >= 3 {
            push_leb128(&mut starts, steps - 3);
        }
    }
    let (mut recent, mut last_country) = ([None, None], None);
    for run in runs {
        match run.region.map(|region| numbers[usize::from(region)]) {
            _ if run.region == recent[0] => countries.push(SAME_AS_SECOND_LAST),
            None => countries.push(UNKNOWN),
            Some((country, region)) => {
                countries.push(if last_country == Some(country) { SAME_COUNTRY } else { country });
                regions.push(region);
                last_country = Some(country);
            }
        }
        recent = [recent[1], run.region];
    }
    [starts, countries, regions]
}

#[cfg(test)]
mod tests {
    use steerdns::places::geo::location::{Country, GeoPoint, Subdivision};

    use super::*;
    use crate::clustering::Position;

    #[test]
    fn steerdns_decodes_what_is_encoded() {
        let region = |code: &str, lat, lon| Region {
            area: (Country::parse(&code[..2]).unwrap(), Subdivision::parse(code)),
            center: Position::of(GeoPoint::new(lat, lon).unwrap()),
        };
        let all =
            vec![region("AU-NSW", -33.87, 151.21), region("US-CA", 37.5, -122.0), region("US", 39.0, -95.0)];
        let runs = [(0, None), (1, Some(1)), (2, Some(2)), (3, Some(1)), (64, None), (0xfffff1, Some(0))];
        let runs = runs.map(|(start, region)| Run { start, region }).to_vec();
        let frames = encode(&Regions { all, of_place: Vec::new() }, &[runs.clone(), runs.clone()]).unwrap();
        let places =
            region_table::decode_table(&[header("region", "test", 0, &[]).unwrap(), frames].concat())
                .unwrap();
        let expected: Vec<_> =
            runs.iter().map(|run| (run.start << 8, run.region.map_or(0, |id| u32::from(id) + 1))).collect();
        assert_eq!(
            places.v4.iter().map(|at| (at.start.into(), at.location_id)).collect::<Vec<_>>(),
            expected
        );
        assert_eq!(places.v6.iter().map(|at| (at.start, at.location_id)).collect::<Vec<_>>(), expected);
        assert_eq!(places.locations[1].subdivision, Subdivision::parse("AU-NSW"));
        assert_eq!(places.locations[1].point, GeoPoint::new(-33.87, 151.21));
    }
}
