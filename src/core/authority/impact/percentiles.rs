//! Median, 95th percentile and maximum of weighted values.

use serde::Serialize;

/// Summary statistics of weighted values.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct WeightedPercentiles {
    pub median: f64,
    pub p95: f64,
    pub max: f64,
}

impl WeightedPercentiles {
    /// Computes the percentiles of `(value, weight)` pairs, sorting them in place. Returns `None` if there
    /// are none.
    pub(super) fn from_samples(values: &mut [(f64, f64)]) -> Option<WeightedPercentiles> {
        values.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
        let total: f64 = values.iter().map(|value| value.1).sum();
        let last = values.last()?.0;
        let percentile = |fraction: f64| {
            let mut sum = 0.0;
            let reached = values.iter().find(|(_, weight)| {
                sum += weight;
                sum >= total * fraction
            });
            reached.map_or(last, |value| value.0)
        };
        Some(WeightedPercentiles { median: percentile(0.5), p95: percentile(0.95), max: last })
    }

    pub(crate) fn map_values(self, transform: impl Fn(f64) -> f64) -> WeightedPercentiles {
        WeightedPercentiles {
            median: transform(self.median),
            p95: transform(self.p95),
            max: transform(self.max),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_weighted() {
        let mut values = [(30.0, 0.04), (10.0, 0.6), (20.0, 0.36)];
        assert_eq!(
            WeightedPercentiles::from_samples(&mut values),
            Some(WeightedPercentiles { median: 10.0, p95: 20.0, max: 30.0 })
        );
        assert_eq!(WeightedPercentiles::from_samples(&mut []), None);
    }
}
