//! Reports cluster and vantage point coordinates that are probably wrong: at sea, swapped, or missing a sign.

use std::cell::LazyCell;
use std::collections::HashSet;

use crate::clusters::ClustersConfig;
use crate::clusters::location::format_point;
use crate::diagnostic::{Diagnostic, SourceSpan};
use crate::text::wording::format_value;
use steerdns_core::topology::cluster::ClusterId;
use steerdns_core::topology::geo::location::GeoPoint;
use steerdns_core::topology::geo::plausibility::{LandPoints, is_within_km, typo_corrections};
use steerdns_core::topology::geo::{cities, places};

/// A location within this distance of a city belongs to it, because data centers are built in the surrounding
/// area.
const METRO_RADIUS_KM: f64 = 150.0;
/// A corrected location this close to a city center is unlikely to be a coincidence.
const CITY_CENTER_RADIUS_KM: f64 = 10.0;
/// A location this far from any land is at sea. The map's grid cells are up to 220 km wide, and it omits
/// small islands.
const OFFSHORE_KM: f64 = 400.0;

/// Covers all vantage points and the `compared` clusters, which a policy ranks by distance.
pub(super) fn check_locations(
    file: &ClustersConfig,
    compared: &HashSet<ClusterId>,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let land = LazyCell::new(LandPoints::from_builtin_data as fn() -> LandPoints);
    for (index, cluster) in file.clusters.iter().enumerate() {
        let is_compared = u16::try_from(index).is_ok_and(|index| compared.contains(&ClusterId(index)));
        let (Some(location), Some(span), true) = (cluster.location, &cluster.location_span, is_compared)
        else {
            continue;
        };
        let key = cluster.site_key();
        if (location.lat(), location.lon()) == (0.0, 0.0) {
            let message = format!("cluster `{}` is located at [0, 0], in the ocean", format_value(key));
            let hint = "set `place` to the cluster's latitude and longitude; steerdns uses the location to find \
                        each client's nearest cluster";
            diagnostics.push(Diagnostic::warning(cluster.key.span.clone(), message).with_hint(hint));
        } else {
            diagnostics.extend(lint_location("cluster", key, location, span, &land));
        }
    }
    for vantage in &file.vantages {
        diagnostics.extend(lint_location(
            "probe region",
            &vantage.key.value,
            vantage.location,
            &vantage.location_span,
            &land,
        ));
    }
}

/// Returns a note if `location` looks like a city's mistyped coordinates, or is at sea.
fn lint_location(
    noun: &str,
    key: &str,
    location: GeoPoint,
    span: &SourceSpan,
    land: &LazyCell<LandPoints>,
) -> Option<Diagnostic> {
    if cities::all_cities().any(|city| is_within_km(city.point(), location, METRO_RADIUS_KM)) {
        return None;
    }

    let is_at_sea = land.countries_near(location, OFFSHORE_KM).next().is_none();
    let corrected = |city: &'static cities::DataCenterCity| {
        let (point, typo) = typo_corrections(location)
            .find(|(point, _)| is_within_km(city.point(), *point, METRO_RADIUS_KM))?;
        Some((city, point, typo))
    };
    // Some valid locations happen to mirror a city's surroundings, so require further evidence of a typo.
    let intended = cities::all_cities().filter_map(corrected).filter(|(city, point, _)| {
        is_at_sea
            || is_within_km(city.point(), *point, CITY_CENTER_RADIUS_KM)
            || places::find_place(key).city() == Some(*city)
    });
    let intended = intended.min_by_key(|(city, point, _)| city.point().distance_km(*point) as u32);

    let subject = format!("{noun} `{}` is located", format_value(key));
    let (message, hint) = match intended {
        Some((city, point, typo)) => {
            let sea = if is_at_sea { "in the ocean, " } else { "" };
            let km = city.point().distance_km(location);
            (
                format!("{subject} {sea}{km:.0} km from {}", city.name),
                format!("{typo}; did you mean `{}`?", format_point(point)),
            )
        }
        None if is_at_sea => (
            format!("{subject} in the ocean or on a small island"),
            "use a city name, or check the coordinates: latitude comes first, and south and west are negative".into(),
        ),
        None => return None,
    };
    Some(Diagnostic::note(span.clone(), message).with_hint(hint))
}
