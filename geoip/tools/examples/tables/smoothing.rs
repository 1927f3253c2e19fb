//! Assigns a region to every range of the source, so that long runs of ranges share one.
//!
//! Each run costs bytes, and each range that is not in its own region costs accuracy. The Viterbi algorithm minimizes the sum. A /24 in
//! Singapore within an American block thus keeps its location, while a /24 in the next town joins its neighbors.

use steerdns::places::geo::location::GeoLocation;

use crate::clustering::{Position, Regions};
use crate::source::Range;

/// An error in location much smaller than this seldom changes the nearest cluster, and costs little when it does. The loss is therefore
/// quadratic in the distance below this, and linear above.
const CLUSTER_SPACING_KM: f64 = 500.0;
/// The added loss of a wrong country. It is high because rules often depend on the country.
const WRONG_COUNTRY_KM: f64 = 1500.0;
/// The added loss of a wrong subdivision.
const WRONG_SUBDIVISION_KM: f64 = 100.0;

/// Consecutive ranges with one region, up to the next run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Run {
    /// The number of the first /24 or /56.
    pub start: u64,
    /// An index into [`Regions::all`]; `None` if the location is unknown.
    pub region: Option<u16>,
}

/// The cheapest assignment so far that ends in a run of `region`.
struct Path {
    region: Option<u16>,
    cost: f64,
    /// The index of its last run among all candidate runs.
    last: usize,
}

/// The runs that minimize the weighted loss, in km, plus `run_cost` for each run. Unknown addresses stay unknown, and known ones known.
pub fn smooth(
    ranges: &[Range],
    weights: &[f64],
    places: &[GeoLocation],
    regions: &Regions,
    run_cost: f64,
) -> Vec<Run> {
    let positions: Vec<Position> =
        places.iter().map(|place| place.point.map(Position::of).unwrap_or_default()).collect();
    // Each candidate has the index of the run before it.
    let mut candidates: Vec<(Run, Option<usize>)> = Vec::new();
    let mut paths: Vec<Path> = Vec::new();
    let cheapest = |paths: &[Path]| {
        paths.iter().min_by(|a, b| a.cost.total_cmp(&b.cost)).map(|path| (path.cost, path.last)).unzip()
    };
    for (range, weight) in ranges.iter().zip(weights) {
        let (own, position) = (regions.of_place[range.place as usize], positions[range.place as usize]);
        let (least, before) = cheapest(&paths);
        let cost = least.unwrap_or(0.0) + run_cost;
        paths.retain(|path| path.cost < cost);
        if paths.iter().all(|path| path.region != own) {
            paths.push(Path { region: own, cost, last: candidates.len() });
            candidates.push((Run { start: range.start, region: own }, before));
        }
        paths.iter_mut().for_each(|path| path.cost += weight * loss_km(regions, own, position, path.region));
    }
    let chain = std::iter::successors(cheapest(&paths).1, |at| candidates[*at].1);
    let mut runs: Vec<Run> = chain.map(|at| candidates[at].0).collect();
    runs.reverse();
    runs.dedup_by_key(|run| run.region);
    runs
}

/// The loss of assigning `assigned` to a city at `position` in the region `own`.
fn loss_km(regions: &Regions, own: Option<u16>, position: Position, assigned: Option<u16>) -> f64 {
    let (own, assigned) = match (own, assigned) {
        (Some(own), Some(assigned)) => (&regions.all[usize::from(own)], &regions.all[usize::from(assigned)]),
        (None, None) => return 0.0,
        _ => return f64::INFINITY,
    };
    let squared_km = position.squared_km(assigned.center);
    let wrong_area = if own.area.0 != assigned.area.0 {
        WRONG_COUNTRY_KM
    } else if own.area != assigned.area {
        WRONG_SUBDIVISION_KM
    } else {
        0.0
    };
    squared_km / (squared_km.sqrt() + CLUSTER_SPACING_KM) + wrong_area
}

#[cfg(test)]
mod tests {
    use steerdns::places::geo::location::{Country, GeoPoint};

    use super::*;
    use crate::clustering::cluster;

    #[test]
    fn a_small_range_joins_its_neighbors_unless_it_is_far_away_or_unknown() {
        let city = |lat, lon| GeoLocation {
            country: Country::parse("US"),
            point: GeoPoint::new(lat, lon),
            ..GeoLocation::default()
        };
        let places = [GeoLocation::default(), city(40.7, -74.0), city(38.9, -77.0), city(37.8, -122.4)];
        let regions = cluster(&places, &[0.25; 4]);
        let ranges = (0..).zip([1, 2, 1, 3, 1, 0, 1]).map(|(start, place)| Range { start, len: 1, place });
        let weights = [9.0, 1.0, 9.0, 1.0, 9.0, 1.0, 9.0];
        let runs = smooth(&ranges.collect::<Vec<_>>(), &weights, &places, &regions, 200.0);
        let expected = [(0, 1), (3, 3), (4, 1), (5, 0), (6, 1)];
        assert_eq!(runs, expected.map(|(start, place)| Run { start, region: regions.of_place[place] }));
    }
}
