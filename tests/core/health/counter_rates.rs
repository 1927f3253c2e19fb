//! Tests the loads that are read from counters with any update interval, in virtual time.

use std::time::{Duration, Instant};

use steerdns_core::health::counter_rate::CounterRate;

use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;

const PROBE_INTERVAL_MS: u64 = 500;
const WINDOW_MS: u64 = 6000;
const UPDATE_INTERVALS_MS: [u64; 10] = [500, 1000, 2000, 3300, 5000, 10_000, 15_000, 30_000, 45_000, 60_000];

/// A node that publishes the bytes that it has sent at a fixed interval, and the prober's view of that.
struct CountingNode {
    update_interval_ms: u64,
    /// If viewers fetch segments in bursts, the duration of a segment.
    burst_period_ms: Option<u64>,
    start: Instant,
    now_ms: u64,
    sent: f64,
    published: f64,
    rate: CounterRate,
}

impl CountingNode {
    /// Returns each reading, with the time since this call.
    fn run(&mut self, load: f64, duration_ms: u64) -> Vec<(u64, f64)> {
        let mut readings = Vec::new();
        for elapsed_ms in (100..=duration_ms).step_by(100) {
            self.now_ms += 100;
            self.sent += match self.burst_period_ms {
                Some(period_ms) if self.now_ms % period_ms < period_ms / 4 => 0.4 * load,
                Some(_) => 0.0,
                None => 0.1 * load,
            };
            if self.now_ms.is_multiple_of(self.update_interval_ms) {
                self.published = self.sent;
            }

            if self.now_ms.is_multiple_of(PROBE_INTERVAL_MS) {
                let now = self.start + Duration::from_millis(self.now_ms);
                let reading = self.rate.update([(0, self.published)].into(), now, Duration::ZERO);
                readings.extend(reading.map(|reading| (elapsed_ms, reading)));
            }
        }
        readings
    }

    /// Two updates and the window, which ends with an update, a burst and a probe.
    fn detection_ms(&self) -> u64 {
        2 * self.update_interval_ms + WINDOW_MS + self.burst_period_ms.unwrap_or(0) + PROBE_INTERVAL_MS
    }
}

#[test]
fn steady_load_never_reads_as_full_and_a_full_one_is_seen_in_time() {
    for seed in 0..quick_or_full(40, 400) {
        let mut rng = SeededRng::new(seed);
        let mut node = CountingNode {
            update_interval_ms: UPDATE_INTERVALS_MS[seed as usize % UPDATE_INTERVALS_MS.len()],
            burst_period_ms: rng.next_bool(30).then_some(2000),
            start: Instant::now(),
            now_ms: 0,
            sent: 1e6,
            published: 1e6,
            rate: CounterRate::default(),
        };

        for _ in 0..6 {
            node.run(0.6, node.detection_ms() + 100 * rng.next_u64_below(600));
            match rng.next_below(4) {
                0 => node.rate = CounterRate::default(),
                1 => node.sent = 0.0,
                2 => assert_eq!(node.run(0.0, 7_200_000).last().unwrap().1, 0.0, "seed {seed}"),
                _ => {}
            }

            if rng.next_bool(50) {
                let readings = node.run(1.3, node.detection_ms());
                assert!(readings.iter().any(|(_, load)| *load >= 1.0), "seed {seed}: {readings:?}");
                continue;
            }

            let readings = node.run(0.6, 300_000);
            assert!(readings.iter().all(|(_, load)| *load < 0.85), "seed {seed}: {readings:?}");
            assert!(
                readings.windows(2).all(|pair| pair[1].0 - pair[0].0 < 30_000),
                "seed {seed}: a report expires"
            );
            let mut settled = readings.iter().filter(|(ms, _)| *ms > node.detection_ms());
            assert!(settled.all(|(_, load)| *load > 0.4), "seed {seed}: {readings:?}");
        }
    }
}
