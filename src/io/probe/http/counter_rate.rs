//! Computes the rate of a counter that consists of series which come and go, such as one for each stream.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

/// Minimum time between two samples. Probes of a suspect target follow each other within 200 ms.
const MIN_SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// Viewers of a live stream fetch each segment at about the same time, so a shorter rate would show only that burst.
const RATE_WINDOW: Duration = Duration::from_secs(6);
/// Some servers update their counters only every few seconds. One that is unchanged for longer than this is idle.
const MAX_UPDATE_INTERVAL: Duration = Duration::from_secs(20);
/// After a longer stall of this server, a sample's time is too uncertain for a rate over that window.
const MAX_STALL: Duration = Duration::from_millis(600);

/// The value of each series in one response, by a hash of its identity. The response's size limit bounds it.
pub(super) type SeriesValues = HashMap<u64, f64>;

#[derive(Debug, Default)]
pub(crate) struct CounterRate {
    last_values: SeriesValues,
    /// Oldest first.
    samples: VecDeque<CounterSample>,
}

#[derive(Debug)]
struct CounterSample {
    time: Instant,
    stall_time: Duration,
    /// Since the previous sample.
    increase: f64,
}

impl CounterRate {
    /// Returns the increase per second over about [`RATE_WINDOW`]. A series that is new or was reset counts from its
    /// next sample on. Returns `None` if that is true of all series, if the last sample is too recent, or between two
    /// updates of the counter.
    ///
    /// The values may be up to `stall_time` older than `now`. That can lower the rate, but never raises it.
    pub(super) fn update(&mut self, values: SeriesValues, now: Instant, stall_time: Duration) -> Option<f64> {
        if stall_time > MAX_STALL
            || self.samples.back().is_some_and(|last| now < last.time + MIN_SAMPLE_INTERVAL)
        {
            return None;
        }

        let changes = values.iter().filter_map(|(series, value)| Some(value - self.last_values.get(series)?));
        let increase = changes.filter(|change| *change >= 0.0).reduce(|sum, change| sum + change);
        self.last_values = values;
        let was_updated_recently = self
            .samples
            .back()
            .is_some_and(|last| last.increase > 0.0 && now < last.time + MAX_UPDATE_INTERVAL);
        if increase == Some(0.0) && was_updated_recently {
            return None;
        }
        if increase.is_none() {
            self.samples.clear();
        }

        self.samples.push_back(CounterSample { time: now, stall_time, increase: increase.unwrap_or(0.0) });
        while self.samples.get(1).is_some_and(|next| now >= next.time + RATE_WINDOW) {
            self.samples.pop_front();
        }

        let first = self.samples.front()?;
        let total: f64 = self.samples.iter().skip(1).map(|sample| sample.increase).sum();
        increase.is_some().then(|| total / (now - first.time + first.stall_time).as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the rate after each of `count` samples, which are a second apart.
    fn rates(count: u64, sample: impl Fn(u64) -> Vec<(u64, u64)>) -> Vec<Option<f64>> {
        let start = Instant::now();
        let mut counter = CounterRate::default();
        let mut rates = Vec::new();
        for second in 0..count {
            let values = sample(second).into_iter().map(|(series, value)| (series, value as f64));
            rates.push(counter.update(values.collect(), start + Duration::from_secs(second), Duration::ZERO));
            assert!(counter.samples.len() <= 7 && counter.last_values.len() == sample(second).len());
        }
        rates
    }

    #[test]
    fn rate_needs_two_spaced_samples_without_a_reset() {
        let start = Instant::now();
        let mut counter = CounterRate::default();
        for (value, ms, rate) in [
            (1000.0, 0, None),
            (1200.0, 200, None),
            (3000.0, 1000, Some(2000.0)),
            (10.0, 2000, None),
            (110.0, 3000, Some(100.0)),
        ] {
            assert_eq!(
                counter.update([(0, value)].into(), start + Duration::from_millis(ms), Duration::ZERO),
                rate,
                "{ms} ms"
            );
        }
    }

    #[test]
    fn stalls_of_this_server_never_raise_the_rate() {
        let start = Instant::now();
        let mut counter = CounterRate::default();
        for (second, stall_ms) in (0..40).zip([300, 0, 100, 900, 200].into_iter().cycle()) {
            let stall_time = Duration::from_millis(stall_ms);
            let now = start + Duration::from_secs(second) + stall_time;
            let rate = counter.update([(0, second as f64)].into(), now, stall_time);
            assert!(rate.is_none_or(|rate| rate <= 1.0), "{rate:?} at {second} s");
            if second > 6 {
                assert_eq!(rate.is_some_and(|rate| rate > 0.95), stall_ms < 900, "{rate:?} at {second} s");
            }
        }
    }

    #[test]
    fn ending_streams_do_not_hide_the_others() {
        let rates = rates(20, |now| (now..now + 100).map(|stream| (stream, now + 100 - stream)).collect());
        assert_eq!(rates[1..], [Some(99.0); 19]);
    }

    #[test]
    fn relabeled_or_reset_series_causes_no_spike() {
        let relabeled = rates(20, |now| vec![(0, now), (1 + now / 10, 1_000_000 + now)]);
        let reset = rates(20, |now| vec![(0, now), (1, if now < 10 { 1_000_000 + now } else { 5000 + now })]);
        for rates in [relabeled, reset] {
            assert!(rates[1..].iter().all(|rate| (1.8..=2.0).contains(&rate.unwrap())), "{rates:?}");
        }
    }

    #[test]
    fn counter_that_rises_in_steps_has_a_steady_rate() {
        for step_secs in [2, 3, 4, 6, 10, 15] {
            let rates = rates(90, |now| vec![(0, now - now % step_secs)]);
            let reported: Vec<f64> = rates[30..].iter().flatten().copied().collect();
            assert_eq!(reported, vec![1.0; 60 / step_secs as usize], "{step_secs}");
        }
    }

    #[test]
    fn counter_that_stops_has_a_rate_of_zero() {
        assert_eq!(rates(40, |now| vec![(0, now.min(10))])[30..], [Some(0.0); 10]);
        assert_eq!(rates(3, |_| vec![(0, 7)])[1..], [Some(0.0); 2]);
    }
}
