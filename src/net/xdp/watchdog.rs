//! Detects a transmit queue that has stopped sending. The kernel reports no error for that, whether the cause
//! is a driver bug or a queue that does not exist.

use std::time::{Duration, Instant};

/// How long a queue may make no progress. A driver needs about a second to recover from a brief pause.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of an AF_XDP socket's transmit side.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TransmitProgress {
    /// The number of frames that the kernel has finished sending; wraps.
    pub(super) completed: u32,
    /// Whether the kernel should have sent more by now.
    pub(super) is_backlogged: bool,
}

/// Watches the progress of one transmit queue.
#[derive(Debug, Default)]
pub(super) struct TransmitWatchdog {
    /// When the current backlog was first seen, and the number of completed frames at that time.
    stalled_since: Option<(Instant, u32)>,
}

impl TransmitWatchdog {
    /// Records the state of the queue at `now`, and returns whether it has had a backlog without any progress
    /// for too long. `progress` is `None` while the link is down, which does not count.
    pub(super) fn detect_stall(&mut self, progress: Option<TransmitProgress>, now: Instant) -> bool {
        let backlog = progress.filter(|progress| progress.is_backlogged);
        self.stalled_since = backlog.map(|TransmitProgress { completed, .. }| {
            self.stalled_since.filter(|(_, earlier)| *earlier == completed).unwrap_or((now, completed))
        });
        self.stalled_since.is_some_and(|(since, _)| now.saturating_duration_since(since) >= STALL_TIMEOUT)
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "only a starting point for virtual time")]
mod tests {
    use super::*;

    /// Returns the first second at which a stall is detected, given the state of the queue in each second.
    fn first_stall(state: impl Fn(u32) -> Option<(u32, bool)>) -> Option<u32> {
        let (mut watchdog, start) = (TransmitWatchdog::default(), Instant::now());
        (0..20).find(|second| {
            let progress = state(*second)
                .map(|(completed, is_backlogged)| TransmitProgress { completed, is_backlogged });
            watchdog.detect_stall(progress, start + Duration::from_secs((*second).into()))
        })
    }

    #[test]
    fn only_a_backlog_without_progress_on_a_working_link_is_a_stall() {
        assert_eq!(first_stall(|second| Some((second.min(5), true))), Some(8));
        assert_eq!(first_stall(|second| Some((second, true))), None, "a busy queue");
        assert_eq!(first_stall(|_| Some((7, false))), None, "an idle queue");
        assert_eq!(first_stall(|second| (second >= 10).then_some((7, true))), Some(13), "the link was down");
    }
}
