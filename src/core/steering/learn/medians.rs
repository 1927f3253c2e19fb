//! Weighted medians and quantiles of RTT values.

use std::collections::BTreeMap;

use super::regions::CarrierAsn;

/// The width of a one-sided confidence interval, in standard deviations.
const CONFIDENCE_DEVIATIONS: f64 = 2.2;

/// A value in ms, and its weight.
pub(super) type WeightedMs = (f32, f32);

/// Returns the value below which `fraction` of the total weight lies, or the mean if two values qualify.
/// Returns 0 if `values` is empty. Sorts `values`.
pub(super) fn weighted_quantile(values: &mut [WeightedMs], fraction: f64) -> f32 {
    values.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
    let threshold = values.iter().map(|value| f64::from(value.1)).sum::<f64>() * fraction;
    // Weights are fractions, so their sums have rounding errors.
    let epsilon = threshold * 1e-7;
    let mut sum = 0.0;
    let mut cumulative = values.iter().map(|value| {
        sum += f64::from(value.1);
        (value.0, sum)
    });
    let Some((low, low_sum)) = cumulative.find(|(_, sum)| *sum >= threshold - epsilon) else { return 0.0 };
    let high =
        if low_sum <= threshold + epsilon { cumulative.next().map_or(low, |next| next.0) } else { low };
    f32::midpoint(low, high)
}

/// Returns the median, or 0 if there are no values.
pub(super) fn median(values: impl Iterator<Item = f32>) -> f32 {
    let mut values: Vec<f32> = values.collect();
    let Some(last) = values.len().checked_sub(1) else { return 0.0 };

    values.sort_unstable_by(f32::total_cmp);
    f32::midpoint(values[last / 2], values[last.div_ceil(2)])
}

/// Returns the quantile at `fraction`, rounded down to one of the values, or 0 if there are none.
pub(super) fn lower_quantile(values: impl Iterator<Item = f32>, fraction: f64) -> f32 {
    let mut values: Vec<f32> = values.collect();
    let Some(last) = values.len().checked_sub(1) else { return 0.0 };
    *values.select_nth_unstable_by((last as f64 * fraction) as usize, f32::total_cmp).1
}

/// Returns a value that the true median exceeds with a probability of about 99%, by the sign test. With up to eight values,
/// that is their minimum.
pub(super) fn median_lower_bound(values: impl ExactSizeIterator<Item = f32>) -> f32 {
    // The fraction of `n` values that are below the true median has a standard deviation of 0.5 / √n.
    let deviation = 0.5 / (values.len() as f64).sqrt();
    lower_quantile(values, (0.5 - CONFIDENCE_DEVIATIONS * deviation).max(0.0))
}

/// Returns the weighted median of one value per network and of `prior`, which has weight 1. A carrier's `n`
/// networks have a total weight of √n: they share paths, so one large carrier's detour must not dominate the
/// result.
pub(super) fn carrier_weighted_median(
    values: impl Iterator<Item = (CarrierAsn, f32)> + Clone,
    prior: f32,
) -> f32 {
    let mut counts: BTreeMap<CarrierAsn, u32> = BTreeMap::new();
    values.clone().for_each(|(carrier, _)| *counts.entry(carrier).or_default() += 1);
    let weight = |carrier: CarrierAsn| carrier.map_or(1.0, |_| (counts[&carrier] as f32).sqrt().recip());
    let weighted = values.map(|(carrier, ms)| (ms, weight(carrier))).chain([(prior, 1.0)]);
    weighted_quantile(&mut weighted.collect::<Vec<_>>(), 0.5)
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::*;

    #[test]
    fn weighted_median_splits_the_weight_in_half() {
        let median = |values: &[WeightedMs]| weighted_quantile(&mut values.to_vec(), 0.5);
        assert_eq!(median(&[(7.0, 0.1)]), 7.0);
        assert_eq!(median(&[(9.0, 1.0), (1.0, 1.0)]), 5.0);
        assert_eq!(median(&[(9.0, 1.0), (1.0, 1.0), (2.0, 1.0)]), 2.0);
        let third = 1.0 / 3.0;
        assert_eq!(median(&[(1.0, third), (2.0, third), (3.0, third), (9.0, 1.0)]), 6.0);
        assert_eq!(median(&[(1.0, 1.0), (2.0, 3.0), (9.0, 1.0)]), 2.0);
    }

    #[test]
    fn one_large_carrier_does_not_outvote_several_small_ones() {
        let median_with = |large: CarrierAsn| {
            let small = (2..6).map(|asn| (NonZeroU32::new(asn), 1.0));
            carrier_weighted_median(small.chain([(large, 80.0); 16]), 1.0)
        };
        assert_eq!((median_with(NonZeroU32::new(1)), median_with(None)), (1.0, 80.0));
    }
}
