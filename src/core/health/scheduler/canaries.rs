//! Decides which canaries are evidence of isolation.
//!
//! A canary is *blocked* if it keeps failing while the nodes respond, as it does behind a firewall. It would otherwise
//! turn the failure of a large site into a freeze that never ends.

use std::net::SocketAddr;
use std::time::Instant;

use super::{ProbeScheduler, ScheduledTarget};
use crate::health::isolation_detector::{FAILURE_WINDOW, TargetFraction};
use crate::health::verdict::{FailureCause, Verdict};
use crate::topology::cluster::IpFamily;

#[derive(Clone, Debug, PartialEq)]
pub struct BlockedCanary {
    pub address: SocketAddr,
    pub failing_since: Instant,
    pub cause: Option<FailureCause>,
}

impl ProbeScheduler {
    /// A canary stays blocked until it responds. None becomes blocked during a freeze, which that would end.
    pub(super) fn update_blocked_canaries(&mut self) {
        let is_frozen = self.detectors.iter().any(|detector| detector.since.is_some());

        for index in 0..self.canaries.len() {
            let serial = self.canaries[index];
            let canary = &self.targets[&serial];
            let is_blocked = canary.failing_since().is_some_and(|since| {
                canary.is_blocked || !is_frozen && self.have_nodes_responded(canary, since + FAILURE_WINDOW)
            });
            self.targets.entry(serial).and_modify(|canary| canary.is_blocked = is_blocked);
        }
    }

    pub(super) fn blocked_canaries(&self) -> Vec<BlockedCanary> {
        let mut blocked = Vec::new();
        for canary in self.canary_targets().filter(|canary| canary.is_blocked) {
            let Some(failing_since) = canary.failing_since() else { continue };
            let tracker = canary.timer.tracker();
            let cause = match tracker.local_errors() {
                Some(errors) => Some(errors.cause.clone()),
                None => tracker.raw_verdict().cause.clone(),
            };
            blocked.push(BlockedCanary { address: canary.spec.probe_addr, failing_since, cause });
        }
        blocked
    }

    /// Counts the canaries that are down or suspect, out of those with a known verdict. A family without any uses
    /// those of the other family.
    pub(super) fn count_failing_canaries(&self, family: IpFamily) -> TargetFraction {
        // An uplink can fail in two steps, so blocked canaries count again if no node responds.
        let ignores_blocked = self.canary_targets().any(|canary| canary.is_blocked)
            && self.family_targets(family).any(ScheduledTarget::may_be_reachable);

        let mut counts = [TargetFraction::default(); 2];
        for canary in self.canary_targets() {
            let verdict = canary.timer.tracker().verdict();
            if verdict == Verdict::Unknown || canary.is_blocked && ignores_blocked {
                continue;
            }
            let failing = &mut counts[usize::from(!canary.is_probed_over(family))];
            failing.count += usize::from(verdict != Verdict::Up);
            failing.total += 1;
        }

        let [own, other] = counts;
        if own.total > 0 { own } else { other }
    }

    fn canary_targets(&self) -> impl Iterator<Item = &ScheduledTarget> {
        self.canaries.iter().map(|serial| &self.targets[serial])
    }

    /// Returns whether so many of the nodes that rely on `canary` have passed a probe after `time` that the others
    /// could not cause a freeze.
    fn have_nodes_responded(&self, canary: &ScheduledTarget, time: Instant) -> bool {
        let family = IpFamily::from_address(canary.spec.probe_addr.ip());
        let serves_both_families = self.canary_targets().all(|other| other.is_probed_over(family));

        let mut silent = TargetFraction::default();
        for node in self.targets.values().filter(|scheduled| !scheduled.is_canary) {
            let tracker = node.timer.tracker();
            let relies_on_canary = serves_both_families || node.is_probed_over(family);
            if relies_on_canary && tracker.is_passing() && !tracker.is_unprobeable() {
                silent.count += usize::from(node.last_success() <= Some(time));
                silent.total += 1;
            }
        }
        silent.total > 0 && !silent.exceeds(self.isolation_config.threshold)
    }
}

impl ScheduledTarget {
    /// Returns since when the target has been down or unprobeable.
    fn failing_since(&self) -> Option<Instant> {
        let tracker = self.timer.tracker();
        if tracker.raw_verdict().verdict == Verdict::Down {
            return Some(tracker.stable_since());
        }
        tracker.local_errors()?.unprobeable_since
    }

    /// A suspect target counts, because a moment of packet loss must not start a freeze.
    fn may_be_reachable(&self) -> bool {
        let tracker = self.timer.tracker();
        let returns_errors = self.is_probed_directly() && self.is_host_responding();
        !tracker.is_unprobeable() && (tracker.is_passing() || returns_errors)
    }
}
