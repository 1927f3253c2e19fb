//! Reports places of clusters and vantages that are probably wrong: in the sea, with swapped numbers, or without their sign.

use std::cell::LazyCell;
use std::collections::HashSet;

use crate::files::clusters::ClustersFile;
use crate::files::clusters::place::written;
use crate::files::issue::{At, Issue};
use crate::files::text::words::shown;
use crate::places::cluster::ClusterId;
use crate::places::geo::cities;
use crate::places::geo::location::GeoPoint;
use crate::places::geo::plausibility::{LandPoints, is_within_km, typo_corrections};

/// A place counts as a city's up to this distance, since data centres stand in its surroundings.
const SURROUNDINGS_KM: f64 = 150.0;
/// A corrected place this close to the centre of any city is no coincidence.
const CENTRE_KM: f64 = 10.0;
/// A place this far from all land is in the sea. The map's cells are up to 220 km wide, and it lacks small islands.
const OFFSHORE_KM: f64 = 400.0;

/// Checks the places of the vantages, and of the clusters that a policy compares by distance.
pub(super) fn check(file: &ClustersFile, compared: &HashSet<ClusterId>, issues: &mut Vec<Issue>) {
    let land = LazyCell::new(LandPoints::from_builtin_data as fn() -> LandPoints);
    for (number, cluster) in file.clusters.iter().enumerate() {
        let is_compared = u16::try_from(number).is_ok_and(|number| compared.contains(&ClusterId(number)));
        let (Some(place), Some(at), true) = (cluster.place, &cluster.place_at, is_compared) else { continue };
        let key = &cluster.key;
        if (place.lat(), place.lon()) == (0.0, 0.0) {
            let what = format!("cluster `{}` stands at [0, 0], in the sea", shown(&key.value));
            let remedy = "write its latitude and longitude: who gets the nearest cluster goes by them";
            issues.push(Issue::warning(key.at.clone(), what).remedy(remedy));
        } else {
            issues.extend(doubted("cluster", &key.value, place, at, &land));
        }
    }
    for vantage in &file.vantages {
        issues.extend(doubted("vantage", &vantage.key.value, vantage.place, &vantage.place_at, &land));
    }
}

/// The note for a place that a slip has moved away from a city, or that is in the sea.
fn doubted(noun: &str, key: &str, place: GeoPoint, at: &At, land: &LazyCell<LandPoints>) -> Option<Issue> {
    if cities::all_cities().any(|city| is_within_km(city.point(), place, SURROUNDINGS_KM)) {
        return None;
    }
    let is_at_sea = land.countries_near(place, OFFSHORE_KM).next().is_none();
    let corrected = |city: &'static cities::DataCenterCity| {
        let (point, slip) =
            typo_corrections(place).find(|(point, _)| is_within_km(city.point(), *point, SURROUNDINGS_KM))?;
        Some((city, point, slip))
    };
    // Some real places mirror the surroundings of a city by chance, so a slip needs a second sign.
    let meant = cities::all_cities().filter_map(corrected).filter(|(city, point, _)| {
        is_at_sea
            || is_within_km(city.point(), *point, CENTRE_KM)
            || cities::find_by_cluster_key(key) == Some(*city)
    });
    let meant = meant.min_by_key(|(city, point, _)| city.point().distance_km(*point) as u32);
    let stands = format!("{noun} `{}` stands", shown(key));
    let (what, remedy) = match meant {
        Some((city, point, slip)) => {
            let sea = if is_at_sea { "in the sea, " } else { "" };
            let km = city.point().distance_km(place);
            (
                format!("{stands} {sea}{km:.0} km from {}", city.name),
                format!("{slip}: `{}` is there", written(point)),
            )
        }
        None if is_at_sea => (
            format!("{stands} in the sea, or on a small island"),
            "latitude comes first, and south and west are negative; or name a city".into(),
        ),
        None => return None,
    };
    Some(Issue::note(at.clone(), what).remedy(remedy))
}
