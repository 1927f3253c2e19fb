//! The key figures of an incident: what failed, when, how quickly it was handled, and the traffic affected.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::incidents::{Incident, Origin};
use super::period::WallTime;
use super::report::{NodeFailure, TrafficShift};
use super::traffic_impact::{ServerQueryWeight, TrafficImpact};

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct IncidentSummary {
    /// How many machines were down at some time.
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
    #[serde(skip)]
    pub(super) incident: Incident,
}

/// When each server last started a shift.
type LastStarts<'s> = BTreeMap<&'s String, WallTime>;

/// Returns the most severe incident, which is empty if there is none, and the others in their original order.
pub(super) fn summarize_incidents(
    incidents: Vec<Incident>,
    failures: &[NodeFailure],
    shifts: &[TrafficShift],
    servers: &[ServerQueryWeight],
) -> (IncidentSummary, Vec<IncidentSummary>) {
    let mut last_starts = LastStarts::new();
    for shift in shifts {
        last_starts.extend(shift.servers.iter().map(|server| (server, shift.since)));
    }

    let mut summaries = Vec::new();
    for incident in incidents {
        summaries.push(IncidentSummary::new(incident, failures, shifts, servers, &last_starts));
    }

    let most_severe = (0..summaries.len()).max_by(|a, b| summaries[*a].cmp_severity(&summaries[*b]));
    let main = match most_severe {
        Some(index) => summaries.remove(index),
        None => IncidentSummary::new(Incident::default(), failures, shifts, servers, &last_starts),
    };
    (main, summaries)
}

impl IncidentSummary {
    fn new(
        incident: Incident,
        all_failures: &[NodeFailure],
        all_shifts: &[TrafficShift],
        servers: &[ServerQueryWeight],
        last_starts: &LastStarts<'_>,
    ) -> IncidentSummary {
        let failures: Vec<&NodeFailure> =
            incident.failures.iter().map(|index| &all_failures[*index]).collect();
        let shifts: Vec<&TrafficShift> = incident.shifts.iter().map(|index| &all_shifts[*index]).collect();

        let failure_spans = failures.iter().map(|failure| (failure.since, failure.until));
        let spans = failure_spans.chain(shifts.iter().map(|shift| (shift.since, shift.until)));
        let nodes: BTreeSet<_> = failures.iter().map(|failure| failure.machine()).collect();
        let phases: Vec<_> = shifts.iter().map(|shift| shift.as_phased()).collect();
        IncidentSummary {
            nodes: nodes.len(),
            clusters: failures.iter().map(|failure| failure.cluster.clone()).collect(),
            since: spans.clone().map(|(since, _)| since).min(),
            until: spans.map(|(_, until)| until).max(),
            ended: have_nodes_recovered(&failures)
                && shifts.iter().all(|shift| have_clients_returned(shift, last_starts)),
            detection_s: failures.iter().filter_map(|failure| failure.detection_s).max_by(f64::total_cmp),
            failover_s: failures.iter().filter_map(|failure| failure.removal_s).max_by(f64::total_cmp),
            traffic: TrafficImpact::measure(&phases, servers),
            incident,
        }
    }

    /// The criteria are, in this order: clients without a healthy node, failed nodes of critical services, any failed
    /// nodes, the peak share, its duration, and the number of nodes.
    fn cmp_severity(&self, other: &IncidentSummary) -> Ordering {
        self.severity_key().partial_cmp(&other.severity_key()).unwrap_or(Ordering::Equal)
    }

    fn severity_key(&self) -> (f64, bool, bool, f64, f64, usize) {
        let origin = self.incident.origin;
        let traffic = &self.traffic;
        let failed_share = if origin == Origin::Noncritical { 0.0 } else { traffic.failed_peak_share };
        let has_failures = self.nodes > 0;
        (
            failed_share,
            has_failures && origin == Origin::Failure,
            has_failures,
            traffic.peak_share,
            traffic.duration_s,
            self.nodes,
        )
    }
}

/// `failures` are in time order. Only the last one of each node and check counts, because a restart cuts a failure
/// off, and the new process may log the rest as another.
fn have_nodes_recovered(failures: &[&NodeFailure]) -> bool {
    let mut has_ended = BTreeMap::new();
    for failure in failures {
        has_ended.insert((&failure.cluster, &failure.node, &failure.check), failure.ended);
    }
    has_ended.into_values().all(|has_ended| has_ended)
}

/// A server logs all of its shifts together, so one that a restart cut off is superseded by any that the server logged
/// later.
fn have_clients_returned(shift: &TrafficShift, last_starts: &LastStarts<'_>) -> bool {
    shift.ended || shift.servers.iter().any(|server| last_starts[server] > shift.until)
}
