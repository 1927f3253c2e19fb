//! Detects skew of this machine's clock by comparing it with node clocks, which HTTP probes read, and with
//! the timestamps of files written by previous runs of this server.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::target::TargetKey;

/// How long a node's clock offset stays valid after a probe reported it. Probes report each clock every ten
/// minutes.
const OFFSET_LIFETIME: Duration = Duration::from_mins(30);
/// The offset, in seconds, above which this machine's clock is considered wrong. The most common error is a
/// wrong time zone, and local times differ from UTC by more than this.
const SKEW_THRESHOLD_SECS: i64 = 1500;
/// 2026-12-22, when this code was written. A clock that shows an earlier time is wrong, for example after a
/// battery failure.
const EARLIEST_PLAUSIBLE_TIME: Duration = Duration::from_secs(1_797_897_600);
/// The maximum by which a clock with a plausible time ([`EARLIEST_PLAUSIBLE_TIME`] or later) can be
/// considered behind. Files further in the future were written while a clock was wrong, and must not extend
/// signature lifetimes by that much.
const MAX_FILE_LEAD: Duration = Duration::from_secs(90 * 86_400);
/// How long after startup file timestamps may overrule this machine's clock. If nobody has set the clock by
/// then, it is assumed to be right and the files wrong. Signatures created at startup are valid for longer
/// than this.
const FILE_TRUST_PERIOD: Duration = Duration::from_secs(7 * 86_400);

/// Compares this machine's clock with node clocks and file timestamps.
#[derive(Debug)]
pub struct ClockSkewDetector {
    /// By cluster and node key: how many seconds the node's clock is ahead of this machine's, and when a
    /// probe reported that.
    node_offsets: HashMap<(Arc<str>, Arc<str>), (i64, Instant)>,
    /// When the server started.
    started_at: Instant,
    /// The Unix time of the newest file written by a previous run. The server cannot have started before
    /// this.
    min_start_time: Duration,
    /// Whether this machine's clock has been set since startup.
    was_set: bool,
}

impl ClockSkewDetector {
    pub fn new(started_at: Instant) -> ClockSkewDetector {
        ClockSkewDetector {
            node_offsets: HashMap::new(),
            started_at,
            min_start_time: Duration::ZERO,
            was_set: false,
        }
    }

    /// `newest` is the Unix time of the newest file written by a previous run. Call this at startup.
    pub fn set_newest_file_time(&mut self, newest: Duration, now: Instant) {
        (self.min_start_time, self.started_at) = (newest, now);
    }

    /// Records that this machine's clock was set, usually by a time service. From now on it is trusted over
    /// file timestamps.
    pub fn mark_clock_set(&mut self) {
        self.was_set = true;
    }

    /// Returns zero if the files do not indicate that the clock, which shows `unix_time`, is wrong.
    pub fn lag_behind_files(&mut self, now: Instant, unix_time: Duration) -> Duration {
        let min_time = self.min_start_time + now.saturating_duration_since(self.started_at);
        let behind = min_time.saturating_sub(unix_time);
        let is_skewed = behind.as_secs() > SKEW_THRESHOLD_SECS.unsigned_abs()
            && self.is_plausible_time(min_time, now, unix_time);
        if is_skewed { behind } else { Duration::ZERO }
    }

    /// Returns whether to believe `file_time` over the earlier `unix_time`. A clock that was briefly ahead
    /// also leaves files with future timestamps, so they are believed only shortly after startup, and only
    /// until the clock is set or node clocks confirm it.
    pub fn is_plausible_time(&mut self, file_time: Duration, now: Instant, unix_time: Duration) -> bool {
        let is_possible =
            unix_time < EARLIEST_PLAUSIBLE_TIME || file_time.saturating_sub(unix_time) <= MAX_FILE_LEAD;
        let is_confirmed =
            self.median_offset_secs(now).is_some_and(|ahead_secs| ahead_secs.abs() <= SKEW_THRESHOLD_SECS);
        is_possible
            && !self.was_set
            && now.saturating_duration_since(self.started_at) < FILE_TRUST_PERIOD
            && !is_confirmed
    }

    pub fn record_node_offset(&mut self, key: &TargetKey, ahead_secs: i64, now: Instant) {
        self.node_offsets.insert((Arc::clone(&key.cluster), Arc::clone(&key.node)), (ahead_secs, now));
    }

    /// Returns how far most node clocks are ahead (negative: behind), or `None` unless they agree on more
    /// than [`SKEW_THRESHOLD_SECS`].
    pub fn skew_secs(&mut self, now: Instant) -> Option<i64> {
        self.median_offset_secs(now).filter(|ahead_secs| ahead_secs.abs() > SKEW_THRESHOLD_SECS)
    }

