//! Medians of votes.

use std::collections::BTreeMap;

use super::ground::Carrier;

/// A value in ms, and its weight.
pub(super) type Weighted = (f32, f32);

/// The value below which `part` of the weight lies; of two such values, their mean. 0 where there are none.
pub(super) fn quantile(votes: &mut [Weighted], part: f64) -> f32 {
    votes.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
    let below = votes.iter().map(|vote| f64::from(vote.1)).sum::<f64>() * part;
    // Weights are fractions, whose sums may be off by their last digits.
    let hair = below * 1e-7;
    let mut sum = 0.0;
    let mut reaches = votes.iter().map(|vote| {
        sum += f64::from(vote.1);
        (vote.0, sum)
    });
    let Some((low, at_low)) = reaches.find(|(_, sum)| *sum >= below - hair) else { return 0.0 };
    let high = if at_low <= below + hair { reaches.next().map_or(low, |next| next.0) } else { low };
    f32::midpoint(low, high)
}

/// The median; 0 where there are no values.
pub(super) fn median(values: impl Iterator<Item = f32>) -> f32 {
    quantile(&mut values.map(|value| (value, 1.0)).collect::<Vec<_>>(), 0.5)
}

/// The value that `part` of the others do not exceed, rounded down to one of the values; 0 where there are none.
pub(super) fn lower(values: impl Iterator<Item = f32>, part: f64) -> f32 {
    let mut values: Vec<f32> = values.collect();
    let Some(last) = values.len().checked_sub(1) else { return 0.0 };
    *values.select_nth_unstable_by((last as f64 * part) as usize, f32::total_cmp).1
}

/// The median of networks' votes and of `besides`, which weighs one vote. The `n` networks of a carrier weigh √n together: they share their
/// routes, so that one large carrier's detour must not count as everybody's.
pub(super) fn of_networks(votes: impl Iterator<Item = (Carrier, f32)> + Clone, besides: f32) -> f32 {
    let mut counts: BTreeMap<Carrier, u32> = BTreeMap::new();
    votes.clone().for_each(|(carrier, _)| *counts.entry(carrier).or_default() += 1);
    let weight = |carrier: Carrier| carrier.map_or(1.0, |_| (counts[&carrier] as f32).sqrt().recip());
    let weighted = votes.map(|(carrier, ms)| (ms, weight(carrier))).chain([(besides, 1.0)]);
    quantile(&mut weighted.collect::<Vec<_>>(), 0.5)
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::*;

    #[test]
    fn half_of_the_weight_lies_on_each_side() {
        let median = |votes: &[Weighted]| quantile(&mut votes.to_vec(), 0.5);
        assert_eq!(median(&[(7.0, 0.1)]), 7.0);
        assert_eq!(median(&[(9.0, 1.0), (1.0, 1.0)]), 5.0);
        assert_eq!(median(&[(9.0, 1.0), (1.0, 1.0), (2.0, 1.0)]), 2.0);
        let third = 1.0 / 3.0;
        assert_eq!(median(&[(1.0, third), (2.0, third), (3.0, third), (9.0, 1.0)]), 6.0);
        assert_eq!(median(&[(1.0, 1.0), (2.0, 3.0), (9.0, 1.0)]), 2.0);
    }

    #[test]
    fn one_large_carrier_does_not_outvote_several_small_ones() {
        let votes = |large: Carrier| {
            let small = (2..6).map(|asn| (NonZeroU32::new(asn), 1.0));
            of_networks(small.chain([(large, 80.0); 16]), 1.0)
        };
        assert_eq!((votes(NonZeroU32::new(1)), votes(None)), (1.0, 80.0));
    }
}
