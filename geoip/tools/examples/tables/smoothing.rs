//! Assigns a region to every source range, so that long runs of ranges share one region.
//!
//! Each run costs bytes, and each range outside its true region costs accuracy. The Viterbi algorithm
//! minimizes the sum. A /24 in Singapore inside an American block thus keeps its location, while a /24 in the
//! next town joins its neighbors.

use steerdns_core::topology::geo::location::GeoLocation;

use crate::clustering::{CartesianPoint, RegionSet};
use crate::source::LocatedRange;

/// A location error much smaller than this rarely changes the nearest cluster, and costs little when it does.
/// The loss is therefore quadratic in the distance below this value, and linear above it.
const CLUSTER_SPACING_KM: f64 = 500.0;
/// The added loss of a wrong country. It is high because rules often depend on the country.
const WRONG_COUNTRY_KM: f64 = 1500.0;
/// The added loss of a wrong subdivision.
const WRONG_SUBDIVISION_KM: f64 = 100.0;

/// Consecutive ranges that share one region. A run ends where the next one starts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RegionRun {
    /// The number of the first /24 or /56.
    pub start: u64,
    /// An index into [`RegionSet::all`]; `None` if the location is unknown.
    pub region: Option<u16>,
}

/// The cheapest assignment so far that ends in a run of `region`.
struct ViterbiPath {
    region: Option<u16>,
    cost: f64,
    /// The index of its last run among all candidate runs.
    last_run: usize,
}

/// Returns the runs that minimize the weighted loss, in km, plus `run_cost` per run. Addresses without a
/// location never gain one, and located addresses never lose theirs. A range that is marked in `confirmed`
/// keeps its country.
pub fn smooth_ranges(
    ranges: &[LocatedRange],
    weights: &[f64],
    confirmed: &[bool],
    locations: &[GeoLocation],
    regions: &RegionSet,
    run_cost: f64,
) -> Vec<RegionRun> {
    let positions: Vec<CartesianPoint> = locations
        .iter()
        .map(|location| location.point.map(CartesianPoint::from_point).unwrap_or_default())
        .collect();
    // Each candidate has the index of the run before it.
    let mut candidates: Vec<(RegionRun, Option<usize>)> = Vec::new();
    let mut paths: Vec<ViterbiPath> = Vec::new();
    let cheapest = |paths: &[ViterbiPath]| {
        paths.iter().min_by(|a, b| a.cost.total_cmp(&b.cost)).map(|path| (path.cost, path.last_run)).unzip()
    };
    let country_of = |region: Option<u16>| region.map(|region| regions.all[usize::from(region)].area.0);
    for ((range, weight), is_confirmed) in ranges.iter().zip(weights).zip(confirmed) {
        let (true_region, position) =
            (regions.by_location[range.location as usize], positions[range.location as usize]);
        let (min_cost, previous_run) = cheapest(&paths);
        let cost = min_cost.unwrap_or(0.0) + run_cost;
        paths.retain(|path| path.cost < cost);
        if *is_confirmed {
            paths.retain(|path| country_of(path.region) == country_of(true_region));
        }
        if paths.iter().all(|path| path.region != true_region) {
            paths.push(ViterbiPath { region: true_region, cost, last_run: candidates.len() });
            candidates.push((RegionRun { start: range.start, region: true_region }, previous_run));
        }
        paths
            .iter_mut()
            .for_each(|path| path.cost += weight * loss_km(regions, true_region, position, path.region));
    }
    let chain = std::iter::successors(cheapest(&paths).1, |index| candidates[*index].1);
    let mut runs: Vec<RegionRun> = chain.map(|index| candidates[index].0).collect();
    runs.reverse();
    runs.dedup_by_key(|run| run.region);
    runs
}

/// Returns the loss of putting a city at `position`, which belongs to `true_region`, into the region
/// `assigned`.
fn loss_km(
    regions: &RegionSet,
    true_region: Option<u16>,
    position: CartesianPoint,
    assigned: Option<u16>,
) -> f64 {
    let (true_region, assigned) = match (true_region, assigned) {
        (Some(true_region), Some(assigned)) => {
            (&regions.all[usize::from(true_region)], &regions.all[usize::from(assigned)])
        }
        (None, None) => return 0.0,
        _ => return f64::INFINITY,
    };
    let squared_km = position.distance_squared_km(assigned.center);
    let wrong_area = if true_region.area.0 != assigned.area.0 {
        WRONG_COUNTRY_KM
    } else if true_region.area != assigned.area {
        WRONG_SUBDIVISION_KM
    } else {
        0.0
    };
    squared_km / (squared_km.sqrt() + CLUSTER_SPACING_KM) + wrong_area
}

#[cfg(test)]
mod tests {
    use steerdns_core::topology::geo::location::{Country, GeoPoint};

    use super::*;
    use crate::clustering::group_into_regions;

    #[test]
    fn a_tiny_range_keeps_its_country_only_if_a_registry_confirms_it() {
        let city = |code, lat, lon| GeoLocation {
            country: Country::parse(code),
            point: GeoPoint::new(lat, lon),
            ..GeoLocation::default()
        };
        let locations = [GeoLocation::default(), city("DE", 50.1, 8.7), city("NL", 52.4, 4.9)];
        let regions = group_into_regions(&locations, &[0.3; 3]);
        let ranges =
            [(0, 1), (1, 2), (2, 1)].map(|(start, location)| LocatedRange { start, len: 1, location });
        for (is_confirmed, run_count) in [(false, 1), (true, 3)] {
            let confirmed = [false, is_confirmed, false];
            let runs = smooth_ranges(&ranges, &[9.0, 0.1, 9.0], &confirmed, &locations, &regions, 200.0);
            assert_eq!(runs.len(), run_count);
        }
    }

    #[test]
    fn a_small_range_joins_its_neighbors_unless_it_is_far_away_or_unknown() {
        let city = |lat, lon| GeoLocation {
            country: Country::parse("US"),
            point: GeoPoint::new(lat, lon),
            ..GeoLocation::default()
        };
        let locations = [GeoLocation::default(), city(40.7, -74.0), city(38.9, -77.0), city(37.8, -122.4)];
        let regions = group_into_regions(&locations, &[0.25; 4]);
        let ranges = (0..).zip([1, 2, 1, 3, 1, 0, 1]).map(|(start, location)| LocatedRange {
            start,
            len: 1,
            location,
        });
        let weights = [9.0, 1.0, 9.0, 1.0, 9.0, 1.0, 9.0];
        let runs =
            smooth_ranges(&ranges.collect::<Vec<_>>(), &weights, &[true; 7], &locations, &regions, 200.0);
        let expected = [(0, 1), (3, 3), (4, 1), (5, 0), (6, 1)];
        assert_eq!(
            runs,
            expected.map(|(start, location)| RegionRun { start, region: regions.by_location[location] })
        );
    }
}
