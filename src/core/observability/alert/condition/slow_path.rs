//! The alert for queries that the slow path rejects: those that need a missing signature, explanations, and
//! UPDATEs.

use std::time::{Duration, Instant};

use super::{AlertCondition, AlertKind};

/// The slow path has recovered once it has rejected nothing for this long.
const RECOVERY_PERIOD: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub struct SlowPathMonitor {
    /// The count at the last call to [`SlowPathMonitor::update`]. It is `None` before the first call, because
    /// every startup rejects some queries while the first probes are running.
    last_rejected: Option<u64>,
    /// When the slow path started rejecting queries (Unix time), and when it was last seen doing so.
    overload: Option<(Duration, Instant)>,
}

impl SlowPathMonitor {
    /// `rejected` is the total since startup. Returns a condition until that count has not grown for 5 s.
    pub fn update(&mut self, rejected: u64, now: Instant, unix_time: Duration) -> Option<AlertCondition> {
        if self.last_rejected.replace(rejected).is_some_and(|before| rejected > before) {
            self.overload = Some((self.overload.map_or(unix_time, |(since, _)| since), now));
        }
        self.overload =
            self.overload.filter(|(_, last)| now.saturating_duration_since(*last) < RECOVERY_PERIOD);
        let summary = "this nameserver is overloaded with queries that require DNSSEC signing or a `_why` \
                       explanation; some queries are being dropped, and signature renewal is delayed";
        self.overload
            .map(|(since, _)| AlertCondition::server_wide(AlertKind::QuestionsRefused, summary.into(), since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alert_is_active_while_queries_are_rejected() {
        let mut monitor = SlowPathMonitor::default();
        let start = Instant::now();
        let mut since = |rejected, elapsed_secs| {
            let elapsed = Duration::from_secs(elapsed_secs);
            monitor.update(rejected, start + elapsed, elapsed).map(|condition| condition.since.as_secs())
        };
        assert_eq!(
            [since(9, 100), since(9, 101), since(10, 102), since(11, 106)],
            [None, None, Some(102), Some(102)]
        );
        assert_eq!([since(11, 110), since(11, 111), since(12, 300)], [Some(102), None, Some(300)]);
    }
}
