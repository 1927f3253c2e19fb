//! The key figures of an incident: what failed, when, how quickly it was handled, and the traffic affected.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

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
}

impl IncidentSummary {
    pub(super) fn new(
        failures: &[NodeFailure],
        shifts: &[TrafficShift],
        servers: &[ServerQueryWeight],
    ) -> IncidentSummary {
        let failures: Vec<&NodeFailure> = failures.iter().filter(|failure| !failure.optional).collect();
        let spans = || {
            let failures = failures.iter().map(|failure| (failure.since, failure.until));
            failures.chain(shifts.iter().map(|shift| (shift.since, shift.until)))
        };
        let nodes: BTreeSet<_> = failures.iter().map(|failure| failure.machine()).collect();
        let phases: Vec<_> = shifts.iter().map(TrafficShift::as_phased).collect();
        IncidentSummary {
            nodes: nodes.len(),
            clusters: failures.iter().map(|failure| failure.cluster.clone()).collect(),
            since: spans().map(|(since, _)| since).min(),
            until: spans().map(|(_, until)| until).max(),
            ended: have_nodes_recovered(failures.iter().copied()) && have_clients_returned(shifts),
            detection_s: failures.iter().filter_map(|failure| failure.detection_s).max_by(f64::total_cmp),
            failover_s: failures.iter().filter_map(|failure| failure.removal_s).max_by(f64::total_cmp),
            traffic: TrafficImpact::measure(&phases, servers),
        }
    }
}

/// `failures` are in time order. Only the last one of each node and check counts, because a restart cuts a failure
/// off, and the new process may log the rest as another.
pub(super) fn have_nodes_recovered<'f>(failures: impl IntoIterator<Item = &'f NodeFailure>) -> bool {
    let mut has_ended = BTreeMap::new();
    for failure in failures {
        has_ended.insert((&failure.cluster, &failure.node, &failure.check), failure.ended);
    }
    has_ended.into_values().all(|has_ended| has_ended)
}

/// `shifts` are in time order. A server logs all of its shifts together, so one that a restart cut off is superseded
/// by any that the server logged later.
fn have_clients_returned(shifts: &[TrafficShift]) -> bool {
    let mut last_starts: BTreeMap<&String, WallTime> = BTreeMap::new();
    for shift in shifts {
        last_starts.extend(shift.servers.iter().map(|server| (server, shift.since)));
    }
    shifts
        .iter()
        .all(|shift| shift.ended || shift.servers.iter().any(|server| last_starts[server] > shift.until))
}
