//! Merges what two sources say about an address into one location.

use super::countries;
use super::location::{GeoLocation, GeoPoint, Precision, Subdivision};

/// Identifies how this build reads and merges sources. It is part of the key of cached maps, so that an
/// upgrade rebuilds them if the same files now give other locations. A test computes it from sample results.
pub const MERGE_FINGERPRINT: u64 = 0x2ccb_4c44_20b7_bcb0;

/// Coordinates this close together are assumed to be in the same subdivision.
const SAME_CITY_KM: f64 = 100.0;
/// Coordinates this close together mostly have the same nearest cluster.
const NEARBY_KM: f64 = 500.0;

/// How a source's location relates to the location from the sources that take precedence over it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    /// The lower source knows more, and its location applies.
    Replaces,
    /// Both can be right, and the lower source supplies what is missing.
    Agrees,
    /// The upper location applies.
    Conflicts,
}

/// Returns `upper`, refined by `lower` or replaced by it if `upper` is vague. The AS number is independent of
/// the location.
pub(super) fn merge_locations(upper: GeoLocation, lower: GeoLocation) -> GeoLocation {
    let asn = upper.asn.or(lower.asn);
    if !lower.is_located() {
        return GeoLocation { asn, ..upper };
    }

    match relate(&upper, &lower) {
        // Vendors differ on the continent of some countries, and rules may rely on it.
        Relation::Replaces if upper.country.is_some() && upper.country == lower.country => {
            GeoLocation { asn, continent: upper.continent.or(lower.continent), ..lower }
        }
        Relation::Replaces => GeoLocation { asn, ..lower },
        Relation::Agrees => GeoLocation {
            continent: upper.continent.or(lower.continent),
            country: upper.country.or(lower.country),
            subdivision: upper.subdivision.or_else(|| shared_subdivision(&upper, &lower)),
            point: upper.point.or(lower.point),
            asn,
            precision: upper.precision.max(lower.precision),
        },
        Relation::Conflicts => GeoLocation { asn, ..upper },
    }
}

/// `lower` must be [located](GeoLocation::is_located).
pub(super) fn relate(upper: &GeoLocation, lower: &GeoLocation) -> Relation {
    if !upper.is_located() {
        return Relation::Replaces;
    }

    let is_finer = lower.precision > upper.precision;
    let is_same_country = match (upper.country, lower.country) {
        (Some(upper), Some(lower)) => upper == lower,
        _ => is_same_continent(upper, lower) && !is_distant(upper, lower),
    };
    if !is_same_country {
        let is_guess = upper.precision <= Precision::RegisteredCountry;
        return if is_guess && is_finer { Relation::Replaces } else { Relation::Conflicts };
    }

    // A source that only confirms the country adds nothing to the coordinates of its center.
    if is_finer && (lower.precision > Precision::Country || upper.precision == Precision::Continent) {
        Relation::Replaces
    } else if is_outside_subdivision(upper, lower) {
        Relation::Conflicts
    } else {
        Relation::Agrees
    }
}

/// Returns whether `lower` contradicts the subdivision of `upper`.
fn is_outside_subdivision(upper: &GeoLocation, lower: &GeoLocation) -> bool {
    let Some(subdivision) = upper.subdivision else { return false };
    if lower.subdivision == Some(subdivision) {
        return false;
    }
    if upper.point.is_some() {
        return lower.subdivision.is_some();
    }

    // Most countries have subdivisions on several levels, so an unknown code proves no conflict, and the
    // coordinates of `lower` are better than the country's center.
    let Some(point) = countries::subdivision_point(subdivision) else { return false };
    lower.subdivision.is_some()
        || lower.precision < Precision::Local
        || is_farther_than(Some(point), lower.point, NEARBY_KM)
}

fn is_same_continent(a: &GeoLocation, b: &GeoLocation) -> bool {
    let continent =
        |location: &GeoLocation| location.continent.or_else(|| countries::continent(location.country?));
    continent(a).zip(continent(b)).is_none_or(|(a, b)| a == b)
}

/// Ignores coordinates that only stand for a country or continent.
fn is_distant(a: &GeoLocation, b: &GeoLocation) -> bool {
    a.precision.min(b.precision) > Precision::Country && is_farther_than(a.point, b.point, NEARBY_KM)
}

/// Returns the subdivision of `lower`, unless the coordinates of `upper` are elsewhere.
fn shared_subdivision(upper: &GeoLocation, lower: &GeoLocation) -> Option<Subdivision> {
    let subdivision = lower.subdivision?;
    let is_elsewhere = match lower.point {
        Some(_) => is_farther_than(upper.point, lower.point, SAME_CITY_KM),
        None => is_outside_subdivision(lower, upper),
    };
    (!is_elsewhere).then_some(subdivision)
}

/// Returns `false` if a point is unknown.
fn is_farther_than(a: Option<GeoPoint>, b: Option<GeoPoint>, km: f64) -> bool {
    a.zip(b).is_some_and(|(a, b)| a.distance_km(b) > km)
}
