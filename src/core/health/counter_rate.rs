//! Computes the rate of a counter that consists of series which come and go, such as one for each stream.
//!
//! A node may update its counter only every few seconds, so a rate is measured from one observed update to another.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

/// Minimum time between two samples. Probes of a suspect target follow each other within 200 ms.
const MIN_SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// Viewers of a live stream fetch each segment at about the same time, so a shorter rate would show only that burst.
const RATE_WINDOW: Duration = Duration::from_secs(6);
/// While a counter is unchanged for less than this, there is nothing new to report. It is below a report's default lifetime.
const QUIET_PERIOD: Duration = Duration::from_secs(20);
/// The longest time between two updates of a busy node's counter.
const MAX_UPDATE_INTERVAL: Duration = Duration::from_secs(60);
/// How late a reset may be seen for a rate to start from it.
const MAX_RESET_DELAY: Duration = Duration::from_secs(2);
/// After a longer stall of this server, a sample's time is too uncertain for a rate over that window.
const MAX_STALL: Duration = Duration::from_millis(600);

/// The value of each series in one response, by a hash of its identity. The response's size limit bounds it.
pub type SeriesValues = HashMap<u64, f64>;

#[derive(Debug, Default)]
pub struct CounterRate {
    last_values: SeriesValues,
    last_sample_at: Option<Instant>,
    /// Oldest first.
    updates: VecDeque<CounterUpdate>,
    /// The time of the last update or repeated rate, or else of the first sample.
    quiet_since: Option<Instant>,
}

#[derive(Debug)]
struct CounterUpdate {
    time: Instant,
    stall_time: Duration,
    /// Since the previous update.
    increase: f64,
}

/// The highest rate of several counters, such as those of a bond and its members.
#[derive(Debug, Default)]
pub struct HighestRate(Vec<(CounterRate, Option<f64>)>);

impl HighestRate {
    /// Like [`CounterRate::update`], with the values of each counter. One that has nothing new keeps its last rate.
    pub fn update(&mut self, counters: Vec<SeriesValues>, now: Instant, stall_time: Duration) -> Option<f64> {
        self.0.resize_with(counters.len(), Default::default);

        let mut has_news = false;
        for ((counter, last_rate), values) in self.0.iter_mut().zip(counters) {
            last_rate.take_if(|_| values.is_empty());
            let rate = counter.update(values, now, stall_time);
            has_news |= rate.is_some();
            *last_rate = rate.or(*last_rate);
        }
        self.0.iter().filter_map(|(_, rate)| *rate).reduce(f64::max).filter(|_| has_news)
    }
}

impl CounterRate {
    /// Returns the increase per second over at least [`RATE_WINDOW`], or 0 once the counter has missed its usual update.
    /// A series that is new or was reset counts from its next sample on. Returns `None` if there is nothing new.
    ///
    /// The values may be up to `stall_time` older than `now`. That can lower the rate, but never raises it.
    pub fn update(&mut self, values: SeriesValues, now: Instant, stall_time: Duration) -> Option<f64> {
        if stall_time > MAX_STALL || self.last_sample_at.is_some_and(|last| now < last + MIN_SAMPLE_INTERVAL)
        {
            return None;
        }

        let changes = values.iter().filter_map(|(series, value)| Some(value - self.last_values.get(series)?));
        let increase = changes.filter(|change| *change >= 0.0).reduce(|sum, change| sum + change);
        self.last_values = values;
        let previous_sample_at = self.last_sample_at.replace(now);

        match increase {
            Some(0.0) => self.rate_without_update(now),
            Some(increase) => {
                self.quiet_since = Some(now);
                self.updates.push_back(CounterUpdate { time: now, stall_time, increase });
                while self.updates.get(1).is_some_and(|next| now >= next.time + RATE_WINDOW) {
                    self.updates.pop_front();
                }
                self.measure_rate()
            }
            None => {
                // A reset is an update too, unless probes failed around it. The node is probably as busy as before.
                let is_timed = previous_sample_at.is_some_and(|at| now <= at + MAX_RESET_DELAY);
                let last = std::mem::take(&mut self.updates).pop_back();
                if is_timed && let Some(last) = last {
                    self.updates.push_back(CounterUpdate { time: now, stall_time, ..last });
                } else {
                    self.quiet_since = Some(now);
                }
                None
            }
        }
    }

    /// Returns `None` until the updates cover the window.
    fn measure_rate(&self) -> Option<f64> {
        let first = self.updates.front()?;
        let span = self.updates.back()?.time - first.time;
        let total: f64 = self.updates.iter().skip(1).map(|update| update.increase).sum();
        (span >= RATE_WINDOW).then(|| total / (span + first.stall_time).as_secs_f64())
    }

    fn rate_without_update(&mut self, now: Instant) -> Option<f64> {
        let is_quiet = self.quiet_since.is_some_and(|since| now >= since + QUIET_PERIOD);
        let mut latest = self.updates.iter().rev();
        let Some(last) = latest.next() else { return is_quiet.then_some(0.0) };

        let last_interval = latest.next().map_or(MAX_UPDATE_INTERVAL, |previous| last.time - previous.time);
        let overdue_after = (last_interval.min(MAX_UPDATE_INTERVAL) * 3 / 2).max(QUIET_PERIOD);
        if now >= last.time + overdue_after {
            return Some(0.0);
        }
        if !is_quiet {
            return None;
        }

        // A single update cannot be timed, so it counts as that of the slowest counter.
        self.quiet_since = Some(now);
        Some(self.measure_rate().unwrap_or(last.increase / MAX_UPDATE_INTERVAL.as_secs_f64()))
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
            assert!(counter.updates.len() <= 7 && counter.last_values.len() == sample(second).len());
        }
        rates
    }

    #[test]
    fn rate_needs_updates_that_cover_the_window_without_a_reset() {
        let start = Instant::now();
        let mut counter = CounterRate::default();
        for (value, ms, rate) in [
            (1000.0, 0, None),
            (1200.0, 200, None),
            (3000.0, 1000, None),
            (9000.0, 4000, None),
            (15_000.0, 7000, Some(2000.0)),
            (10.0, 8000, None),
            (110.0, 9000, None),
            (710.0, 15_000, Some(100.0)),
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
            if second > 9 {
                assert_eq!(rate.is_some_and(|rate| rate > 0.95), stall_ms < 900, "{rate:?} at {second} s");
            }
        }
    }

    #[test]
    fn ending_streams_do_not_hide_the_others() {
        let rates = rates(20, |now| (now..now + 100).map(|stream| (stream, now + 100 - stream)).collect());
        assert_eq!(rates[7..], [Some(99.0); 13]);
    }

    #[test]
    fn relabeled_or_reset_series_causes_no_spike() {
        let relabeled = rates(20, |now| vec![(0, now), (1 + now / 10, 1_000_000 + now)]);
        let reset = rates(20, |now| vec![(0, now), (1, if now < 10 { 1_000_000 + now } else { 5000 + now })]);
        for rates in [relabeled, reset] {
            assert!(rates[7..].iter().all(|rate| (1.8..=2.0).contains(&rate.unwrap())), "{rates:?}");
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
        assert_eq!(rates(22, |_| vec![(0, 7)])[19..], [None, Some(0.0), Some(0.0)]);
    }
}
