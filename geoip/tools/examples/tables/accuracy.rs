//! Compares the tables with a City database, which counts as the truth.
//!
//! The penalty of a client is the RTT that steerdns estimates from its true location to the cluster that a table selects, minus that to
//! the nearest cluster. A client that a table does not locate gets the first cluster.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;

use anyhow::Context;
use steerdns::places::geo::cities;
use steerdns::places::geo::embedded::BuiltinTable;
use steerdns::places::geo::location::{GeoLocation, GeoPoint};
use steerdns::places::geo::location_table::LocationTable;
use steerdns::places::geo::region_table;
use steerdns::steering::ranker::estimate_rtt_ms;

use crate::clustering::Position;
use crate::source::{Range, Source};

/// Into how many sets of clusters the cities that steerdns knows are divided; each set gets about 12.
const CITY_SETS: usize = 19;
/// An IPv6 range counts for at most a /32 (in /56s), the usual allocation: wider ones are mostly unused.
const RANGE_LEN_MAX_V6: u64 = 1 << 24;
/// How many /24s or /56s of a range are looked up at most.
const SAMPLES_MAX: u64 = 32;

#[derive(clap::Args)]
pub struct Options {
    /// A City database (.mmdb), or one for each address family
    #[arg(required = true)]
    databases: Vec<PathBuf>,
    /// The region table to measure
    #[arg(long, default_value = "geoip/regions.table")]
    table: PathBuf,
    /// The cities of the clusters; by default those of the demo
    #[arg(long, value_delimiter = ',', default_value = "sin,cgk,bkk,sgn,iad,pdx,yyz,fra,lhr,cdg,gru,eze")]
    clusters: Vec<String>,
}

/// How often a table has one location where the source has another: weighted by addresses, and by ranges.
struct Pair {
    truth: usize,
    found: usize,
    weights: [f64; 2],
}

/// Clusters, and the distance to the nearest one from each location of the source.
struct ClusterSet {
    clusters: Vec<(GeoPoint, Position)>,
    nearest_km: Vec<f64>,
}

/// Prints a Markdown table with one row for each table, family and weighting.
pub fn report(options: &Options) -> anyhow::Result<()> {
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
    let source = Source::read(&options.databases)?;
    let (truths, ranges) = (&source.places.locations, source.ranges());

    let sizes = [source.bytes, bytes.len(), BuiltinTable::Countries.size()].map(|size| size.div_ceil(1024));
    println!("City database: {} KiB, regions: {} KiB, countries: {} KiB\n", sizes[0], sizes[1], sizes[2]);
    println!(
        "| table | mean over | penalty, given clusters | penalty, other sets | same country | same subdivision |"
    );
    println!("| --- | --- | ---: | ---: | ---: | ---: |");
    let given = ClusterSet::new(clusters, truths);
    let others: Vec<ClusterSet> = city_sets.into_iter().map(|set| ClusterSet::new(set, truths)).collect();
    for (name, table) in [("regions", &regions), ("countries", &countries)] {
        let v4 = pairs(&ranges[0], table, u64::MAX, |unit| Ipv4Addr::from((unit << 8) as u32).into());
        let v6 =
            pairs(&ranges[1], table, RANGE_LEN_MAX_V6, |unit| Ipv6Addr::from(u128::from(unit) << 72).into());
        for (family, pairs) in [("IPv4", v4), ("IPv6", v6)] {
            let penalty = given.penalties_ms(&pairs, truths, &table.locations);
            let others = others.iter().map(|set| set.penalties_ms(&pairs, truths, &table.locations));
            let others =
                others.fold([0.0; 2], |sum, set| [0, 1].map(|at| sum[at] + set[at] / CITY_SETS as f64));
            let percent = |is_same: fn(&GeoLocation, &GeoLocation) -> Option<bool>| {
                means(&pairs, |pair| {
                    Some(100.0 * f64::from(is_same(&truths[pair.truth], &table.locations[pair.found])?))
                })
            };
            let country = percent(|truth, found| Some(found.country == Some(truth.country?)));
            let subdivision = percent(|truth, found| Some(found.subdivision == Some(truth.subdivision?)));
            for (at, unit) in ["addresses", "ranges"].iter().enumerate() {
                println!(
                    "| `{name}` | {family} {unit} | {:.2} ms | {:.2} ms | {:.1}% | {:.1}% |",
                    penalty[at], others[at], country[at], subdivision[at]
                );
            }
        }
    }
    Ok(())
}

impl ClusterSet {
    fn new(clusters: Vec<GeoPoint>, truths: &[GeoLocation]) -> ClusterSet {
        let clusters: Vec<_> = clusters.into_iter().map(|point| (point, Position::of(point))).collect();
        let distance = |truth: &GeoLocation| {
            truth.point.map_or(0.0, |point| point.distance_km(nearest(&clusters, point)))
        };
        ClusterSet { nearest_km: truths.iter().map(distance).collect(), clusters }
    }

    /// The mean penalties of a table whose locations are `found`.
    fn penalties_ms(&self, pairs: &[Pair], truths: &[GeoLocation], found: &[GeoLocation]) -> [f64; 2] {
        let select = |place: &GeoLocation| {
            place.point.map_or(self.clusters[0].0, |point| nearest(&self.clusters, point))
        };
        let selected: Vec<GeoPoint> = found.iter().map(select).collect();
        means(pairs, |pair| {
            let km = truths[pair.truth].point?.distance_km(selected[pair.found]);
            Some(estimate_rtt_ms(km) - estimate_rtt_ms(self.nearest_km[pair.truth]))
        })
    }
}

fn nearest(clusters: &[(GeoPoint, Position)], to: GeoPoint) -> GeoPoint {
    let to = Position::of(to);
    let distances = clusters.iter().map(|(point, position)| (position.squared_km(to), *point));
    distances.min_by(|a, b| a.0.total_cmp(&b.0)).expect("a set has clusters").1
}

/// Looks up each range of the source in `table`: each /24 or /56 of it, or evenly spaced ones.
fn pairs(
    ranges: &[Range],
    table: &LocationTable,
    len_max: u64,
    address: impl Fn(u64) -> IpAddr,
) -> Vec<Pair> {
    let mut weights = std::collections::HashMap::<(u32, u32), [f64; 2]>::new();
    for range in ranges {
        let samples = range.len.min(SAMPLES_MAX);
        let found = (0..samples).map(|at| table.lookup_id(address(range.start + at * range.len / samples)));
        for same in found.collect::<Vec<u32>>().chunk_by(|a, b| a == b) {
            let share = same.len() as f64 / samples as f64;
            let sums = weights.entry((range.place, same[0])).or_default();
            *sums = [sums[0] + share * range.len.min(len_max) as f64, sums[1] + share];
        }
    }
    let pair = |((truth, found), weights)| Pair { truth: truth as usize, found: found as usize, weights };
    weights.into_iter().map(pair).collect()
}

/// The means of `value` under both weightings, over the pairs for which it is defined.
fn means(pairs: &[Pair], value: impl Fn(&Pair) -> Option<f64>) -> [f64; 2] {
    let (mut sums, mut totals) = ([0.0; 2], [0.0; 2]);
    for pair in pairs {
        let Some(value) = value(pair) else { continue };
        for at in 0..2 {
            sums[at] += pair.weights[at] * value;
            totals[at] += pair.weights[at];
        }
    }
    [0, 1].map(|at| sums[at] / totals[at])
}
