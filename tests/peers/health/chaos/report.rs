//! Compares `steerdns report` with the test's own log: the injected events, the viewers' answers, and the
//! notifications received.

use std::time::Duration;

use serde_json::Value;
use steerdns_core::base::time::parse_rfc3339;

use super::backends::{CLUSTERS, NODES, NodeState, ViewerService};
use super::ground_truth::{TimeInterval, collect_intervals};
use super::schedule::ChaosEvent;
use super::viewers::ViewerAnswer;

/// The allowed difference between the server's and the test's time for an event on an idle machine.
const TOLERANCE: Duration = Duration::from_millis(500);
/// A failure of any kind that lasts this long must be in the report.
const FAILURE_DETECTION_BOUND: Duration = Duration::from_secs(12);
/// The same bound for a closed port, which is detected sooner.
const CLOSED_PORT_DETECTION_BOUND: Duration = Duration::from_millis(4500);
/// A partial failure may be detected this long after the last failed probe.
const PARTIAL_FAILURE_DELAY: Duration = Duration::from_secs(3);

/// The test's own log. All times are relative to the start of the run.
pub(crate) struct ChaosLog<'n> {
    /// The start of the run as Unix time.
    pub(crate) start_unix_time: Duration,
    pub(crate) end: Duration,
    pub(crate) events: &'n [(Duration, ChaosEvent)],
    pub(crate) answers: &'n [ViewerAnswer],
    /// The alert summaries that the webhook received.
    pub(crate) notifications: Vec<String>,
    /// Returns how long the test machine stalled between two times.
    pub(crate) stalled: &'n dyn Fn(Duration, Duration) -> Duration,
}

/// Returns the index in a key such as `c3-old` or `n1-2`.
fn parse_key_index(key: &Value) -> usize {
    key.as_str().unwrap()[1..].split('-').next().unwrap().parse().unwrap()
}

fn json_array<'r>(report: &'r Value, key: &str) -> &'r [Value] {
    report[key].as_array().unwrap()
}

