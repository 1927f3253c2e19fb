//! Decides how long this server waits for a peer that has queued an alert notification, before it sends the
//! notification itself.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::log::PeerDeliveryStatus;

/// The delay between two servers' turns. Their alert managers may detect a problem seconds apart, and gossip
/// adds latency.
pub(crate) const TURN_INTERVAL: Duration = Duration::from_secs(5);
/// How long a peer's running attempt is waited for. Every attempt has its own timeout, of at most 10 minutes
/// for a program or an email message, so this guards against a peer whose alerting is stuck.
const MAX_ATTEMPT_WAIT: Duration = Duration::from_mins(15);

/// Tracks how the peers advance through their queues of notifications.
#[derive(Default)]
pub(super) struct TakeoverTimer {
    /// For each peer and notifier, the next notice that the peer has to deliver, and since when.
    peer_progress: HashMap<(Arc<str>, u32), (u64, Instant)>,
}

impl TakeoverTimer {
    /// Returns whether this server must still wait because a peer may deliver the notification.
    ///
    /// `attempt_seen` keeps the last time at which a peer was attempting that delivery. When the attempt
    /// fails, all waiting servers notice together, so each waits for its own `turn_delay` from that time.
    pub(super) fn should_wait(
        &mut self,
        status: &PeerDeliveryStatus,
        notifier: u32,
        attempt_seen: &mut Option<Instant>,
        turn_delay: Duration,
        now: Instant,
    ) -> bool {
        let is_peer_active = match status {
            PeerDeliveryStatus::Sending(server, next) => {
                let is_running = self.time_without_progress(server, notifier, *next, now) < MAX_ATTEMPT_WAIT;
                if is_running {
                    *attempt_seen = Some(now);
                }
                is_running
            }
            PeerDeliveryStatus::Pending(server, next) => {
                self.time_without_progress(server, notifier, *next, now) < TURN_INTERVAL
            }
            PeerDeliveryStatus::Delivered(_) | PeerDeliveryStatus::Unsent => false,
        };
        is_peer_active || attempt_seen.is_some_and(|seen| now < seen + turn_delay)
    }

    /// Returns for how long `next` has been the next notice that `server` has to deliver to `notifier`.
    fn time_without_progress(
        &mut self,
        server: &Arc<str>,
        notifier: u32,
        next: u64,
        now: Instant,
    ) -> Duration {
        let last = self.peer_progress.entry((Arc::clone(server), notifier)).or_insert((next, now));
        if last.0 != next {
            *last = (next, now);
        }
        now.saturating_duration_since(last.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the second at which the server whose turn has the index `turn` takes over from a peer whose
    /// attempt runs for `attempt_secs` and then fails.
    fn takeover_second(attempt_secs: u64, turn: u32) -> Option<u64> {
        let mut timer = TakeoverTimer::default();
        let mut attempt_seen = None;
        let start = Instant::now();
        (0..3600).find(|second| {
            let status = match *second < attempt_secs {
                true => PeerDeliveryStatus::Sending("ns1".into(), 10),
                false => PeerDeliveryStatus::Pending("ns1".into(), 10),
            };
            let now = start + Duration::from_secs(*second);
            !timer.should_wait(&status, 1, &mut attempt_seen, TURN_INTERVAL * turn, now)
        })
    }

    #[test]
    fn servers_wait_for_a_slow_attempt_and_take_over_one_at_a_time() {
        assert_eq!([0, 1, 2].map(|turn| takeover_second(30, turn)), [Some(30), Some(34), Some(39)]);
    }

    #[test]
    fn peer_that_reports_no_running_attempt_gets_one_turn() {
        assert_eq!(takeover_second(0, 1), Some(TURN_INTERVAL.as_secs()));
    }

    #[test]
    fn attempt_that_never_ends_is_taken_over() {
        assert_eq!(takeover_second(u64::MAX, 0), Some(MAX_ATTEMPT_WAIT.as_secs()));
    }
}