    /// Returns `None` if the two middle values disagree on the direction, or if only one node is known, since
    /// it may be wrong itself.
    fn median_offset_secs(&mut self, now: Instant) -> Option<i64> {
        self.node_offsets
            .retain(|_, (_, reported_at)| now.saturating_duration_since(*reported_at) < OFFSET_LIFETIME);
        let mut offsets: Vec<i64> = self.node_offsets.values().map(|(ahead_secs, _)| *ahead_secs).collect();
        offsets.sort_unstable();
        // With an even number of nodes, use whichever of the two middle offsets is closer to zero.
        let middle = offsets.get((offsets.len().max(1) - 1) / 2..=offsets.len() / 2)?;
        let smallest = middle.iter().copied().min_by_key(|ahead_secs| ahead_secs.abs())?;
        let same_direction = middle.iter().all(|ahead_secs| ahead_secs.signum() == smallest.signum());
        (offsets.len() > 1 && same_direction).then_some(smallest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skew_is_detected_when_most_nodes_agree() {
        let started_at = Instant::now();
        let skew = |ahead_secs: &[i64], elapsed: Duration| {
            let mut detector = ClockSkewDetector::new(started_at);
            for (number, ahead_secs) in ahead_secs.iter().enumerate() {
                let node = format!("sin-{number}").into();
                let address = "192.0.2.11".parse().unwrap();
                detector.record_node_offset(
                    &TargetKey { cluster: "sin".into(), node, address, check: "edge".into() },
                    *ahead_secs,
                    started_at,
                );
            }
            detector.skew_secs(started_at + elapsed)
        };
        let soon = Duration::from_secs(60);
        assert_eq!([skew(&[], soon), skew(&[9000], soon), skew(&[0, 9000], soon)], [None; 3]);
        assert_eq!(skew(&[0, 2, 9000], soon), None, "only one node's clock is wrong");
        assert_eq!(skew(&[-9000, 9000], soon), None, "both nodes' clocks are wrong");
        assert_eq!([skew(&[9000, 9001], soon), skew(&[1, -3600, -3599], soon)], [Some(9000), Some(-3599)]);
        assert_eq!(skew(&[9000, 9001], OFFSET_LIFETIME), None, "the offsets have expired");
    }
    const DAY: Duration = Duration::from_hours(24);

    /// Returns how far the clock is behind the files after `elapsed`. `file_days` and `clock_days` are days
    /// after [`EARLIEST_PLAUSIBLE_TIME`].
    fn lag_after(file_days: u32, clock_days: u32, elapsed: Duration) -> Duration {
        let started_at = Instant::now();
        let mut detector = ClockSkewDetector::new(started_at);
        detector.set_newest_file_time(EARLIEST_PLAUSIBLE_TIME + DAY * file_days, started_at);
        detector.lag_behind_files(started_at + elapsed, EARLIEST_PLAUSIBLE_TIME + DAY * clock_days + elapsed)
    }

    #[test]
    fn clock_lags_files_of_previous_runs_until_it_is_set() {
        assert_eq!(lag_after(20, 5, Duration::ZERO), DAY * 15);
        assert_eq!(lag_after(20, 5, DAY), DAY * 15, "the lag stays constant");
        assert_eq!(lag_after(20, 20, DAY), Duration::ZERO);
        assert_eq!(lag_after(5, 20, Duration::ZERO), Duration::ZERO, "the server was off for a while");
        let started_at = Instant::now();
        let mut detector = ClockSkewDetector::new(started_at);
        detector.set_newest_file_time(EARLIEST_PLAUSIBLE_TIME + DAY * 4000, started_at);
        assert_eq!(
            detector.lag_behind_files(started_at, DAY),
            EARLIEST_PLAUSIBLE_TIME + DAY * 3999,
            "the clock started in 1970"
        );
        assert_eq!(
            detector.lag_behind_files(started_at + DAY, EARLIEST_PLAUSIBLE_TIME + DAY * 4001),
            Duration::ZERO,
            "the clock was corrected"
        );
    }

    #[test]
    fn future_file_timestamps_do_not_cause_a_permanent_alert() {
        assert_eq!(lag_after(400, 0, Duration::ZERO), Duration::ZERO, "a lag of over a year is implausible");
        assert_eq!(lag_after(30, 0, DAY * 6), DAY * 30);
        assert_eq!(
            lag_after(30, 0, DAY * 7),
            Duration::ZERO,
            "file timestamps are no longer trusted after a week"
        );
        let started_at = Instant::now();
        let mut detector = ClockSkewDetector::new(started_at);
        detector.set_newest_file_time(EARLIEST_PLAUSIBLE_TIME + DAY * 30, started_at);
        for node in ["sin-1", "sin-2"] {
            let address = "192.0.2.11".parse().unwrap();
            let key = TargetKey { cluster: "sin".into(), node: node.into(), address, check: "edge".into() };
            assert_eq!(detector.lag_behind_files(started_at, EARLIEST_PLAUSIBLE_TIME), DAY * 30);
            detector.record_node_offset(&key, 2, started_at);
        }
        assert_eq!(
            detector.lag_behind_files(started_at, EARLIEST_PLAUSIBLE_TIME),
            Duration::ZERO,
            "the nodes confirm the local clock"
        );
        let mut detector = ClockSkewDetector::new(started_at);
        detector.set_newest_file_time(EARLIEST_PLAUSIBLE_TIME + DAY * 30, started_at);
        detector.mark_clock_set();
        assert_eq!(
            detector.lag_behind_files(started_at, EARLIEST_PLAUSIBLE_TIME),
            Duration::ZERO,
            "a time service has set the clock"
        );
    }
}
