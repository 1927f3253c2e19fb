//! Generates the region table, in the format that `src/core/topology/geo/region_table.rs` reads.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use steerdns_core::topology::geo::location::Prefix;
use steerdns_core::topology::geo::region_table::{self, SAME_AS_SECOND_LAST, SAME_COUNTRY, UNKNOWN};

use crate::clustering::{RegionSet, TableRegion, group_into_regions};
use crate::encoding::{build_header, compress, push_leb128};
use crate::smoothing::{RegionRun, smooth_ranges};
use crate::source::{LocatedRange, SourceData};

/// The initial cost of starting a new run, expressed as km of error for one /24.
const FIRST_RUN_COST: f64 = 300.0;
/// The factor by which the run cost grows while the table is too large, and the maximum number of attempts.
const RUN_COST_STEP: f64 = 1.1;
const ATTEMPTS_MAX: usize = 50;
const RESOLVER_NETWORKS: &str = include_str!("../../../resolver_networks.txt");
/// The weight of a range in those networks, which no saving in size outweighs.
const RESOLVER_WEIGHT: f64 = 1e6;

#[derive(clap::Args)]
pub struct RegionsOptions {
    /// City database (.mmdb), or one database per address family
    #[arg(required = true)]
    databases: Vec<PathBuf>,
    /// Output file
    #[arg(long, default_value = "geoip/regions.table")]
    output: PathBuf,
    /// Maximum table size in KiB
    #[arg(long, default_value_t = 1400)]
    max_kib: usize,
    /// Maximum number of IPv4 and IPv6 ranges combined (affects startup time and memory usage)
    #[arg(long, default_value_t = 1_200_000)]
    max_ranges: usize,
    /// Name of the source database
    #[arg(long, default_value = "DB-IP IP to City Lite")]
    source: String,
    /// License of the source database, which must allow redistribution
    #[arg(long, default_value = "CC BY 4.0")]
    license: String,
    /// Copyright holder of the source database
    #[arg(long, default_value = "DB-IP, db-ip.com")]
    copyright: String,
    /// Text of the attribution link on the dashboard
    #[arg(long, default_value = "IP Geolocation by DB-IP")]
    link_text: String,
    /// URL of the attribution link
    #[arg(long, default_value = "https://db-ip.com")]
    link_url: String,
}

/// Builds the most accurate region table that fits the size limits, and writes it to the output file.
pub fn generate_table(options: &RegionsOptions) -> anyhow::Result<()> {
    let source = SourceData::read(&options.databases)?;
    let (locations, ranges) = (&source.locations.locations, source.ranges());
    for (family, ranges) in ["IPv4", "IPv6"].iter().zip(&ranges) {
        let is_located = ranges.iter().any(|range| locations[range.location as usize].country.is_some());
        ensure!(is_located, "no {family} locations found; pass a City database for each address family");
    }
    let mut weights: [Vec<f64>; 2] =
        [ranges[0].iter().map(weight_v4).collect(), ranges[1].iter().map(weight_v6).collect()];
    let mut shares = vec![0.0; locations.len()];
    let total: f64 = weights.iter().flatten().sum();
    for (range, weight) in ranges.iter().flatten().zip(weights.iter().flatten()) {
        shares[range.location as usize] += weight / total;
    }
    let regions = group_into_regions(locations, &shares);
    raise_resolver_weights(RESOLVER_NETWORKS, &ranges, &mut weights)?;
    let confirmed = source.confirm_countries(&ranges);
    let attribution = [
        ("licence", &*options.license),
        ("copyright", &options.copyright),
        ("link-text", &options.link_text),
        ("link-url", &options.link_url),
    ];
    let header = build_header("region", &options.source, source.build_epoch, &attribution)?;
    for run_cost in
        std::iter::successors(Some(FIRST_RUN_COST), |cost| Some(cost * RUN_COST_STEP)).take(ATTEMPTS_MAX)
    {
        let runs = [0, 1].map(|family| {
            smooth_ranges(
                &ranges[family],
                &weights[family],
                &confirmed[family],
                locations,
                &regions,
                run_cost,
            )
        });
        if runs[0].len() + runs[1].len() > options.max_ranges {
            continue;
        }
        let table = [header.clone(), encode_table(&regions, &runs)?].concat();
        let (v4, v6, kib) = (runs[0].len(), runs[1].len(), table.len().div_ceil(1024));
        println!("{} regions, {v4} IPv4 ranges, {v6} IPv6 ranges: {kib} KiB", regions.all.len());
        if kib <= options.max_kib {
            let decoded = region_table::decode_table(&table).context("cannot decode the generated table")?;
            ensure!(
                (decoded.v4.len(), decoded.v6.len()) == (v4, v6),
                "the generated table decodes to a different number of ranges"
            );
            print!("{}", String::from_utf8_lossy(&header));
            return std::fs::write(&options.output, table)
                .with_context(|| format!("cannot write `{}`", options.output.display()));
        }
    }
    bail!("the table exceeds the size limits; increase --max-kib or --max-ranges")
}

/// Returns the weight of an IPv4 range; a /24 weighs 1. Weight grows more slowly than size, because large
/// blocks are used more sparsely.
fn weight_v4(range: &LocatedRange) -> f64 {
    (range.len as f64).powf(0.75)
}

