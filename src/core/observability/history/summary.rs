//! The key figures of an incident: what failed, when, how quickly it was handled, and the traffic affected.

use std::collections::BTreeSet;

use serde::Serialize;

use super::period::WallTime;
use super::report::{NodeFailure, TrafficShift};
use super::traffic_impact::{ServerQueryWeight, TrafficImpact};

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct IncidentSummary {
    /// How many nodes were down at some time.
    pub nodes: usize,
    pub clusters: BTreeSet<String>,
    /// When the first node failure or traffic shift started, which may be before the period. `None` if there
    /// was none.
    pub since: Option<WallTime>,
    /// When the last one ended, or else the last time at which one is known to have been ongoing.
    pub until: Option<WallTime>,
    /// Whether all of them are known to have ended.
    pub ended: bool,
    /// The longest time from a node's first failed probe until it was marked down.
    pub detection_s: Option<f64>,
    /// The longest time from a node's first failed probe until its removal from rotation.
    pub failover_s: Option<f64>,
    /// The share of traffic that did not get healthy nodes of its preferred cluster.
    pub traffic: TrafficImpact,
}

impl IncidentSummary {
    pub(super) fn new(
        failures: &[NodeFailure],
        shifts: &[TrafficShift],
        servers: &[ServerQueryWeight],
    ) -> IncidentSummary {
        let spans = || {
            let failures = failures.iter().map(|failure| (failure.since, failure.until, failure.ended));
            failures.chain(shifts.iter().map(|shift| (shift.since, shift.until, shift.ended)))
        };
        let nodes: BTreeSet<_> = failures.iter().map(|failure| (&failure.cluster, &failure.node)).collect();
        let phases: Vec<_> = shifts.iter().map(TrafficShift::as_phased).collect();
        IncidentSummary {
            nodes: nodes.len(),
            clusters: failures.iter().map(|failure| failure.cluster.clone()).collect(),
            since: spans().map(|(since, ..)| since).min(),
            until: spans().map(|(_, until, _)| until).max(),
            ended: spans().all(|(.., has_ended)| has_ended),
            detection_s: failures.iter().filter_map(|failure| failure.detection_s).max_by(f64::total_cmp),
            failover_s: failures.iter().filter_map(|failure| failure.removal_s).max_by(f64::total_cmp),
            traffic: TrafficImpact::measure(&phases, servers),
        }
    }
}
