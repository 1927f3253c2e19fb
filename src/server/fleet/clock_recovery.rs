//! Recovers from a restart with a logical clock that is behind that of an earlier run, and helps peers to do
//! the same. See [`ClockReport`].

use std::sync::PoisonError;
use std::time::{Duration, Instant};

use super::Fleet;
use super::votes::PublishTracker;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_io::fleet::clock_report::{CLOCK_REPORT_PREFIX, ClockReport};
use steerdns_io::fleet::gossip::GossipPriority;

/// The minimum time between two recoveries. Two live servers with the same name would otherwise outbid each
/// other constantly, and peers retain every gossip generation for minutes.
const MIN_RECOVERY_INTERVAL: Duration = Duration::from_secs(10);
/// How many stamps are reserved for signing the published values again. Peers accept far fewer values.
const RESERVED_STAMPS: u64 = 1_000_000;
/// Higher clock values are ignored: no real clock reaches them, and the clock must have room to advance.
const MAX_REPORTED_CLOCK: u64 = u64::MAX / 2;

impl Fleet {
    /// Gossips the highest logical clock value seen from each fleet peer that has restarted with a lower one,
    /// so that the peer can continue from there.
    pub(super) fn publish_clock_reports(&self) {
        let reports: Vec<(String, ClockReport)> = lock_ignore_poison(&self.view)
            .members
            .iter()
            .filter_map(|(name, member)| Some((format!("{CLOCK_REPORT_PREFIX}{name}"), member.clock_report?)))
            .collect();
        for (key, report) in reports {
            let value = serde_json::to_string(&report).unwrap_or_default();
            self.publish_if_changed(&key, &value, GossipPriority::High);
        }
    }

    /// If a fleet peer reports that this server started behind a logical clock value that it had used before,
    /// advances the clock past that value and gossips all of this server's values again.
    pub(super) fn recover_clock(&self, tracker: &mut PublishTracker) {
        if tracker.clock_recovered_at.is_some_and(|time| time.elapsed() < MIN_RECOVERY_INTERVAL) {
            return;
        }
        let (key, generation) =
            (format!("{CLOCK_REPORT_PREFIX}{}", self.signer.name), self.gossip.generation());
        let used_clock = lock_ignore_poison(&self.view)
            .members
            .iter()
            .filter_map(|(_, member)| serde_json::from_str::<ClockReport>(member.raw_value(&key)?).ok())
            .filter(|report| report.generation == generation && report.used_clock <= MAX_REPORTED_CLOCK)
            .map(|report| report.used_clock)
            .max();
        let Some(used_clock) = used_clock else { return };
        {
            let _exclusive = self.publish_lock.write().unwrap_or_else(PoisonError::into_inner);
            let mut view = lock_ignore_poison(&self.view);
            let first_stamp = view.clock.max(used_clock).saturating_add(1);
            view.clock = first_stamp.saturating_add(RESERVED_STAMPS);
            self.gossip.restart_ahead(self.signer.clone(), first_stamp, view.clock);
        }
        (tracker.clock_recovered_at, tracker.persisted_at) = (Some(Instant::now()), None);
        tracing::warn!(
            target: "steerdns::server::fleet",
            "advanced this nameserver's logical clock by {}s because the fleet was ignoring its messages as \
             outdated; check whether the system clock was ahead before the last restart, or whether two \
             nameservers are named `{}`",
            Duration::from_micros(used_clock.saturating_sub(generation)).as_secs().max(1),
            self.signer.name
        );
    }
}
