//! The alert for a server that cannot locate most of its clients, typically because NAT or a proxy hides
//! their addresses.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::{AlertCondition, AlertKind};

/// The period over which answers are counted.
const WINDOW: Duration = Duration::from_mins(5);
/// The minimum number of steered answers in [`WINDOW`] needed to draw a conclusion. An operator's own queries
/// from localhost stay below it.
const MIN_SAMPLE_SIZE: u64 = 50;
/// The share of answers without a location above which the alert starts.
const START_SHARE: f64 = 0.5;
/// The share at which the alert ends. It is lower, so that the alert does not flap.
const END_SHARE: f64 = 0.4;

/// Counts of steered answers since the server started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AnswerCounts {
    pub steered: u64,
    /// The answers for which neither the client subnet nor the resolver had a known location.
    pub unlocated: u64,
}

#[derive(Debug, Default)]
pub struct UnlocatedMonitor {
    /// The counts within the window, oldest first.
    samples: VecDeque<(Instant, AnswerCounts)>,
    /// The counts at the start of the window.
    baseline: AnswerCounts,
    /// When the condition started, as Unix time.
    since: Option<Duration>,
}

impl UnlocatedMonitor {
    /// Records the running totals. Returns a condition while most recent answers had no known location.
    pub fn update(
        &mut self,
        counts: AnswerCounts,
        now: Instant,
        unix_time: Duration,
    ) -> Option<AlertCondition> {
        self.samples.push_back((now, counts));
        while let Some((_, old)) =
            self.samples.front().filter(|(time, _)| now.saturating_duration_since(*time) >= WINDOW)
        {
            self.baseline = *old;
            self.samples.pop_front();
        }
        let steered = counts.steered.saturating_sub(self.baseline.steered);
        let share = counts.unlocated.saturating_sub(self.baseline.unlocated) as f64 / steered.max(1) as f64;
        let limit = if self.since.is_some() { END_SHARE } else { START_SHARE };
        self.since = (steered >= MIN_SAMPLE_SIZE && share > limit).then(|| self.since.unwrap_or(unix_time));
        let summary = format!(
            "{:.0}% of recent queries come from unknown locations and are routed to the default cluster; \
             check whether NAT or a proxy is hiding their source addresses",
            share.min(1.0) * 100.0
        );
        self.since.map(|since| AlertCondition::server_wide(AlertKind::ClientsUnlocated, summary, since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds samples of (seconds, steered, unlocated) to a monitor. Returns, for each sample, the second
    /// since which the condition is active.
    fn active_since<const N: usize>(samples: [(u64, u64, u64); N]) -> [Option<u64>; N] {
        let mut monitor = UnlocatedMonitor::default();
        let start = Instant::now();
        samples.map(|(elapsed_secs, steered, unlocated)| {
            let elapsed = Duration::from_secs(elapsed_secs);
            let condition = monitor.update(AnswerCounts { steered, unlocated }, start + elapsed, elapsed);
            condition.map(|condition| condition.since.as_secs())
        })
    }

    #[test]
    fn a_few_queries_from_localhost_raise_no_alert() {
        assert_eq!(active_since([(1, 49, 49), (301, 98, 98)]), [None, None]);
    }

    #[test]
    fn the_alert_starts_above_half_and_ends_without_flapping() {
        let samples = [(1, 100, 50), (2, 200, 150), (3, 330, 150), (4, 400, 150)];
        assert_eq!(active_since(samples), [None, Some(2), Some(2), None]);
    }

    #[test]
    fn a_long_healthy_history_does_not_hide_a_new_proxy() {
        assert_eq!(active_since([(1, 1_000_000, 0), (301, 1_000_100, 100)]), [None, Some(301)]);
    }
}
