//! Medians of votes, in which each carrier of a country counts as much as any other.

/// A vote and its weight.
pub(super) type Weighted = (f64, f64);

/// The median by weight: half of the weight is not above it, and half not below. Of two such values, their mean. `None`: no votes.
pub(super) fn median(votes: &mut [Weighted]) -> Option<f64> {
    votes.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
    let half = votes.iter().map(|vote| vote.1).sum::<f64>() / 2.0;
    // Weights are sums of fractions, which may be off by their last digits.
    let hair = half * 1e-9;
    let mut sum = 0.0;
    let mut reaches = votes.iter().map(|vote| {
        sum += vote.1;
        (vote.0, sum)
    });
    let (low, at_low) = reaches.find(|(_, sum)| *sum >= half - hair)?;
    let is_between = at_low <= half + hair;
    let high = if is_between { reaches.next().map_or(low, |next| next.0) } else { low };
    Some(f64::midpoint(low, high))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_of_the_weight_lies_on_each_side() {
        let median = |votes: &[Weighted]| median(&mut votes.to_vec());
        assert_eq!(median(&[]), None);
        assert_eq!(median(&[(7.0, 0.1)]), Some(7.0));
        assert_eq!(median(&[(9.0, 1.0), (1.0, 1.0)]), Some(5.0));
        assert_eq!(median(&[(9.0, 1.0), (1.0, 1.0), (2.0, 1.0)]), Some(2.0));
        let third = 1.0 / 3.0;
        assert_eq!(
            median(&[(1.0, third), (2.0, third), (3.0, third), (9.0, 1.0)]),
            Some(6.0),
            "a carrier with three networks, and one with one"
        );
        assert_eq!(median(&[(1.0, 1.0), (2.0, 3.0), (9.0, 1.0)]), Some(2.0));
    }
}
