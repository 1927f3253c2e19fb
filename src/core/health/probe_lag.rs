//! Measures how far behind schedule probes and verdicts are.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// How long a reported delay is taken into account.
const LAG_WINDOW: Duration = Duration::from_secs(10);
/// The prober reports once per second. Any gap between reports beyond this counts as delay.
const MAX_REPORT_GAP: Duration = Duration::from_millis(1500);
/// The delay at which operators are alerted. A failed address may then stay in DNS responses for longer than
/// the bound in [`DetectionBound`](super::detection_bound::DetectionBound), which has slack for one re-probe
/// interval and for publication.
pub const LAG_ALERT_THRESHOLD: Duration = Duration::from_millis(500);

/// Tracks the prober's lag: how late probes start, or how long its reports take to reach the publisher,
/// whichever is greater.
#[derive(Clone, Debug)]
pub struct ProbeLag {
    last_report: Instant,
    /// Reported delays with their arrival times, oldest first.
    recent_delays: VecDeque<(Instant, Duration)>,
}

impl ProbeLag {
    pub fn new(now: Instant) -> ProbeLag {
        ProbeLag { last_report: now, recent_delays: VecDeque::new() }
    }

    /// The lag is the greater of the report's transit time and `delay`, the worst probe delay in it.
    pub fn record_report(&mut self, sent_at: Instant, delay: Duration, now: Instant) {
        self.last_report = now;
        self.recent_delays
            .retain(|(received_at, _)| now.saturating_duration_since(*received_at) < LAG_WINDOW);
        self.recent_delays.push_back((now, delay.max(now.saturating_duration_since(sent_at))));
    }

    /// Returns the maximum within [`LAG_WINDOW`]. An overdue report from the prober also counts as delay.
    pub fn max_recent_delay(&self, now: Instant) -> Duration {
        let recent = self
            .recent_delays
            .iter()
            .filter(|(received_at, _)| now.saturating_duration_since(*received_at) < LAG_WINDOW);
        let overdue = now.saturating_duration_since(self.last_report).saturating_sub(MAX_REPORT_GAP);
        recent.map(|(_, delay)| *delay).fold(overdue, Duration::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_the_worst_recent_delay_including_missing_reports() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut lag = ProbeLag::new(start);
        lag.record_report(at(1000), Duration::from_millis(3), at(1001));
        lag.record_report(at(2000), Duration::from_millis(3), at(2700));
        lag.record_report(at(3000), Duration::from_millis(40), at(3001));
        let worst = |lag: &ProbeLag, ms| lag.max_recent_delay(at(ms)).as_millis();
        assert_eq!(worst(&lag, 3001), 700, "the report's transit time counts");
        assert_eq!(worst(&lag, 9501), 5000, "no report arrived for 6.5 s");
        lag.record_report(at(12_700), Duration::ZERO, at(12_700));
        assert_eq!(worst(&lag, 12_701), 40);
        lag.record_report(at(13_700), Duration::ZERO, at(13_700));
        assert_eq!(worst(&lag, 13_701), 0);
    }
}
