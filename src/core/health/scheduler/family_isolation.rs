//! Detects that this server may have lost its own connectivity in one address family.
//!
//! An address family that is down is removed from DNS responses, which cuts off the clients that have no
//! other. That requires evidence that the fault is not this server's.
//! [`isolation_detector`](crate::health::isolation_detector) reacts to many targets failing at once. This
//! module looks at the current state, so it also covers a server that starts without connectivity, or has no
//! canaries in that family.

use std::collections::HashSet;

use super::{IsolationEvent, ProbeScheduler, ScheduledTarget};
use crate::health::isolation_detector::{FAILURE_WINDOW, TargetFraction};
use crate::health::unprobeable::Connectivity;
use crate::health::verdict::{DRILL_LAYER, PARTIAL_LAYER, Verdict};
use crate::topology::cluster::IpFamily;

/// How likely it is that this server, and not the nodes, has lost an address family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum IsolationLevel {
    /// Something responds over this family, or the failures look like those of the nodes.
    #[default]
    None,
    /// Nothing responds over this family although nodes work over the other one, and the family has no
    /// canaries.
    Suspected,
    /// The canaries of this family fail too, or probes cannot be sent.
    Confirmed,
}

impl ProbeScheduler {
    /// Updates the [`Connectivity`] of each target. Returns the levels by the family of the node addresses, which may
    /// be probed over the other family (the `probe` setting).
    pub(super) fn update_isolation_levels(&mut self) -> [IsolationLevel; 2] {
        let by_probe_family = IpFamily::ALL.map(|family| self.family_isolation_level(family));
        let connectivity =
            IpFamily::ALL.map(|family| self.family_connectivity(family, by_probe_family[family as usize]));
        if self.has_lost_connectivity || connectivity != [Connectivity::Working; 2] {
            self.has_lost_connectivity = false;
            for family in IpFamily::ALL {
                self.apply_connectivity(family, connectivity[family as usize]);
            }
        }
        for family in IpFamily::ALL {
            self.report_suspicion(family, connectivity[family as usize] == Connectivity::FamilySuspected);
        }

        let mut by_address_family = [IsolationLevel::None; 2];
        if by_probe_family != by_address_family {
            for scheduled in self.targets.values().filter(|scheduled| !scheduled.is_canary) {
                let level =
                    &mut by_address_family[IpFamily::from_address(scheduled.spec.key.address) as usize];
                *level = by_probe_family[IpFamily::from_address(scheduled.spec.probe_addr.ip()) as usize]
                    .max(*level);
            }
        }
        by_address_family
    }

    fn family_connectivity(&self, family: IpFamily, level: IsolationLevel) -> Connectivity {
        if self.is_uplink_lost() {
            return Connectivity::Lost;
        }

        let is_frozen = self.detectors[family as usize].since.is_some();
        let is_up = |node: &ScheduledTarget| node.tracked_verdict() == Verdict::Up;
        let has_hostname = || self.family_targets(family).any(|node| node.spec.named_host.is_some());

        match level {
            _ if is_frozen || self.has_no_route(family) => Connectivity::FamilyLost,
            IsolationLevel::Suspected if family == IpFamily::V6 || has_hostname() => {
                Connectivity::FamilySuspected
            }
            // Nameservers rarely lose only IPv4, so that takes the silence of a third party, such as a CDN.
            IsolationLevel::None | IsolationLevel::Suspected => Connectivity::Working,
            IsolationLevel::Confirmed if self.family_targets(family.other()).any(is_up) => {
                Connectivity::FamilyLost
            }
            IsolationLevel::Confirmed => Connectivity::Lost,
        }
    }

    fn report_suspicion(&mut self, family: IpFamily, is_suspected: bool) {
        let was_suspected = std::mem::replace(&mut self.is_suspected[family as usize], is_suspected);
        // A freeze has its own events.
        if is_suspected == was_suspected || self.detectors[family as usize].since.is_some() {
            return;
        }

        let total = self.family_targets(family).count();
        self.pending_report.isolation_events.push(IsolationEvent {
            family,
            began: is_suspected,
            follows_other_family: true,
            recently_failed: TargetFraction { count: if is_suspected { total } else { 0 }, total },
            failing_canaries: TargetFraction::default(),
            connectivity_loss: None,
        });
    }

    /// Returns whether canaries have frozen one family, and those of the other family fail too.
    fn is_uplink_lost(&self) -> bool {
        IpFamily::ALL.into_iter().any(|family| {
            let detector = &self.detectors[family as usize];
            detector.since.is_some()
                && !detector.is_certain
                && self.count_failing_canaries(family.other()).is_majority()
        })
    }

    /// Returns whether a route is missing, and this server can probe no address of the family.
    fn has_no_route(&self, family: IpFamily) -> bool {
        let mut lacks_route = false;
        for node in self.family_targets(family) {
            let tracker = node.timer.tracker();
            // A command may not need the network.
            if node.is_probed_directly() && tracker.has_result() && !tracker.is_unprobeable() {
                return false;
            }
            lacks_route |= tracker.local_errors().is_some_and(|errors| errors.lacks_route);
        }
        lacks_route
    }