impl ChaosLog<'_> {
    /// Returns a description of each discrepancy between `report` and this log.
    pub(crate) fn find_discrepancies(&self, report: &Value) -> Vec<String> {
        let mut errors =
            [self.check_failures(report), self.check_moves(report), self.check_operator_actions(report)]
                .concat();
        errors.extend(
            json_array(report, "gaps")
                .iter()
                .filter(|gap| gap["why"] != "the server was stopped")
                .map(|gap| format!("unexpected gap in the history: {gap}")),
        );
        let reported =
            json_array(report, "notifications").iter().filter(|entry| entry["alert"] != "ProbesBehind");
        let reported: Vec<String> =
            reported.map(|entry| entry["summary"].as_str().unwrap().to_owned()).collect();
        // The server may have been stopped while it waited for the reply to the last one.
        if reported.is_empty()
            || !self.notifications.starts_with(&reported)
            || self.notifications.len() > reported.len() + 1
        {
            errors.push(format!(
                "the report lists the notifications {reported:#?}, but the webhook received {:#?}",
                self.notifications
            ));
        }
        errors
    }

    /// Converts a timestamp from the report to the time since the start of the run.
    fn parse_time(&self, timestamp: &Value) -> Duration {
        parse_rfc3339(timestamp.as_str().unwrap()).unwrap().saturating_sub(self.start_unix_time)
    }

    /// Returns the interval from `since` to `until` of a report entry.
    fn parse_interval(&self, entry: &Value) -> TimeInterval {
        (self.parse_time(&entry["since"]), self.parse_time(&entry["until"]))
    }

    /// Returns [`TOLERANCE`] plus the machine's stalls in the seconds before `time`.
    fn tolerance_at(&self, time: Duration) -> Duration {
        TOLERANCE + (self.stalled)(time.saturating_sub(Duration::from_secs(5)), time + TOLERANCE)
    }

    /// Returns whether `time` is inside the interval or within the tolerance of it.
    fn is_near(&self, time: Duration, (from, until): TimeInterval) -> bool {
        let distance = from.saturating_sub(time).max(time.saturating_sub(until));
        distance <= TOLERANCE || distance <= self.tolerance_at(time)
    }

    /// Returns whether `time` is inside the interval by more than the tolerance.
    fn is_safely_inside(&self, time: Duration, (from, until): TimeInterval) -> bool {
        let inside = time.saturating_sub(from).min(until.saturating_sub(time));
        inside > TOLERANCE && inside > self.tolerance_at(time)
    }

    /// Returns the intervals in which the state of a node satisfied `matches_state`.
    fn state_intervals(
        &self,
        cluster: usize,
        node: usize,
        matches_state: fn(NodeState) -> bool,
    ) -> Vec<TimeInterval> {
        collect_intervals(self.events, self.end, |event| match event {
            ChaosEvent::SetState(other, own, state) if (*other, *own) == (cluster, node) => {
                Some(matches_state(*state))
            }
            _ => None,
        })
    }

    /// Checks that each long failure is reported, that each reported failure started during an actual one,
    /// and that no viewer got a node after its removal from rotation. Returns the discrepancies.
    fn check_failures(&self, report: &Value) -> Vec<String> {
        let mut errors = Vec::new();
        for (cluster, node) in (0..CLUSTERS).flat_map(|cluster| (0..NODES).map(move |node| (cluster, node))) {
            let is_this_node = |entry: &&Value| {
                (parse_key_index(&entry["cluster"]), parse_key_index(&entry["node"])) == (cluster, node)
            };
            let failures: Vec<&Value> = json_array(report, "failures").iter().filter(is_this_node).collect();
            let unhealthy = self.state_intervals(cluster, node, |state| state != NodeState::Healthy);
            let down = self.state_intervals(cluster, node, |state| state == NodeState::Down);
            let must_report = unhealthy
                .iter()
                .map(|span| (span, FAILURE_DETECTION_BOUND))
                .chain(down.iter().map(|span| (span, CLOSED_PORT_DETECTION_BOUND)));
            for (&(from, until), bound) in must_report {
                let is_reported = failures
                    .iter()
                    .map(|entry| self.parse_interval(entry))
                    .any(|reported| reported.0 < until && reported.1 > from);
                if !is_reported && until - from > bound + (self.stalled)(from, until) {
                    errors.push(format!(
                        "c{cluster} n{node} was unhealthy from {from:?} to {until:?}, but the report omits it"
                    ));
                }
            }
            for failure in failures {
                let (since, until) = self.parse_interval(failure);
                let is_hold_down = failure["notes"].to_string().contains("removed from rotation again");
                let is_caused = |&(from, until): &TimeInterval| match is_hold_down {
                    true => from < since,
                    false => self.is_near(since, (from, until + PARTIAL_FAILURE_DELAY)),
                };
                if !unhealthy.iter().any(is_caused) && self.tolerance_at(since) < 2 * TOLERANCE {
                    errors.push(format!(
                        "c{cluster} n{node} was healthy at {since:?}, but the report has {failure}"
                    ));
                }
                let service =
                    if failure["check"] == "stream" { ViewerService::Stream } else { ViewerService::Play };
                let removed_at =
                    if failure["out"].is_null() { until } else { self.parse_time(&failure["out"]) };
                let has_node = |answer: &&ViewerAnswer| {
                    (answer.service, answer.cluster) == (service, cluster) && answer.nodes.contains(&node)
                };
                let answer = self
                    .answers
                    .iter()
                    .filter(has_node)
                    .find(|answer| self.is_safely_inside(answer.time, (removed_at, until)));
                errors.extend(answer.map(|answer| {
                    format!("{answer:?} contains a node reported as removed from rotation: {failure}")
                }));
                errors.extend(
                    (failure["stayed"] == true)
                        .then(|| format!("wrongly reported as still in rotation: {failure}")),
                );
            }
        }
        errors
    }

    /// Checks that each viewer was at another cluster during a reported move, and at its usual cluster
    /// otherwise. Returns the discrepancies.
    fn check_moves(&self, report: &Value) -> Vec<String> {
        let moves = json_array(report, "moves").iter().map(|entry| {
            let service = if entry["services"][0].as_str().unwrap().starts_with("stream.") {
                ViewerService::Stream
            } else {
                ViewerService::Play
            };
            (
                service,
                parse_key_index(&entry["from"]),
                parse_key_index(&entry["to"]),
                self.parse_interval(entry),
            )
        });
        let moves: Vec<_> = moves.collect();
        let is_discrepancy = |answer: &&ViewerAnswer| {
            let mut own_moves = moves
                .iter()
                .filter(|(service, from, ..)| (*service, *from) == (answer.service, answer.home_cluster));
            match answer.cluster == answer.home_cluster {
                true => own_moves.any(|(.., span)| self.is_safely_inside(answer.time, *span)),
                false => {
                    let distance = |(from, until): &TimeInterval| {
                        from.saturating_sub(answer.time).max(answer.time.saturating_sub(*until))
                    };
                    let moves_there =
                        own_moves.filter(|(.., to, _)| *to == answer.cluster).map(|(.., span)| *span);
                    !moves_there
                        .min_by_key(distance)
                        .is_some_and(|nearest| self.is_near(answer.time, nearest))
                }
            }
        };
        let mut errors: Vec<_> = self
            .answers
            .iter()
            .filter(is_discrepancy)
            .take(10)
            .map(|answer| format!("answer contradicts the reported moves: {answer:?}"))
            .collect();
        errors.extend(
            self.answers
                .iter()
                .all(|answer| answer.cluster == answer.home_cluster)
                .then(|| "no client was ever rerouted".into()),
        );
        errors
    }

    /// Checks that each command is reported, and that avoidable rerouting is reported during each drain and
    /// only then. Returns the discrepancies.
    fn check_operator_actions(&self, report: &Value) -> Vec<String> {
        let mut errors = Vec::new();
        let expected = self.events.iter().filter_map(|(_, event)| match event {
            ChaosEvent::SetState(..) => None,
            ChaosEvent::Drain(_) | ChaosEvent::Clear(_) => Some("override"),
            ChaosEvent::Rename | ChaosEvent::EmptyFile | ChaosEvent::RestoreFile => Some("reload"),
        });
        let reported = json_array(report, "changes")
            .iter()
            .filter(|entry| entry["from"].as_str().unwrap().starts_with("uid"));
        if !expected.eq(reported.map(|entry| entry["what"].as_str().unwrap())) {
            errors.push(format!(
                "the reported changes differ from the commands that ran: {:#}",
                report["changes"]
            ));
        }
        for cluster in 0..CLUSTERS {
            let drains = collect_intervals(self.events, self.end, |event| match event {
                ChaosEvent::Drain(own) | ChaosEvent::Clear(own) if *own == cluster => {
                    Some(matches!(event, ChaosEvent::Drain(_)))
                }
                _ => None,
            });
            let avoidable = json_array(report, "moves").iter().filter(|entry| {
                !entry["idle"].is_null() && parse_key_index(&entry["idle"]["cluster"]) == cluster
            });
            let avoidable: Vec<TimeInterval> = avoidable.map(|entry| self.parse_interval(entry)).collect();
            let overlaps = |all: &[TimeInterval], one: &TimeInterval| {
                all.iter().any(|other| one.0 < other.1 + PARTIAL_FAILURE_DELAY && other.0 < one.1)
            };
            if !drains.iter().all(|drain| overlaps(&avoidable, drain))
                || !avoidable.iter().all(|reported| overlaps(&drains, reported))
            {
                errors.push(format!(
                    "c{cluster} was drained during {drains:?}, but is reported as idle during {avoidable:?}"
                ));
            }
        }
        errors
    }
}
