//! Measures the accuracy of the built-in tables, using a City database as ground truth.
//!
//! A client's penalty is the estimated RTT from its true location to the cluster that a table selects, minus
//! the RTT to its nearest cluster. A client that the table cannot locate is sent to the first cluster.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;

use anyhow::Context;
use steerdns_core::steering::distance::DistanceModel::GreatCircle;
use steerdns_core::topology::geo::cities;
use steerdns_core::topology::geo::embedded::BuiltinTable;
use steerdns_core::topology::geo::location::{GeoLocation, GeoPoint};
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_core::topology::geo::region_table;

use crate::clustering::CartesianPoint;
use crate::source::{LocatedRange, SourceData};

/// The number of cluster sets into which the built-in cities are divided. Each set gets about 12.
const CITY_SETS: usize = 19;
/// An IPv6 range is weighted as at most a /32 (in /56s), the usual allocation. Wider ranges are mostly
/// unused.
const RANGE_LEN_MAX_V6: u64 = 1 << 24;
/// The maximum number of /24s or /56s that are looked up per range.
const SAMPLES_MAX: u64 = 32;

#[derive(clap::Args)]
pub struct AccuracyOptions {
    /// City database (.mmdb), or one database per address family
    #[arg(required = true)]
    databases: Vec<PathBuf>,
    /// Region table to evaluate
    #[arg(long, default_value = "geoip/regions.table")]
    table: PathBuf,
    /// Cities in which the clusters are located (the default matches the demo)
    #[arg(long, value_delimiter = ',', default_value = "sin,cgk,bkk,sgn,iad,pdx,yyz,fra,lhr,cdg,gru,eze")]
    clusters: Vec<String>,
}

/// A location in the source and the location that a table returns for it, with the weight of this combination
/// by addresses and by ranges.
struct LocationPair {
    truth: usize,
    found: usize,
    weights: [f64; 2],
}

/// A set of clusters, and the distance from each source location to the nearest of them.
struct ClusterSet {
    clusters: Vec<(GeoPoint, CartesianPoint)>,
    nearest_km: Vec<f64>,
}

/// Prints a Markdown table with one row for each table, family and weighting.
pub fn print_report(options: &AccuracyOptions) -> anyhow::Result<()> {
    let city = |name: &String| {
        cities::find_by_name(name)
            .first()
            .map(|city| city.point())
            .with_context(|| format!("unknown city `{name}`"))
    };
    let clusters = options.clusters.iter().map(city).collect::<anyhow::Result<Vec<GeoPoint>>>()?;
    let city_set = |set| cities::all_cities().skip(set).step_by(CITY_SETS).map(|city| city.point()).collect();
    let city_sets: Vec<Vec<GeoPoint>> = (0..CITY_SETS).map(city_set).collect();
    let path = options.table.display();
    let bytes = std::fs::read(&options.table).with_context(|| format!("cannot read `{path}`"))?;
    let regions =
        region_table::decode_table(&bytes).with_context(|| format!("`{path}` is not a region table"))?;
    let countries = LocationTable::from_sources(&[BuiltinTable::Countries.load_database()], &[]);
    let source = SourceData::read(&options.databases)?;
    let (truths, ranges) = (&source.locations.locations, source.ranges());

    let sizes =
        [source.total_bytes, bytes.len(), BuiltinTable::Countries.size()].map(|size| size.div_ceil(1024));
    println!("City database: {} KiB, regions: {} KiB, countries: {} KiB\n", sizes[0], sizes[1], sizes[2]);
    println!(
        "| Table | Weighting | Penalty (--clusters) | Penalty (other sets) | Country match | Subdivision match |"
    );
    println!("| --- | --- | ---: | ---: | ---: | ---: |");
    let given = ClusterSet::new(clusters, truths);
    let others: Vec<ClusterSet> = city_sets.into_iter().map(|set| ClusterSet::new(set, truths)).collect();
    for (name, table) in [("regions", &regions), ("countries", &countries)] {
        let v4 = sample_pairs(&ranges[0], table, u64::MAX, |unit| Ipv4Addr::from((unit << 8) as u32).into());
        let v6 = sample_pairs(&ranges[1], table, RANGE_LEN_MAX_V6, |unit| {
            Ipv6Addr::from(u128::from(unit) << 72).into()
        });
        for (family, pairs) in [("IPv4", v4), ("IPv6", v6)] {
            let penalty = given.mean_penalties_ms(&pairs, truths, &table.locations);
            let others = others.iter().map(|set| set.mean_penalties_ms(&pairs, truths, &table.locations));
            let others = others.fold([0.0; 2], |sum, set| [0, 1].map(|i| sum[i] + set[i] / CITY_SETS as f64));
            let percent = |is_same: fn(&GeoLocation, &GeoLocation) -> Option<bool>| {
                weighted_means(&pairs, |pair| {
                    Some(100.0 * f64::from(is_same(&truths[pair.truth], &table.locations[pair.found])?))
                })
            };
            let country = percent(|truth, found| Some(found.country == Some(truth.country?)));
            let subdivision = percent(|truth, found| Some(found.subdivision == Some(truth.subdivision?)));
            for (i, unit) in ["addresses", "ranges"].iter().enumerate() {
                println!(
                    "| `{name}` | {family} {unit} | {:.2} ms | {:.2} ms | {:.1}% | {:.1}% |",
                    penalty[i], others[i], country[i], subdivision[i]
                );
            }
        }
    }
    Ok(())
}

