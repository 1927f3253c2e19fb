//! Detects a transmit queue that has stopped sending. The kernel reports no error for that, whether the cause
//! is a driver bug or a queue that does not exist.

use std::time::{Duration, Instant};

/// How long a queue may deliver nothing. The kernel's own watchdog waits longer before it resets a card, but
/// falling back too early costs only CPU time, whereas waiting loses responses.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
/// How many frames the driver must drop, without delivering any, for the queue to count as stalled.
const MIN_DROPPED_FRAMES: u32 = 16;

#[derive(Clone, Copy, Debug)]
pub(crate) struct TransmitProgress {
    /// The number of frames that the driver has sent; wraps.
    pub(super) delivered: u32,
    /// The number of frames that the driver has dropped; wraps.
    pub(super) dropped: u32,
    /// Whether the kernel should have sent more by now.
    pub(super) is_backlogged: bool,
}

#[derive(Debug, Default)]
pub(super) struct TransmitWatchdog {
    /// The last time that the queue was working or idle, and its state then.
    last_good: Option<(Instant, TransmitProgress)>,
}

impl TransmitWatchdog {
    /// Records the state of the queue at `now`, and returns whether it has held back or dropped all frames
    /// for too long. `progress` is `None` while the link is down, which does not count.
    pub(super) fn detect_stall(&mut self, progress: Option<TransmitProgress>, now: Instant) -> bool {
        if let (Some(current), Some((since, earlier))) = (progress, self.last_good) {
            let dropped = current.dropped.wrapping_sub(earlier.dropped);
            if current.delivered == earlier.delivered && (current.is_backlogged || dropped > 0) {
                let is_overdue = now.saturating_duration_since(since) >= STALL_TIMEOUT;
                return is_overdue && (current.is_backlogged || dropped >= MIN_DROPPED_FRAMES);
            }
        }
        self.last_good = progress.map(|progress| (now, progress));
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first second at which a stall is detected. `state` returns, for each second, the delivered
    /// and dropped frames and whether there is a backlog.
    fn first_stall(state: impl Fn(u32) -> Option<(u32, u32, bool)>) -> Option<u32> {
        let mut watchdog = TransmitWatchdog::default();
        let start = Instant::now();
        (0..20).find(|second| {
            let progress = state(*second).map(|(delivered, dropped, is_backlogged)| TransmitProgress {
                delivered,
                dropped,
                is_backlogged,
            });
            watchdog.detect_stall(progress, start + Duration::from_secs((*second).into()))
        })
    }

    #[test]
    fn only_a_backlog_without_progress_on_a_working_link_is_a_stall() {
        assert_eq!(first_stall(|second| Some((second.min(5), 0, true))), Some(8));
        assert_eq!(first_stall(|second| Some((second, 0, true))), None, "a busy queue");
        assert_eq!(first_stall(|_| Some((7, 0, false))), None, "an idle queue");
        assert_eq!(
            first_stall(|second| (second >= 10).then_some((7, 0, true))),
            Some(13),
            "the link was down"
        );
    }

    #[test]
    fn dropping_every_frame_is_a_stall() {
        assert_eq!(first_stall(|second| Some((7, 2 * second, false))), Some(8));
        assert_eq!(first_stall(|second| Some((second, 100 * second, false))), None, "an overloaded link");
        assert_eq!(first_stall(|second| Some((7, second.min(1), false))), None, "one drop, then no traffic");
    }
}
