//! The alert for a receiver whose notifications are not delivered. Without it, a revoked token would silence
//! the pager until somebody reads the log.

use std::sync::Arc;
use std::time::Duration;

use super::{AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};
use crate::observability::alert::manager::StoredAlert;
use crate::observability::alert::notification::Alert;

/// A receiver is failing after this many consecutive failed attempts.
const MIN_FAILED_ATTEMPTS: usize = 3;
/// A receiver is also failing this long after the first failed attempt, because attempts that time out or are
/// deferred with `Retry-After` are far apart.
const MIN_FAILING_TIME: Duration = Duration::from_secs(30);
/// How long a dropped notification is reported unless another one is delivered. No retry follows that could
/// show a recovery.
const DROP_REPORT_TIME: Duration = Duration::from_hours(1);

/// Tracks the failed attempts to notify one destination since its last successful one. All times are Unix
/// time.
#[derive(Debug, Default)]
pub struct ReceiverFailureMonitor(Option<ConsecutiveFailures>);

#[derive(Debug, Default)]
struct ConsecutiveFailures {
    since: Duration,
    count: usize,
    last_error: String,
    /// When a notification was last rejected and dropped.
    dropped_at: Option<Duration>,
}

impl ReceiverFailureMonitor {
    /// Continues the failure that `alert` reported before a restart, until a delivery succeeds. Without
    /// a notification to retry, the alert must have been about a dropped one.
    pub fn restore(&mut self, alert: &StoredAlert, is_queue_empty: bool) {
        self.0 = Some(ConsecutiveFailures {
            since: alert.condition.since,
            count: MIN_FAILED_ATTEMPTS,
            last_error: "the last attempt before the restart failed".into(),
            dropped_at: is_queue_empty.then_some(alert.at),
        });
    }

    pub fn record_success(&mut self) {
        self.0 = None;
    }

    /// Records a failed attempt that will be retried.
    pub fn record_failure(&mut self, error: &str, now: Duration) {
        let failures = self.0.get_or_insert_with(|| ConsecutiveFailures { since: now, ..Default::default() });
        failures.count += 1;
        failures.last_error = sanitize_line(error);
    }

    /// Records that a notification was rejected and dropped. PagerDuty, for example, rejects an invalid
    /// routing key this way.
    pub fn record_drop(&mut self, error: &str, now: Duration) {
        self.record_failure(error, now);
        if let Some(failures) = &mut self.0 {
            failures.dropped_at = Some(now);
        }
    }

    /// Ends the failure, unless a notification was dropped recently. The queue can empty because another
    /// nameserver delivered it.
    pub fn record_empty_queue(&mut self, now: Duration) {
        let is_recent = |dropped_at: Duration| now.saturating_sub(dropped_at) < DROP_REPORT_TIME;
        self.0 = self.0.take().filter(|failures| failures.dropped_at.is_some_and(is_recent));
    }

    /// `destination` is a receiver or one of its email recipients.
    pub fn condition(&self, destination: &Arc<str>, now: Duration) -> Option<AlertCondition> {
        let ConsecutiveFailures { since, count, last_error, dropped_at } = self.0.as_ref()?;
        let is_failing = dropped_at.is_some()
            || *count >= MIN_FAILED_ATTEMPTS
            || now.saturating_sub(*since) >= MIN_FAILING_TIME;
        is_failing.then(|| {
            AlertCondition::new(
                AlertKey::with_label(
                    AlertKind::ReceiverFailing,
                    AlertLabel::Receiver,
                    Arc::clone(destination),
                ),
                sanitize_line(&format!("cannot deliver alerts to receiver {destination}: {last_error}")),
                *since,
            )
        })
    }
}

/// Returns whether `alert` reports that notifications to `destination` are failing. That destination does not
/// get the alert: it would arrive only after the recovery, or cause further failures.
pub fn is_about_destination(alert: &Alert, destination: &str) -> bool {
    alert.identity.label(AlertLabel::Receiver).is_some_and(|name| **name == *destination)
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::from_secs(1_800_000_000);

    fn summary_at(monitor: &ReceiverFailureMonitor, now: Duration) -> Option<String> {
        monitor.condition(&"chat".into(), now).map(|condition| condition.summary)
    }

    #[test]
    fn repeated_failures_are_reported_with_the_last_error_until_a_delivery() {
        let mut monitor = ReceiverFailureMonitor::default();
        for error in ["status 503", "status 503", "status 404"] {
            assert_eq!(summary_at(&monitor, START), None);
            monitor.record_failure(error, START);
        }
        assert_eq!(
            summary_at(&monitor, START).unwrap(),
            "cannot deliver alerts to receiver chat: status 404"
        );
        monitor.record_success();
        assert_eq!(summary_at(&monitor, START), None);
    }

    #[test]
    fn deferred_retry_is_reported_while_its_notification_waits() {
        let mut monitor = ReceiverFailureMonitor::default();
        monitor.record_failure("status 429", START);
        let later = START + MIN_FAILING_TIME;
        assert!(summary_at(&monitor, later).is_some());
        monitor.record_empty_queue(later);
        assert_eq!(summary_at(&monitor, later), None);
    }

    #[test]
    fn dropped_notification_is_reported_immediately_and_for_an_hour() {
        let mut monitor = ReceiverFailureMonitor::default();
        monitor.record_drop("status 400", START);
        let is_reported = [START, START + DROP_REPORT_TIME / 2, START + DROP_REPORT_TIME].map(|now| {
            monitor.record_empty_queue(now);
            summary_at(&monitor, now).is_some()
        });
        assert_eq!(is_reported, [true, true, false]);
    }
}