    fn apply_connectivity(&mut self, family: IpFamily, connectivity: Connectivity) {
        // During a freeze, `freeze_verdicts` attributes the failures.
        let explains_failures =
            self.detectors[family as usize].since.is_none() && connectivity.lacks_only_this_family();
        let lost_at = self.family_targets(family).filter_map(ScheduledTarget::last_success).max();
        let has_worked_since_start = self.family_targets(family).any(ScheduledTarget::has_passed_since_start);

        for (serial, node) in &mut self.targets {
            if node.is_canary || !node.is_probed_over(family) {
                continue;
            }

            let window = FAILURE_WINDOW + node.spec.check.interval;
            let failed_earlier =
                has_worked_since_start && node.timer.tracker().stable_since() < self.started_at;
            let worked_until_loss =
                !failed_earlier && node.last_success().map(|time| time + window) >= lost_at;
            let is_silent = !node.timer.tracker().is_unprobeable() && !node.timer.tracker().is_starting();
            let tracker = node.timer.tracker_mut();
            if explains_failures && worked_until_loss && is_silent {
                tracker.mark_local_fault();
            }

            // Nodes return one by one, and the first must not get the clients of the others.
            let is_returning =
                connectivity == Connectivity::Working && tracker.is_local_fault() && tracker.is_rising();
            if !is_returning {
                tracker.set_connectivity(connectivity);
            }
            self.has_lost_connectivity |= tracker.connectivity() != Connectivity::Working;
            if !node.reported.has_same_routing(node.timer.tracker(), node.effective_verdict()) {
                self.dirty.insert(*serial);
            }
        }
    }

    /// Judges by the probes sent over `family`.
    fn family_isolation_level(&self, family: IpFamily) -> IsolationLevel {
        if self.detectors[family as usize].since.is_some() {
            return IsolationLevel::Confirmed;
        }

        // A command may pass without the network, so commands count only if nothing else probes the nodes.
        let has_direct_probes = self.family_targets(family).any(ScheduledTarget::is_probed_directly);
        let candidates = || {
            self.targets.values().filter(|scheduled| {
                let is_evidence = scheduled.is_probed_directly()
                    || !has_direct_probes && !scheduled.timer.tracker().is_unprobeable();
                is_evidence
                    && scheduled.is_probed_over(family)
                    && scheduled.tracked_verdict() != Verdict::Unknown
            })
        };
        let nodes = || {
            candidates().filter(|scheduled| !scheduled.is_canary && !scheduled.timer.tracker().is_starting())
        };

        if candidates().any(ScheduledTarget::is_host_responding)
            || !nodes().any(|scheduled| scheduled.tracked_verdict() == Verdict::Down)
        {
            return IsolationLevel::None;
        }
        if candidates().any(|scheduled| scheduled.is_canary) {
            return IsolationLevel::Confirmed;
        }

        let silent: HashSet<&str> = nodes().map(|scheduled| &*scheduled.spec.key.cluster).collect();
        let other_family_works = self.targets.values().any(|scheduled| {
            !scheduled.is_probed_over(family)
                && scheduled.tracked_verdict() == Verdict::Up
                && silent.contains(&*scheduled.spec.key.cluster)
        });
        // If a single cluster goes silent, its own network is the likelier cause, unless this server never
        // reached it. The first successes after a suspicion do not count, because no node is up yet.
        let was_reached = !self.is_suspected[family as usize]
            && nodes().any(|scheduled| scheduled.last_success().is_some());
        if other_family_works && (silent.len() > 1 || !was_reached) {
            IsolationLevel::Suspected
        } else {
            IsolationLevel::None
        }
    }
}

impl ScheduledTarget {
    /// Returns the verdict from probes, ignoring any frozen one.
    fn tracked_verdict(&self) -> Verdict {
        self.timer.tracker().verdict()
    }

    /// A status that was restored as up counts too.
    fn has_passed_since_start(&self) -> bool {
        self.timer.tracker().is_passing() || self.timer.tracker().went_down_at().is_some()
    }

    /// Returns whether the target's host responds to probes, even if only with an error or a refused
    /// connection. A failed command does not reveal whether it got a response, and counts as silence.
    pub(super) fn is_host_responding(&self) -> bool {
        let tracker = self.timer.tracker();
        if tracker.is_unprobeable() {
            return false;
        }
        if tracker.verdict() == Verdict::Up || tracker.verdict() == Verdict::Down && tracker.is_passing() {
            return true;
        }

        let has_connected = self.is_probed_directly() && !self.spec.check.kind.is_datagram_protocol();
        tracker.dated_verdict().cause.is_some_and(|cause| match cause.layer {
            DRILL_LAYER | PARTIAL_LAYER => true,
            "late" | "connect" => cause.is_refused,
            _ => has_connected || cause.is_refused,
        })
    }
}
