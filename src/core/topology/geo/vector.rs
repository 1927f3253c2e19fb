//! Represents points as unit vectors, for fast distance calculations between many points.

use std::f64::consts::FRAC_PI_2;

use super::location::{EARTH_RADIUS_KM, GeoPoint};

/// A point on the globe, as a unit vector from the center of the Earth.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct UnitVector([f64; 3]);

impl UnitVector {
    pub(crate) fn from_point(point: GeoPoint) -> UnitVector {
        let (lat_sin, lat_cos) = point.lat().to_radians().sin_cos();
        let (lon_sin, lon_cos) = point.lon().to_radians().sin_cos();
        UnitVector([lat_cos * lon_cos, lat_cos * lon_sin, lat_sin])
    }

    /// Returns the great-circle distance in meters, at most 20,015,114 (half the Earth's circumference). The
    /// result is rounded to whole meters, so that floating-point differences between machines cannot affect a
    /// decision.
    #[inline]
    pub(crate) fn distance_meters(self, other: UnitVector) -> f64 {
        let meters = 2000.0 * EARTH_RADIUS_KM * asin_sqrt((self.chord_squared(other) / 4.0).min(1.0));
        (meters + ROUNDING_BIAS) - ROUNDING_BIAS
    }

    #[inline]
    pub(crate) fn distance_km(self, other: UnitVector) -> f64 {
        self.distance_meters(other) / 1000.0
    }

    /// Returns a number that grows with the distance, and is cheaper to compute. It is rounded for the same
    /// reason as the distance.
    #[inline]
    pub(super) fn proximity_key(self, other: UnitVector) -> u64 {
        (self.chord_squared(other) * 1e10 + ROUNDING_BIAS).to_bits()
    }

    #[inline]
    fn chord_squared(self, other: UnitVector) -> f64 {
        let ([a, b, c], [x, y, z]) = (self.0, other.0);
        (a - x) * (a - x) + (b - y) * (b - y) + (c - z) * (c - z)
    }
}

/// Doubles from 2^52 up have no fractional part, so adding and subtracting this value rounds a number. Unlike
/// a function call, this vectorizes.
const ROUNDING_BIAS: f64 = (1_u64 << 52) as f64;

/// Computes `asin(sqrt(square))` for `square` in 0..=1, with the approximation from FreeBSD's `msun`. It is
/// accurate to a few ulps, gives the same result on every machine, and is three times as fast as a library
/// call.
#[inline]
fn asin_sqrt(square: f64) -> f64 {
    const P: [f64; 6] = [
        1.666_666_666_666_666_6e-1,
        -3.255_658_186_224_009e-1,
        2.012_125_321_348_629_3e-1,
        -4.005_553_450_067_941e-2,
        7.915_349_942_898_145e-4,
        3.479_331_075_960_212e-5,
    ];
    const Q: [f64; 5] = [
        1.0,
        -2.403_394_911_734_414,
        2.020_945_760_233_505_7,
        -6.882_839_716_054_533e-1,
        7.703_815_055_590_194e-2,
    ];
    // Above one half, use the half-angle formula: asin x = π/2 - 2 asin √((1 - x) / 2).
    let is_near = square <= 0.25;
    let z = if is_near { square } else { (1.0 - square.sqrt()) / 2.0 };
    let root = z.sqrt();
    let p = z * (P[0] + z * (P[1] + z * (P[2] + z * (P[3] + z * (P[4] + z * P[5])))));
    let q = Q[0] + z * (Q[1] + z * (Q[2] + z * (Q[3] + z * Q[4])));
    let arc = root + root * (p / q);
    if is_near { arc } else { FRAC_PI_2 - 2.0 * arc }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn arb_point() -> impl Strategy<Value = GeoPoint> {
        (-90.0..=90.0, -180.0..=180.0).prop_map(|(lat, lon)| GeoPoint::new(lat, lon).unwrap())
    }

    proptest! {
        #[test]
        fn arcsine_matches_the_standard_library(x in 0.0..=1.0f64) {
            prop_assert!((asin_sqrt(x * x) - x.asin()).abs() < 1e-14 + 1e-16 / (1.0 - x * x).sqrt());
        }

        // Distances match the haversine formula to the meter, for both distant and nearby points.
        #[test]
        fn distances_agree_with_the_haversine(a in arb_point(), b in arb_point(), near in 0.0..1e-3f64) {
            let north: f64 = a.lat() + near;
            let nearby = GeoPoint::new(north.min(90.0), a.lon()).unwrap();
            for other in [b, nearby, a] {
                let meters = UnitVector::from_point(a).distance_meters(UnitVector::from_point(other));
                prop_assert_eq!(meters, meters.round());
                prop_assert!((meters - a.distance_km(other) * 1000.0).abs() <= 0.51);
            }
        }
    }
}
