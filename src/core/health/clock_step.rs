//! Detects steps of the wall clock. They usually occur minutes after boot, when the first NTP response
//! arrives.

use std::time::{Duration, Instant};

/// The smallest wall clock step that is reported. Smaller differences are drift, which time services correct
/// gradually.
const MIN_STEP: Duration = Duration::from_secs(2);

/// Maps between the wall clock and the monotonic clock, which never steps.
#[derive(Clone, Copy, Debug)]
pub struct WallClock {
    anchor: Instant,
    /// The Unix time that the wall clock showed at `anchor`.
    unix_time: Duration,
}

/// A step of the wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockStep {
    /// The clock was set back by this much.
    Back(Duration),
    /// The clock was set forward by this much.
    Ahead(Duration),
}

impl WallClock {
    /// The wall clock shows `unix_time` at `now`.
    pub fn new(now: Instant, unix_time: Duration) -> WallClock {
        WallClock { anchor: now, unix_time }
    }

    /// Returns the Unix time at `instant`, assuming that the wall clock is not set in between.
    pub fn unix_time_at(&self, instant: Instant) -> Duration {
        match instant.checked_duration_since(self.anchor) {
            Some(elapsed) => self.unix_time + elapsed,
            None => self.unix_time.saturating_sub(self.anchor - instant),
        }
    }

    /// Returns the instant at which the wall clock shows `unix_time`.
    pub fn instant_at(&self, unix_time: Duration) -> Instant {
        let instant = match unix_time.checked_sub(self.unix_time) {
            Some(ahead) => self.anchor.checked_add(ahead),
            None => self.anchor.checked_sub(self.unix_time - unix_time),
        };
        instant.unwrap_or(self.anchor)
    }

    /// Returns how far the clock has been set since the last reported step, if that is at least [`MIN_STEP`].
    /// Smaller steps accumulate.
    pub fn detect_step(&mut self, now: Instant, unix_time: Duration) -> Option<ClockStep> {
        let expected = self.unix_time_at(now);
        let step = match unix_time.checked_sub(expected) {
            Some(ahead) if ahead >= MIN_STEP => ClockStep::Ahead(ahead),
            None if expected - unix_time >= MIN_STEP => ClockStep::Back(expected - unix_time),
            _ => return None,
        };
        *self = WallClock::new(now, unix_time);
        Some(step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_step_is_reported_once_and_drift_is_not() {
        let start = Instant::now();
        let s = Duration::from_secs;
        let mut clock = WallClock::new(start, s(100_000));
        assert_eq!(clock.detect_step(start + s(10), s(100_011)), None);
        assert_eq!(clock.detect_step(start + s(20), s(100_020 - 7200)), Some(ClockStep::Back(s(7200))));
        assert_eq!(clock.detect_step(start + s(30), s(100_030 - 7200)), None);
        assert_eq!(clock.detect_step(start + s(40), s(100_040)), Some(ClockStep::Ahead(s(7200))));
    }
}