impl ClusterSet {
    fn new(clusters: Vec<GeoPoint>, truths: &[GeoLocation]) -> ClusterSet {
        let clusters: Vec<_> =
            clusters.into_iter().map(|point| (point, CartesianPoint::from_point(point))).collect();
        let distance = |truth: &GeoLocation| {
            truth.point.map_or(0.0, |point| point.distance_km(nearest_cluster(&clusters, point)))
        };
        ClusterSet { nearest_km: truths.iter().map(distance).collect(), clusters }
    }

    /// Returns the mean penalty, by addresses and by ranges, of a table whose locations are `found`.
    fn mean_penalties_ms(
        &self,
        pairs: &[LocationPair],
        truths: &[GeoLocation],
        found: &[GeoLocation],
    ) -> [f64; 2] {
        let select = |location: &GeoLocation| {
            location.point.map_or(self.clusters[0].0, |point| nearest_cluster(&self.clusters, point))
        };
        let selected: Vec<GeoPoint> = found.iter().map(select).collect();
        weighted_means(pairs, |pair| {
            let km = truths[pair.truth].point?.distance_km(selected[pair.found]);
            Some(GreatCircle.estimate_rtt_ms(km) - GreatCircle.estimate_rtt_ms(self.nearest_km[pair.truth]))
        })
    }
}

fn nearest_cluster(clusters: &[(GeoPoint, CartesianPoint)], to: GeoPoint) -> GeoPoint {
    let to = CartesianPoint::from_point(to);
    let distances = clusters.iter().map(|(point, position)| (position.distance_squared_km(to), *point));
    distances.min_by(|a, b| a.0.total_cmp(&b.0)).expect("a cluster set is never empty").1
}

/// Looks up every source range in `table`, and returns the weighted location pairs. Samples each /24 or /56
/// of a small range, and evenly spaced ones of a large range.
///
/// `len_max` caps the weight of a range, and `address` converts the number of a /24 or /56 to its first
/// address.
fn sample_pairs(
    ranges: &[LocatedRange],
    table: &LocationTable,
    len_max: u64,
    address: impl Fn(u64) -> IpAddr,
) -> Vec<LocationPair> {
    let mut weights = std::collections::HashMap::<(u32, u32), [f64; 2]>::new();
    for range in ranges {
        let samples = range.len.min(SAMPLES_MAX);
        let found = (0..samples).map(|i| table.lookup_id(address(range.start + i * range.len / samples)));
        for same in found.collect::<Vec<u32>>().chunk_by(|a, b| a == b) {
            let share = same.len() as f64 / samples as f64;
            let sums = weights.entry((range.location, same[0])).or_default();
            *sums = [sums[0] + share * range.len.min(len_max) as f64, sums[1] + share];
        }
    }
    let pair =
        |((truth, found), weights)| LocationPair { truth: truth as usize, found: found as usize, weights };
    weights.into_iter().map(pair).collect()
}

/// Returns the mean of `value` by addresses and by ranges, skipping pairs for which it is `None`.
fn weighted_means(pairs: &[LocationPair], value: impl Fn(&LocationPair) -> Option<f64>) -> [f64; 2] {
    let (mut sums, mut totals) = ([0.0; 2], [0.0; 2]);
    for pair in pairs {
        let Some(value) = value(pair) else { continue };
        for i in 0..2 {
            sums[i] += pair.weights[i] * value;
            totals[i] += pair.weights[i];
        }
    }
    [0, 1].map(|i| sums[i] / totals[i])
}