/// Returns the weight of an IPv6 range, whose size says even less about its use. A /40 weighs as much as an
/// IPv4 /24, and ranges wider than a /24 weigh the same as a /24.
fn weight_v6(range: &LocatedRange) -> f64 {
    (range.len.min(1 << 32) as f64 / 65536.0).powf(0.2)
}

/// `networks` has a prefix or a comment on each line.
fn raise_resolver_weights(
    networks: &str,
    ranges: &[Vec<LocatedRange>; 2],
    weights: &mut [Vec<f64>; 2],
) -> anyhow::Result<()> {
    for line in networks.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let prefix = Prefix::parse(line).with_context(|| format!("invalid resolver network `{line}`"))?;
        let (family, start, unit_len) = match prefix.address() {
            IpAddr::V4(address) => (0, u64::from(address.to_bits() >> 8), 24_u8),
            IpAddr::V6(address) => (1, (address.to_bits() >> 72) as u64, 56),
        };
        let end = start + (1 << unit_len.saturating_sub(prefix.prefix_len()));
        let first = ranges[family].partition_point(|range| range.start + range.len <= start);
        weights[family][first..ranges[family].partition_point(|range| range.start < end)]
            .fill(RESOLVER_WEIGHT);
    }
    Ok(())
}

/// Encodes the region list and the runs of both families as a sequence of compressed frames.
fn encode_table(regions: &RegionSet, runs: &[Vec<RegionRun>; 2]) -> anyhow::Result<Vec<u8>> {
    // For each region: the number of its country, and its number within that country.
    let mut numbers: Vec<(u8, u8)> = Vec::new();
    let mut list = Vec::new();
    for (country, country_regions) in (0..).zip(regions.all.chunk_by(|a, b| a.area.0 == b.area.0)) {
        numbers.extend((0..country_regions.len()).map(|index| (country, index as u8)));
        country_regions.iter().for_each(|region| push_region(&mut list, region));
    }
    let mut frames = compress(&list)?;
    for runs in runs {
        for column in encode_columns(runs, &numbers) {
            frames.extend(compress(&column)?);
        }
    }
    Ok(frames)
}

/// Appends a region's entry: its code, padded to six bytes, and its center in hundredths of a degree.
fn push_region(list: &mut Vec<u8>, region: &TableRegion) {
    let (country, subdivision) = region.area;
    let code = subdivision.map_or(country.to_string(), |subdivision| subdivision.to_string());
    list.extend(format!("{code:<6}").bytes());
    list.extend(
        region
            .center
            .to_degrees()
            .iter()
            .flat_map(|degrees| ((degrees * 100.0).round() as i16).to_be_bytes()),
    );
}

/// Encodes the runs of one address family as three columns: starts, countries and regions.
fn encode_columns(runs: &[RegionRun], numbers: &[(u8, u8)]) -> [Vec<u8>; 3] {
    let [mut starts, mut countries, mut regions] = [const { Vec::new() }; 3];
    for pair in runs.windows(2) {
        let zeros = pair[1].start.trailing_zeros();
        let steps = (pair[1].start >> zeros) - (pair[0].start >> zeros);
        // The start is odd after the shift, so the lowest bit of the distance follows from the previous
        // start.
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
    use steerdns_core::topology::geo::location::{Country, GeoPoint, Subdivision};

    use super::*;
    use crate::clustering::CartesianPoint;

    #[test]
    fn only_ranges_that_overlap_a_resolver_network_gain_weight() {
        let family = [0, 255, 300, 512].map(|start| LocatedRange { start, len: 2, location: 0 }).to_vec();
        let mut weights = [vec![1.0; 4], vec![1.0; 4]];
        raise_resolver_weights("# a\n0.1.0.0/16\n\n0:0:1::/48", &[family.clone(), family], &mut weights)
            .unwrap();
        assert_eq!(weights, [[1.0, RESOLVER_WEIGHT, RESOLVER_WEIGHT, 1.0]; 2]);
    }

    #[test]
    fn encoded_table_round_trips() {
        let region = |code: &str, lat, lon| TableRegion {
            area: (Country::parse(&code[..2]).unwrap(), Subdivision::parse(code)),
            center: CartesianPoint::from_point(GeoPoint::new(lat, lon).unwrap()),
        };
        let all =
            vec![region("AU-NSW", -33.87, 151.21), region("US-CA", 37.5, -122.0), region("US", 39.0, -95.0)];
        let runs = [(0, None), (1, Some(1)), (2, Some(2)), (3, Some(1)), (64, None), (0xfffff1, Some(0))];
        let runs = runs.map(|(start, region)| RegionRun { start, region }).to_vec();
        let frames =
            encode_table(&RegionSet { all, by_location: Vec::new() }, &[runs.clone(), runs.clone()]).unwrap();
        let locations =
            region_table::decode_table(&[build_header("region", "test", 0, &[]).unwrap(), frames].concat())
                .unwrap();
        let expected: Vec<_> =
            runs.iter().map(|run| (run.start << 8, run.region.map_or(0, |id| u32::from(id) + 1))).collect();
        assert_eq!(
            locations.v4.iter().map(|range| (range.start.into(), range.location_id)).collect::<Vec<_>>(),
            expected
        );
        assert_eq!(
            locations.v6.iter().map(|range| (range.start, range.location_id)).collect::<Vec<_>>(),
            expected
        );
        assert_eq!(locations.locations[1].subdivision, Subdivision::parse("AU-NSW"));
        assert_eq!(locations.locations[1].point, GeoPoint::new(-33.87, 151.21));
    }
}
