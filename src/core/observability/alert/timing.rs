//! Delays and intervals of alert notifications.

use std::time::Duration;

use super::condition::AlertKind;

/// The delays and intervals that control when notifications are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AlertTiming {
    /// How long a condition must be continuously active before it is reported; default 30 s. Increase this if
    /// transient problems are reported.
    pub hold: Duration,
    /// How long a condition must be clear before its alert is reported as resolved; default 60 s. Increase
    /// this if a flapping condition is reported repeatedly.
    pub resolve_after: Duration,
    /// How long a notification waits for more alerts of its group; default 10 s.
    pub group_wait: Duration,
    /// The interval at which a firing alert is reported again; default 4 h.
    pub repeat: Duration,
}

impl Default for AlertTiming {
    fn default() -> AlertTiming {
        let [hold, resolve_after, group_wait, repeat] = [30, 60, 10, 4 * 3600].map(Duration::from_secs);
        AlertTiming { hold, resolve_after, group_wait, repeat }
    }
}

/// The maximum `group_wait` for urgent conditions. An outage takes down several services in the same second.
const MAX_URGENT_GROUP_WAIT: Duration = Duration::from_secs(1);

impl AlertTiming {
    /// Returns zero for urgent kinds.
    pub(super) fn hold_for(&self, kind: AlertKind) -> Duration {
        if kind.is_urgent() { Duration::ZERO } else { self.hold }
    }

    /// The delay is capped for urgent kinds.
    pub(super) fn group_wait_for(&self, kind: AlertKind) -> Duration {
        if kind.is_urgent() { self.group_wait.min(MAX_URGENT_GROUP_WAIT) } else { self.group_wait }
    }

    pub(super) fn resolve_delay_for(&self, kind: AlertKind) -> Duration {
        if kind.is_scheduled() { Duration::ZERO } else { self.resolve_after }
    }
}
